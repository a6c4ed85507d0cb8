//! The permit through which a caller reports one call's result.

use std::fmt;
use std::ops::Deref;

use quorate_core::Time;

use super::Breaker;

/// A permit for one call from a [`Breaker`]. Dropping it records no result and frees its probe slot.
#[must_use = "dropping the permit records no result"]
pub struct BreakerPermit<B: Deref<Target = Breaker>> {
    breaker: B,
    /// The epoch of the state that admitted the call. The result counts only while that state lasts.
    epoch: u32,
    pub(super) began: Time,
    pub(super) is_recorded: bool,
}

impl<B: Deref<Target = Breaker>> BreakerPermit<B> {
    #[inline]
    pub(super) fn new(breaker: B, epoch: u32, began: Time) -> Self {
        Self { breaker, epoch, began, is_recorded: false }
    }

    /// Records a success.
    #[inline]
    pub fn success(self, now: Time) {
        self.end(now, false);
    }

    /// Records a failure of the server. For an answer such as "not found", use [`success`](Self::success).
    #[inline]
    pub fn failure(self, now: Time) {
        self.end(now, true);
    }

    /// Releases the permit without recording a result, for a call that did not reach the server.
    ///
    /// Do not use it for the server's answers. If most calls are left out, a few failures open the breaker.
    pub fn ignore(self) {}

    /// Returns when the permit was acquired.
    pub fn began(&self) -> Time {
        self.began
    }

    #[inline]
    fn end(mut self, now: Time, failed: bool) {
        self.is_recorded = true;
        self.breaker.record_result(self.epoch, self.began, now, failed);
    }
}

impl<B: Deref<Target = Breaker>> Drop for BreakerPermit<B> {
    #[inline]
    fn drop(&mut self) {
        if !self.is_recorded {
            self.breaker.release_probe(self.epoch);
        }
    }
}

impl<B: Deref<Target = Breaker>> fmt::Debug for BreakerPermit<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BreakerPermit(epoch {}, since {})", self.epoch, self.began)
    }
}
