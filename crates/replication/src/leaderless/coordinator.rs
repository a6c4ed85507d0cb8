//! The coordinator, which takes each operation through its phases.
//!
//! A phase is one round of requests to replicas, whose replies a [`Tally`] counts. This module handles sending,
//! retransmission, hedging and deadlines. The phases are in [`read`], [`mod@write`] and [`consensus`].

mod consensus;
mod errand;
mod overtaken;
mod pending;
mod promises;
mod read;
mod repair;
mod round;
mod spread;
mod start;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate_core::{NodeId, StoreId, Time};

use self::consensus::{Proposer, Purge};
pub(crate) use self::errand::PURGE_ATTEMPT;
use self::pending::Origin;
pub(crate) use self::pending::{Pending, Phase};
use self::promises::Promises;
use self::repair::Repairing;
use self::round::State;
use self::spread::Spread;
use crate::error::{Error, Refusal};
use crate::io::Urgency;
use crate::key::Key;
use crate::leaderless::config::AskFirst;
use crate::leaderless::io::Output;
use crate::leaderless::level::Level;
use crate::leaderless::message::{Answer, Ask, Body, CallId, Epoch};
use crate::leaderless::node::Node;
use crate::leaderless::operation::{Done, Failure, Seen, Success};
use crate::leaderless::session::Settled;
use crate::leaderless::tally::Tally;

/// The operations under way at this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Coordinator {
    /// By number. `None` while one is being worked on.
    operations: BTreeMap<u64, Option<Box<Pending>>>,
    /// When each operation next wants to be looked at, or earlier.
    timers: BTreeSet<(Time, u64)>,
    last: u64,
    proposers: BTreeMap<Key, Proposer>,
    promises: Promises,
    /// How long a round of a change takes of late.
    pace: Duration,
    purges: BTreeMap<u64, Purge>,
    /// How many operations are the node's own.
    errands: usize,
    /// Reads that bring owners up to date first, and others that found the same and wait for them.
    repairing: BTreeMap<(Key, u128), Repairing>,
    /// Keys that were repaired in the background lately, and until when they are left alone.
    repairs: BTreeMap<Key, Time>,
    spread: Spread,
}

impl Coordinator {
    pub(crate) fn len(&self) -> usize {
        self.operations.len()
    }

    pub(crate) fn wake(&self) -> Option<Time> {
        self.timers.first().map(|(time, _)| *time)
    }

    /// A number that no operation has.
    pub(crate) fn number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Takes an operation to work on it: it comes back with [`put`](Self::put), or ends with [`remove`](Self::remove).
    fn take(&mut self, number: u64) -> Option<Box<Pending>> {
        self.operations.get_mut(&number)?.take()
    }

    fn put(&mut self, mut pending: Box<Pending>) {
        let wake = pending.wake();
        // An alarm that has become too early does no harm: it is set anew when it goes off.
        if pending.timer.is_none_or(|timer| wake < timer) {
            if let Some(timer) = pending.timer.replace(wake) {
                self.timers.remove(&(timer, pending.number));
            }
            self.timers.insert((wake, pending.number));
        }
        self.operations.insert(pending.number, Some(pending));
    }

    fn remove(&mut self, pending: &Pending) {
        self.operations.remove(&pending.number);
        if let Some(timer) = pending.timer {
            self.timers.remove(&(timer, pending.number));
        }
    }

    fn pending(&self) -> impl Iterator<Item = &Pending> {
        self.operations.values().flatten().map(|pending| &**pending)
    }
}

impl Hash for Coordinator {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for pending in self.pending() {
            (
                pending.number,
                &pending.key,
                pending.attempt,
                pending.phase.name(),
                pending.round.fingerprint(),
            )
                .hash(state);
        }
        for (key, proposer) in &self.proposers {
            (key, proposer.is_busy()).hash(state);
        }
    }
}

impl Node {
    /// Begins a round: asks the owners, in this order, as many of them as `first` says for now.
    fn begin(&mut self, pending: &mut Pending, asks: Vec<(NodeId, Ask)>, level: Level, first: First) {
        pending.attempt += 1;
        pending.epoch = self.epoch;
        let earlier = std::mem::take(&mut pending.round.tally);
        let tally = earlier
            .again(level, self.epoch, pending.attempt)
            .unwrap_or_else(|| Tally::new(&pending.owners, level, self.zone(), self.epoch, pending.attempt));
        let mut round = round::Round::new(tally, asks);
        round.resend_at = self.now + round.resend_delay(self.config.resend_after);
        let count = match first {
            First::Everyone => usize::MAX,
            First::One => 1,
            First::Enough => round.enough(|node| self.is_suspected(node)),
        };
        if let (AskFirst::Enough { hedge }, First::Enough) = (self.config.ask, first) {
            let pause = self.tail.pause(self.now, hedge);
            round.hedge = Some((hedge, pause));
            round.hedge_at = Some(self.now + pause);
        }
        pending.round = round;
        for at in 0..pending.round.entries.len().min(count) {
            self.ask(pending, at);
        }
    }

