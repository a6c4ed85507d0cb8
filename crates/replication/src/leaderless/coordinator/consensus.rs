//! Compare-and-set by CASPaxos (Rystsov 2018): a quorum of acceptors chooses each value as a function of the previous
//! one.
//!
//! An accept also promises the proposer's next ballot, so an uncontended change takes one round.
//!
//! That fast path could starve other proposers, whose ballots would be stale after a round trip. They therefore skip
//! ahead by the number of changes that could have happened meanwhile. A preempted proposer lets its rival finish, then
//! does the same.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_core::{NodeId, StoreId};

use super::First;
use super::pending::{Origin, Pending, Phase, Proposed};
use super::promises::Promised;
use crate::error::Error;
use crate::key::Key;
use crate::leaderless::level::Level;
use crate::leaderless::message::{Answer, Ask, Epoch};
use crate::leaderless::node::Node;
use crate::leaderless::operation::{Action, Change, Done};
use crate::leaderless::record::{Acceptor, Proposal, Record, digest, put_proposal};
use crate::leaderless::tally::Tally;
use crate::leaderless::version::Ordinal;
use crate::manner::Manner;

/// This node as the proposer of a key: one change after another.
#[derive(Clone, Debug, Default)]
pub(super) struct Proposer {
    running: Option<u64>,
    waiting: VecDeque<u64>,
}

/// A deletion that every owner is to accept before it is removed.
#[derive(Clone, Debug)]
pub(super) struct Purge {
    key: Key,
    ballot: Ordinal,
    /// What each owner's record must be.
    digest: u128,
    tally: Tally,
    epoch: Epoch,
    attempt: u32,
}

impl Proposer {
    pub(super) fn is_busy(&self) -> bool {
        self.running.is_some()
    }
}

impl Node {
    /// Waits for its turn, then proposes: two changes of one proposer would only outbid each other.
    pub(super) fn start_change(&mut self, mut pending: Box<Pending>) {
        let proposer = self.coordinator.proposers.entry(pending.key.clone()).or_default();
        match proposer.running {
            Some(running) if running != pending.number => {
                proposer.waiting.push_back(pending.number);
                pending.phase = Phase::Waiting;
                self.coordinator.put(pending);
            }
            _ => {
                proposer.running = Some(pending.number);
                self.propose(pending);
            }
        }
    }

    /// A change has ended: the next one's turn.
    pub(super) fn release(&mut self, pending: &Pending) {
        if !matches!(pending.action, Action::Change(_)) {
            return;
        }
        let Some(proposer) = self.coordinator.proposers.get_mut(&pending.key) else { return };
        if proposer.running != Some(pending.number) {
            return proposer.waiting.retain(|number| *number != pending.number);
        }
        proposer.running = None;
        while let Some(next) =
            self.coordinator.proposers.get_mut(&pending.key).and_then(|proposer| proposer.waiting.pop_front())
        {
            if let Some(next) = self.coordinator.take(next) {
                return self.start_change(next);
            }
        }
        if self.coordinator.proposers.get(&pending.key).is_some_and(|proposer| !proposer.is_busy()) {
            self.coordinator.proposers.remove(&pending.key);
        }
    }

    /// With a ballot that was promised already, or one to be promised.
    pub(super) fn propose(&mut self, mut pending: Box<Pending>) {
        let epoch = self.epoch;
        let promised = self.coordinator.promises.take(&pending.key);
        if let Some(Promised { ballot, value, .. }) = promised.filter(|promised| promised.epoch == epoch) {
            if pending.proposed.is_none() {
                return self.propose_on(pending, ballot, &value);
            }
        }
        let Some(ballot) = self.ordinals.next() else {
            pending.wants_number = true;
            pending.phase = Phase::Waiting;
            return self.coordinator.put(pending);
        };
        let asks: Vec<_> =
            self.in_order(&pending).into_iter().map(|node| (node, Ask::Prepare { ballot })).collect();
        pending.phase = Phase::Prepare { ballot, highest: Box::default() };
        self.begin(&mut pending, asks, Level::QUORUM, First::Everyone);
        self.coordinator.put(pending);
    }

    /// Another proposer is at work on the key: a ballot that was promised to this one before would only be outbid.
    pub(crate) fn forget_promise(&mut self, key: &Key) {
        self.coordinator.promises.take(key);
    }

    pub(super) fn prepare_answered(
        &mut self,
        mut pending: Box<Pending>,
        from: NodeId,
        store: StoreId,
        answer: Answer,
    ) {
        let accepted = match answer {
            Answer::Promised(None) => Proposal::default(),
            Answer::Promised(Some(bytes)) => match Record::decode(&bytes) {
                Ok(Record::Consensus(acceptor)) => acceptor.accepted,
                _ => {
                    self.refuse(from, "malformed record");
                    return self.coordinator.put(pending);
                }
            },
            _ => {
                self.refuse(from, "the reply does not match the request");
                return self.coordinator.put(pending);
            }
        };
        let (epoch, attempt) = (pending.epoch, pending.attempt);
        pending.round.tally.acknowledge(from, store, epoch, attempt);
        let Phase::Prepare { ballot, highest } = &mut pending.phase else {
            return self.coordinator.put(pending);
        };
        // Of two without a value, the one that knows of a removal knows more.
        let knows_more = accepted.ballot == highest.ballot && accepted.lineage > highest.lineage;
        if accepted.ballot > highest.ballot || knows_more {
            **highest = accepted;
        }
        if !pending.round.tally.is_met() {
            return self.coordinator.put(pending);
        }
        let (ballot, highest) = (*ballot, std::mem::take(highest));
        self.keep_pace(&pending);
        self.propose_on(pending, ballot, &highest);
    }

