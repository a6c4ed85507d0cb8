//! A call's progress through the gates of one level, and the tickets that it must return to them.

use std::task::Context;
use std::time::Duration;

use quorate_core::Time;

use super::plan::{GATES_MAX, GateStage, Level};
use super::{Ended, Gate, Pass, Turn};
use crate::caller::Caller;
use crate::error::{Rejected, RejectedBy};

/// Progress through one level's gates. It is kept small because futures are moved before polling.
pub(super) struct GateProgress {
    /// Tickets of the gates passed, and of the one being waited on.
    tickets: [u64; GATES_MAX],
    /// When the delays imposed by gates end.
    free_at: Time,
    /// Arrival at this level. Server latency is measured from `began` instead.
    entered: Time,
    pub(super) began: Time,
    /// The effective deadline.
    pub(super) end: Time,
    /// How many gates have admitted the call, and must be released.
    passed: u8,
    /// One-based index of the last gate that delayed the call; zero if none did.
    delayed_by: u8,
    is_queued: bool,
    /// Whether it may queue. Hedges may not.
    may_wait: bool,
    /// Whether `end` comes from this level's own timeout.
    pub(super) has_own_end: bool,
}

/// A rejection, with the name of the stage that made it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Refusal {
    pub(super) stage: &'static str,
    pub(super) rejected: Rejected,
}

/// How far a call is in its level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Progress {
    /// It has passed all gates, and goes on when the last of them [lets it](GateProgress::free_at).
    Through,
    /// Queued; poll again by this time.
    Queued(Time),
}

impl GateProgress {
    pub(super) fn none() -> Self {
        Self {
            tickets: [0; GATES_MAX],
            free_at: Time::ZERO,
            entered: Time::ZERO,
            began: Time::ZERO,
            end: Time::MAX,
            passed: 0,
            delayed_by: 0,
            is_queued: false,
            may_wait: true,
            has_own_end: false,
        }
    }

    pub(super) fn of_hedge() -> Self {
        Self { may_wait: false, ..Self::none() }
    }

    /// Asks each gate of the level for admission. If one rejects the call, the earlier ones are released.
    #[inline]
    pub(super) fn enter(
        &mut self,
        level: &Level,
        caller: &Caller,
        now: Time,
        outer_end: Time,
    ) -> Result<Progress, Refusal> {
        self.entered = now;
        self.began = now;
        self.free_at = now;
        self.delayed_by = 0;
        if level.is_empty() {
            self.end = outer_end;
            self.has_own_end = false;
            return Ok(Progress::Through);
        }
        self.pass_remaining(level, caller, now, outer_end)
    }

    /// Passes the gates that are left.
    fn pass_remaining(
        &mut self,
        level: &Level,
        caller: &Caller,
        now: Time,
        outer_end: Time,
    ) -> Result<Progress, Refusal> {
        while let Some(GateStage { name, gate, has_queue }) = level.gates.get(self.next_gate()) {
            let entered = if *has_queue && self.may_wait {
                match gate.line_up(now, caller, self.queue_deadline(level, outer_end)) {
                    Ok(Turn::Come(pass)) => Ok(pass),
                    Ok(Turn::Waits { ticket, look_at }) => {
                        self.note_queued(ticket);
                        return Ok(Progress::Queued(look_at));
                    }
                    Err(rejected) => Err(rejected),
                }
            } else {
                gate.enter_for(now, caller)
            };
            match entered {
                Ok(pass) => self.pass(pass, now),
                Err(rejected) => {
                    self.leave(level, now, Ended::NotStarted);
                    return Err(Refusal { stage: name, rejected });
                }
            }
        }
        self.set_end(level, self.free_at.max(now), outer_end);
        Ok(Progress::Through)
    }

    #[inline]
    fn pass(&mut self, Pass { ticket, wait }: Pass, now: Time) {
        self.tickets[self.next_gate()] = ticket;
        self.passed += 1;
        if wait > Duration::ZERO {
            self.delayed_by = self.passed;
            self.free_at = self.free_at.max(now + wait);
        }
    }

    /// The index of the next gate.
    #[inline]
    fn next_gate(&self) -> usize {
        usize::from(self.passed)
    }

    fn note_queued(&mut self, ticket: u64) {
        self.tickets[self.next_gate()] = ticket;
        self.is_queued = true;
    }

    pub(super) fn is_queued(&self) -> bool {
        self.is_queued
    }

