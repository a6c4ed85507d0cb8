//! The engine's inputs and outputs.

use std::time::{Duration, SystemTime};

use quorate_core::NodeId;

use super::command::EncodedCommand;
use super::event::Event;
use super::tasks::{Completion, SnapshotDone, SnapshotTask, Task};
use crate::storage::{Damage, SnapshotMeta, Write, WriteId};
use crate::types::entry::{Entry, EntryId, EntryPayload, Index};
use crate::types::envelope::Envelope;
use crate::types::error::{AdminError, Misconfiguration, ProposeError, ReadError};
use crate::types::membership::{Change, Members};
use crate::types::read_token::ReadToken;

/// An input to the [`Engine`](super::Engine).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Input {
    /// The timer fired. An early or late timer is safe.
    Deadline,
    /// The application proposes a command. It is answered exactly once: by [`Output::Apply`] with its id, or
    /// by [`Output::ProposalFailed`].
    Propose {
        /// Chosen by the driver, and unique within the process incarnation.
        id: ProposalId,
        /// The command.
        command: EncodedCommand,
    },
    /// The application requests a read. It is answered once, by [`Output::ReadReady`] or
    /// [`Output::ReadFailed`].
    Read {
        /// Chosen by the driver, and unique within the process incarnation.
        id: ReadId,
        /// How recent the state must be.
        level: ReadLevel,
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
    /// The state machine has applied, or was restored to, this index.
    Applied(Index),
    /// A peer's message arrived.
    Received {
        /// The sender, as the transport identified it.
        from: NodeId,
        /// The message.
        envelope: Envelope,
    },
    /// The transport refused this message, so no copy can arrive. Optional: reporting it lets forwarded
    /// proposals wait instead of timing out with an unknown outcome.
    Unsent(Envelope),
    /// An administrative request, answered once by [`Output::AdminDone`].
    Admin {
        /// Chosen by the driver and returned with the answer.
        id: u64,
        /// What to do.
        request: AdminRequest,
    },
    /// The wall clock, for the leader's stamps. Report it at the start, and now and then to follow its
    /// corrections.
    WallClock(SystemTime),
    /// A result from [`Snapshots`](super::Snapshots) or from the [`Applier`](super::Applier).
    Snapshot(SnapshotDone),
    /// A peer's process has gone silent or is back. Optional: it lets a sleeping group replace its leader
    /// before the next call, and lets a group sleep while that peer lags.
    Liveness {
        /// The peer.
        node: NodeId,
        /// Whether it is heard from.
        is_up: bool,
    },
    /// Two running processes use this node ID. Optional; repeat it each `election_timeout_min` while that
    /// lasts.
    DuplicateNode(NodeId),
    /// Another node answered at a peer's address. Optional: it lets a returning cluster find a restored
    /// successor there.
    Stranger {
        /// The peer.
        dialled: NodeId,
        /// The node that answered.
        found: NodeId,
    },
}

/// An action for the driver of an [`Engine`](super::Engine). Carry them out in order.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Output {
    /// Write to storage, in order, and report [`Input::Persisted`] once the write is durable.
    Persist(Write),
    /// Read entries, in order with the writes, and report [`Input::Loaded`].
    Load(LoadRequest),
    /// Pass committed entries to [`Applier::apply`](super::Applier::apply), and report [`Input::Applied`].
    Apply(Vec<Committed>),
    /// Open the snapshot with [`Snapshots::open`](super::Snapshots::open), in order with the writes. Then pass
    /// it to [`Applier::restore`](super::Applier::restore), and report [`Input::Applied`].
    Restore(SnapshotMeta),
    /// Call [`Applier::view`](super::Applier::view), after the preceding applies. Pass the view to
    /// [`Snapshots::write`](super::Snapshots::write), and report its result.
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
    /// Send a message. It may be lost.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        envelope: Envelope,
    },
    /// Tell the transport a peer's address.
    SetAddress {
        /// The peer.
        node: NodeId,
        /// Where it listens.
        address: String,
    },
    /// The answer to an [`Input::Admin`].
    AdminDone {
        /// The request's ID.
        id: u64,
        /// The member list after the request.
        result: Result<Members, AdminError>,
    },
    /// Finish the queued writes and stop the node. The engine ignores all further input.
    Stop(Misconfiguration),
    /// Call [`Snapshots::run`](super::Snapshots::run), in order with the writes.
    Snapshot(SnapshotTask),
    /// Call [`Applier::sync`](super::Applier::sync), after the preceding applies.
    SyncStateMachine,
    /// Call [`Applier::digest`](super::Applier::digest), after the preceding applies. A leader sends no
    /// snapshot, and a restarted node answers no call, before the replicas are compared.
    Digest,
    /// Call [`Applier::try_migration`](super::Applier::try_migration), after the preceding applies. The node
    /// declares no newer application version before that has succeeded.
    TryMigration,
}

/// The consistency level of a read. A local read needs no input: the driver reads its state machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ReadLevel {
    /// Confirmed by a quorum after the request (ReadIndex).
    Linearizable,
    /// Confirmed by the leader's lease or, without one, by a quorum. The time passed with the input must be
    /// read after the request was made.
    Lease,
    /// At or after a token from [`Engine::read_token`](super::Engine::read_token).
    Sequential(ReadToken),
    /// For backups and snapshots: linearizable, but also answered in a
    /// [dispute](crate::manual::repair#disputes).
    Administrative,
}

/// An administrative request. Any member accepts it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum AdminRequest {
    /// Fetch the member list from the leader.
    Members,
    /// Change the membership.
    Change(Change),
    /// Make this voter the leader.
    TransferLeadership(NodeId),
    /// If this node leads, hand over to the most up-to-date voter. Answered within `election_timeout_max`.
    StepDown,
    /// Take a snapshot of all that this node knows to be committed, and discard those entries. Answered once
    /// both are durable.
    Snapshot,
    /// Ask the other voters whether they could do without this node. If so, their own checks count it as
    /// stopped for this long. Answered within twice `election_timeout_max`.
    ReserveStop(Duration),
    /// Commit this application version, if all members have declared it. See
    /// [`manual_version_commit`](crate::Config::manual_version_commit).
    CommitVersion(u32),
    /// On the leader: rebuild each reachable replica whose state differs from this node's. Answered within
    /// `change_timeout` or a minute, whichever is longer. Under a custom driver, a replica writes no backup
    /// first.
    KeepReplica,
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

impl From<Completion> for Input {
    fn from(completion: Completion) -> Self {
        Self::Snapshot(SnapshotDone(completion))
    }
}

impl From<Damage> for Input {
    fn from(damage: Damage) -> Self {
        Completion::Damage(damage).into()
    }
}

impl From<Task> for Output {
    fn from(task: Task) -> Self {
        Self::Snapshot(SnapshotTask(task))
    }
}

/// The most pending calls of one kind of [`AdminRequest`].
pub(super) const CALLS_MAX: usize = 256;
