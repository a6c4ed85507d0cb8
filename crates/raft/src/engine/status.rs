//! What a node reports about itself: its role, its log positions and whether it can answer calls.

use quorate_core::NodeId;

use super::event::RoleKind;
use crate::types::entry::{EntryId, Index, Term};

/// A node's role and log positions at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Status {
    /// The node's ID.
    pub node: NodeId,
    /// The current term.
    pub term: Term,
    /// The current role.
    pub role: RoleKind,
    /// The leader, if known. It may already have been replaced.
    pub leader: Option<NodeId>,
    /// The last index that it knows to be committed.
    pub commit: Index,
    /// The last index that its state machine has applied.
    pub applied: Index,
    /// The last index up to which its own log is durable.
    pub durable: Index,
    /// The index of the first entry in its log.
    pub first: Index,
    /// The last entry in its log.
    pub last: EntryId,
    /// The last entry that its newest snapshot covers.
    pub snapshot: EntryId,
    /// Whether a configuration known to be committed gives this node's disk a vote.
    pub voter: bool,
    /// The format of this node's stored state: 2 once it has joined a cluster. An empty storage has 1.
    pub format_version: u8,
    /// The revision of format 2 that the node knows to be committed: 1 for format 2.1. It is 0 until
    /// the node knows a committed entry, and briefly after the first start on older data.
    pub format_revision: u8,
    /// The [application version](crate::StateMachine::application_version) that the node knows to be
    /// committed. All members have at least this one.
    pub application_version: u32,
    /// Whether the node may hold serde values in bincode, in its log, snapshot or sessions. Their types must
    /// not change until this is false on all members.
    pub has_bincode_data: bool,
    /// Whether the trial of this program's migration has failed, so that the cluster stays at its version.
    pub has_failed_migration: bool,
    /// Whether the node can answer proposals and linearizable reads.
    pub availability: Availability,
    /// Whether its log is known to be corrupt, so that it would not open again.
    pub has_damaged_log: bool,
    /// Whether replicas of one version are known to differ, and no majority has the same state. The node
    /// refuses proposals and reads until the [dispute](crate::manual::repair#disputes) ends.
    pub is_disputed: bool,
    /// Whether this node has restarted with a state that differs from those of all replicas that answer, which
    /// run other application versions. That may be the only cause, so the node serves. It sends no snapshot
    /// until a majority confirms its state.
    pub is_unconfirmed: bool,
    /// On a leader: how many more voters can fail. One that is silent, behind, stalled or damaged counts as
    /// failed.
    pub fault_tolerance: Option<usize>,
    /// What the node waits for, if it is [`Availability::CatchingUp`].
    pub(crate) awaited: Option<Awaited>,
}

impl Status {
    /// Whether the node is a member that keeps up with its leader. It is then [`Availability::Ready`], or
    /// would be without a [dispute](Availability::Disputed). In both cases it can be administered.
    pub fn is_caught_up(&self) -> bool {
        matches!(self.availability, Availability::Ready | Availability::Disputed)
    }
}

/// The causes of [`Availability::CatchingUp`]. A health check names the one that applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Awaited {
    Entries,
    Snapshot,
    /// The trial of this program's migration.
    Trial,
    /// The first comparison of this node's state with the other replicas.
    Comparison,
    /// The vote that this node had on its former disk.
    Vote,
}

/// Whether a node can answer proposals and linearizable reads, as far as it knows.
#[doc(alias("health", "readiness"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Availability {
    /// The node is a voter or a learner, knows a leader and keeps up with it.
    Ready,
    /// The node knows no leader: an election is in progress, or no majority is reachable.
    NoLeader,
    /// The node is loading its data after a start or from a snapshot, tries its migration or waits for its
    /// state to be compared, is far behind the leader, has not applied a committed entry within
    /// `proposal_timeout`, or is a voter on a new disk that has yet to get its vote back.
    CatchingUp,
    /// The node was removed, or has not been added yet.
    NotMember,
    /// The node's data is corrupt or has diverged. It answers no call until it is
    /// [rebuilt](crate::manual::repair).
    Quarantined,
    /// None of the node's pending writes has become durable for
    /// [`disk_stall_max`](crate::Config::disk_stall_max).
    DiskStalled,
    /// The node knows a leader, but none of its pending entries or proposals has been committed for
    /// `proposal_timeout`. The disks of a majority may have stalled. Reads may still succeed.
    CommitStalled,
    /// The node hears a leader, which has not answered it for `proposal_timeout`. Their link may work in one
    /// direction only.
    LeaderUnreachable,
    /// The replicas differ, and no majority has the same state. The node refuses proposals and reads until
    /// the [dispute](crate::manual::repair#disputes) ends. Administration and backups work.
    Disputed,
}
