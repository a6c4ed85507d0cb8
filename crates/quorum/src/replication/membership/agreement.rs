//! Agreement on the next view: a CASPaxos register whose acceptors are the current members.
//!
//! Only a joint view that directly follows a view without a change is adopted without it. Such a view keeps
//! the members, so it cannot split the cluster.

use std::collections::BTreeMap;

use bytes::BytesMut;
use quorate_core::{NodeId, Time};

use crate::replication::context::Ctx;
use crate::replication::peers::Peers;
use crate::types::io::STATE_VOTES;
use crate::types::message::Epoch;
use crate::types::message::control::{Ballot, Control, Votes};
use crate::types::view::{PlannedView, View};

/// This node's acceptor and proposer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Agreement {
    votes: Votes,
    round: Option<Round>,
    chosen: Option<PlannedView>,
    /// The greatest round that an acceptor has reported.
    highest: u64,
    /// How often this node was preempted in this view, and when it may propose again.
    preempted: u32,
    propose_at: Time,
    /// When to settle the register, if that is still needed then.
    settle_at: Option<Time>,
    /// Until when a replaced store that has caught up waits for its vote, before it reports that it is ready.
    regain_until: Time,
}

#[derive(Clone, Debug)]
struct Round {
    ballot: Ballot,
    epoch: Epoch,
    value: PlannedView,
    /// The members that the proposer's own value gives up.
    lost: Vec<NodeId>,
    /// Whether the promises are complete, and `value` is final.
    is_accepting: bool,
    /// The reported value with the greatest ballot.
    latest: Option<(Ballot, PlannedView)>,
    /// The voters of this phase, and whether each remembers its earlier votes.
    voters: BTreeMap<NodeId, bool>,
    /// How often the request of this phase was sent.
    sent: u32,
}

impl Agreement {
    pub(super) fn new(votes: Votes) -> Self {
        Self { votes, ..Self::default() }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.settle_at
    }

    pub(super) fn take_chosen(&mut self) -> Option<PlannedView> {
        self.chosen.take()
    }

    /// The members whose votes are overdue.
    pub(crate) fn silent(&self, cx: &Ctx) -> Vec<NodeId> {
        let Some(round) = self.round.as_ref().filter(|round| round.sent > SILENCES_MAX) else {
            return Vec::new();
        };
        let forsaken = round.forsaken(cx);
        round.missing(cx).filter(|node| !forsaken.contains(node)).collect()
    }

    /// Works towards `value`, unless another may have been chosen. Call it again until the view changes.
    pub(crate) fn propose(&mut self, cx: &mut Ctx, peers: &Peers, value: PlannedView) {
        if cx.now < self.propose_at || peers.is_starting() {
            return;
        }
        self.propose_at = cx.now + cx.config.resend_after;
        let lost = value.plan.as_ref().map_or(Vec::new(), |plan| plan.lost.clone());
        match self.round.as_mut().filter(|round| round.epoch == cx.epoch) {
            Some(round) if round.is_accepting => round.lost = lost,
            Some(round) => {
                round.value = value;
                round.lost = lost;
            }
            None => {
                self.highest = self.highest.max(self.votes.promised.round).saturating_add(1);
                self.round = Some(Round {
                    ballot: Ballot { epoch: cx.view.epoch, round: self.highest, nonce: cx.rng.next_u64() },
                    epoch: cx.epoch,
                    value,
                    lost,
                    is_accepting: false,
                    latest: None,
                    voters: BTreeMap::new(),
                    sent: 0,
                });
            }
        }
        if self.advance(cx, peers) {
            return;
        }
        if let Some(round) = &mut self.round {
            round.send(cx);
        }
    }

    /// Handles a [`Control::Propose`] of the current epoch.
    pub(crate) fn proposed(
        &mut self,
        cx: &mut Ctx,
        from: NodeId,
        ballot: Ballot,
        value: Option<PlannedView>,
    ) {
        if !cx.is_member() || ballot.epoch != cx.view.epoch {
            return;
        }
        if ballot >= self.votes.promised {
            self.votes.promised = ballot;
            if let Some(value) = value {
                self.votes.accepted = Some((ballot, value));
                self.votes.has_forgotten = false;
            }
        }
        // The vote leaves only once it is durable, so a restart cannot take back a promise.
        let batch = self.write_votes(cx);
        let vote = Control::Vote { ballot, votes: self.votes.clone() };
        cx.send_when_durable(batch, from, vote);
        self.schedule_settling(cx);
    }

