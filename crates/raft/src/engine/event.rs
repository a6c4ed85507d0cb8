//! The events that a node emits, for logs and metrics.

use std::time::Duration;

use quorate_core::{NodeId, StoreId};

use crate::types::entry::{EntryId, Index, Term};
use crate::types::error::Misconfiguration;
use crate::types::membership::Members;
use crate::types::seed::{Decision, WaitReason};

/// A change on a node, for logs, metrics and tests. Ignoring events is safe.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Event {
    /// The node's role changed.
    RoleChanged {
        /// The current term.
        term: Term,
        /// The new role.
        role: RoleKind,
    },
    /// The known leader changed.
    LeaderChanged {
        /// The current term.
        term: Term,
        /// The new leader, if one is known.
        leader: Option<NodeId>,
    },
    /// The commit index advanced.
    Committed {
        /// The new commit index.
        index: Index,
    },
    /// A snapshot from the leader replaced the log.
    SnapshotInstalled {
        /// The last entry it covers.
        last: EntryId,
    },
    /// On the leader: a follower refused a snapshot that is larger than the follower's
    /// [`snapshot_bytes_max`](crate::Config::snapshot_bytes_max). The leader offers it again from time to
    /// time.
    SnapshotRefused {
        /// The follower.
        node: NodeId,
        /// The last entry that the snapshot covers.
        last: EntryId,
    },
    /// The log was compacted after a snapshot.
    Compacted {
        /// The first retained index.
        first: Index,
    },
    /// A voter answered from a different store, for instance after a disk replacement. Its votes and
    /// acknowledgements do not count until it is promoted.
    StoreChanged {
        /// The voter.
        node: NodeId,
        /// The previous store ID.
        known: StoreId,
        /// The new store ID.
        now: StoreId,
    },
    /// A message was ignored because it violates the protocol.
    Refused {
        /// The sender.
        from: NodeId,
        /// The violation.
        reason: &'static str,
    },
    /// A new configuration is committed. Also emitted after a start, for the stored one.
    MembersChanged(Members),
    /// On the leader: the set of unavailable voters changed.
    #[non_exhaustive]
    FaultToleranceChanged {
        /// The number of voters.
        voters: usize,
        /// The voters that are unreachable, on a replaced disk, or without progress for `disk_stall_max`.
        /// Empty once all are back.
        unavailable: Vec<NodeId>,
    },
    /// This node's disk lacks entries that it acknowledged, for instance because an old copy was restored.
    /// The node gave up its vote and catches up as a learner.
    #[non_exhaustive]
    RollbackDetected {
        /// The last index that it had acknowledged.
        acknowledged: Index,
        /// The last index on the disk.
        last: Index,
    },
    /// A problem needs an operator. Repeated every 30 s while it lasts.
    Misconfigured(Misconfiguration),
    /// A replica's state differs from the others' after the same commands, so `apply` is not deterministic.
    /// All reachable members emit it, at most every 30 s while the state changes.
    #[doc(alias("corruption", "inconsistency"))]
    #[non_exhaustive]
    Diverged {
        /// The replica that differs from the most common state or, in a tie, from the leader's. Both sides
        /// are named unless a majority agrees with one.
        node: NodeId,
        /// The last applied entry when the states were compared.
        index: Index,
    },
    /// This node has learned that the replicas differ and that no majority has the same state. The node refuses
    /// proposals and reads, and [`Status::is_disputed`](crate::status::Status::is_disputed) is set while the
    /// [dispute](crate::manual::repair#disputes) lasts.
    #[doc(alias("divergence", "nondeterminism"))]
    #[non_exhaustive]
    Disputed {
        /// The usual causes and the remedy, for an operator.
        advice: &'static str,
    },
    /// An operator has ended a [dispute](crate::manual::repair#disputes) by choosing one replica's state. All
    /// reachable members have that state.
    #[non_exhaustive]
    ReplicaKept {
        /// The replica that was kept.
        node: NodeId,
    },
    /// This node's state differs from the state that the cluster keeps. The backup step is over, so the state
    /// can be rebuilt.
    #[non_exhaustive]
    StateBackedUp {
        /// The last entry that the state has applied.
        index: Index,
        /// The backup's path, or its name in the log's directory. `None` if the storage keeps no backups.
        backup: Option<String>,
    },
    /// This node's state differs from the state that the cluster keeps, and could not be backed up.
    #[non_exhaustive]
    BackupFailed {
        /// The last entry that the state has applied.
        index: Index,
        /// The error of the storage or the state machine.
        reason: String,
    },
    /// The state could not be encoded, so the node took no snapshot. Its log grows until a later attempt
    /// succeeds.
    #[non_exhaustive]
    SnapshotFailed {
        /// The encoder's error.
        reason: String,
    },
    /// On the leader: its wall clock is ahead of a majority's by more than
    /// [`clock_skew_max`](crate::Config::clock_skew_max), so it stamps commands with the majority's time.
    #[non_exhaustive]
    ClockAhead {
        /// The difference.
        by: Duration,
    },
    /// A node with a [`Seed`](crate::Seed) has not formed or joined a cluster yet. Emitted each time the
    /// reason changes.
    Waiting(WaitReason),
    /// On a leader with a [`Seed`](crate::Seed): the leader has changed the members, or has tried to. The
    /// [`Decision`] says what it did and why.
    #[doc(alias = "autopilot")]
    Decided(Box<Decision>),
    /// Stored data is corrupt. The node keeps serving from its intact data while it
    /// [repairs](crate::manual::repair) the damage.
    #[non_exhaustive]
    Damaged {
        /// The file, and what is wrong with it.
        cause: String,
    },
    /// This node has stopped serving, because its state has diverged or is corrupt, or its log has failed.
    #[non_exhaustive]
    Quarantined {
        /// What was found.
        cause: String,
    },
    /// This node has renamed the files of its corrupt log, and rejoins as a replaced disk.
    LogSetAside,
    /// A leader's snapshot has replaced this node's quarantined state.
    Rebuilt,
    /// Stored fields that held data were dropped, because the state machine's types lack them. Emitted when a
    /// field is first dropped, and with each backup. `Node::dropped_fields` also lists the fields that were
    /// dropped while the node started.
    #[doc(alias("data loss", "unknown fields"))]
    #[non_exhaustive]
    FieldsDropped {
        /// Their stored names, at most 16.
        fields: Vec<String>,
        /// The last entry of the snapshot or of the batch of commands that had them.
        index: Index,
        /// For a snapshot: the name of a backup of it in the log's directory.
        backup: Option<String>,
        /// Whether a higher application version has added the fields to its state, and is not committed. That
        /// happens beside a canary and after its rollback. The fields are not in use then, so
        /// `quorate-admin health` omits them.
        are_unused: bool,
    },
    /// A trial run of this program's migration has failed, so the node does not declare its application
    /// version. The node keeps running, but is unhealthy.
    #[non_exhaustive]
    MigrationFailed {
        /// This program's version.
        version: u32,
        /// The error or the panic.
        reason: String,
    },
}

/// A node's Raft role (Raft, figure 4; Ongaro's thesis, section 9.6).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum RoleKind {
    /// Replicates the leader's log, or waits for a leader. Learners have this role too.
    Follower,
    /// Runs a PreVote round, without raising its term.
    PreCandidate,
    /// Requests votes in a new term.
    Candidate,
    /// Appends and replicates entries.
    Leader,
}
