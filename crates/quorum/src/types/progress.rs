//! Counters of background work.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::NodeId;

use crate::types::io::Event;

/// The progress of hinted handoff, repair and state transfer on one node. Totals count from the node's start.
///
/// A sans-IO [`Node`](crate::protocol::Node) reports zero hints, because its driver holds them in a
/// [`HintQueue`](crate::hints::HintQueue).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Progress {
    /// Hints that wait for delivery.
    pub hints_queued: usize,
    /// Hints that were delivered.
    pub hints_delivered: u64,
    /// Hints that were dropped after [`HintLimits::life`](crate::config::HintLimits::life). A sloppy write
    /// that reached no replica is lost when its hints expire.
    pub hints_expired: u64,
    /// Hints that were not stored, for lack of space.
    pub hints_rejected: u64,
    /// Anti-entropy comparisons that this node started and finished.
    pub comparisons: u64,
    /// Record versions in which those comparisons found the replicas to differ.
    pub differences: u64,
    /// Records that anti-entropy is about to send.
    pub repairs_queued: usize,
    /// Reads that repaired a stale replica.
    pub read_repairs: u64,
    /// Corrupt records that wait to be refetched.
    pub damaged: usize,
    /// Records received by state transfer.
    pub transferred: u64,
    /// Records deleted because the node no longer replicates them, or because its storage was out of date.
    pub erased: u64,
    /// Whether the node still has to hand over or delete records that it no longer replicates.
    pub is_cleaning: bool,
    /// The members whose sets, maps and counters this restored node has yet to merge. Until then, it refuses
    /// updates of the keys that it shares with them. Start such a member, or remove it.
    pub unmerged: Vec<NodeId>,
    /// The peers whose configuration differs, each with the first such field. See [`Event::Mismatch`].
    pub mismatches: Vec<(NodeId, &'static str)>,
    /// How far this node's clock is ahead of most of its peers' clocks, if that exceeds
    /// [`Config::drift_max`](crate::Config::drift_max) and the node has a last-writer-wins keyspace. The node
    /// is then unhealthy.
    pub clock_ahead: Option<Duration>,
    /// How far this node's clock is behind most members' clocks, under the same conditions. The node is then
    /// unhealthy.
    pub clock_behind: Option<Duration>,
    /// The addresses that the nodes of the view have advertised.
    pub addresses: BTreeMap<NodeId, String>,
    /// How many more members can fail before some key could lose its quorum. It starts at 0, and can be 12 s
    /// old. A sans-IO node reports 0.
    pub fault_tolerance: usize,
    /// The members that are silent or lack their data, and that the autopilot cannot replace safely.
    pub(crate) irreplaceable: Vec<NodeId>,
    /// The membership changes and repairs that were called on this node and are still running.
    pub procedures: Vec<crate::types::procedure::ProcedureProgress>,
}

impl Progress {
    pub(crate) fn count(&mut self, event: &Event) {
        match event {
            Event::Compared { ours, theirs, .. } => self.differences += (ours + theirs) as u64,
            Event::Repaired { .. } => self.read_repairs += 1,
            _ => {}
        }
    }
}
