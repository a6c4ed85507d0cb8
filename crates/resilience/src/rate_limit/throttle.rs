//! A rate limiter behind a fair queue, as a sans-IO state machine.

mod shared;
#[cfg(test)]
mod tests;

use std::fmt;

use quorate_core::Time;

pub use self::shared::{Admit, SharedThrottle};
use crate::error::{InvalidConfig, Rejected, RejectedBy};
use crate::heap::Heap;
use crate::rate_limit::fair_queue::FairQueue;
use crate::rate_limit::{FairQueueConfig, Quota, RateLimiter};

/// A rate limiter that queues excess calls and shares the rate fairly between tenants.
///
/// It is sans-IO: [`put`](Self::put) calls, [`poll`](Self::poll) until `None`, and poll again at
/// [`deadline`](Self::deadline). [`SharedThrottle`] is the async form.
pub(crate) struct Throttle<T> {
    limiter: RateLimiter,
    queue: FairQueue<T>,
    /// The deadlines of the entries, by their names in the queue.
    deadlines: Heap<Time>,
    next: Time,
}

/// An item returned by [`Throttle::poll`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Released<T> {
    /// Run the call now.
    Run(T),
    /// The call's deadline passed while it was queued.
    TooLate(T),
}

impl<T> Throttle<T> {
    /// Creates an empty throttle with its full burst available.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub(crate) fn new(quota: Quota, bounds: FairQueueConfig) -> Result<Self, InvalidConfig> {
        Ok(Self {
            limiter: RateLimiter::new(quota),
            queue: FairQueue::new(bounds)?,
            deadlines: Heap::new(),
            next: Time::ZERO,
        })
    }

    /// Enqueues a call that needs `cost` permits, and returns a handle for [`take_out`](Self::take_out).
    ///
    /// Returns the item with [`RejectedBy::TooLate`] if the deadline has passed, [`RejectedBy::AboveBurst`]
    /// if `cost` exceeds the burst, or an error of [`FairQueue::put`].
    fn put(
        &mut self,
        now: Time,
        (tenant, weight): (u64, u32),
        cost: u32,
        deadline: Time,
        item: T,
    ) -> Result<u32, (T, Rejected)> {
        let reason = if deadline <= now {
            Some(RejectedBy::TooLate)
        } else {
            (cost > self.limiter.quota().burst()).then_some(RejectedBy::AboveBurst)
        };
        if let Some(reason) = reason {
            return Err((item, Rejected::new(reason, None)));
        }
        let entry = self.queue.put(tenant, weight, cost, item)?;
        self.deadlines.set(entry, deadline);
        // The new entry may be first in the queue and cheaper than the previous head.
        self.next = self.next.min(now);
        Ok(entry)
    }

    /// Removes a cancelled call.
    fn take_out(&mut self, entry: u32) -> Option<T> {
        self.deadlines.remove(entry);
        self.next = Time::ZERO;
        self.queue.take_out(entry)
    }

    /// Returns the next call that may run or has expired, if any.
    pub(crate) fn poll(&mut self, now: Time) -> Option<Released<T>> {
        if let Some((_, late)) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now) {
            return self.take_out(late).map(Released::TooLate);
        }
        let entry = self.queue.first()?;
        // Cap the cost, in case the burst was lowered after the push.
        let cost = self.queue.peek()?.cost.min(self.limiter.quota().burst());
        match self.limiter.check_n(now, cost) {
            Ok(()) => {
                self.deadlines.remove(entry);
                self.queue.pop().map(|entry| Released::Run(entry.item))
            }
            Err(rejected) => {
                self.next = now + rejected.retry_after.unwrap_or_default();
                None
            }
        }
    }

    /// Returns when to [`poll`](Self::poll) next, or `None` if the queue is empty. After a push it may be in
    /// the past.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let soonest = self.deadlines.first()?.0;
        Some(self.next.min(soonest))
    }

    /// Changes the quota without refilling the burst.
    pub(crate) fn change_quota(&mut self, now: Time, quota: Quota) {
        self.limiter.change_quota(now, quota);
        self.next = now;
    }

    /// Returns the number of queued calls.
    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }
}

impl<T> fmt::Debug for Throttle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Throttle({} wait, next at {})", self.queue.len(), self.next)
    }
}
