//! The sliding window of recent results, which is based on either a count or a time.

use std::time::Duration;

use quorate_core::Time;

use super::count_window::{CALLS_MAX, CountWindow};
use super::state::CallResult;
use super::time_window::TimeWindow;
use crate::error::{InvalidConfig, check_rules};

/// The sliding window of a circuit breaker.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum Window {
    /// A count-based window of the last 1 to 32,767 calls. It uses 4 bytes per call.
    Calls(u32),
    /// A time-based window.
    Time {
        /// Window length, 1 ms to 1 day.
        span: Duration,
        /// Number of buckets, 1 to 1,024, each at least 100 µs long. A slice expires as a whole, so the
        /// window is up to one slice shorter than `span`. Memory is 32 bytes per slice, rounded up to a power
        /// of two.
        slices: u32,
    },
}

impl Window {
    pub(crate) fn check(self) -> Result<(), InvalidConfig> {
        const DAY: Duration = Duration::from_secs(24 * 3600);
        // With shorter slices, slice numbers would wrap within days and revive stale counts.
        const SLICE_MIN: Duration = Duration::from_micros(100);
        let spans = Duration::from_millis(1)..=DAY;
        match self {
            Self::Calls(calls) => {
                check_rules([("window", &calls, "1 to 32,767 calls", (1..=CALLS_MAX).contains(&calls))])
            }
            Self::Time { span, slices } => {
                let slice = span / slices.max(1);
                check_rules([
                    ("window", &span, "a span of 1 ms to a day", spans.contains(&span)),
                    ("window", &slices, "1 to 1,024 slices", (1..=1_024).contains(&slices)),
                    ("window", &slice, "slices of at least 100 us", slice >= SLICE_MIN),
                ])
            }
        }
    }
}

/// Call counts in a circuit breaker's window.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
#[non_exhaustive]
pub struct Counts {
    /// Completed calls.
    pub total: u64,
    /// Failed calls.
    pub failed: u64,
    /// Slow calls, whether or not they failed.
    pub slow: u64,
}

impl Counts {
    /// Unpacks the sums, clamping the transient errors caused by concurrent records.
    pub(crate) fn of_sums(sums: u64) -> Self {
        let total = sums >> 32 & 0xffff;
        let part = |shift: u32| u64::try_from((sums >> shift) as u16 as i16).unwrap_or(0).min(total);
        Self { total, failed: part(16), slow: part(0) }
    }
}

/// The window in use.
pub(crate) enum SlidingWindow {
    Count(CountWindow),
    Time(TimeWindow),
}

impl SlidingWindow {
    pub(crate) fn new(window: Window) -> Self {
        match window {
            Window::Calls(calls) => Self::Count(CountWindow::new(calls)),
            Window::Time { span, slices } => Self::Time(TimeWindow::new(span, slices)),
        }
    }

    pub(crate) fn counts(&self, epoch: u32, now: Time) -> Counts {
        match self {
            Self::Count(window) => window.counts(epoch),
            Self::Time(window) => window.counts(epoch, now),
        }
    }

    /// Fast path for a success. If it returns `false`, call [`record`](Self::record).
    #[inline]
    pub(crate) fn try_count_success(&self, epoch: u32, now: Time) -> bool {
        match self {
            Self::Count(window) => window.try_count_success(epoch),
            Self::Time(window) => window.try_count_success(epoch, now),
        }
    }

    /// Records a result unless `is_current` says that its epoch has ended. Returns the counts if they need
    /// evaluating.
    pub(crate) fn record(
        &self,
        epoch: u32,
        now: Time,
        result: CallResult,
        is_current: impl Fn() -> bool,
    ) -> Option<Counts> {
        match self {
            Self::Count(window) => window.record(epoch, result, is_current),
            Self::Time(window) => window.record(epoch, now, result, is_current),
        }
    }

    /// Clears stale epoch tags before they repeat. Called before `epoch` is published.
    pub(crate) fn clear_stale_tags(&self, epoch: u32) {
        match self {
            Self::Count(window) => window.clear_stale_tags(epoch),
            Self::Time(window) => window.clear_stale_tags(epoch),
        }
    }

    /// Records that the window was evaluated with enough calls.
    pub(crate) fn mark_evaluated(&self, epoch: u32, now: Time) {
        match self {
            Self::Count(_) => {}
            Self::Time(window) => window.mark_evaluated(epoch, now),
        }
    }
}
