//! The peak EWMA latency estimate, after Finagle's load balancer. `tests/loom.rs` includes this file.

#[cfg(not(all(quorate_loom, test)))]
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

#[cfg(all(quorate_loom, test))]
use loom::sync::atomic::{AtomicU64, Ordering::Relaxed};
use quorate_resilience::Time;

/// A latency estimate that jumps to peaks and otherwise decays exponentially.
pub(crate) struct Ewma {
    /// The tick of the last update, and the estimate in nanoseconds as an `f32`. Zero before the first
    /// sample.
    state: AtomicU64,
    /// The start in nanoseconds, plus one, of the first request since one last ended. Zero if there is none.
    waiting_since: AtomicU64,
    decay_per_tick: f32,
}

/// How a request ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Success,
    Failure,
    /// The latency is only a lower bound.
    Cancelled,
}

impl Ewma {
    pub(crate) fn new(decay: Duration) -> Self {
        let decay_per_tick = (1 << TICK_BITS) as f32 / decay.as_nanos() as f32;
        Self { state: AtomicU64::new(0), waiting_since: AtomicU64::new(0), decay_per_tick }
    }

    /// Notes the start of a request. Call [`observe`](Self::observe) when it ends.
    #[inline]
    pub(crate) fn begin(&self, now: Time) {
        if self.waiting_since.load(Relaxed) == 0 {
            self.waiting_since.store(now.as_nanos() + 1, Relaxed);
        }
    }

    /// The estimate in nanoseconds, or `None` before the first sample. It decays while no sample arrives, so
    /// a backend that was slow is tried again. It is at least the time for which requests have hung.
    #[inline]
    pub(crate) fn estimate(&self, now: Time) -> Option<f32> {
        let state = self.state.load(Relaxed);
        // Without a waiting request, this wraps to a time in the future.
        let hung = now.as_nanos().saturating_sub(self.waiting_since.load(Relaxed).wrapping_sub(1));
        (state != 0).then(|| self.decayed(state, now).0.max(hung as i64 as f32))
    }

    #[inline]
    pub(crate) fn observe(&self, start: Time, now: Time, ending: Ending) {
        self.waiting_since.store(0, Relaxed);
        let latency = now.as_nanos().saturating_sub(start.as_nanos()).max(1) as f32;
        let mut state = self.state.load(Relaxed);
        loop {
            let (old, kept, tick) = self.decayed(state, now);
            let new = match ending {
                Ending::Failure => latency.max(old).max((2.0 * old).clamp(PENALTY_MIN, PENALTY_MAX)),
                Ending::Cancelled if latency <= old.max(PENALTY_MIN) => return,
                _ => latency.max(old + latency * (1.0 - kept)),
            };
            let next = u64::from(tick) << 32 | u64::from(new.to_bits());
            if next == state {
                return;
            }
            match self.state.compare_exchange_weak(state, next, Relaxed, Relaxed) {
                Ok(_) => return,
                Err(current) => state = current,
            }
        }
    }

    pub(crate) fn reset(&self) {
        self.state.store(0, Relaxed);
    }

    /// Returns the decayed estimate, the factor applied, and the tick that it is valid for.
    #[inline]
    fn decayed(&self, state: u64, now: Time) -> (f32, f32, u32) {
        let then = (state >> 32) as u32;
        let estimate = f32::from_bits(state as u32);
        let tick = (now.as_nanos() >> TICK_BITS) as u32;
        // Another thread may have stored a slightly later reading.
        if state != 0 && then.wrapping_sub(tick) < SKEW_TICKS {
            return (estimate, 1.0, then);
        }
        let kept = (-(tick.wrapping_sub(then) as f32) * self.decay_per_tick).exp();
        (estimate * kept, kept, tick)
    }
}

/// A tick is about a millisecond. The tick count wraps after 52 days.
const TICK_BITS: u32 = 20;
const SKEW_TICKS: u32 = 1 << 16;
/// The range, in nanoseconds, within which a failure doubles the estimate.
const PENALTY_MIN: f32 = 1e6;
const PENALTY_MAX: f32 = 60e9;
