//! Whether this node can answer calls: it may have been removed, be far behind the leader, or wait for a
//! stalled disk.
//!
//! A forwarded proposal ends with an unknown outcome if this node does not apply it in time. So a follower
//! holds its proposals while it catches up, and refuses them if that will take too long.

use std::time::Duration;

use quorate_core::{NodeId, Time};

use super::consensus::{Applying, State};
use super::repair::Repairs;
use super::status::Availability;
use super::versions::Versions;
use crate::types::entry::Index;
use crate::types::envelope::{Control, Header};
use crate::types::error::{Misconfiguration, ProposeError, ReadError};
use crate::types::membership::Report;

#[derive(Clone, Debug, Default)]
pub(super) struct Readiness {
    /// The version of a committed configuration that has removed this node.
    removed: Option<Index>,
    /// The highest commit index that the current leader has reported.
    leader_commit: Option<Index>,
    /// When the node first asked the leader for `leader_commit`.
    asked: Option<Time>,
    next_query: Time,
    /// Since when the leader may not hear this node, until its next report.
    unheard: Option<(NodeId, Time)>,
    gap: Option<Gap>,
    /// Whether the node has recently kept up with this leader, so that a new gap is likely to be brief.
    keeps_up: bool,
    /// A commit index that the state machine has not reached, and when that was first seen.
    unapplied: Option<(Index, Time)>,
    load: Load,
    disk: Stall,
    commit: Stall,
}

/// How far a node has come since its start, or since a snapshot began to replace its state. Until it has
/// applied what its leader had committed at that time, its state may be empty or ancient.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Load {
    /// The snapshot is being restored, or the leader has not reported its commit index.
    #[default]
    Begun,
    Until(Index),
    Done,
}

/// A position with work pending beyond it, and since when it has not moved.
#[derive(Clone, Copy, Debug, Default)]
struct Stall(Option<(u64, Time)>);

impl Stall {
    #[inline]
    fn observe(&mut self, position: u64, end: u64, now: Time) {
        let unmoved = self.0.filter(|(previous, _)| *previous == position);
        self.0 = (position < end).then(|| unmoved.unwrap_or((position, now)));
    }

    fn has_lasted(self, time: Duration, now: Time) -> bool {
        self.0.is_some_and(|(_, since)| now.since(since) >= time)
    }
}

/// The bytes received of a leader's snapshot and the total, if one is arriving.
type Download = Option<(u64, u64)>;

/// Committed entries that this node lacked at one moment. Later commits do not extend it.
#[derive(Clone, Copy, Debug)]
struct Gap {
    from: Index,
    to: Index,
    since: Time,
}

impl Readiness {
    /// Forgets what was known about the previous leader. This node's own disk and state machine are as they
    /// were.
    pub(super) fn leader_changed(&mut self, leader: Option<NodeId>) {
        if leader.is_some() {
            let Self { unapplied, load, disk, .. } = *self;
            let unheard = self.unheard.filter(|(node, _)| leader == Some(*node));
            *self = Self { unapplied, load, disk, unheard, ..Self::default() };
        }
    }

    pub(super) fn leader_has_committed(&mut self, index: Index) {
        self.leader_commit = self.leader_commit.max(Some(index));
    }

    /// A leader greets the peers that it does not hear. It has other reasons too, for which a group must not
    /// stay awake.
    pub(super) fn greeted(&mut self, state: &State, from: NodeId, has_calls: bool) {
        if state.leader() == Some(from) && (has_calls || state.config.sleep_after.is_none()) {
            self.doubt_link(state);
        }
    }

    /// Asks the leader for reports until one arrives.
    pub(super) fn doubt_link(&mut self, state: &State) {
        if state.identity().instance.is_some() && !state.is_leader() {
            self.unheard = self.unheard.or(state.leader().map(|leader| (leader, state.now)));
        }
    }

    pub(super) fn has_stalled_disk(&self, state: &State) -> bool {
        self.disk.has_lasted(state.config.disk_stall_max, state.now)
    }

