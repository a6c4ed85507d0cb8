//! Whether this node can answer calls: it may have been removed, or be far behind the leader.
//!
//! A forwarded proposal ends with an unknown outcome if this node does not apply it in time. So a follower keeps its
//! proposals back while it catches up, and refuses them if that will take too long.

use std::time::Duration;

use quorate_core::{NodeId, Time};

use super::Engine;
use crate::entry::Index;
use crate::envelope::{Control, Header};
use crate::error::{Misconfiguration, ProposeError, ReadError};
use crate::membership::Report;

#[derive(Clone, Debug, Default)]
pub(super) struct Readiness {
    /// The version of a committed configuration that has removed this node.
    removed: Option<Index>,
    /// The highest commit index that the present leader has named.
    leader_commit: Option<Index>,
    /// Since when a call has waited to learn `leader_commit`.
    asked: Option<Time>,
    next_query: Time,
    gap: Option<Gap>,
    /// Whether the node has recently kept up with this leader, so that a new gap is likely to be brief.
    keeps_up: bool,
}

/// Committed entries that this node lacked at one moment. Later commits do not extend it.
#[derive(Clone, Copy, Debug)]
struct Gap {
    from: Index,
    to: Index,
    since: Time,
}

impl Readiness {
    pub(super) fn leader_changed(&mut self, leader: Option<NodeId>) {
        if leader.is_some() {
            *self = Self::default();
        }
    }

    pub(super) fn leader_has_committed(&mut self, index: Index) {
        self.leader_commit = self.leader_commit.max(Some(index));
    }
}

impl Engine {
    /// Follows the gap to the leader, and asks for a report while calls wait and this node's place is in doubt.
    pub(super) fn update_readiness(&mut self) {
        let Some(leader) = self.leader.filter(|leader| self.managed && *leader != self.config.node) else {
            return;
        };
        let (now, commit, state) = (self.now, self.commit, &mut self.readiness);
        if let Some(gap) = state.gap.take_if(|gap| gap.to <= commit) {
            state.keeps_up = now.since(gap.since) < self.config.proposal_timeout / 2;
        }
        if let (None, Some(to)) = (state.gap, state.leader_commit) {
            state.gap = (to > commit).then_some(Gap { from: commit, to, since: now });
            state.keeps_up |= to <= commit;
        }
        let has_calls = self.proposals.deadline().or(self.reads.deadline()).is_some();
        if !has_calls || self.identity.instance.is_none() || now < state.next_query {
            return;
        }
        if state.leader_commit.is_none() || !self.is_listed() {
            self.readiness.asked.get_or_insert(now);
            self.readiness.next_query = now + self.config.heartbeat_interval;
            self.send_control(leader, Control::Query { boot: self.boot, sequence: 0 });
        }
    }

    /// Takes from a leader's report what it says about this node.
    pub(super) fn readiness_reported(&mut self, from: NodeId, header: &Header, report: &Report) {
        let (node, committed) = (self.config.node, &report.configuration);
        let lag = report.replicas.get(&node).and_then(|replica| replica.lag);
        if let Some(lag) = lag.filter(|_| self.leader == Some(from)) {
            self.readiness.leader_has_committed(header.acknowledged.index.saturating_add(lag));
        }
        // A leader replicates to a new node before its addition is committed.
        let was_member = self.configurations.iter().any(|(_, known)| known.members.contains_key(&node));
        let is_newest = self.log.last() > 0 && committed.version >= self.configuration().version;
        if committed.members.contains_key(&node) {
            self.readiness.removed.take_if(|removed| *removed < committed.version);
        } else if is_newest && (was_member || self.leader.is_none()) {
            self.readiness.removed = Some(committed.version);
        }
    }

    pub(super) fn is_listed(&self) -> bool {
        self.configuration().members.contains_key(&self.config.node)
    }

    /// An empty node does not count as removed, because it may be about to be added.
    pub(super) fn is_removed(&self) -> bool {
        self.readiness.removed.is_some_and(|version| version >= self.configuration().version)
            || (self.leader.is_none()
                && self.log.last() > 0
                && matches!(self.problem(), Some(Misconfiguration::NotMember { .. })))
    }

    pub(super) fn not_member(&self) -> Misconfiguration {
        Misconfiguration::NotMember { node: self.config.node }
    }

    /// Whether proposals must wait here, instead of being forwarded.
    pub(super) fn is_catching_up(&self) -> bool {
        let Readiness { leader_commit, asked, gap, keeps_up, .. } = self.readiness;
        let is_asking = |asked| self.now.since(asked) < self.config.election_timeout_min;
        let is_long = |gap: Gap| self.now.since(gap.since) >= self.config.proposal_timeout / 5;
        (leader_commit.is_none() && asked.is_some_and(is_asking))
            || gap.is_some_and(|gap| !keeps_up || self.incoming.is_some() || is_long(gap))
    }

    /// Whether, at the rate seen so far, closing the gap would take more than half of `timeout`.
    fn is_far_behind(&self, timeout: Duration) -> bool {
        let Some(Gap { from, to, since }) = self.readiness.gap else { return false };
        let (done, total) =
            self.incoming.as_ref().map_or((self.commit.min(to) - from, to - from), |it| it.progress());
        // On a slow link, one large append can delay the heartbeats until this node forgets the leader.
        let follows = |node: NodeId| self.recent_hello(node).is_some_and(|hello| hello.has_leader);
        if self.leader.is_none() && !self.peers().into_iter().any(follows) {
            return false;
        }
        let elapsed = self.now.since(since);
        let observation = if done == 0 { timeout / 3 } else { timeout / 5 };
        let remaining = elapsed.as_millis().saturating_mul(total.saturating_sub(done).into());
        elapsed >= observation && remaining > (timeout.as_millis() / 2).saturating_mul(done.into())
    }

    /// The answer for proposals that have not left this node, if waiting would not help.
    pub(super) fn proposal_refusal(&self) -> Option<ProposeError> {
        if self.is_removed() {
            return Some(ProposeError::Misconfigured(self.not_member()));
        }
        self.is_far_behind(self.config.proposal_timeout).then_some(ProposeError::CatchingUp)
    }

    /// The same for reads.
    pub(super) fn read_refusal(&self) -> Option<ReadError> {
        if self.is_removed() {
            return Some(ReadError::Misconfigured);
        }
        self.is_far_behind(self.config.read_timeout).then_some(ReadError::CatchingUp)
    }
}
