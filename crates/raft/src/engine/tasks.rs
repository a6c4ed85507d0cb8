//! The engine's requests to [`Snapshots`](super::Snapshots), and their results.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;

use super::event::Event;
use crate::storage::{Damage, SnapshotMeta};
use crate::types::entry::{EntryId, Index, Term};

/// Work for [`Snapshots::run`](super::Snapshots::run).
#[derive(Clone, Debug)]
pub struct SnapshotTask(pub(crate) Task);

/// The result of work on a snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotDone(pub(crate) Completion);

#[derive(Clone, Debug)]
pub(crate) enum Task {
    /// Reads a chunk for a follower.
    Load { to: NodeId, meta: SnapshotMeta, offset: u64, max_bytes: usize },
    /// Stores a part of the leader's snapshot, if it continues the stored ones.
    Store { download: Download, offset: u64, data: Bytes },
    /// Finds the files that no snapshot from this index on needs.
    Sweep(Index),
    /// Removes one of them.
    Remove,
    /// Only `Node` carries it out, and only its own inputs lead to it.
    #[cfg_attr(not(feature = "driver"), allow(dead_code))]
    Heal(HealStep),
    /// Backs up a state that a majority contradicts. Only `Node` carries it out.
    KeepState,
    /// Backs up a state that an operator has decided against. Only `Node` writes the backup.
    BackUpState,
}

#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "driver"), allow(dead_code))]
pub(crate) enum HealStep {
    /// The engine has forgotten its log, and its pending calls.
    Suspend,
    /// A leader has confirmed a quorum without this node.
    Confirmed { is_suspended: bool, valid_for: Duration },
}

#[derive(Clone, Debug)]
pub(crate) enum Completion {
    /// A local snapshot of `bytes` is written. `data` is what the log's storage must hold.
    Taken {
        last: EntryId,
        data: Bytes,
        bytes: u64,
    },
    /// The result of [`Task::Load`]: the chunk at `offset` of a snapshot of `total` bytes.
    Loaded {
        to: NodeId,
        meta: SnapshotMeta,
        total: u64,
        offset: u64,
        data: Bytes,
    },
    /// The state machine's database is durable up to `last`.
    Synced {
        last: EntryId,
        size_bytes: Option<u64>,
    },
    /// The stored snapshot has no data to send to this peer, because the database stands in for it.
    NoData(NodeId),
    /// This many bytes of the leader's snapshot are durable.
    Stored(Download, u64),
    /// Whether [`Task::BackUpState`] has succeeded.
    BackedUp(bool),
    /// There are more files to remove.
    Garbage,
    /// The state has no encoding, for this reason.
    Failed(String),
    /// The state's digest at this index, with its tag.
    Digest(Index, Option<(u32, u64)>),
    /// The state's application version, or why the trial of its migration has failed.
    Tried(Result<u32, String>),
    #[cfg_attr(not(feature = "driver"), allow(dead_code))]
    Report(Box<Event>),
    Damage(Damage),
}

/// Identifies a leader's snapshot. Two leaders may serialize the same state differently.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Download {
    pub(crate) term: Term,
    pub(crate) last: EntryId,
    pub(crate) total: u64,
}
