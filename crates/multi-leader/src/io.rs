//! Inputs and outputs of the sans-IO state machine.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, StoreId, Time};
use quorate_storage::internal::restored;
use quorate_storage::io::{Finished, Urgency, Work};
use quorate_storage::{KeyspaceId, StateName, Storage, StorageError, Tenant};

use super::error::Error;
use super::message::Message;
use super::seen::{Context, Seen};
use super::version::Version;

/// An input to the sans-IO [`Node`](crate::protocol::Node).
#[derive(Clone, Debug)]
pub enum Input {
    /// A message arrived.
    Message {
        /// The sender, as identified by the transport.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// The timer fired. Early or late delivery is safe.
    Deadline,
    /// The wall clock, as time since the Unix epoch. Send it at startup and about once a second.
    Wall(Time),
    /// A storage request completed.
    Finished(Finished),
    /// A client request, answered by exactly one [`Output::Reply`].
    Request {
        /// An ID chosen by the driver, unique within this process incarnation.
        id: RequestId,
        /// The request.
        request: Request,
    },
}

/// An action that a [`Node`](crate::protocol::Node) requests from its driver. Execute outputs in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a message. It may be lost.
    Send {
        /// The recipient.
        to: NodeId,
        /// The message.
        message: Message,
        /// The transport lane to use.
        urgency: Urgency,
    },
    /// Execute a storage request.
    Work(Work),
    /// The result of a client request.
    Reply {
        /// The request's ID.
        id: RequestId,
        /// The result.
        result: Result<Reply, Error>,
    },
    /// An event for logs and metrics.
    Event(Event),
}

/// Identifies a request within a process incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// A client request to a site.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Write a key.
    Write {
        /// The key.
        key: Bytes,
        /// Its value; `None` removes it.
        value: Option<Bytes>,
        /// The versions to replace, from an earlier read. `None` replaces all versions at this site.
        seen: Option<Box<Context>>,
    },
    /// Read a key.
    Read {
        /// The key.
        key: Bytes,
    },
}

/// The result of a client request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The write is durable at this site and replicates asynchronously.
    Written,
    /// The key's state at this site.
    Read(Box<Seen>),
}

/// An event for logs and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// Last-writer-wins discarded concurrent versions. Emitted at each site that held or receives them.
    Conflict {
        /// The key.
        key: Bytes,
        /// The discarded versions.
        lost: Vec<Version>,
    },
    /// A change's timestamp is more than [`drift_max`](super::Config::drift_max) in the future, so a clock is
    /// or was wrong. The change is accepted; see the [crate page](crate#guarantees) for how it fares in
    /// conflicts.
    Ahead {
        /// The site that sent the change.
        from: NodeId,
        /// The [origin](super::Version::dot) that timestamped it.
        store: StoreId,
        /// How far it is ahead of the local clock.
        by: Duration,
    },
    /// A full resynchronization started, because the peer evicted tombstones that this site had not received.
    Comparing {
        /// The peer.
        with: NodeId,
    },
    /// A stored record is corrupt. Its key is neither sent nor received, while other keys replicate. Emitted
    /// on each access, and periodically, until the record is [repaired](Self::Mended) or overwritten here.
    Damaged {
        /// The key.
        key: Bytes,
    },
    /// A corrupt record was repaired from the other sites.
    #[doc(alias = "repaired")]
    Mended {
        /// The key.
        key: Bytes,
        /// Whether the repair is known to be complete. If not, this site's latest unreplicated write may be
        /// lost.
        is_whole: bool,
    },
    /// An index entry, a link's checkpoint or a record's key is corrupt. The site rebuilds the first two from
    /// its records and its peers. The record of a corrupt key is also reported as [`Damaged`](Self::Damaged)
    /// when it is needed.
    #[non_exhaustive]
    MetadataDamaged {
        /// The corrupt item.
        what: &'static str,
    },
    /// A peer holds writes from this site that are missing here, because the storage is an older copy. They
    /// replicate back.
    Rewound {
        /// The peer.
        by: NodeId,
    },
    /// A message was dropped because it is invalid, or the sender's configuration or cluster differs.
    Refused {
        /// The sender.
        from: NodeId,
        /// The cause.
        reason: &'static str,
    },
    /// A key's concurrent versions do not fit in one message together, so this site withholds the key from
    /// its peers. Other keys replicate. Emitted periodically until a write at any site replaces enough of the
    /// versions.
    #[non_exhaustive]
    Oversized {
        /// The key.
        key: Bytes,
        /// The size of the key and its record.
        bytes: usize,
        /// The largest size that fits in a message.
        limit: usize,
    },
}

/// The stored state from which a site starts.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The store ID.
    pub store: StoreId,
    /// Metadata entries: the site's counters and version vectors.
    pub states: Vec<(StateName, Bytes)>,
    /// The replication position of each link.
    pub links: Vec<(Bytes, Bytes)>,
}

impl Recovered {
    /// Reads the startup state, which is a few small records.
    ///
    /// # Errors
    ///
    /// Fails if the storage cannot be read, belongs to another replication style, or holds an unfinished
    /// restore.
    pub fn read(storage: &dyn Storage) -> Result<Self, StorageError> {
        let quorate_storage::Recovered { store, states } = storage.recover()?;
        Tenant::MultiLeader.check(&states)?;
        restored::source(&states)?;
        // A site has at most 64 links, and a checkpoint takes a few kilobytes.
        let links = storage.scan(LINKS, &[], usize::MAX)?.records;
        Ok(Self { store, states, links })
    }

    pub(crate) fn state(&self, name: StateName) -> Option<&Bytes> {
        self.states.iter().find(|(other, _)| *other == name).map(|(_, value)| value)
    }
}

/// The records, under the application's keys.
pub(crate) const RECORDS: KeyspaceId = KeyspaceId::new(0);
/// The change index: each key, under the big-endian number of its last change.
pub(crate) const CHANGES: KeyspaceId = KeyspaceId::new(1);
/// The tombstone index: the entries of the change index whose keys are deleted.
pub(crate) const REMOVED: KeyspaceId = KeyspaceId::new(2);
/// Each link's checkpoint, under the peer's big-endian node ID.
pub(crate) const LINKS: KeyspaceId = KeyspaceId::new(3);
/// The index of long contexts: the entries of the change index whose records wait to be pruned. It may hold
/// obsolete entries, and a missing one costs only space.
pub(crate) const LONG: KeyspaceId = KeyspaceId::new(4);

/// The site's counters.
pub(crate) const STATE_COUNTS: StateName = StateName(0x200);
/// The version vectors of the applied writes.
pub(crate) const STATE_KNOWLEDGE: StateName = StateName(0x201);
/// The node, cluster and conflict policy that the storage is bound to, and its epochs.
pub(crate) const STATE_IDENTITY: StateName = StateName(0x202);
/// The deletes that have no tombstone.
pub(crate) const STATE_EVICTED: StateName = StateName(0x203);
/// In storage format 1, the node that the storage belongs to.
pub(crate) const STATE_OWNER: StateName = StateName(0x2ff);
