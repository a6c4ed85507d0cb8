//! Compare-and-set by CASPaxos (Rystsov 2018): a quorum of acceptors chooses each value as a function of the
//! previous one.
//!
//! An accept also promises the proposer's next ballot, so an uncontended change takes one round.
//!
//! That fast path could starve other proposers, whose ballots would be stale after a round trip. They
//! therefore skip ahead by the number of changes that could have happened meanwhile. A preempted proposer
//! lets its rival finish, then does the same. When it gets its turn, one round also answers the reads and
//! failed comparisons that were queued behind it.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_storage::Key;

use super::background::purge;
use super::pending::{Origin, Pending, Phase, Proposed};
use super::promises::{Promised, Promises};
use super::{Coordinator, Effect, First, MALFORMED, UNEXPECTED};
use crate::replication::context::Ctx;
use crate::types::error::Error;
use crate::types::keyspace::Manner;
use crate::types::level::Level;
use crate::types::message::{Answer, Ask, Epoch, Reply};
use crate::types::operation::{Action, Change, Done};
use crate::types::record::{Acceptor, Proposal, Record, digest, put_proposal};
use crate::types::tally::Tally;
use crate::types::version::Ordinal;

/// This node's state as a proposer.
#[derive(Clone, Debug, Default)]
pub(super) struct Proposers {
    by_key: BTreeMap<Key, Proposer>,
    promises: Promises,
    /// A moving average of the duration of a round.
    round_time: Duration,
    purges: BTreeMap<u64, Purge>,
}

impl Hash for Proposers {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for (key, proposer) in &self.by_key {
            (key, proposer.is_busy()).hash(state);
        }
    }
}

/// This node's queue of changes to one key.
#[derive(Clone, Debug, Default)]
struct Proposer {
    running: Option<u64>,
    waiting: VecDeque<u64>,
}

/// A deletion that is purged once all acceptors have accepted it.
#[derive(Clone, Debug)]
struct Purge {
    key: Key,
    ballot: Ordinal,
    /// The digest that each replica's record must have.
    digest: u128,
    tally: Tally,
    epoch: Epoch,
}

impl Proposer {
    fn is_busy(&self) -> bool {
        self.running.is_some()
    }
}

impl Coordinator {
    /// Proposes once the earlier changes to the key have ended. Concurrent ones would only preempt each
    /// other.
    ///
    /// A background change needs all acceptors, so it gives way instead of delaying a caller while one is
    /// down.
    pub(super) fn start_change(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        let is_background = |pending: &Pending| matches!(pending.origin, Origin::Background(_));
        let proposer = self.paxos.by_key.entry(pending.key.clone()).or_default();
        match proposer.running {
            Some(running) if running != pending.number && is_background(&pending) => {
                self.give_up(cx, pending)
            }
            Some(running) if running != pending.number => {
                proposer.waiting.push_back(pending.number);
                pending.phase = Phase::Waiting;
                self.put(pending);
                let running = self.operations.get_mut(&running);
                if let Some(running) = running.and_then(|slot| slot.take_if(|other| is_background(other))) {
                    self.give_up(cx, running);
                }
            }
            _ => {
                proposer.running = Some(pending.number);
                self.propose(cx, pending);
            }
        }
    }

    /// Starts the next queued change after one has ended.
    pub(super) fn release(&mut self, cx: &mut Ctx, pending: &Pending) {
        if !matches!(pending.action, Action::Change(_)) {
            return;
        }
        let Some(proposer) = self.paxos.by_key.get_mut(&pending.key) else { return };
        if proposer.running != Some(pending.number) {
            return proposer.waiting.retain(|number| *number != pending.number);
        }
        proposer.running = None;
        while let Some(next) =
            self.paxos.by_key.get_mut(&pending.key).and_then(|proposer| proposer.waiting.pop_front())
        {
            if let Some(next) = self.take(next) {
                return self.start_change(cx, next);
            }
        }
        if self.paxos.by_key.get(&pending.key).is_some_and(|proposer| !proposer.is_busy()) {
            self.paxos.by_key.remove(&pending.key);
        }
    }

    /// Proposes with a ballot that was promised in advance, or prepares a new one.
    pub(super) fn propose(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        debug_assert!(
            self.paxos
                .by_key
                .get(&pending.key)
                .is_some_and(|proposer| proposer.running == Some(pending.number)),
            "a node proposes one change of a key at a time"
        );
        let epoch = cx.epoch;
        let promised = self.paxos.promises.take(&pending.key);
        if let Some(Promised { ballot, value, .. }) = promised.filter(|promised| promised.epoch == epoch) {
            if pending.proposed.is_none() && !pending.is_rebuild() {
                return self.propose_on(cx, pending, ballot, &value);
            }
        }
        let Some(ballot) = cx.ordinals.next() else {
            return self.await_reservation(pending);
        };
        let asks = pending.ask_all(cx, Ask::Prepare { ballot });
        pending.phase = Phase::Prepare { ballot, highest: Box::default() };
        self.begin(cx, &mut pending, asks, First::Everyone);
        self.put(pending);
    }