    /// Proposes what comes of the change, on the value that a quorum has told.
    fn propose_on(&mut self, mut pending: Box<Pending>, ballot: Ordinal, base: &Proposal) {
        if self.now >= pending.deadline {
            // What could tell what became of it may be removed by now.
            return self.give_up(pending);
        }
        let same = Proposal { ballot, ..base.clone() };
        let earlier = pending.proposed.as_ref().map_or(&[][..], |proposed| &proposed.ballots);
        let took_effect = earlier.iter().any(|earlier| base.descends(*earlier) == Some(true));
        let is_unknown = earlier.iter().any(|earlier| base.descends(*earlier).is_none());
        let (proposal, applied) = if took_effect {
            // Through this node or another one. The value is confirmed before that is told.
            (same, true)
        } else if is_unknown || earlier.len() >= BALLOTS_MAX {
            let error = Error::Indeterminate { acked: 0, needed: pending.round.tally.standing().needed };
            return self.finish(pending, Err(error));
        } else {
            // Nothing of it is in what a quorum has told. An owner outside may still have accepted it, and a later proposer
            // may come upon that unless this proposal is accepted first, so that the earlier ballots are not forgotten.
            match changed(&pending.action, base) {
                Some(value) => (base.changed(ballot, value), true),
                None => (same, false),
            }
        };
        let promise = self.ordinals.next();
        let mut bytes = BytesMut::new();
        put_proposal(&mut bytes, &proposal);
        let ask = Ask::Accept { proposal: bytes.freeze(), promise };
        let asks: Vec<_> = self.in_order(&pending).into_iter().map(|node| (node, ask.clone())).collect();
        if applied && !took_effect {
            let value = proposal.value.clone();
            let proposed = pending.proposed.get_or_insert_with(|| Proposed { ballots: Vec::new(), value });
            proposed.ballots.push(ballot);
        }
        pending.phase = Phase::Accept { proposal: Box::new(proposal), promise, applied };
        self.begin(&mut pending, asks, Level::QUORUM, First::Everyone);
        self.coordinator.put(pending);
    }

    pub(super) fn accept_answered(
        &mut self,
        mut pending: Box<Pending>,
        from: NodeId,
        store: StoreId,
        answer: Answer,
    ) {
        if answer != Answer::Done {
            self.refuse(from, "the reply does not match the request");
            return self.coordinator.put(pending);
        }
        let (epoch, attempt) = (pending.epoch, pending.attempt);
        pending.round.tally.acknowledge(from, store, epoch, attempt);
        if !pending.round.tally.is_met() {
            return self.coordinator.put(pending);
        }
        self.keep_pace(&pending);
        let Phase::Accept { proposal, promise, applied } =
            std::mem::replace(&mut pending.phase, Phase::Waiting)
        else {
            return self.coordinator.put(pending);
        };
        let value = match (&pending.proposed, applied) {
            (Some(proposed), true) => proposed.value.clone(),
            _ => proposal.value.clone(),
        };
        let epoch = self.epoch;
        // Also what was found to be deleted: its deletion may have missed an owner.
        if proposal.value.is_none() && (applied || matches!(pending.origin, Origin::Errand(_))) {
            self.purge_later(&pending, &proposal, promise);
        }
        if let Some(ballot) = promise {
            self.coordinator.promises.keep(&pending.key, Promised { ballot, value: *proposal, epoch });
        }
        pending.proposed = None;
        let done = match &pending.action {
            Action::Change(Change::Read) => Done::Value(value),
            _ => Done::Changed { applied, value },
        };
        self.finish(pending, Ok(done));
    }

    /// A register was deleted: if every owner has accepted that, and nothing since, none need keep it once the changes that
    /// are under way have ended. Until then their proposers may have to find out from it what became of them.
    fn purge_later(&mut self, pending: &Pending, proposal: &Proposal, promise: Option<Ordinal>) {
        if self.coordinator.purges.len() >= PURGES_MAX {
            return;
        }
        let promised = promise.unwrap_or(proposal.ballot);
        let accepted = Acceptor { promised, accepted: proposal.clone(), is_copy: false };
        let digest = digest(Some(&Record::Consensus(accepted).encode()));
        let mut tally = Tally::new(&pending.owners, Level::ALL, self.zone(), pending.epoch, pending.attempt);
        for member in pending.owners.all() {
            tally.carry(member.node, &pending.round.tally);
        }
        let (key, ballot, epoch) = (pending.key.clone(), proposal.ballot, pending.epoch);
        let purge = Purge { key, ballot, digest, tally, epoch, attempt: pending.attempt };
        // Later than any alarm of the operation itself, which has the same number.
        let due = self.now + self.config.operation_max + Duration::from_millis(1);
        self.coordinator.timers.insert((due, pending.number));
        self.coordinator.purges.insert(pending.number, purge);
    }

