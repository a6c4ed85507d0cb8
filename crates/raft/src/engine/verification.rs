//! Finds replicas whose states differ.
//!
//! The leader names its last index, which no node has applied beyond. Each node computes a digest when it has
//! applied exactly that entry, and the leader compares them. A round that a message or a node misses is only
//! repeated.

mod dispute;
mod effects;
mod refusal;
mod requests;
mod resolution;
mod round;
mod startup;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, StoreId, Time};

use self::effects::{broadcast, record_dispute};
use self::resolution::{RequestedBackup, Resolution};
pub(super) use self::round::digest_tag;
use self::round::{Digest, Round, Verdict, have_same_hash};
use self::startup::Startup;
use super::consensus::State;
use super::consensus::applying::Applying;
use super::consensus::state::Progress;
use super::repair::{Repairs, report_lifetime};
use super::sleep::Sleep;
use super::{Event, Output};
use crate::types::entry::{Index, Term};
use crate::types::envelope::{Comparison, Control, Dispute, Repair};

#[derive(Clone, Debug, Default)]
pub(super) struct Verification {
    /// Whether the state machine computes digests.
    has_digest: bool,
    /// Whether the tags of digests tell the state's types apart.
    has_type_layout: bool,
    /// Whether the state is in quarantine, and so has no digest to give.
    is_paused: bool,
    /// The stores whose digests differ from this node's, with no quorum known on either side.
    dissent: BTreeMap<NodeId, StoreId>,
    /// Only replicas of other application versions were compared with this one since its start, and they
    /// differ.
    has_no_match: bool,
    /// On a leader: when it was elected or last took a snapshot, until the replicas have been compared after
    /// that.
    uncompared_since: Option<Time>,
    /// The index at which this node owes a digest.
    target: Option<Index>,
    round: Option<Box<Round>>,
    /// The index at which each node last gave a digest.
    verified: BTreeMap<NodeId, Index>,
    startup: Startup,
    /// No quorum has had this node's digest since it started with data, or entered a dispute. It asks for a
    /// verdict in each round.
    is_unconfirmed: bool,
    /// On a leader: the members that hold their calls, itself included, and when each last asked for a
    /// verdict.
    waiting: BTreeMap<NodeId, Time>,
    /// The last round, until the next begins.
    ended: Option<Box<Round>>,
    requested: Option<DigestRequest>,
    /// The index of the last round.
    last: Index,
    /// The earliest time for the next round, by the config.
    next_round: Time,
    /// The same, by the cost of a digest.
    affordable: Time,
    answered: Option<GivenDigest>,
    /// The term of the last round.
    judged: Term,
    /// How many rounds in a row have lacked an answer.
    incomplete: u8,
    next_alarm: Time,
    /// In a dispute: the earliest time to ask whether it still lasts.
    next_dispute_check: Time,
    resolution: Option<Box<Resolution>>,
    backup: Option<RequestedBackup>,
}

/// The last request for a digest that this node has received.
#[derive(Clone, Copy, Debug)]
struct DigestRequest {
    index: Index,
    term: Term,
    /// `Some(None)` if the node has answered that it has no digest at this index.
    answer: Option<Option<Digest>>,
}

/// The last digest that this node has given.
#[derive(Clone, Copy, Debug)]
struct GivenDigest {
    index: Index,
    /// Whether this node has found a quorum against it, and has yet to act on that.
    is_contradicted: bool,
}

impl Verification {
    pub(super) fn new(has_digest: bool, has_type_layout: bool) -> Self {
        Self { has_digest, has_type_layout, ..Self::default() }
    }

    /// Compares nothing yet, because the state machine of the engine that this one replaces is in quarantine.
    pub(super) fn start_in_quarantine(&mut self) {
        self.is_paused = true;
    }

    #[inline]
    pub(super) fn has_digest(&self) -> bool {
        self.has_digest
    }

    /// Has a peer checked again even if the log is unchanged, because it may have rebuilt its state.
    pub(super) fn peer_restarted(&mut self, node: NodeId) {
        self.verified.remove(&node);
    }

    /// On a leader: whether a round of this term has left a dispute open. One from an earlier term may be
    /// settled.
    fn has_found_dispute(&self, state: &State) -> bool {
        self.judged == state.term() && self.is_dispute_open(state)
    }

    pub(super) fn gave_digest_at(&self, index: Index) -> bool {
        self.answered.is_some_and(|given| given.index == index)
    }

    pub(super) fn take_own_contradiction(&mut self) -> Option<Index> {
        let given = self.answered.as_mut()?;
        std::mem::take(&mut given.is_contradicted).then_some(given.index)
    }

