//! The permit through which a caller reports one call's latency or drop.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use quorate_core::Time;

use super::{AdaptiveLimiter, LimitLaw, LimitSample};

/// A permit for one call from an [`AdaptiveLimiter`]. Dropping it releases the slot without recording a
/// sample.
#[must_use = "dropping the permit releases it without recording a sample"]
pub struct AdaptivePermit<L: LimitLaw, A: Deref<Target = AdaptiveLimiter<L>>> {
    limiter: A,
    began: Time,
    in_flight: u32,
    is_reported: bool,
    law: PhantomData<fn() -> L>,
}

impl<L: LimitLaw, A: Deref<Target = AdaptiveLimiter<L>>> AdaptivePermit<L, A> {
    pub(super) fn new(limiter: A, began: Time, in_flight: u32) -> Self {
        Self { limiter, began, in_flight, is_reported: false, law: PhantomData }
    }

    /// Records the latency of a call that received a response, whatever its content.
    pub fn success(self, now: Time) {
        self.end(now, false);
    }

    /// Records a timeout or an overload rejection by the server.
    pub fn dropped(self, now: Time) {
        self.end(now, true);
    }

    /// Releases the permit without a sample, for a cancelled call or a failure unrelated to load.
    pub fn ignore(self) {}

    /// Returns when the permit was acquired.
    pub fn began(&self) -> Time {
        self.began
    }

    fn end(mut self, now: Time, dropped: bool) {
        self.is_reported = true;
        let sample = LimitSample { began: self.began, now, in_flight: self.in_flight, dropped };
        self.limiter.end(Some(sample));
    }
}

impl<L: LimitLaw, A: Deref<Target = AdaptiveLimiter<L>>> Drop for AdaptivePermit<L, A> {
    fn drop(&mut self) {
        if !self.is_reported {
            self.limiter.end(None);
        }
    }
}

impl<L: LimitLaw, A: Deref<Target = AdaptiveLimiter<L>>> fmt::Debug for AdaptivePermit<L, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AdaptivePermit(since {})", self.began)
    }
}
