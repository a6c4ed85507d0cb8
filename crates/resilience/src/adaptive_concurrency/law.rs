//! The interface between an adaptive limiter and its algorithm.

use std::time::Duration;

use quorate_core::Time;

/// A concurrency-limit algorithm for an [`AdaptiveLimiter`](crate::adaptive_concurrency::AdaptiveLimiter). Implementations need no
/// clock or lock.
#[doc(alias("limit algorithm"))]
pub trait LimitLaw {
    /// Returns the current limit. Zero is treated as one.
    fn limit(&self) -> u32;

    /// Updates the limit from a completed call.
    fn sample(&mut self, sample: &LimitSample);
}

/// A completed call, as reported to a [`LimitLaw`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LimitSample {
    /// When the call was admitted.
    pub began: Time,
    /// When the call completed.
    pub now: Time,
    /// Calls in flight at admission, including this one.
    pub in_flight: u32,
    /// Whether the call timed out or the server rejected it for overload.
    pub dropped: bool,
}

impl LimitSample {
    /// Returns the latency, or `None` if the clock did not advance and so measured nothing.
    pub fn rtt(&self) -> Option<Duration> {
        Some(self.now.since(self.began)).filter(|rtt| !rtt.is_zero())
    }

    pub(super) fn rtt_nanos(&self) -> Option<u64> {
        self.now.as_nanos().checked_sub(self.began.as_nanos()).filter(|rtt| *rtt > 0)
    }
}