    /// The state has entered quarantine, so all that is known about it is void.
    pub(super) fn pause(&mut self, state: &mut State) {
        self.is_paused = true;
        self.is_unconfirmed = false;
        self.has_no_match = false;
        self.end_dispute(state);
        self.answered = None;
        self.target = None;
        self.round = None;
        self.requested = None;
        self.startup = Startup::Done;
        self.backup = None;
    }

    /// The state is rebuilt.
    pub(super) fn resume(&mut self) {
        self.is_paused = false;
    }

    /// The index beyond which nothing may be applied, because a digest is owed there.
    pub(super) fn target(&self) -> Option<Index> {
        self.target
    }

    /// On a leader: ends a round that is complete or overdue, or starts one. Returns whether a replica has
    /// diverged.
    pub(super) fn advance(&mut self, state: &mut State, sleep: &Sleep, repairs: &Repairs) -> bool {
        debug_assert_eq!(self.is_paused, repairs.is_quarantined(), "a quarantine pauses the comparisons");
        let Some(leadership) = state.leadership() else { return false };
        let Some(interval) = state.config.divergence_check_interval else { return false };
        let is_urgent = self.judged != state.term()
            || !self.waiting.is_empty()
            || (self.affordable <= state.now
                && self.ended.as_ref().is_some_and(|round| round.needs_repeat(state)))
            || self.holds_back_snapshot(state, leadership);
        let Some(round) = self.round.as_ref().filter(|round| round.term == state.term()) else {
            self.start_round_if_due(state, sleep, interval, is_urgent);
            return false;
        };
        let Some(took) = round.took else { return false };
        // A peer that a new leader has yet to hear may complete a quorum, and so prevent a dispute.
        let awaits_silent = leadership.is_new(state)
            && round.agreed(state).is_none()
            && !round.outliers(state.node()).is_empty();
        let is_excused =
            |peer: &Progress| (!peer.is_reachable(state) && !awaits_silent) || peer.receives_snapshot();
        let is_complete = leadership
            .peers()
            .iter()
            .all(|(node, peer)| round.digests.contains_key(node) || is_excused(peer));
        let is_awaited = is_urgent || self.resolution.is_some();
        let usual = if is_awaited { interval.min(state.config.proposal_timeout) } else { interval };
        let patience = usual.max(self.time_to_decide(state, round, usual));
        if !is_complete && state.now.since(round.began) < took.saturating_mul(2).saturating_add(patience) {
            return false;
        }
        let Some(round) = self.round.take() else { return false };
        self.affordable = state.now + took.saturating_mul(PAUSE_FACTOR).min(PAUSE_MAX);
        self.end_round(state, repairs, round, is_complete, interval)
    }

    /// `is_urgent` says that a call or a snapshot waits for the result.
    fn start_round_if_due(&mut self, state: &mut State, sleep: &Sleep, interval: Duration, is_urgent: bool) {
        let Some(leadership) = state.leadership() else { return };
        let index = state.log.last();
        // A group that is about to sleep has no later chance.
        let is_scheduled = self.next_round.max(state.started + interval) <= state.now
            || (self.last != index && sleep.is_idle(state));
        let is_due = (is_scheduled && self.affordable <= state.now)
            || (is_urgent && leadership.has_committed_in_term(state) && leadership.reaches_quorum(state));
        let is_stale = self.next_round + RECHECK_AFTER <= state.now;
        let is_requested = self.resolution.as_ref().is_some_and(|resolution| resolution.needs_round(state));
        if is_stale || is_requested {
            self.verified.clear();
        }
        let can_answer = !self.is_paused && !matches!(self.startup, Startup::Computing(..));
        if (is_due || is_requested) && can_answer && !sleep.is_asleep() && self.has_unverified_peer(state) {
            self.last = index;
            self.ended = None;
            self.round = Some(Box::new(Round {
                term: state.term(),
                index,
                began: state.now,
                took: None,
                digests: BTreeMap::new(),
                has_type_layout: self.has_type_layout,
            }));
            broadcast(state, &Control::Verify(index));
            self.digest_requested(state, index);
        }
    }