    /// A call whose answer nobody waits for: no operation has its number.
    fn stray_call(&mut self) -> CallId {
        CallId { boot: self.boot, operation: self.coordinator.number(), attempt: 0 }
    }

    /// Sends the request of one entry, for the first time or again.
    fn ask(&mut self, pending: &mut Pending, at: usize) {
        let call = CallId { boot: self.boot, operation: pending.number, attempt: pending.attempt };
        let Some(entry) = pending.round.entries.get_mut(at) else { return };
        if entry.state == State::Unsent {
            entry.asked = self.now;
        }
        entry.state = State::Sent;
        let (node, ask) = (entry.node, entry.ask.clone());
        let (key, manner) = (pending.key.clone(), pending.manner);
        self.send(node, Body::Request { call, key, manner, ask }, Urgency::Normal);
    }

    pub(crate) fn is_suspected(&self, node: NodeId) -> bool {
        node != self.config.node && self.suspected.contains(&node)
    }

    pub(crate) fn answered(
        &mut self,
        from: NodeId,
        store: StoreId,
        epoch: Epoch,
        call: CallId,
        answer: Answer,
    ) {
        if call.boot != self.boot {
            return;
        }
        if answer == Answer::Refused(Refusal::Drift) && from != self.config.node {
            self.clock.doubt();
            self.correct_clock();
        }
        let Some(mut pending) = self.coordinator.take(call.operation) else {
            // Nobody waits for it who would write again.
            let answer = if let Answer::Later { .. } = answer { Answer::Done } else { answer };
            if answer == Answer::Done {
                self.accepted_late(from, store, epoch, call.operation, call.attempt);
            }
            self.coordinator.spread.answered(from, epoch, (call.operation, call.attempt), &answer);
            self.handover_answered(from, call.operation, &answer);
            self.keyspace_answered(from, call, &answer);
            self.offer_answered(call.operation, &answer);
            return self.answered_late(from, call.operation, &answer);
        };
        let asked = pending.round.entries.iter().position(|entry| entry.node == from);
        let (Some(at), true) = (asked, call.attempt == pending.attempt) else {
            return self.coordinator.put(pending);
        };
        match answer {
            Answer::Refused(refusal) => return self.refused(pending, at, refusal),
            // A value from a broken clock does not stand in for the write.
            Answer::Later { stamp, .. } if self.is_implausible(stamp.time()) => {
                return self.refused(pending, at, Refusal::Drift);
            }
            _ => {}
        }
        // A dot was made, in whatever epoch: it is not made again.
        let is_mint = matches!(pending.phase, Phase::Mint);
        if epoch != pending.epoch && !is_mint {
            return self.coordinator.put(pending);
        }
        if let Answer::Outbid(ballot) = answer {
            return self.outbid(pending, ballot);
        }
        let entry = &mut pending.round.entries[at];
        if entry.state == State::Sent && from != self.config.node {
            let took = self.now.since(entry.asked);
            match &pending.phase {
                Phase::Read { .. } => self.tail.read(self.now, took),
                Phase::Write { .. } => self.tail.times.written(took),
                _ => {}
            }
        }
        entry.state = State::Answered;
        match &pending.phase {
            Phase::Read { .. } => self.read_answered(pending, from, store, answer),
            Phase::Tag => self.tag_answered(pending, from, store, answer),
            Phase::Mint => self.minted(pending, from, store, epoch, answer),
            Phase::Write { .. } | Phase::Repair { .. } => self.write_answered(pending, from, store, answer),
            Phase::Prepare { .. } => self.prepare_answered(pending, from, store, answer),
            Phase::Accept { .. } => self.accept_answered(pending, from, store, answer),
            Phase::Waiting | Phase::Pause { .. } | Phase::Joined { .. } => self.coordinator.put(pending),
        }
    }

    fn refused(&mut self, mut pending: Box<Pending>, at: usize, refusal: Refusal) {
        if pending.round.entries[at].state != State::Sent {
            // The refusal comes twice: what it was to bring about has been done.
            return self.coordinator.put(pending);
        }
        let node = pending.round.entries[at].node;
        match refusal {
            Refusal::OwnerBehind => {
                let view = self.view.clone();
                self.send(node, Body::View(view), Urgency::Normal);
            }
            Refusal::StaleRoster => self.send_roster(node),
            _ => {}
        }
        pending.round.entries[at].state = State::Refused(refusal);
        if let Phase::Mint = pending.phase {
            return self.mint_elsewhere(pending, refusal);
        }
        let usable = |node| pending.round.is_usable(node);
        if is_final(refusal) && pending.round.tally.short(usable).is_some() {
            return self.give_up(pending);
        }
        self.coordinator.put(pending);
    }

