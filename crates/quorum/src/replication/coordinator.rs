//! The coordinator: takes a client's operation to the key's replicas, and replies once enough of them have
//! answered.
//!
//! An operation is a [`Pending`], which passes through [phases](Phase). Most phases are one [`round`] of
//! requests, whose replies a [`Tally`] counts against the consistency level. This file has what all rounds
//! share: sending, retransmission, hedging and deadlines. [`start`] validates an operation and chooses its
//! first phase.
//!
//! | Operation | Phases | Module |
//! |---|---|---|
//! | read | `Read`, then `Repair` if it waits for stale replicas | [`read`], [`read_repair`] |
//! | last-writer-wins write | `Write`, at most twice; in a session `Timestamps`, `Write` | [`mod@write`], [`write_order`] |
//! | causal write | `Mint`, `Write` | [`causal`] |
//! | either write with a sloppy quorum | the same, with fallback nodes | [`sloppy`] |
//! | register write | `Tag`, `Write` | [`register`] |
//! | update of a set, map or counter | `Tag`, `Mint`, `Write` | [`update`] |
//! | compare-and-set | `Prepare`, `Accept` | [`consensus`] |
//!
//! A function that takes a `Box<Pending>` owns the operation. It must end by passing the operation on, by
//! putting it back to wait ([`Coordinator::put`]) or by finishing it ([`Coordinator::finish`]).

mod admission;
mod background;
mod causal;
mod consensus;
mod hedging;
mod late_acks;
mod pending;
mod percentile;
mod progress;
mod promises;
mod read;
mod read_repair;
mod register;
mod round;
mod shrink;
mod sloppy;
mod start;
mod update;
mod write;
mod write_order;

use std::collections::{BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Outcome, Time};
use quorate_storage::Key;
use quorate_storage::internal::keys::NumberMap;

use self::consensus::Proposers;
use self::hedging::Hedging;
use self::late_acks::LateAcks;
pub(crate) use self::pending::Background;
use self::pending::{Origin, Pending, Phase};
use self::read_repair::ReadRepairs;
use self::round::{Entry, HedgeTimer, Round, State};
pub(crate) use self::shrink::is_crowded;
use self::sloppy::ask_fallbacks;
use crate::replication::context::Ctx;
use crate::replication::hinted_handoff::PartialWrite;
use crate::types::config::AskFirst;
use crate::types::error::{Error, Refusal};
use crate::types::io::Output;
use crate::types::keyspace::Manner;
use crate::types::level::Level;
use crate::types::message::{Answer, Reply};
use crate::types::operation::{Done, Failure, Success};
use crate::types::tally::Tally;

/// The operations in flight at this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Coordinator {
    /// The operations by number. A slot is `None` while its operation is [taken](Self::take).
    operations: NumberMap<u64, Option<Box<Pending>>>,
    /// When each operation is due, or earlier.
    timers: BTreeSet<(Time, u64)>,
    paxos: Proposers,
    /// The number of background operations.
    background: usize,
    read_repairs: ReadRepairs,
    late_acks: LateAcks,
    hedging: Hedging,
    effects: VecDeque<Effect>,
}

/// Work for another component, which the node routes.
#[derive(Clone, Debug)]
pub(crate) enum Effect {
    /// Hinted handoff: store hints for the replicas that still do not acknowledge this write after a delay.
    HandOff(PartialWrite),
    /// Replace this node's damaged record.
    Rebuild { key: Key, record: Option<Bytes> },
    /// The other replicas did not provide a replacement for a damaged record.
    RebuildFailed(Key),
}

impl Coordinator {
    pub(crate) fn len(&self) -> usize {
        self.operations.len()
    }

    pub(crate) fn answer_times(&self) -> &crate::types::staleness::AnswerTimes {
        &self.hedging.times
    }

    pub(crate) fn record_write_time(&mut self, took: Duration) {
        self.hedging.written(took);
    }

