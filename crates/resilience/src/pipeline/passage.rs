//! The gates of a level that a call has passed.

use std::task::Context;
use std::time::Duration;

use quorate_core::Time;

use super::plan::{GATES_MAX, Level};
use super::{Ended, gate::Pass, gate::Turn};
use crate::{Caller, Rejected, RejectedBy};

/// Progress through one level's gates. It is kept small because futures are moved before polling.
pub(super) struct Passage {
    /// Tickets of the gates passed, and of the one being waited on.
    tickets: [u64; GATES_MAX],
    /// When the delays imposed by gates end.
    free_at: Time,
    /// Arrival at this level. Server latency is measured from `began` instead.
    entered: Time,
    pub(super) began: Time,
    /// The effective deadline.
    pub(super) end: Time,
    passed: u8,
    /// One-based index of the last gate that delayed the call; zero if none did.
    held_by: u8,
    is_in_line: bool,
    /// Whether it may queue. Hedges may not.
    may_wait: bool,
    /// Whether `end` comes from this level's own timeout.
    pub(super) has_own_end: bool,
}

pub(super) type Refusal = (&'static str, Rejected);

/// How far a call is in its level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Progress {
    /// It has passed all gates, and goes on when the last of them [lets it](Passage::free_at).
    Through,
    /// Queued; poll again by this time.
    InLine(Time),
}

impl Passage {
    pub(super) fn none() -> Self {
        Self {
            tickets: [0; GATES_MAX],
            free_at: Time::ZERO,
            entered: Time::ZERO,
            began: Time::ZERO,
            end: Time::MAX,
            passed: 0,
            held_by: 0,
            is_in_line: false,
            may_wait: true,
            has_own_end: false,
        }
    }

    pub(super) fn of_hedge() -> Self {
        Self { may_wait: false, ..Self::none() }
    }

    /// Passes the gates of its level, or none.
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
        self.held_by = 0;
        if level.is_empty() {
            self.end = outer_end;
            self.has_own_end = false;
            return Ok(Progress::Through);
        }
        self.go_through(level, caller, now, outer_end)
    }

    /// Passes the gates that are left.
    fn go_through(
        &mut self,
        level: &Level,
        caller: &Caller,
        now: Time,
        outer_end: Time,
    ) -> Result<Progress, Refusal> {
        while let Some((name, gate, has_line)) = level.gates.get(self.gate()) {
            let entered = if *has_line && self.may_wait {
                match gate.line_up(now, caller, self.line_end(level, outer_end)) {
                    Ok(Turn::Come(pass)) => Ok(pass),
                    Ok(Turn::Waits { ticket, look_at }) => {
                        self.line_up(ticket);
                        return Ok(Progress::InLine(look_at));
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
                    return Err((name, rejected));
                }
            }
        }
        self.set_end(level, self.free_at.max(now), outer_end);
        Ok(Progress::Through)
    }

    #[inline]
    fn pass(&mut self, Pass { ticket, wait }: Pass, now: Time) {
        self.tickets[self.gate()] = ticket;
        self.passed += 1;
        if wait > Duration::ZERO {
            self.held_by = self.passed;
            self.free_at = self.free_at.max(now + wait);
        }
    }

    /// Which gate is next.
    #[inline]
    fn gate(&self) -> usize {
        usize::from(self.passed)
    }

    fn line_up(&mut self, ticket: u64) {
        self.tickets[self.gate()] = ticket;
        self.is_in_line = true;
    }

    pub(super) fn is_in_line(&self) -> bool {
        self.is_in_line
    }

    /// Polls the wait queue and continues if admitted.
    pub(super) fn look(
        &mut self,
        level: &Level,
        caller: &Caller,
        now: Time,
        outer_end: Time,
        context: &mut Context<'_>,
    ) -> Result<Progress, Refusal> {
        let Some((name, gate, _)) = level.gates.get(self.gate()).filter(|_| self.is_in_line) else {
            return self.go_through(level, caller, now, outer_end);
        };
        let ticket = self.tickets[self.gate()];
        let end = self.line_end(level, outer_end);
        let turn = if now < end {
            gate.look(ticket, now, context)
        } else {
            gate.step_out(ticket, now);
            Err(Rejected::new(RejectedBy::TooLate, None))
        };
        match turn {
            Ok(Turn::Waits { ticket, look_at }) => {
                self.line_up(ticket);
                Ok(Progress::InLine(look_at.min(end)))
            }
            Ok(Turn::Come(pass)) => {
                self.is_in_line = false;
                self.pass(pass, now);
                if now > self.entered {
                    self.held_by = self.passed;
                    self.free_at = self.free_at.max(now);
                }
                self.go_through(level, caller, now, outer_end)
            }
            Err(rejected) => {
                self.is_in_line = false;
                self.leave(level, now, Ended::NotStarted);
                Err((name, rejected))
            }
        }
    }

    /// The deadline for waiting at the next gate.
    fn line_end(&self, level: &Level, outer_end: Time) -> Time {
        level.line_end(self.gate(), self.held_by.into(), self.entered, self.free_at).min(outer_end)
    }

    /// Resumes after a wait. The wait is not server latency, but counts towards timeouts outside the delaying gate.
    pub(super) fn go_on(&mut self, level: &Level, now: Time, outer_end: Time) {
        self.began = now;
        self.set_end(level, if self.held_by == 0 { self.entered } else { now }, outer_end);
    }

    fn set_end(&mut self, level: &Level, went_on: Time, outer_end: Time) {
        let own = level.end(self.held_by.into(), self.entered, went_on);
        self.has_own_end = own <= outer_end && own != Time::MAX;
        self.end = own.min(outer_end);
    }

    /// Leaves the wait queue, then releases the gates in reverse order.
    #[inline]
    pub(super) fn leave(&mut self, level: &Level, now: Time, ended: Ended) {
        if self.passed > 0 || self.is_in_line {
            self.leave_all(level, now, ended);
        }
    }

    fn leave_all(&mut self, level: &Level, now: Time, ended: Ended) {
        if std::mem::take(&mut self.is_in_line) {
            level.gates[self.gate()].1.step_out(self.tickets[self.gate()], now);
        }
        for index in (0..usize::from(std::mem::take(&mut self.passed))).rev() {
            level.gates[index].1.leave(self.tickets[index], self.began, now, ended);
        }
    }

    /// Like [`leave`](Self::leave) for an admitted call, but moves the passes that gates keep to `kept`.
    #[cfg(feature = "http")]
    pub(super) fn leave_keeping(
        &mut self,
        level: &Level,
        now: Time,
        ended: Ended,
        kept: &mut super::kept::KeptPasses,
    ) {
        for index in (0..usize::from(std::mem::take(&mut self.passed))).rev() {
            kept.offer(&level.gates[index].1, self.tickets[index], self.began, now, ended);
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
