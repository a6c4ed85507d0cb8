//! The future that waits for a permit, without a timer.

use std::fmt;
use std::future::Future;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll};

use quorate_core::Time;

use super::permit::BulkheadPermit;
use super::waiters::Answer;
use super::{Bulkhead, WAITING};
use crate::error::{Rejected, RejectedBy};
use crate::sync::Ordering;

/// A future that waits for a [`Bulkhead`] permit.
///
/// It has no timer: it fails with [`RejectedBy::TooLate`] only when [`Bulkhead::expire`] finds it overdue.
/// Call that at [`Bulkhead::deadline`], wrap this future in a runtime timeout, or use [`Bulkhead::acquire`],
/// which has a timer.
///
/// # Cancel safety
///
/// Dropping the future leaves the queue. A permit already granted to it passes to the next waiter.
#[must_use = "a future does nothing unless it is awaited"]
pub struct Entering<B: Deref<Target = Bulkhead> + Clone> {
    bulkhead: B,
    partition: usize,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    /// The permit is held here.
    Granted,
    Waiting(u32),
    Finished,
}

impl<B: Deref<Target = Bulkhead> + Clone> Entering<B> {
    pub(super) fn begin(bulkhead: B, now: Time, partition: usize, deadline: Time) -> Result<Self, Rejected> {
        let slot = bulkhead.acquire_or_enqueue(now, partition, deadline)?;
        Ok(Self { bulkhead, partition, state: slot.map_or(State::Granted, State::Waiting) })
    }

    /// Returns whether the call was queued and this future has not yet resolved.
    pub fn is_waiting(&self) -> bool {
        matches!(self.state, State::Waiting(_))
    }

    /// Returns the partition index.
    pub fn partition(&self) -> usize {
        self.partition
    }
}

impl<B: Deref<Target = Bulkhead> + Clone + Unpin> Future for Entering<B> {
    type Output = Result<BulkheadPermit<B>, Rejected>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = match self.state {
            State::Granted => Answer::Granted,
            State::Finished => return Poll::Ready(Err(Rejected::new(RejectedBy::TooLate, None))),
            State::Waiting(at) => match self.bulkhead.poll_waiter(at, context) {
                Some(answer) => answer,
                None => return Poll::Pending,
            },
        };
        self.state = State::Finished;
        Poll::Ready(match answer {
            Answer::Granted => Ok(BulkheadPermit::new(self.bulkhead.clone(), self.partition)),
            Answer::TooLate => Err(Rejected::new(RejectedBy::TooLate, None)),
        })
    }
}

impl<B: Deref<Target = Bulkhead> + Clone> Drop for Entering<B> {
    fn drop(&mut self) {
        match self.state {
            State::Finished => {}
            State::Granted => self.bulkhead.give_back(self.partition),
            State::Waiting(at) => self.bulkhead.cancel_waiter(at, self.partition),
        }
    }
}

impl<B: Deref<Target = Bulkhead> + Clone> fmt::Debug for Entering<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let waiting = self.bulkhead.word.load(Ordering::Relaxed) & WAITING != 0;
        write!(
            f,
            "Entering(partition {}, queue {})",
            self.partition,
            if waiting { "in use" } else { "empty" }
        )
    }
}