    /// Handles a [`Control::Vote`] of the current epoch.
    pub(crate) fn voted(&mut self, cx: &mut Ctx, peers: &Peers, from: NodeId, ballot: Ballot, votes: Votes) {
        if !cx.view.is_member(from) {
            return;
        }
        let is_current = |round: &&mut Round| round.ballot == ballot && round.epoch == cx.epoch;
        let Some(round) = self.round.as_mut().filter(is_current) else {
            return;
        };
        let has_accepted = votes.accepted.as_ref().is_some_and(|(accepted, _)| *accepted == ballot);
        if votes.promised > ballot && !has_accepted {
            self.round = None;
            self.highest = self.highest.max(votes.promised.round);
            self.preempted = (self.preempted + 1).min(DOUBLINGS_MAX);
            let pause = cx.config.resend_after;
            self.propose_at = cx.now + cx.rng.duration(pause..pause.saturating_mul(1 << self.preempted));
        } else if has_accepted == round.is_accepting {
            round.voters.insert(from, !votes.has_forgotten);
            let ballot = |value: &Option<(Ballot, _)>| value.as_ref().map(|(ballot, _)| *ballot);
            if ballot(&votes.accepted) > ballot(&round.latest) {
                round.latest = votes.accepted;
            }
            self.advance(cx, peers);
        }
    }

    /// Ends the phase if it has a quorum. Returns whether it had.
    fn advance(&mut self, cx: &mut Ctx, peers: &Peers) -> bool {
        let Some(mut round) = self.round.take_if(|round| round.has_quorum(cx, peers)) else { return false };
        assert_eq!(
            round.epoch, cx.epoch,
            "votes are counted only among the members and stores that gave them"
        );
        if round.is_accepting {
            self.chosen = Some(round.value);
            return true;
        }
        // A value that an acceptor has reported may have been chosen, so it takes the place of this node's
        // own.
        match round.latest.take().map(|(_, latest)| latest) {
            Some(latest) if latest.view.epoch > cx.view.epoch => round.value = latest,
            // This node's view is a rival of the agreed one, and only a later view can replace it.
            Some(latest) if latest.view.epoch == cx.view.epoch && latest.view != cx.view => {
                round.value = renumbered(latest);
            }
            _ => {}
        }
        round.is_accepting = true;
        round.voters = BTreeMap::new();
        round.sent = 0;
        round.send(cx);
        self.round = Some(round);
        true
    }

    /// Drops what the new current view makes obsolete.
    pub(super) fn view_changed(&mut self, cx: &mut Ctx, old: &View) {
        // The new view may be one that was adopted without agreement, so the votes in the one before still
        // count.
        let is_obsolete = |(ballot, _): &mut (Ballot, _)| {
            old.members != cx.view.members || ballot.epoch.saturating_add(1) < cx.view.epoch
        };
        if old.epoch > 0 && self.votes.accepted.take_if(is_obsolete).is_some() {
            self.write_votes(cx);
        }
        self.round = None;
        self.preempted = 0;
        self.propose_at = cx.now;
        self.settle_at = None;
    }

    /// Notes whether this store replaces one that may have voted.
    pub(crate) fn standing_changed(&mut self, cx: &mut Ctx) {
        let is_replacement = cx.is_member() && !cx.standing.is_caught_up && !cx.standing.is_bootstrapping;
        if is_replacement && !std::mem::replace(&mut self.votes.has_forgotten, true) {
            self.write_votes(cx);
        }
        self.schedule_settling(cx);
    }

    /// Has a replaced store regain its vote at once. That needs the members from which the store has just
    /// caught up, and the operator may take one of them away as soon as this node is ready.
    pub(crate) fn caught_up(&mut self, cx: &mut Ctx) {
        if self.votes.has_forgotten && self.is_unsettled(cx) {
            self.settle_at = Some(cx.now);
            self.regain_until = cx.now + cx.config.resend_after.saturating_mul(REGAIN_WAIT);
        }
        self.schedule_settling(cx);
    }

