//! The answers to one check, and what follows from them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{NodeId, StoreId};

use crate::engine::consensus::State;
use crate::types::entry::{Index, Term};
use crate::types::envelope::Obstacle;

#[derive(Clone, Debug, Default)]
pub(super) struct Survey {
    answers: BTreeMap<NodeId, Result<Voter, Obstacle>>,
    /// The sender and the receiver of each message that has arrived.
    links: BTreeSet<(NodeId, NodeId)>,
    /// What was committed when the check began. A voter that lacks it would hold up the next writes.
    required: Index,
    /// The index that each voter must apply to show that its state machine runs. That is the next one, if any
    /// was committed at its first answer.
    to_apply: BTreeMap<NodeId, Index>,
}

/// A voter that is ready.
#[derive(Clone, Copy, Debug)]
pub(super) struct Voter {
    pub(super) store: StoreId,
    pub(super) term: Term,
    pub(super) leader: NodeId,
    pub(super) version: Index,
    pub(super) last: Index,
    pub(super) applied: Index,
}

impl Survey {
    pub(super) fn new(required: Index) -> Self {
        Self { required, ..Self::default() }
    }

    /// Notes a voter's commit index before its answer. Only the first counts, or a distant voter would never
    /// reach it.
    pub(super) fn require(&mut self, node: NodeId, commit: Index, applied: Index) {
        if !matches!(self.answers.get(&node), Some(Ok(_))) {
            self.to_apply.insert(node, commit.min(applied.saturating_add(1)));
            self.required = self.required.max(commit);
        }
    }

    /// Whether the leader has answered, with this node's member list.
    pub(super) fn has_leader(&self, state: &State) -> bool {
        let answer = state.leader().and_then(|leader| self.answers.get(&leader));
        matches!(answer, Some(Ok(voter)) if voter.version == state.configuration().version)
    }

    pub(super) fn answered(&mut self, node: NodeId, answer: Result<Voter, Obstacle>) {
        self.answers.insert(node, answer);
    }

    pub(super) fn delivered(&mut self, from: NodeId, to: NodeId) {
        self.links.insert((from, to));
    }

    /// Succeeds if a quorum is ready and fully connected. It must include the leader, unless that is this
    /// node.
    pub(super) fn result(&self, state: &State) -> Result<(), String> {
        let mut ready = BTreeMap::new();
        let mut problems = Vec::new();
        let newest = self.answers.values().flatten().max_by_key(|voter| voter.term);
        for node in other_voters(state) {
            match self.store_of(state, node, newest.map_or(0, |voter| voter.term)) {
                Ok(store) => {
                    ready.insert(node, store);
                }
                Err(problem) => problems.push(format!("node {node} {problem}")),
            }
        }
        let leader = newest.map_or(state.node(), |voter| voter.leader);
        while let Some((node, other)) = self.least_connected(&ready, leader) {
            ready.remove(&node);
            problems.push(format!("nodes {node} and {other} do not reach each other"));
        }
        let risk = match state.configuration().has_quorum(|node| ready.get(&node).copied()) {
            true if leader == state.node() || ready.contains_key(&leader) => return Ok(()),
            true => format!("the leader, node {leader}, may be about to change"),
            false => "no working majority would remain".to_owned(),
        };
        problems.insert(0, risk);
        Err(problems.join("; "))
    }

    fn store_of(&self, state: &State, node: NodeId, term: Term) -> Result<StoreId, &'static str> {
        let current = state.configuration();
        Err(match self.answers.get(&node) {
            None => "does not answer (it is down, cut off or has a stalled disk)",
            Some(Err(Obstacle::Unhealthy)) => "is not healthy",
            Some(Err(Obstacle::Changing)) => "is in a membership change",
            Some(Err(Obstacle::Reserving | Obstacle::Stopping)) => "is about to stop",
            Some(Ok(voter)) if voter.version != current.version => "has another member list than this node",
            Some(Ok(voter)) if voter.term < term => "follows an earlier leader",
            Some(Ok(voter)) if !current.has_vote(node, voter.store) => "has no vote on its new disk",
            Some(Ok(voter)) if voter.last < self.required => "is catching up with the log",
            Some(Ok(voter)) if Some(&voter.applied) < self.to_apply.get(&node) => {
                "has not applied its committed entries"
            }
            Some(Ok(voter)) => return Ok(voter.store),
        })
    }

    /// The follower that lacks the most links, and a node at the other end of one.
    fn least_connected(&self, ready: &BTreeMap<NodeId, StoreId>, leader: NodeId) -> Option<(NodeId, NodeId)> {
        let is_linked = |a, b| a == b || (self.links.contains(&(a, b)) && self.links.contains(&(b, a)));
        let unreached = |node| ready.keys().copied().filter(move |other| !is_linked(node, *other));
        let node = ready
            .keys()
            .copied()
            .filter(|node| *node != leader)
            .max_by_key(|node| unreached(*node).count())?;
        Some((node, unreached(node).next()?))
    }
}

pub(super) fn other_voters(state: &State) -> BTreeSet<NodeId> {
    let current = state.configuration();
    current
        .voters
        .keys()
        .chain(current.outgoing.keys())
        .copied()
        .filter(|node| *node != state.node())
        .collect()
}