    /// Polls the wait queue and continues if admitted.
    pub(super) fn poll_queue(
        &mut self,
        level: &Level,
        caller: &Caller,
        now: Time,
        outer_end: Time,
        context: &mut Context<'_>,
    ) -> Result<Progress, Refusal> {
        let GateStage { name, gate, .. } = match level.gates.get(self.next_gate()) {
            Some(stage) if self.is_queued => stage,
            _ => return self.pass_remaining(level, caller, now, outer_end),
        };
        let ticket = self.tickets[self.next_gate()];
        let end = self.queue_deadline(level, outer_end);
        let turn = if now < end {
            gate.look(ticket, now, context)
        } else {
            gate.step_out(ticket, now);
            Err(Rejected::new(RejectedBy::TooLate, None))
        };
        match turn {
            Ok(Turn::Waits { ticket, look_at }) => {
                self.note_queued(ticket);
                Ok(Progress::Queued(look_at.min(end)))
            }
            Ok(Turn::Come(pass)) => {
                self.is_queued = false;
                self.pass(pass, now);
                if now > self.entered {
                    self.delayed_by = self.passed;
                    self.free_at = self.free_at.max(now);
                }
                self.pass_remaining(level, caller, now, outer_end)
            }
            Err(rejected) => {
                self.is_queued = false;
                self.leave(level, now, Ended::NotStarted);
                Err(Refusal { stage: name, rejected })
            }
        }
    }

    /// The deadline for waiting at the next gate.
    fn queue_deadline(&self, level: &Level, outer_end: Time) -> Time {
        level
            .queue_deadline(self.next_gate(), self.delayed_by.into(), self.entered, self.free_at)
            .min(outer_end)
    }

    /// Resumes after a wait. The wait is not server latency, but counts towards timeouts outside the delaying
    /// gate.
    pub(super) fn resume(&mut self, level: &Level, now: Time, outer_end: Time) {
        self.began = now;
        self.set_end(level, if self.delayed_by == 0 { self.entered } else { now }, outer_end);
    }

    fn set_end(&mut self, level: &Level, resumed: Time, outer_end: Time) {
        let own = level.end(self.delayed_by.into(), self.entered, resumed);
        self.has_own_end = own <= outer_end && own != Time::MAX;
        self.end = own.min(outer_end);
    }

    /// Leaves the wait queue, then releases the gates in reverse order.
    #[inline]
    pub(super) fn leave(&mut self, level: &Level, now: Time, ended: Ended) {
        if self.passed > 0 || self.is_queued {
            self.leave_all(level, now, ended);
        }
    }

    fn leave_all(&mut self, level: &Level, now: Time, ended: Ended) {
        if std::mem::take(&mut self.is_queued) {
            level.gates[self.next_gate()].gate.step_out(self.tickets[self.next_gate()], now);
        }
        for index in (0..usize::from(std::mem::take(&mut self.passed))).rev() {
            level.gates[index].gate.leave(self.tickets[index], self.began, now, ended);
        }
    }

    /// Like [`leave`](Self::leave) for a call whose result is not a failure.
    #[inline]
    pub(super) fn leave_answered(&mut self, level: &Level, now: Time, ended: Ended) {
        for index in (0..usize::from(std::mem::take(&mut self.passed))).rev() {
            let gate = &*level.gates[index].gate;
            gate.leave(self.tickets[index], self.began, now, ending_of_answer(gate, ended));
        }
    }

    /// Like [`leave`](Self::leave) for an admitted call, but moves the passes that gates keep to `kept`.
    #[cfg(feature = "http")]
    pub(super) fn leave_keeping(
        &mut self,
        level: &Level,
        now: Time,
        ending: impl Fn(&dyn Gate) -> Ended,
        kept: &mut super::kept::KeptPasses,
    ) {
        for index in (0..usize::from(std::mem::take(&mut self.passed))).rev() {
            let gate = &level.gates[index].gate;
            kept.offer(gate, self.tickets[index], self.began, now, ending(&**gate));
        }
    }

    pub(super) fn entered(&self) -> Time {
        self.entered
    }

    /// When the delays imposed by gates end.
    pub(super) fn free_at(&self) -> Time {
        self.free_at
    }

    pub(super) fn end(&self) -> Time {
        self.end
    }
}

/// What `gate` records for a result that is not a failure. `ended` is [`Ended::Abandoned`] for an answer such
/// as "not found".
#[inline]
pub(super) fn ending_of_answer(gate: &dyn Gate, ended: Ended) -> Ended {
    // Without those answers, a few failures would be all that a failure rate is made of.
    if ended == Ended::Abandoned && gate.measures_failure_rate() { Ended::Success } else { ended }
}