    /// Whether the members could not yet agree on a view without another of them. The wait is bounded,
    /// because a member may have been given up.
    pub(crate) fn is_regaining_vote(&self, cx: &Ctx) -> bool {
        self.votes.has_forgotten && cx.now < self.regain_until
    }

    /// Proposes the current view, which finishes the work of a crashed proposer, or restores this acceptor's
    /// memory.
    pub(super) fn wake(&mut self, cx: &mut Ctx, peers: &Peers) {
        if self.settle_at.take_if(|at| *at <= cx.now).is_none() {
            return;
        }
        if self.is_unsettled(cx)
            && self.round.as_ref().is_none_or(|round| {
                round.epoch != cx.epoch || self.propose_at + cx.config.resend_after.saturating_mul(2) < cx.now
            })
        {
            self.propose(cx, peers, cx.planned_view());
        }
        self.schedule_settling(cx);
    }

    fn is_unsettled(&self, cx: &Ctx) -> bool {
        let is_ahead =
            self.votes.accepted.as_ref().is_some_and(|(_, value)| value.view.epoch > cx.view.epoch);
        cx.is_member() && (is_ahead || (self.votes.has_forgotten && cx.standing.is_caught_up))
    }

    fn schedule_settling(&mut self, cx: &mut Ctx) {
        if self.settle_at.is_none() && self.is_unsettled(cx) {
            let pause = cx.config.resend_after.saturating_mul(SETTLE_AFTER);
            self.settle_at = Some(cx.now + cx.rng.duration(pause..pause.saturating_mul(2)));
        }
    }

    fn write_votes(&self, cx: &mut Ctx) -> u64 {
        let mut value = BytesMut::new();
        self.votes.encode(&mut value);
        cx.outbox.write_state(STATE_VOTES, &value)
    }
}

impl Round {
    fn missing(&self, cx: &Ctx) -> impl Iterator<Item = NodeId> {
        cx.view.members.iter().map(|member| member.node).filter(|node| !self.voters.contains_key(node))
    }

    /// The members whose votes are not needed. A loss that was accepted outside a change concerns only state
    /// transfer.
    fn forsaken(&self, cx: &Ctx) -> Vec<NodeId> {
        let mut forsaken = if cx.view.next.is_some() { cx.forsaken_for(cx.config.node) } else { Vec::new() };
        forsaken.extend(&self.lost);
        forsaken
    }

    /// A majority of members that remember their votes, or all members that are not forsaken.
    fn has_quorum(&self, cx: &Ctx, peers: &Peers) -> bool {
        let members = &cx.view.members;
        let forsaken = self.forsaken(cx);
        let has_majority = match members.as_slice() {
            // The first one breaks the tie, so that it can remove the other if that is dead.
            [first, _] => self.voters.get(&first.node) == Some(&true),
            _ => self.voters.values().filter(|remembers| **remembers).count() > members.len() / 2,
        };
        // New storage that was started with a later view cannot vote, and has nothing to report.
        let is_empty = |node| self.voters.len() > members.len() / 2 && peers.is_ahead(cx, node);
        has_majority
            || (!self.voters.is_empty()
                && self.missing(cx).all(|node| forsaken.contains(&node) || is_empty(node)))
    }

    fn send(&mut self, cx: &mut Ctx) {
        self.sent = self.sent.saturating_add(1);
        let value = if self.is_accepting { Some(self.value.clone()) } else { None };
        for node in self.missing(cx).collect::<Vec<_>>() {
            cx.send_control(node, Control::Propose { ballot: self.ballot, value: value.clone() });
        }
    }
}

/// The view that replaces all rivals of this one. A change without a plan is aborted.
pub(crate) fn renumbered(PlannedView { view, plan }: PlannedView) -> PlannedView {
    let next = if plan.is_some() { view.next.clone() } else { None };
    PlannedView { view: View { next, ..view.abort() }, plan }
}

/// How many requests a member must leave unanswered before it is reported as silent.
const SILENCES_MAX: u32 = 5;
const DOUBLINGS_MAX: u32 = 4;
/// In resend intervals.
const SETTLE_AFTER: u32 = 5;
/// In resend intervals. It allows for two more attempts.
const REGAIN_WAIT: u32 = 25;