    pub(crate) fn pop_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.timers.first().map(|(time, _)| *time)
    }

    /// The numbers of the matching operations, oldest first.
    fn numbers(&self, matches: impl Fn(&Pending) -> bool) -> Vec<u64> {
        let operations = self.operations.values().flatten().filter(|pending| matches(pending));
        let mut numbers: Vec<u64> = operations.map(|pending| pending.number).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Takes an operation out to work on it. It returns with [`put`](Self::put) or ends with
    /// [`remove`](Self::remove).
    fn take(&mut self, number: u64) -> Option<Box<Pending>> {
        self.operations.get_mut(&number)?.take()
    }

    /// Puts an operation back, to wait for a reply or for its timer.
    fn put(&mut self, mut pending: Box<Pending>) {
        let wake = pending.wake_at();
        // A timer that is too early is harmless: it is set again when it fires.
        if pending.timer.is_none_or(|timer| wake < timer) {
            if let Some(timer) = pending.timer.replace(wake) {
                self.timers.remove(&(timer, pending.number));
            }
            self.timers.insert((wake, pending.number));
        }
        let replaced = self.operations.insert(pending.number, Some(pending));
        debug_assert!(replaced.flatten().is_none(), "an operation is put back only while it is new or taken");
    }

    /// Forgets an operation that was taken out.
    fn remove(&mut self, pending: &Pending) {
        let slot = self.operations.remove(&pending.number);
        assert!(slot.flatten().is_none(), "an operation ends only while it is new or taken");
        if let Some(timer) = pending.timer {
            self.timers.remove(&(timer, pending.number));
        }
    }

    /// Starts a round of requests. The replicas are asked in the order of `asks`, and `first` says how many
    /// at once.
    fn begin(&mut self, cx: &mut Ctx, pending: &mut Pending, asks: Vec<Entry>, first: First) {
        // A register is written back to a quorum, also by a background read of all replicas.
        let is_write_back =
            pending.manner == Manner::Register && matches!(pending.phase, Phase::Repair { .. });
        let level = if is_write_back { Level::QUORUM } else { pending.level };
        // Replies carry the attempt and the epoch, so a late reply to an earlier round cannot count in this
        // one.
        pending.attempt += 1;
        pending.epoch = cx.epoch;
        let earlier = std::mem::take(&mut pending.round.tally);
        let tally = earlier.again(level, cx.epoch, pending.attempt).unwrap_or_else(|| {
            Tally::new(&pending.owners, level, cx.zone(), cx.epoch, pending.attempt)
                .sized_for(&cx.view, cx.next_replicas())
        });
        let mut round = Round::new(tally, asks);
        round.resend_at = cx.now + round.resend_delay(cx.config.resend_after);
        let count = match first {
            First::Everyone => usize::MAX,
            First::One => 1,
            #[cfg(feature = "driver")]
            First::Nobody => 0,
            First::Enough => round.enough(|node| cx.is_suspected(node)),
        };
        if let (AskFirst::Enough { hedge }, First::Enough) = (cx.config.ask, first) {
            let delay = self.hedging.delay(cx.now, hedge);
            round.hedge = Some(HedgeTimer { at: cx.now + delay, policy: hedge, delay });
        }
        pending.round = round;
        for at in 0..pending.round.entries.len().min(count) {
            pending.ask(cx, at);
        }
    }

    /// Handles a replica's reply. Returns the answer if no operation waits for it, so that the node can offer
    /// it to other components.
    pub(crate) fn answered(&mut self, cx: &mut Ctx, reply: Reply, answer: Answer) -> Option<Answer> {
        if let Some(pending) = self.take(reply.call.operation) {
            self.round_answered(cx, pending, reply, answer);
            return None;
        }
        // The operation has finished, so its write is not repeated with a later timestamp. The replica needs
        // no hint either, because it holds a newer value.
        let answer = match answer {
            Answer::Later { .. } | Answer::CatchingUp { .. } => Answer::Done,
            answer => answer,
        };
        if answer == Answer::Done {
            self.accepted_late(reply);
        }
        self.late_acks.answered(reply, &answer);
        Some(answer)
    }

    /// Checks that a reply belongs to the current round, and passes it to the operation's phase.
    fn round_answered(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, reply: Reply, answer: Answer) {
        if reply.call.attempt != pending.attempt {
            return self.put(pending);
        }
        let Some(at) = pending.round.entries.iter().position(|entry| entry.node == reply.from) else {
            return self.put(pending);
        };
        // Record repair assumes that no Paxos round outlives its deadline. After that, an acceptor that has
        // lost its record may have been rebuilt without its promise in this round.
        if pending.manner == Manner::Consensus && cx.now > pending.deadline {
            return self.give_up(cx, pending);
        }
        let answer = match answer {
            Answer::CatchingUp { later } => pending.note_catching_up(reply.from, later),
            answer => answer,
        };
        match answer {
            Answer::Refused(refusal) => return self.refused(cx, pending, at, refusal),
            Answer::Later { stamp, .. } if !write_order::accepts_later(cx, &pending, stamp) => {
                return self.refused(cx, pending, at, Refusal::Drift);
            }
            _ => {}
        }
        // Quorums of different epochs need not intersect, so a reply counts only in the round's epoch. A dot
        // is the exception: asking again would give the write a second one.
        let is_mint = matches!(pending.phase, Phase::Mint);
        if reply.epoch != pending.epoch && !is_mint {
            return self.put(pending);
        }
        if let Answer::Outbid(ballot) = answer {
            return self.outbid(cx, pending, ballot);
        }
        let entry = &mut pending.round.entries[at];
        if entry.state == State::Sent && reply.from != cx.config.node {
            let took = cx.now.since(entry.asked);
            match &pending.phase {
                Phase::Read { .. } => self.hedging.read(cx.now, took),
                Phase::Write { .. } => self.hedging.written(took),
                _ => {}
            }
        }
        entry.state = State::Answered;
        match &pending.phase {
            Phase::Read { .. } => self.on_read(cx, pending, reply, answer),
            Phase::Tag => self.on_tag(cx, pending, reply, answer),
            Phase::Timestamps => self.on_timestamp(cx, pending, reply, answer),
            Phase::Mint => self.on_dot_assigned(cx, pending, reply, answer),
            Phase::Write { .. } | Phase::Repair { .. } => self.on_write(cx, pending, reply, answer),
            Phase::Prepare { .. } => self.on_prepare(cx, pending, reply, answer),
            Phase::Accept { .. } => self.on_accept(cx, pending, reply, answer),
            Phase::Waiting | Phase::Pause { .. } | Phase::Joined { .. } => self.put(pending),
        }
    }

    /// Reports an unusable reply, and keeps waiting.
    fn drop_reply(&mut self, cx: &mut Ctx, pending: Box<Pending>, reply: Reply, reason: &'static str) {
        cx.refuse(reply.from, reason);
        self.put(pending);
    }

    /// Notes a replica's refusal. The next resend asks the replica again, unless the operation can no longer
    /// succeed.
    fn refused(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, at: usize, refusal: Refusal) {
        if pending.round.entries[at].state != State::Sent {
            // A duplicate refusal.
            return self.put(pending);
        }
        cx.update_replica(pending.round.entries[at].node, refusal);
        pending.round.entries[at].state = State::Refused(refusal);
        if let Phase::Mint = pending.phase {
            return self.dot_refused(cx, pending, refusal);
        }
        // A replica that is catching up counts only if all replicas answer.
        let usable = |node| pending.round.is_usable(node) && !pending.round.catching_up.contains(&node);
        if refusal.is_final() && pending.round.tally.shortfall(usable).is_some() {
            return self.give_up(cx, pending);
        }
        self.put(pending);
    }

    /// Handles the operations that are due.
    pub(crate) fn wake(&mut self, cx: &mut Ctx) {
        while let Some((time, number)) = self.timers.first().copied().filter(|(time, _)| *time <= cx.now) {
            self.timers.remove(&(time, number));
            let Some(mut pending) = self.take(number) else {
                self.purge_due(cx, number);
                continue;
            };
            pending.timer = None;
            if pending.wake_at() > cx.now {
                self.put(pending);
            } else if cx.now >= pending.deadline {
                self.give_up(cx, pending);
            } else if let Phase::Pause { .. } = pending.phase {
                self.resume(cx, pending);
            } else if matches!(pending.phase, Phase::Timestamps) && pending.sloppy.is_some() {
                // The silent replicas count as down, and fallback nodes will take their copies.
                self.write_above_highest(cx, pending);
            } else {
                self.hedge(cx, &mut pending);
                self.resend(cx, &mut pending);
                self.put(pending);
            }
        }
    }

    /// Asks one more replica if a reply is late.
    fn hedge(&mut self, cx: &mut Ctx, pending: &mut Pending) {
        let Some(timer) = pending.round.hedge.take_if(|timer| timer.at <= cx.now) else { return };
        let Some(next) = pending.round.next_unsent() else { return };
        // Without budget, the next resend asks the others.
        if self.hedging.charge(timer.policy) {
            pending.round.hedge = Some(HedgeTimer { at: cx.now + timer.delay, ..timer });
            pending.ask(cx, next);
        }
    }

    /// Asks the replicas that have not answered or were not asked yet.
    fn resend(&mut self, cx: &mut Ctx, pending: &mut Pending) {
        if cx.now < pending.round.resend_at {
            return;
        }
        // A sloppy write treats each replica that has not acknowledged by now as down.
        ask_fallbacks(cx, pending, |_, pending, owner| !pending.round.tally.has(owner));
        pending.round.back_off();
        pending.round.resend_at = cx.now + pending.round.resend_delay(cx.config.resend_after);
        if let Phase::Mint = pending.phase {
            return self.ask_for_dot_again(cx, pending);
        }
        // A replica may have stored the first copy of a write, so its refusal of the second proves nothing.
        pending.maybe_written |= matches!(pending.phase, Phase::Write { .. });
        for at in 0..pending.round.entries.len() {
            let entry = &pending.round.entries[at];
            // A fallback node or a hedge may have been asked just now.
            if entry.state != State::Answered && !(entry.state == State::Sent && entry.asked == cx.now) {
                pending.ask(cx, at);
            }
        }
    }

    /// Parks an operation until more timestamps or ordinals are durably reserved.
    fn await_reservation(&mut self, mut pending: Box<Pending>) {
        pending.awaits_reservation = true;
        pending.phase = Phase::Waiting;
        self.put(pending);
    }

    /// Resumes the operations that wait for a reservation of timestamps or ordinals.
    pub(crate) fn resume_waiting(&mut self, cx: &mut Ctx) {
        for number in
            self.numbers(|pending| matches!(pending.phase, Phase::Waiting) && pending.awaits_reservation)
        {
            if let Some(pending) = self.take(number) {
                self.resume(cx, pending);
            }
        }
    }

    /// Restarts the current rounds in a new epoch, where earlier acknowledgements do not count.
    pub(crate) fn restart_all(&mut self, cx: &mut Ctx) {
        for number in self.numbers(|_| true) {
            let Some(mut pending) = self.take(number) else { continue };
            // A rebuild's level is the number of the old replicas. Record repair starts a new rebuild.
            if pending.is_rebuild() {
                self.give_up(cx, pending);
                continue;
            }
            pending.owners = cx.owners(&pending.key);
            pending.round.tally.forget_owners();
            self.restart(cx, pending);
        }
    }

    /// Fails an operation that has timed out, or that too many replicas have permanently rejected.
    fn give_up(&mut self, cx: &mut Ctx, pending: Box<Pending>) {
        let mut error = pending.failure();
        if matches!(error, Error::Unanswered { .. }) && pending.awaits_only_clock(cx) {
            error = Error::Refused(Refusal::Drift);
        }
        if let Error::Indeterminate { acked, needed } = error {
            let has_drifted = |entry: &Entry| entry.state == State::Refused(Refusal::Drift);
            if let Some(ahead) = pending.drift(cx) {
                error = Error::Drift { acked, needed, ahead };
            } else if let (Some(behind), true) =
                (cx.clock_lag(), pending.round.entries.iter().any(has_drifted))
            {
                error = Error::ClockBehind { acked, needed, behind };
            }
        }
        self.finish(cx, pending, Err(error));
    }

    /// Ends an operation, replies to its caller, and resumes the operations that waited for it.
    fn finish(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, result: Result<Done, Error>) {
        debug_assert!(
            !pending.maybe_written
                || !result.as_ref().is_err_and(|error| error.outcome() == Outcome::NotDone),
            "a write that a replica may have stored does not end as not done: {result:?}"
        );
        self.remove(&pending);
        self.leave_repair(cx, &pending, None);
        match pending.origin {
            Origin::Application(id) => {
                if result.is_err() {
                    pending.remember_attempt();
                }
                let mut session = pending.session.take();
                if let Some(token) = &mut session {
                    // The epoch tells the session's next coordinator whether that node has missed a view.
                    if cx.view.epoch > 1 {
                        token.epoch = token.epoch.max(cx.view.epoch);
                    }
                }
                let result = match result {
                    Ok(done) => Ok(Success { done, session }),
                    Err(error) => Err(Failure { error, session }),
                };
                cx.outbox.push(Output::Reply { id, result });
            }
            Origin::Background(task) => {
                debug_assert!(self.background > 0, "each background operation finishes once");
                self.background = self.background.saturating_sub(1);
                if task == Background::Rebuild && result.is_err() {
                    self.effects.push_back(Effect::RebuildFailed(pending.key.clone()));
                }
            }
        }
        self.release(cx, &pending);
    }
}

impl Hash for Coordinator {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for pending in self.numbers(|_| true).iter().flat_map(|number| &self.operations[number]) {
            (pending.number, &pending.key, pending.attempt, pending.phase.name()).hash(state);
            pending.round.fingerprint().hash(state);
        }
        self.paxos.hash(state);
    }
}

/// How many replicas a round asks at first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum First {
    Everyone,
    /// As many as meet the level. Hedges and resends ask the others.
    Enough,
    One,
    /// The answers are known from a listing.
    #[cfg(feature = "driver")]
    Nobody,
}

const UNEXPECTED: &str = "the reply does not match the request";
const MALFORMED: &str = "malformed record";