    /// A further owner has accepted a deletion that was told to have been done.
    pub(crate) fn accepted_late(
        &mut self,
        from: NodeId,
        store: StoreId,
        epoch: Epoch,
        number: u64,
        attempt: u32,
    ) {
        let Some(purge) = self.coordinator.purges.get_mut(&number) else { return };
        if attempt == purge.attempt {
            purge.tally.acknowledge(from, store, epoch, attempt);
        }
    }

    /// It is time to remove a deletion. One that can't be removed now stays until its tombstone is looked at.
    pub(super) fn purge_due(&mut self, number: u64) {
        let Some(purge) = self.coordinator.purges.remove(&number) else { return };
        if !purge.tally.is_met() || purge.epoch != self.epoch {
            return;
        }
        let later =
            self.coordinator.promises.get(&purge.key).filter(|next| next.value.ballot != purge.ballot);
        if later.is_some() || self.coordinator.proposers.contains_key(&purge.key) {
            // The next change may rely on the ballot that was promised with the deletion, which removing it would break.
            return;
        }
        self.coordinator.promises.take(&purge.key);
        self.purge(&purge.key, Manner::Consensus, purge.digest);
    }

    /// Somebody else has a higher ballot: again with one above it. If both are at work, after a pause in which the other can finish,
    /// and that grows and is drawn by lot, so that they don't outbid each other for ever.
    pub(super) fn outbid(&mut self, mut pending: Box<Pending>, ballot: Ordinal) {
        if !matches!(pending.phase, Phase::Prepare { .. } | Phase::Accept { .. }) {
            return self.coordinator.put(pending);
        }
        if !self.ordinals.observe(ballot) {
            return self.coordinator.put(pending);
        }
        pending.outbid += 1;
        pending.attempt += 1;
        let pace = self.coordinator.pace.clamp(PACE_LEAST, self.config.resend_after.max(PACE_LEAST));
        // The first time, the other may have finished long ago.
        let is_news = pending.outbid == 1 && matches!(pending.phase, Phase::Prepare { .. });
        let lot = self.rng.duration(Duration::ZERO..pace * (4 * pending.outbid.min(LOTS_MAX)));
        let pause = if is_news { Duration::ZERO } else { 3 * pace + lot };
        // No proposer makes a change in less than a microsecond.
        let counter = ballot.counter.saturating_add((pause + pace).as_micros() as u64);
        self.ordinals.observe(Ordinal { counter, ..ballot });
        if is_news {
            return self.propose(pending);
        }
        pending.phase = Phase::Pause { until: self.now + pause };
        self.coordinator.put(pending);
    }

    /// A quorum has answered.
    fn keep_pace(&mut self, pending: &Pending) {
        if let Some(first) = pending.round.entries.first() {
            self.coordinator.pace = (7 * self.coordinator.pace + self.now.since(first.asked)) / 8;
        }
    }

    /// A read of acceptors: if a whole quorum has accepted one and the same proposal, that is the value. Otherwise one is
    /// under way, and the read has it decided.
    pub(super) fn acceptors_read(&mut self, pending: Box<Pending>) {
        let Phase::Read { replies, .. } = &pending.phase else { return self.coordinator.put(pending) };
        let mut accepted = replies.iter().map(|(_, reply)| match reply.record.as_deref() {
            Some((Record::Consensus(acceptor), _)) => (!acceptor.is_copy).then(|| acceptor.accepted.clone()),
            _ => reply.is_whole().then(Proposal::default),
        });
        let first = accepted.next().flatten();
        let agreed = first
            .filter(|first| accepted.all(|other| other.is_some_and(|other| other.ballot == first.ballot)));
        match agreed {
            Some(agreed) => self.finish(pending, Ok(Done::Value(agreed.value))),
            None => self.start_change(pending),
        }
    }
}

/// The value that a change makes of another; `None` if it leaves it alone.
fn changed(action: &Action, base: &Proposal) -> Option<Option<Bytes>> {
    match action {
        Action::Change(Change::Set(value)) => Some(value.clone()),
        Action::Change(Change::CompareAndSet { expected, new }) if *expected == base.value => {
            Some(new.clone())
        }
        _ => None,
    }
}

/// How many deletions may wait to be removed. More stay until their tombstones are looked at.
const PURGES_MAX: usize = 1 << 16;
/// Under how many ballots a change is proposed before the proposer gives up.
const BALLOTS_MAX: usize = 64;
/// What a round takes at least, as far as pauses go by it: timers are no finer.
const PACE_LEAST: Duration = Duration::from_millis(1);
/// After how many times of being outbid the pauses grow no longer.
const LOTS_MAX: u32 = 32;