    /// Drops the ballot promised in advance, because another proposer will have preempted it.
    pub(crate) fn forget_promise(&mut self, key: &Key) {
        self.paxos.promises.take(key);
    }

    /// Phase 1: collects promises. A chosen value is on one acceptor of any quorum, so the accepted value
    /// with the highest ballot is the base of the change.
    pub(super) fn on_prepare(
        &mut self,
        cx: &mut Ctx,
        mut pending: Box<Pending>,
        reply: Reply,
        answer: Answer,
    ) {
        let accepted = match answer {
            Answer::Promised(None) => Proposal::default(),
            Answer::Promised(Some(bytes)) => match Record::decode(&bytes) {
                Ok(Record::Consensus(acceptor)) => acceptor.accepted,
                _ => return self.drop_reply(cx, pending, reply, MALFORMED),
            },
            _ => return self.drop_reply(cx, pending, reply, UNEXPECTED),
        };
        let is_met = pending.acknowledge(reply);
        let Phase::Prepare { ballot, highest } = &mut pending.phase else {
            return self.put(pending);
        };
        // Of two empty proposals, prefer the one whose lineage records a purge.
        let knows_more = accepted.ballot == highest.ballot && accepted.lineage > highest.lineage;
        if accepted.ballot > highest.ballot || knows_more {
            **highest = accepted;
        }
        if !is_met {
            return self.put(pending);
        }
        let ballot = *ballot;
        let highest = std::mem::take(highest);
        self.record_round_time(cx, &pending);
        if pending.is_rebuild() {
            // Each promise that a proposer can rely on was also made by another acceptor, so this ballot is
            // above it.
            let is_copy = highest.ballot != Ordinal::ZERO;
            let record =
                Record::Consensus(Acceptor { promised: ballot, accepted: *highest, is_copy }).encode();
            self.effects.push_back(Effect::Rebuild { key: pending.key.clone(), record: Some(record) });
            return self.finish(cx, pending, Ok(Done::Set));
        }
        self.propose_on(cx, pending, ballot, &highest);
    }

    /// Applies the change to the value that a quorum reported, and proposes the result.
    fn propose_on(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, ballot: Ordinal, base: &Proposal) {
        if cx.now >= pending.deadline {
            // The record that would show the outcome may have been purged by now.
            return self.give_up(cx, pending);
        }
        let same = Proposal { ballot, ..base.clone() };
        // This change may have been proposed before it was preempted. It must not be applied twice, so the
        // value's lineage decides.
        let earlier = pending.proposed.as_ref().map_or(&[][..], |proposed| &proposed.ballots);
        let took_effect = earlier.iter().any(|earlier| base.descends(*earlier) == Some(true));
        let is_unknown = earlier.iter().any(|earlier| base.descends(*earlier).is_none());
        let (proposal, applied) = if took_effect {
            // This node or another one completed the change. The value is confirmed before the reply.
            (same, true)
        } else if is_unknown || earlier.len() >= BALLOTS_MAX {
            let error = Error::Indeterminate { acked: 0, needed: pending.round.tally.standing().needed };
            return self.finish(cx, pending, Err(error));
        } else {
            // The quorum shows no trace of the change. An acceptor outside it may still hold it, and a later
            // proposer may adopt it unless this proposal is accepted first. The earlier ballots are therefore
            // kept.
            match changed(&pending.action, base) {
                Some(value) => (base.changed(ballot, value), true),
                None => (same, false),
            }
        };
        let promise = cx.ordinals.next();
        let mut bytes = BytesMut::new();
        put_proposal(&mut bytes, &proposal);
        let asks = pending.ask_all(cx, Ask::Accept { proposal: bytes.freeze(), promise });
        if applied && !took_effect {
            let value = proposal.value.clone();
            let proposed = pending.proposed.get_or_insert_with(|| Proposed { ballots: Vec::new(), value });
            proposed.ballots.push(ballot);
        }
        pending.phase = Phase::Accept { proposal: Box::new(proposal), promise, applied };
        self.begin(cx, &mut pending, asks, First::Everyone);
        self.put(pending);
    }