    /// Tracks how long work waits for the disk, for a quorum and for the state machine.
    #[inline]
    pub(super) fn track_progress(&mut self, state: &State, applying: &Applying) {
        let applied = applying.applied();
        self.load = match self.load {
            _ if !applying.is_restored() => Load::Begun,
            Load::Begun => self.load_target(state).map_or(Load::Begun, Load::Until),
            load => load,
        };
        if matches!(self.load, Load::Until(target) if target <= applied) {
            self.load = Load::Done;
        }
        self.disk.observe(state.outbox.durable(), state.outbox.sequence(), state.now);
        self.commit.observe(state.log.commit(), state.log.last(), state.now);
        if self.unapplied.is_none_or(|(index, _)| index <= applied) {
            self.unapplied = (applied < state.log.commit()).then_some((state.log.commit(), state.now));
        }
    }

    /// The index up to which a loading node must apply the log, once that is known.
    fn load_target(&self, state: &State) -> Option<Index> {
        state.leader()?;
        // Only a follower asks for the leader's commit index, in `update`.
        let is_asking = state.identity().instance.is_some() && !state.is_leader();
        let reported = if is_asking { self.leader_commit? } else { 0 };
        Some(reported.max(state.log.commit()))
    }

    /// Tracks the gap to the leader. While calls wait, asks for a report if the gap or this node's membership
    /// is unknown.
    #[inline]
    pub(super) fn update(&mut self, state: &mut State, has_calls: bool) {
        let Some(leader) = state.leader().filter(|leader| *leader != state.node()) else {
            return;
        };
        let now = state.now;
        let commit = state.log.commit();
        if let Some(gap) = self.gap.take_if(|gap| gap.to <= commit) {
            self.keeps_up = now.since(gap.since) < state.config.proposal_timeout / 2;
        }
        if let (None, Some(to)) = (self.gap, self.leader_commit) {
            self.gap = (to > commit).then_some(Gap { from: commit, to, since: now });
            self.keeps_up |= to <= commit;
        }
        let is_wanted = has_calls || self.unheard.is_some() || self.leader_commit.is_none();
        if !is_wanted || state.identity().instance.is_none() || now < self.next_query {
            return;
        }
        if self.leader_commit.is_none() || self.unheard.is_some() || !state.is_member(state.node()) {
            self.asked.get_or_insert(now);
            self.next_query = now + state.config.heartbeat_interval;
            state.send_control(leader, Control::Query { boot: state.boot, sequence: 0 });
        }
    }

    /// Reads this node's lag and membership from a leader's report.
    pub(super) fn report_received(&mut self, state: &State, from: NodeId, header: &Header, report: &Report) {
        let node = state.node();
        let committed = &report.configuration;
        let lag = report.replicas.get(&node).and_then(|replica| replica.lag);
        if state.leader() == Some(from) {
            self.unheard = None;
            if let Some(lag) = lag {
                self.leader_has_committed(header.acknowledged.index.saturating_add(lag));
            }
        }

        // A leader replicates to a new node before its addition is committed.
        let was_member = state.log.configurations().any(|known| known.members.contains(node));
        let is_newest = state.log.last() > 0 && committed.version >= state.configuration().version;
        if committed.members.contains(node) {
            self.removed.take_if(|removed| *removed < committed.version);
        } else if is_newest && (was_member || state.leader().is_none()) {
            self.removed = Some(committed.version);
        }
    }

    /// An empty node does not count as removed, because it may be about to be added.
    pub(super) fn is_removed(&self, state: &State) -> bool {
        self.removed.is_some_and(|version| version >= state.configuration().version)
            || (state.leader().is_none()
                && state.log.last() > 0
                && matches!(state.problem(), Some(Misconfiguration::NotMember { .. })))
    }

