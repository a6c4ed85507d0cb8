//! One endpoint's check results, ejections and slow start.

use std::time::Duration;

use quorate_core::Time;

use super::CheckConfig;
use crate::rate::Rate;

/// What is known of one endpoint.
#[derive(Clone, Debug)]
pub(super) struct Endpoint {
    pub(super) status: CheckStatus,
    /// Consecutive passed or failed checks.
    streak: u32,
    streak_is_good: bool,
    /// Next check time.
    pub(super) next_check_at: Time,
    /// The check in progress.
    pub(super) pending_check: Option<PendingCheck>,
    pub(super) ejected_until: Option<Time>,
    /// Ejection multiplier.
    ejections: u32,
    /// Whether it was ejected at any time in the current interval.
    was_ejected: bool,
    /// Whether a passing check ends the current ejection.
    may_return_early: bool,
    /// Whether a check ended an ejection and calls have not yet proved it right.
    is_on_probation: bool,
    /// Whether the pending check began before the ejection, so that its pass says nothing about a recovery.
    is_check_stale: bool,
    pub(super) is_draining: bool,
    pub(super) failures_in_a_row: u32,
    pub(super) calls: u64,
    pub(super) failures: u64,
    /// Start of slow start.
    pub(super) usable_since: Option<Time>,
    pub(super) timers: Timers,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PendingCheck {
    /// Tells this check's result from the late result of an earlier check.
    pub(super) number: u64,
    pub(super) deadline: Time,
}

/// An endpoint's entries in the timer indexes: its next check, and its check timeout or ejection end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Timers {
    pub(super) next_check_at: Option<Time>,
    pub(super) due: Option<Time>,
}

/// What the active checks say. Ejection is independent of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CheckStatus {
    Unchecked,
    Healthy,
    Unhealthy,
}

impl Endpoint {
    pub(super) fn new(status: CheckStatus, now: Time) -> Self {
        Self {
            status,
            streak: 0,
            streak_is_good: true,
            next_check_at: now,
            pending_check: None,
            ejected_until: None,
            ejections: 0,
            was_ejected: false,
            may_return_early: false,
            is_on_probation: false,
            is_check_stale: false,
            is_draining: false,
            failures_in_a_row: 0,
            calls: 0,
            failures: 0,
            usable_since: (status == CheckStatus::Healthy).then_some(now),
            timers: Timers::default(),
        }
    }

    /// The index entries that the current state requires.
    pub(super) fn required_timers(&self, has_checks: bool) -> Timers {
        let check_deadline = self.pending_check.map(|check| check.deadline);
        Timers {
            next_check_at: (has_checks && self.pending_check.is_none()).then_some(self.next_check_at),
            due: [check_deadline, self.ejected_until].into_iter().flatten().min(),
        }
    }

    pub(super) fn is_usable(&self) -> bool {
        self.status == CheckStatus::Healthy && self.ejected_until.is_none()
    }

    /// Whether it can take calls when it is not ejected.
    pub(super) fn can_serve(&self) -> bool {
        self.status == CheckStatus::Healthy && !self.is_draining
    }

    pub(super) fn is_serving(&self) -> bool {
        self.can_serve() && self.ejected_until.is_none()
    }

    /// Sets whether it is draining. The end of a drain restarts slow start.
    pub(super) fn set_draining(&mut self, now: Time, is_draining: bool) {
        let has_stopped_draining = self.is_draining && !is_draining;
        self.is_draining = is_draining;
        if has_stopped_draining && self.usable_since.is_some() {
            self.usable_since = Some(now);
        }
    }

    /// Applies a check result.
    pub(super) fn record_check(&mut self, now: Time, good: bool, checks: &CheckConfig) {
        self.pending_check = None;
        self.streak = if good == self.streak_is_good { self.streak.saturating_add(1) } else { 1 };
        self.streak_is_good = good;
        self.status = match (self.status, good) {
            (CheckStatus::Unchecked, true) => CheckStatus::Healthy,
            (CheckStatus::Unchecked, false) => CheckStatus::Unhealthy,
            (CheckStatus::Unhealthy, true) if self.streak >= checks.rise => CheckStatus::Healthy,
            (CheckStatus::Healthy, false) if self.streak >= checks.fall => CheckStatus::Unhealthy,
            (status, _) => status,
        };
        let is_stale = std::mem::take(&mut self.is_check_stale);
        // A check that sees the fault can be trusted to see the recovery.
        self.may_return_early |= !good;
        if good && !is_stale && self.may_return_early && self.ejected_until.is_some() {
            self.is_on_probation = true;
            self.readmit(now);
        }
        self.update_usable_since(now);
    }

    pub(super) fn eject(&mut self, now: Time, first: Duration, longest: Duration) {
        // A multiplier that kept growing at the cap would take as long to decay as the fault lasted.
        if first.saturating_mul(self.ejections) < longest {
            self.ejections += 1;
        }
        self.ejected_until = Some(now + first.saturating_mul(self.ejections).min(longest));
        self.calls = 0;
        self.failures = 0;
        self.failures_in_a_row = 0;
        self.was_ejected = true;
        self.may_return_early = !self.is_on_probation || !self.streak_is_good;
        self.is_check_stale = self.pending_check.is_some();
        self.update_usable_since(now);
    }

    /// Restarts the counts. A healthy interval spent wholly in service lowers the ejection multiplier.
    pub(super) fn end_interval(&mut self, is_healthy: bool) {
        if is_healthy && !self.was_ejected {
            self.ejections = self.ejections.saturating_sub(1);
            // Calls that hang have no result, so an interval without successes proves nothing.
            self.is_on_probation &= self.calls == self.failures;
        }
        self.calls = 0;
        self.failures = 0;
        self.was_ejected = self.ejected_until.is_some();
    }

    pub(super) fn readmit(&mut self, now: Time) {
        self.ejected_until = None;
        self.failures_in_a_row = 0;
        self.update_usable_since(now);
    }

    /// The fraction of its normal traffic, which slow start raises from 10 % to all.
    pub(super) fn weight(&self, now: Time, slow_start: Duration) -> Rate {
        const WEIGHT_MIN_PER_MILLION: u128 = 100_000;
        let Some(since) = self.usable_since else { return Rate::ZERO };
        let passed = now.since(since).as_nanos();
        let whole = slow_start.as_nanos();
        if passed >= whole {
            return Rate::ALL;
        }
        Rate::per_million(
            u32::try_from((passed * 1_000_000 / whole).max(WEIGHT_MIN_PER_MILLION)).unwrap_or(u32::MAX),
        )
    }

    fn update_usable_since(&mut self, now: Time) {
        self.usable_since = if self.is_usable() { self.usable_since.or(Some(now)) } else { None };
    }
}