    /// Phase 2: counts acceptances. The value is chosen once a quorum has accepted it.
    pub(super) fn on_accept(
        &mut self,
        cx: &mut Ctx,
        mut pending: Box<Pending>,
        reply: Reply,
        answer: Answer,
    ) {
        if answer != Answer::Done {
            return self.drop_reply(cx, pending, reply, UNEXPECTED);
        }
        if !pending.acknowledge(reply) {
            return self.put(pending);
        }
        self.record_round_time(cx, &pending);
        let Phase::Accept { proposal, promise, applied } =
            std::mem::replace(&mut pending.phase, Phase::Waiting)
        else {
            return self.put(pending);
        };
        assert!(!applied || pending.proposed.is_some(), "a change is remembered before it is proposed");
        let value = match (&pending.proposed, applied) {
            (Some(proposed), true) => proposed.value.clone(),
            _ => proposal.value.clone(),
        };
        self.answer_queued(cx, &pending, proposal.value.as_ref());
        let epoch = cx.epoch;
        // A background read also purges a deleted register, because the deletion may have missed a replica.
        if proposal.value.is_none() && (applied || matches!(pending.origin, Origin::Background(_))) {
            self.purge_later(cx, &pending, &proposal, promise);
        }
        if let Some(ballot) = promise {
            self.paxos.promises.keep(&pending.key, Promised { ballot, value: *proposal, epoch });
        }
        pending.proposed = None;
        let done = match &pending.action {
            Action::Change(Change::Read) => Done::Value(value),
            _ => Done::Changed { applied, value },
        };
        self.finish(cx, pending, Ok(done));
    }

    /// Answers the operations at the front of the key's queue that would leave the `chosen` value as it is.
    ///
    /// That value was the current one at some moment of the accept round. An operation that began before the
    /// round can take effect then.
    fn answer_queued(&mut self, cx: &mut Ctx, running: &Pending, chosen: Option<&Bytes>) {
        let Some(sent) = running.round.entries.first().map(|entry| entry.asked) else { return };
        let Some(proposer) = self.paxos.by_key.get_mut(&running.key) else { return };
        // Each finished operation would search the queue.
        let mut waiting = std::mem::take(&mut proposer.waiting);
        while let Some(queued) = waiting.front().and_then(|number| self.take(*number)) {
            assert!(queued.proposed.is_none(), "a queued change has not been proposed");
            let done = match &queued.action {
                Action::Change(Change::Read) if queued.began < sent => Done::Value(chosen.cloned()),
                Action::Change(Change::CompareAndSet { expected, .. })
                    if queued.began < sent && expected.as_ref() != chosen =>
                {
                    Done::Changed { applied: false, value: chosen.cloned() }
                }
                _ => {
                    self.put(queued);
                    break;
                }
            };
            waiting.pop_front();
            self.finish(cx, queued, Ok(done));
        }
        self.paxos.by_key.get_mut(&running.key).expect("the running change keeps its queue").waiting =
            waiting;
    }

    /// Schedules the purge of a deleted register for when the changes in flight have ended. Until then, their
    /// proposers may need the record to learn their outcome.
    fn purge_later(&mut self, cx: &Ctx, pending: &Pending, proposal: &Proposal, promise: Option<Ordinal>) {
        // A background operation has started only because there was room.
        if !self.has_room_for_purge(cx) && matches!(pending.origin, Origin::Application(_)) {
            return;
        }
        let promised = promise.unwrap_or(proposal.ballot);
        let accepted = Acceptor { promised, accepted: proposal.clone(), is_copy: false };
        let digest = digest(Some(&Record::Consensus(accepted).encode()));
        let mut tally = Tally::new(&pending.owners, Level::ALL, cx.zone(), pending.epoch, pending.attempt);
        for member in pending.owners.all() {
            tally.carry(member.node, &pending.round.tally);
        }
        let purge =
            Purge { key: pending.key.clone(), ballot: proposal.ballot, digest, tally, epoch: pending.epoch };
        // Later than any timer of the operation itself, which has the same number.
        let due = cx.now + cx.config.operation_max + Duration::from_millis(1);
        self.timers.insert((due, pending.number));
        self.paxos.purges.insert(pending.number, purge);
    }

    pub(super) fn has_room_for_purge(&self, cx: &Ctx) -> bool {
        self.paxos.purges.len() < cx.cap(PURGES_MAX)
    }

    /// Counts a late acceptance of a deletion.
    pub(super) fn accepted_late(&mut self, Reply { from, store, epoch, call }: Reply) {
        if let Some(purge) = self.paxos.purges.get_mut(&call.operation) {
            purge.tally.acknowledge(from, store, epoch, call.attempt);
        }
    }

