//! The node's outbox, with what waits there for a sync or for a read.

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::KeyspaceId;
use quorate_storage::internal::outbox::{self, ReadResult};

use super::entry::{Epoch, Mark};
use super::io::{Output, RequestId};
use super::message::Payload;

pub(crate) type Outbox = outbox::Outbox<Output, Deferred, Purpose>;

/// An action that waits until the preceding writes are durable.
#[derive(Clone, Debug)]
pub(crate) enum Deferred {
    /// The log is durable up to `index`, unless it was truncated since.
    LogSynced {
        generation: u64,
        index: u64,
    },
    EpochSynced(Epoch),
    /// A message on the bulk lane. It is dropped if the epoch has changed.
    Send {
        to: NodeId,
        epoch: Epoch,
        payload: Box<Payload>,
    },
    CaughtUp,
    /// The reply to a promotion.
    Promoted {
        id: RequestId,
        epoch: Epoch,
    },
}

/// The purpose of a storage read.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// Entries for a follower that is behind the cached tail.
    Entries { to: NodeId, after: Mark },
    /// The checksums for the [`Fetch`](Self::Fetch) that follows.
    Checksums,
    /// Records for a peer.
    Fetch(Box<Fetch>),
    /// This node's staged and installed copies of a key that is corrupt at the source of a transfer.
    OwnCopies,
    /// A page of the keys that wait for repair.
    Repair,
    /// The record and checksum of a key under repair.
    Recheck,
    /// A client's read.
    Client(RequestId),
    /// A page of unusable data to erase.
    Clear(KeyspaceId),
    /// A page that an installation erases or moves.
    Install(KeyspaceId),
    /// Entries that are rolled back.
    Rollback,
}

/// Records that are being read for a peer.
#[derive(Clone, Debug)]
pub(crate) struct Fetch {
    pub(crate) to: NodeId,
    pub(crate) call: u64,
    pub(crate) through: u64,
    /// The requested keys; empty for a scan.
    pub(crate) keys: Vec<Bytes>,
    /// When the page was first found to have a corrupt record.
    pub(crate) corrupt_since: Option<Time>,
    /// Whether the peer has answered the handshake. An outdated one would take
    /// [`Fetched::corrupt`](super::message::Fetched::corrupt) for records.
    pub(crate) is_verified: bool,
    /// The result of the preceding read.
    pub(crate) checksums: Option<ReadResult>,
}