    /// Acts on a round, reports the replicas that differ, and schedules the next round. Returns whether any
    /// differs.
    fn end_round(
        &mut self,
        state: &mut State,
        repairs: &Repairs,
        round: Box<Round>,
        is_complete: bool,
        interval: Duration,
    ) -> bool {
        debug_assert!(
            state.is_leader() && round.term == state.term(),
            "a round ends in the term of its leader"
        );
        debug_assert!(round.took.is_some(), "a round waits for the leader's own answer");
        let index = round.index;
        let mut outliers = round.outliers(state.node());
        self.verified = round.digests().map(|(node, _)| (node, index)).collect();
        let is_repaired = self.conclude(state, repairs, round, is_complete);
        // Without a quorum on either side, the leader may be the one that is wrong.
        if !outliers.is_empty() && !outliers.contains(&state.node()) && self.is_dispute_open(state) {
            outliers.push(state.node());
        }
        let is_resolving = self.resolution.as_ref().is_some_and(|resolution| !resolution.is_finished());
        let is_silent = outliers.is_empty() || is_resolving || (!is_repaired && state.now < self.next_alarm);
        if !is_silent {
            self.next_alarm = state.now + PAUSE_AFTER_ALARM;
            for &node in &outliers {
                broadcast(state, &Control::Diverged(index, node));
                state.event(Event::Diverged { node, index });
            }
        }
        self.next_round = state.now + interval;
        !outliers.is_empty()
    }

    /// Acts on a round that has ended. Returns whether a quorum has one state, and the other replicas are
    /// quarantined.
    fn conclude(
        &mut self,
        state: &mut State,
        repairs: &Repairs,
        round: Box<Round>,
        is_complete: bool,
    ) -> bool {
        let is_repaired = self.judge(state, repairs, &round, is_complete);
        let is_chosen =
            self.resolution.as_mut().is_some_and(|resolution| resolution.round_ended(state, &round));
        if is_chosen {
            // The operator's choice stands in for a majority, so the leader may send its snapshot.
            self.end_dispute(state);
            self.has_no_match = false;
        }
        if self.has_found_dispute(state) {
            broadcast(state, &Control::Dispute(Dispute::Open));
        }
        // A voter that has missed this round could decide the next.
        let took = round.took.unwrap_or_default();
        self.next_dispute_check = state.now + report_lifetime(state).max(took);
        self.ended = Some(round);
        is_repaired
    }

    /// How long a round without a quorum waits for a slow digest that could give it one.
    fn time_to_decide(&self, state: &State, round: &Round, usual: Duration) -> Duration {
        let is_awaited = |(node, asked): (&NodeId, &Time)| {
            !round.digests.contains_key(node) && state.now.since(*asked) < round::patience(state)
        };
        let time = match self.waiting.iter().any(is_awaited) {
            true => state.config.change_timeout,
            false if self.is_dispute_open(state) => {
                usual.saturating_mul(1 << self.incomplete.min(INCOMPLETE_MAX))
            }
            false => return Duration::ZERO,
        };
        if round.agreed(state).is_none() { time } else { Duration::ZERO }
    }

    /// Tells the nodes that a quorum contradicts. Returns whether a quorum agrees.
    fn judge(&mut self, state: &mut State, repairs: &Repairs, round: &Round, is_complete: bool) -> bool {
        debug_assert!(!self.is_paused, "a quarantined leader contradicts no replica");
        let agreed = round.agreed(state);
        let own = round.digest_of(state.node());
        for node in agreed.into_iter().flat_map(|agreed| round.differing_from(agreed)) {
            // The message can be lost.
            self.verified.remove(&node);
            if node == state.node() {
                self.answered = Some(GivenDigest { index: round.index, is_contradicted: true });
            } else {
                state.send_control(node, Control::Repair(Repair::Contradicted(round.index)));
            }
        }
        // The replica that differed may only be down.
        if round.digests().count() > 1 {
            self.has_no_match = self.is_unconfirmed && round.is_unmatched(state, state.node());
        }
        self.dissent
            .retain(|node, _| agreed.is_none() && round.digests.get(node).is_none_or(Option::is_none));
        if agreed.is_none() {
            let differing = own.into_iter().flat_map(|own| round.differing_from(own));
            for node in differing.chain(round.outliers(state.node())) {
                if let Some(store) = state.leadership().and_then(|leadership| leadership.peer(node)?.store) {
                    self.dissent.insert(node, store);
                }
            }
        }

        self.judged = round.term;
        if agreed.is_some() || self.is_dispute_open(state) {
            record_dispute(state, agreed.is_none());
        }
        self.answer_waiting(state, round);

        self.incomplete = if is_complete { 0 } else { self.incomplete.saturating_add(1) };
        let is_own_state_accepted = match agreed {
            Some(agreed) => {
                round.differing_from(agreed).all(|node| node != state.node())
                    && !(self.is_unconfirmed && own.is_some_and(|own| !have_same_hash(own, agreed)))
            }
            // One replica that never answers must not keep another from catching up.
            None => is_complete || self.incomplete >= INCOMPLETE_MAX,
        };
        if is_own_state_accepted {
            self.state_compared(state, repairs, round.began);
        }
        agreed.is_some()
    }