    /// Purges a deleted register if that is safe. Otherwise it is left to the tombstone purge.
    pub(super) fn purge_due(&mut self, cx: &mut Ctx, number: u64) {
        let Some(due) = self.paxos.purges.remove(&number) else { return };
        if !due.tally.is_met() || due.epoch != cx.epoch || cx.view.next.is_some() {
            return;
        }
        let later = self.paxos.promises.get(&due.key).filter(|next| next.value.ballot != due.ballot);
        if later.is_some() || self.paxos.by_key.contains_key(&due.key) {
            // The next change may rely on the ballot that was promised with the deletion. A purge would drop
            // that promise.
            return;
        }
        self.paxos.promises.take(&due.key);
        purge(cx, &due.key, Manner::Consensus, due.digest);
    }

    /// Retries with a higher ballot. Under contention it first waits for a growing random time, so that one
    /// proposer can finish.
    pub(super) fn outbid(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, ballot: Ordinal) {
        if !matches!(pending.phase, Phase::Prepare { .. } | Phase::Accept { .. }) {
            return self.put(pending);
        }
        if !cx.ordinals.observe(ballot) {
            return self.put(pending);
        }
        pending.outbid += 1;
        pending.attempt += 1;
        let round_time =
            self.paxos.round_time.clamp(ROUND_TIME_MIN, cx.config.resend_after.max(ROUND_TIME_MIN));
        // On the first preemption, the rival may have finished long ago.
        let is_first = pending.outbid == 1 && matches!(pending.phase, Phase::Prepare { .. });
        // The backoff stops growing once it has room for two rounds of each other member. Beyond that, a
        // proposer would only lose more turns to the rivals that have waited less.
        let steps_max = (cx.view.members.len() as u32 / 2).clamp(1, BACKOFF_STEPS_MAX);
        let jitter = cx.rng.duration(Duration::ZERO..round_time * (4 * pending.outbid.min(steps_max)));
        let pause = if is_first { Duration::ZERO } else { 3 * round_time + jitter };
        // Skip the ballots that the rival can use until this node is back. No proposer makes a change in less
        // than a microsecond.
        let counter = ballot.counter.saturating_add((pause + round_time).as_micros() as u64);
        cx.ordinals.observe(Ordinal { counter, ..ballot });
        if is_first {
            return self.propose(cx, pending);
        }
        pending.phase = Phase::Pause { until: cx.now + pause };
        self.put(pending);
    }

    /// Updates the average duration of a round.
    fn record_round_time(&mut self, cx: &Ctx, pending: &Pending) {
        if let Some(first) = pending.round.entries.first() {
            self.paxos.round_time = (7 * self.paxos.round_time + cx.now.since(first.asked)) / 8;
        }
    }

    /// Returns the value if a quorum has accepted the same proposal. Otherwise runs Paxos to decide the one
    /// in flight.
    pub(super) fn acceptors_read(&mut self, cx: &mut Ctx, pending: Box<Pending>) {
        let Phase::Read { replies, .. } = &pending.phase else { return self.put(pending) };
        let mut accepted = replies.iter().map(|(_, reply)| match reply.record.as_deref() {
            Some((Record::Consensus(acceptor), _)) => (!acceptor.is_copy).then(|| acceptor.accepted.clone()),
            _ => reply.is_whole().then(Proposal::default),
        });
        let first = accepted.next().flatten();
        let agreed = first
            .filter(|first| accepted.all(|other| other.is_some_and(|other| other.ballot == first.ballot)));
        match agreed {
            Some(agreed) => self.finish(cx, pending, Ok(Done::Value(agreed.value))),
            None => self.start_change(cx, pending),
        }
    }
}

/// Applies a change to a value. Returns `None` if it leaves the value unchanged.
fn changed(action: &Action, base: &Proposal) -> Option<Option<Bytes>> {
    match action {
        Action::Change(Change::Set(value)) => Some(value.clone()),
        Action::Change(Change::CompareAndSet { expected, new }) if *expected == base.value => {
            Some(new.clone())
        }
        _ => None,
    }
}

/// The maximum number of scheduled purges. Further deletions are left to the tombstone purge.
const PURGES_MAX: usize = 1 << 16;
/// The maximum number of ballots under which one change is proposed.
const BALLOTS_MAX: usize = 64;
/// The shortest round time used for backoff, which is the timer resolution.
const ROUND_TIME_MIN: Duration = Duration::from_millis(1);
/// The number of preemptions after which the backoff stops growing in a cluster of any size.
const BACKOFF_STEPS_MAX: u32 = 32;
