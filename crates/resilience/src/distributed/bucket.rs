//! A token bucket (GCRA) that can also grant permits before they are due.

use std::time::Duration;

use quorate_core::Time;

use super::config::LEASE_TIME;
use super::wire::{Ask, Grant};
use crate::Quota;

/// Converts time to ticks of `1 / permits` nanoseconds, in which the interval between two permits is a whole number.
#[derive(Clone, Copy)]
pub(super) struct Scale(pub(super) Quota);

impl Scale {
    pub(super) fn ticks_at(self, time: Time) -> u128 {
        u128::from(time.as_nanos()) * u128::from(self.0.permits())
    }

    /// The ticks between two permits.
    pub(super) fn interval(self) -> u128 {
        self.0.per().as_nanos()
    }

    /// Rounds up.
    pub(super) fn duration_of(self, ticks: u128) -> Duration {
        let nanos = ticks.div_ceil(self.0.permits().into());
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    fn burst(self) -> u128 {
        self.interval() * u128::from(self.0.burst())
    }
}

#[derive(Default)]
pub(super) struct Bucket {
    /// When the burst will have refilled, in ticks.
    full_at: u128,
}

impl Bucket {
    pub(super) fn is_full(&self, scale: Scale, now: Time) -> bool {
        self.full_at <= scale.ticks_at(now)
    }

    /// Grants what is available now, and reserves the rest of the batch.
    ///
    /// Nothing is reserved for the checks that wait. They are rejected, and their client may retry on another node.
    pub(super) fn grant(&mut self, scale: Scale, now: Time, ask: Ask) -> Grant {
        let interval = scale.interval();
        let now_ticks = scale.ticks_at(now);
        let permits_within = |limit: u128, used: u128| {
            u32::try_from(limit.saturating_sub(used) / interval).unwrap_or(u32::MAX)
        };
        let mut used = self.full_at.saturating_sub(now_ticks);

        let available = permits_within(scale.burst(), used);
        let wanted = ask.waiting.saturating_add(ask.batch);
        let ready = wanted.min(available);
        used += interval * u128::from(ready);
        let wait = scale.duration_of((used + interval).saturating_sub(scale.burst()));

        // With default batches, all members together hold at most the permits of 1.5 lease times.
        let horizon = scale.ticks_at(Time::ZERO + 2 * LEASE_TIME);
        let reserved = (wanted - ready).min(ask.batch).min(permits_within(scale.burst() + horizon, used));
        used += interval * u128::from(reserved);

        self.full_at = now_ticks + used;
        Grant { ready, reserved, wait, remaining: available - ready }
    }

    /// Takes a permit from one member's share of the quota, whose burst is at least 1. Returns the permits that remain, or
    /// the time until the next.
    pub(super) fn take_share(&mut self, scale: Scale, now: Time, members: u32) -> Result<u32, Duration> {
        let now_ticks = scale.ticks_at(now);
        let cost = scale.interval() * u128::from(members);
        let burst = scale.burst().max(cost);
        let used = self.full_at.saturating_sub(now_ticks) + cost;
        if used > burst {
            return Err(scale.duration_of(used - burst));
        }
        self.full_at = now_ticks + used;
        Ok(u32::try_from((burst - used) / cost).unwrap_or(u32::MAX))
    }
}