    /// Gives the round's verdict to the nodes that have asked. One that gets none asks again.
    fn answer_waiting(&mut self, state: &mut State, round: &Round) {
        for node in std::mem::take(&mut self.waiting).into_keys() {
            if let Some(agreed) = round.agreed(state) {
                self.send(state, node, Comparison::Agreed(round.index, agreed));
            } else if round.verdict(state, node) == Verdict::Serve {
                self.send_control(state, node, self.release(state, round, node));
            }
        }
    }

    fn has_unverified_peer(&self, state: &State) -> bool {
        let Some(leadership) = state.leadership() else { return false };
        let last = state.log.last();
        let is_unverified = |(node, peer): (&NodeId, &Progress)| {
            peer.is_reachable(state) && self.verified.get(node) != Some(&last)
        };
        leadership.peers().iter().any(is_unverified) && state.log.committed_configuration().revision.is_some()
    }

    /// Whether a leader must stay awake to check its last entries. It does not wait long for a round that is
    /// stuck.
    pub(super) fn is_busy(&self, state: &State) -> bool {
        let Some(interval) = state.config.divergence_check_interval else { return false };
        if !self.has_digest {
            return false;
        }
        match self.round.as_ref().filter(|round| round.term == state.term()) {
            _ if self.resolution.is_some() => true,
            Some(round) => state.now.since(round.began) < interval,
            None => self.last != state.log.last() && self.has_unverified_peer(state),
        }
    }

    /// Holds back the entries after `index`, so that the state machine can compute its digest exactly there.
    pub(super) fn digest_requested(&mut self, state: &mut State, index: Index) {
        // Another digest would queue behind the slow one, and an empty answer would end a round that needs
        // this node.
        if let Startup::Computing(..) = self.startup {
            return;
        }
        // A delayed message must not replace a later round.
        if self.requested.is_some_and(|latest| index < latest.index && latest.term == state.term()) {
            return;
        }
        self.requested = Some(DigestRequest { index, term: state.term(), answer: None });
        if self.has_digest && !self.is_paused {
            self.target = Some(index);
        } else {
            self.digest_computed(state, index, None);
        }
    }

    /// Asks the state machine for the digest that is owed, once it has been given that entry.
    pub(super) fn request_digest_if_due(&mut self, state: &mut State, applying: &Applying) {
        let dispatched = applying.dispatched();
        let Some(target) = self.target.take_if(|target| *target <= dispatched) else { return };
        debug_assert!(
            self.has_digest && !self.is_paused,
            "only a sound state with a digest holds entries back"
        );
        if target == dispatched && applying.is_restored() {
            self.startup.digest_begun();
            state.outbox.push(Output::Digest);
        } else {
            self.digest_computed(state, target, None);
        }
        // Later entries were held back.
        state.dirty = true;
    }

    pub(super) fn digest_computed(&mut self, state: &mut State, index: Index, digest: Option<Digest>) {
        let digest = if self.is_paused { None } else { digest };
        self.answered = digest.map(|_| GivenDigest { index, is_contradicted: false });
        if let Some(request) = self.requested.as_mut().filter(|request| request.index == index) {
            request.answer = Some(digest);
        }
        let Some(leader) = state.leader() else { return };
        if self.is_unconfirmed && !self.is_starting() && digest.is_some() {
            self.send(state, leader, Comparison::Request(index));
        }
        if leader == state.node() {
            self.digest_received(state, leader, index, digest);
        } else {
            state.send_control(leader, Control::Digest(index, digest));
        }
    }

    pub(super) fn digest_received(
        &mut self,
        state: &State,
        from: NodeId,
        index: Index,
        digest: Option<Digest>,
    ) {
        let is_member = state.configuration().members.contains(from);
        let Some(round) = self.round.as_mut().filter(|round| round.index == index) else {
            return;
        };
        if from == state.node() {
            round.took = Some(state.now.since(round.began));
        }
        if is_member {
            // A duplicate of the request can come too late for a digest.
            let known = round.digests.entry(from).or_default();
            *known = digest.or(*known);
        }
    }

    fn compares_replicas(&self, state: &State) -> bool {
        self.has_digest
            && state.config.divergence_check_interval.is_some()
            && state.log.committed_configuration().revision.is_some()
    }
}

/// Limits digests to this fraction of the state machine's time.
const PAUSE_FACTOR: u32 = 200;
const PAUSE_MAX: Duration = Duration::from_secs(600);
const PAUSE_AFTER_ALARM: Duration = Duration::from_secs(30);
/// Replicas are compared this often even if the log is unchanged.
const RECHECK_AFTER: Duration = Duration::from_secs(30);
const INCOMPLETE_MAX: u8 = 5;