    /// Whether proposals must wait here, instead of being forwarded.
    pub(super) fn is_catching_up(&self, state: &State, download: Download) -> bool {
        let Readiness { leader_commit, asked, gap, keeps_up, .. } = *self;
        let is_asking = |asked| state.now.since(asked) < state.config.election_timeout_min;
        let is_long = |gap: Gap| state.now.since(gap.since) >= state.config.proposal_timeout / 5;
        (leader_commit.is_none() && asked.is_some_and(is_asking))
            || gap.is_some_and(|gap| !keeps_up || download.is_some() || is_long(gap))
    }

    /// The availability of a node that is not in quarantine.
    pub(super) fn availability(
        &self,
        state: &State,
        versions: &Versions,
        download: Download,
        is_asleep: bool,
    ) -> Availability {
        let is_overdue = |since| state.now.since(since) >= state.config.proposal_timeout;
        let is_loading = state.log.last() == 0
            || self.load != Load::Done
            || versions.is_replaying()
            || self.unapplied.is_some_and(|(_, since)| is_overdue(since))
            // Until it has its vote back, the cluster may not survive the next restart.
            || awaits_vote(state);
        if self.is_removed(state) {
            Availability::NotMember
        } else if self.has_stalled_disk(state) {
            Availability::DiskStalled
        } else if state.leader().is_none() {
            Availability::NoLeader
        } else if self.unheard.is_some_and(|(_, since)| is_overdue(since)) {
            Availability::LeaderUnreachable
        } else if is_loading || (!is_asleep && self.is_catching_up(state, download)) {
            Availability::CatchingUp
        } else if !state.is_member(state.node()) {
            Availability::NotMember
        } else if self.commit.has_lasted(state.config.proposal_timeout, state.now) {
            Availability::CommitStalled
        } else {
            Availability::Ready
        }
    }

    /// Whether, at the rate seen so far, closing the gap would take more than half of `timeout`.
    fn is_far_behind(&self, state: &State, download: Download, timeout: Duration) -> bool {
        let Some(Gap { from, to, since }) = self.gap else { return false };
        let (done, total) = download.unwrap_or((state.log.commit().min(to) - from, to - from));
        // On a slow link, one large append can delay the heartbeats until this node forgets the leader.
        let follows = |node: NodeId| state.recent_hello(node).is_some_and(|hello| hello.has_leader);
        if state.leader().is_none() && !state.peers().into_iter().any(follows) {
            return false;
        }
        let elapsed = state.now.since(since);
        let observation = if done == 0 { timeout / 3 } else { timeout / 5 };
        let remaining = elapsed.as_millis().saturating_mul(total.saturating_sub(done).into());
        elapsed >= observation && remaining > (timeout.as_millis() / 2).saturating_mul(done.into())
    }

    /// The answer for proposals that have not left this node, if waiting would not help.
    pub(super) fn proposal_refusal(
        &self,
        state: &State,
        repairs: &Repairs,
        download: Download,
    ) -> Option<ProposeError> {
        if repairs.is_quarantined() {
            return Some(ProposeError::Quarantined);
        }
        if state.identity().disputed {
            return Some(ProposeError::Disputed);
        }
        if self.is_removed(state) {
            return Some(ProposeError::Misconfigured(state.not_member()));
        }
        self.is_far_behind(state, download, state.config.proposal_timeout).then_some(ProposeError::CatchingUp)
    }

    /// The same for reads.
    pub(super) fn read_refusal(
        &self,
        state: &State,
        repairs: &Repairs,
        download: Download,
    ) -> Option<ReadError> {
        if repairs.is_quarantined() {
            return Some(ReadError::Quarantined);
        }
        if self.is_removed(state) {
            return Some(ReadError::Misconfigured);
        }
        self.is_far_behind(state, download, state.config.read_timeout).then_some(ReadError::CatchingUp)
    }
}

/// Whether this node is on a new disk, and the leader will give it back its vote.
pub(super) fn awaits_vote(state: &State) -> bool {
    state.config.promote_replaced_disks && state.configuration().is_replaced(state.node(), state.store())
}
