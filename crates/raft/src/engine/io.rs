//! The inputs and outputs of the base protocol.

use bytes::Bytes;
use quorate_core::NodeId;

use super::event::Event;
use crate::storage::{SnapshotMeta, Write, WriteId};
use crate::types::entry::{Entry, EntryId, EntryPayload, Index};
use crate::types::error::{ProposeError, ReadError};

/// An input to the engine, passed as an [`EngineInput`](super::EngineInput).
#[derive(Clone, Debug)]
pub enum Input {
    /// The timer fired. An early or late timer is safe.
    Deadline,
    /// The application proposes a command. It is answered exactly once: by [`Output::Apply`] with its id, or
    /// by [`Output::ProposalFailed`].
    Propose {
        /// Chosen by the driver, and unique within the process incarnation.
        id: ProposalId,
        /// The command.
        command: Bytes,
    },
    /// The application requests a linearizable read. It is answered once, by [`Output::ReadReady`] or
    /// [`Output::ReadFailed`].
    Read {
        /// Chosen by the driver, and unique within the process incarnation.
        id: ReadId,
    },
    /// This write and all earlier ones are durable. Reporting only the newest is enough.
    Persisted(WriteId),
    /// The result of [`Output::Load`].
    Loaded {
        /// As in the request.
        request: LoadRequest,
        /// The entries from `request.from` on; empty if they have been discarded.
        entries: Vec<Entry>,
    },
    /// The result of [`Output::LoadSnapshot`]. Omit it if there is no snapshot.
    SnapshotLoaded {
        /// As in the request.
        to: NodeId,
        /// The newest snapshot's metadata.
        meta: SnapshotMeta,
        /// Its size in bytes.
        total: u64,
        /// As in the request.
        offset: u64,
        /// The chunk at `offset`.
        data: Bytes,
    },
    /// The state machine has applied, or was restored to, this index.
    Applied(Index),
    /// The result of [`Output::TakeSnapshot`].
    SnapshotTaken {
        /// As in the request.
        last: EntryId,
        /// The state.
        data: Bytes,
    },
}

/// An action for the driver of an [`Engine`](super::Engine). Execute them in order.
#[derive(Clone, Debug)]
pub enum Output {
    /// Write to storage, in order, and report [`Input::Persisted`] once the write is durable.
    Persist(Write),
    /// Read entries, in order with the writes, and report [`Input::Loaded`].
    Load(LoadRequest),
    /// Read a chunk of the newest snapshot, in order with the writes, and report [`Input::SnapshotLoaded`].
    LoadSnapshot {
        /// The follower that needs the chunk.
        to: NodeId,
        /// The chunk's byte offset.
        offset: u64,
        /// The largest chunk to return.
        max_bytes: usize,
    },
    /// Apply committed entries in order, and report [`Input::Applied`].
    Apply(Vec<Committed>),
    /// Restore the state machine from the newest stored snapshot, and report [`Input::Applied`]. Read the
    /// snapshot in order with the writes. It covers at least the given entry.
    Restore(SnapshotMeta),
    /// Snapshot the state machine after the preceding applies, and report [`Input::SnapshotTaken`].
    TakeSnapshot {
        /// The last entry it will cover.
        last: EntryId,
    },
    /// A proposal failed. The error says whether it may still be committed.
    ProposalFailed {
        /// The proposal.
        id: ProposalId,
        /// The cause.
        error: ProposeError,
    },
    /// Run a read after the preceding applies and restores.
    ReadReady {
        /// The read.
        id: ReadId,
    },
    /// A read failed.
    ReadFailed {
        /// The read.
        id: ReadId,
        /// The cause.
        error: ReadError,
    },
    /// An event for logs and metrics.
    Event(Event),
}

/// A committed entry.
#[derive(Clone, Debug)]
pub struct Committed {
    /// The term and index.
    pub id: EntryId,
    /// The contents. Only commands go to the state machine.
    pub payload: EntryPayload,
    /// The proposal to answer, if this process incarnation made it.
    pub proposal: Option<ProposalId>,
}

/// A request to read entries from storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoadRequest {
    /// Why the engine needs the entries.
    pub purpose: LoadPurpose,
    /// The first index.
    pub from: Index,
    /// The index after the last.
    pub to: Index,
    /// The byte limit. Return at least one entry, even if it is larger.
    pub max_bytes: usize,
    /// The log's truncation count at the time of the request, which identifies stale results.
    pub truncation: u64,
}

/// The purpose of a [`LoadRequest`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoadPurpose {
    /// Replication to a lagging peer.
    Send(NodeId),
    /// Applying to the state machine.
    Apply,
}

/// Identifies a proposal within a process incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ProposalId(pub u64);

/// Identifies a read within a process incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReadId(pub u64);