    /// Looks at operations whose time has come.
    pub(crate) fn wake_operations(&mut self) {
        while let Some((time, number)) = self.coordinator.timers.first().copied() {
            if time > self.now {
                return;
            }
            self.coordinator.timers.remove(&(time, number));
            let Some(mut pending) = self.coordinator.take(number) else {
                self.purge_due(number);
                continue;
            };
            pending.timer = None;
            if pending.wake() > self.now {
                self.coordinator.put(pending);
            } else if pending.overtaken.is_awaited {
                self.written(pending);
            } else if self.now >= pending.deadline {
                self.give_up(pending);
            } else if let Phase::Pause { .. } = pending.phase {
                self.resume(pending);
            } else {
                self.hedge(&mut pending);
                self.stand_in(&mut pending);
                self.resend(&mut pending);
                self.coordinator.put(pending);
            }
        }
    }

    /// Asks one more if an answer is late.
    fn hedge(&mut self, pending: &mut Pending) {
        let (Some(at), Some((hedge, pause))) = (pending.round.hedge_at, pending.round.hedge) else { return };
        if self.now < at {
            return;
        }
        let next = pending.round.entries.iter().position(|entry| entry.state == State::Unsent);
        // Where that is too dear, all are asked again soon enough.
        let next = next.filter(|_| self.tail.charge(hedge));
        pending.round.hedge_at = next.map(|_| self.now + pause);
        if let Some(next) = next {
            self.ask(pending, next);
        }
    }

    /// Asks again whoever hasn't answered, and whoever has not been asked.
    fn resend(&mut self, pending: &mut Pending) {
        if self.now < pending.round.resend_at {
            return;
        }
        pending.round.back_off();
        pending.round.resend_at = self.now + pending.round.resend_delay(self.config.resend_after);
        if let Phase::Mint = pending.phase {
            return self.ask_for_dot_again(pending);
        }
        pending.maybe_written |= matches!(pending.phase, Phase::Write { .. });
        for at in 0..pending.round.entries.len() {
            let entry = &pending.round.entries[at];
            // A fallback node or a hedge may have been asked just now.
            if entry.state != State::Answered && !(entry.state == State::Sent && entry.asked == self.now) {
                self.ask(pending, at);
            }
        }
    }

    /// Stamps or ordinals are reserved that operations may be waiting for.
    pub(crate) fn resume_waiting(&mut self) {
        let waiting: Vec<u64> = self
            .coordinator
            .pending()
            .filter(|pending| matches!(pending.phase, Phase::Waiting) && pending.wants_number)
            .map(|pending| pending.number)
            .collect();
        for number in waiting {
            if let Some(pending) = self.coordinator.take(number) {
                self.resume(pending);
            }
        }
    }

    /// There is a new epoch: what was counted in the old one counts no more.
    pub(crate) fn restart_operations(&mut self) {
        let numbers: Vec<u64> = self.coordinator.operations.keys().copied().collect();
        for number in numbers {
            let Some(mut pending) = self.coordinator.take(number) else { continue };
            pending.owners = self.view.owners(&*self.config.strategy, &pending.key);
            pending.round.tally.forget_owners();
            self.restart(pending);
        }
    }

    /// The deadline has passed, or too many owners refuse for good.
    fn give_up(&mut self, pending: Box<Pending>) {
        let error = pending.failure();
        self.finish(pending, Err(error));
    }

    /// Answers an operation.
    fn finish(&mut self, mut pending: Box<Pending>, result: Result<Done, Error>) {
        self.coordinator.remove(&pending);
        self.leave_repair(&pending, None);
        match pending.origin {
            Origin::Application(id) => {
                if result.is_err() {
                    pending.remember_attempt();
                }
                let session = pending.session.take();
                let result = match result {
                    Ok(done) => Ok(Success { done, session }),
                    Err(error) => Err(Failure { error, session }),
                };
                self.outbox.push(Output::Reply { id, result });
            }
            Origin::Errand(_) => self.coordinator.errands = self.coordinator.errands.saturating_sub(1),
        }
        self.release(&pending);
    }

    /// Has the operation's session remember that it has seen or written a version.
    ///
    /// A tombstone counts as seen when it was `deleted`, because its purge is timed from then.
    fn remember(&self, pending: &mut Pending, seen: &Seen, settled: Settled, deleted: Option<u32>) {
        if let Some(token) = &mut pending.session {
            // What was seen at a time that is not known never grows old.
            let now = self.clock.seconds(self.now).unwrap_or(u32::MAX);
            let when = deleted.filter(|deleted| *deleted > 0).map_or(now, |deleted| deleted.min(now));
            token.dependencies.add(&pending.key, seen, settled, when);
        }
    }
}

/// How many owners a round asks at first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum First {
    Everyone,
    Enough,
    One,
}

/// Whether an owner that refuses so would refuse again.
pub(crate) fn is_final(refusal: Refusal) -> bool {
    match refusal {
        Refusal::Manner(_)
        | Refusal::Keyspace
        | Refusal::TooLarge
        | Refusal::Malformed
        | Refusal::Context
        | Refusal::Drift
        | Refusal::Damaged
        | Refusal::Changed => true,
        Refusal::StaleView
        | Refusal::OwnerBehind
        | Refusal::StaleRoster
        | Refusal::Filling
        | Refusal::NotOwner
        | Refusal::Overloaded
        | Refusal::Behind => false,
    }
}
