//! Waiting for a permit with a timer.

use std::future::{Future, poll_fn};
use std::ops::Deref;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;

use super::{Bulkhead, BulkheadPermit, Entering};
use crate::{Deadline, Rejected, Timer};

impl Bulkhead {
    /// Waits for a permit in `partition` until `deadline`, as measured by `clock`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
    /// use quorate_resilience::clock::{Clock, ManualClock};
    /// use quorate_resilience::timeout::Deadline;
    ///
    /// let (bulkhead, clock) = (Bulkhead::new(BulkheadConfig::default())?, ManualClock::new());
    /// let deadline = Deadline::after(clock.now(), Duration::from_millis(250));
    /// let permit = bulkhead.acquire(&clock, 0, deadline).await?;
    /// # drop(permit);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`RejectedBy::TooLate`](crate::RejectedBy::TooLate) once the deadline passes, or
    /// [`RejectedBy::QueueFull`](crate::RejectedBy::QueueFull).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue. A permit already granted to it passes to the next waiter.
    pub async fn acquire<C: Timer>(
        &self,
        clock: &C,
        partition: usize,
        deadline: Deadline,
    ) -> Result<BulkheadPermit<&Self>, Rejected> {
        let entering = self.enter(clock.now(), partition, deadline.time())?;
        wait(self, entering, clock, deadline).await
    }

    /// Like [`acquire`](Self::acquire), but the permit holds an `Arc` instead of a borrow.
    ///
    /// # Errors
    ///
    /// See [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    ///
    /// See [`acquire`](Self::acquire).
    pub async fn acquire_owned<C: Timer>(
        self: Arc<Self>,
        clock: &C,
        partition: usize,
        deadline: Deadline,
    ) -> Result<BulkheadPermit<Arc<Self>>, Rejected> {
        let entering = self.enter_owned(clock.now(), partition, deadline.time())?;
        wait(&self, entering, clock, deadline).await
    }
}

async fn wait<B: Deref<Target = Bulkhead> + Clone + Unpin, C: Timer>(
    bulkhead: &Bulkhead,
    mut entering: Entering<B>,
    clock: &C,
    deadline: Deadline,
) -> Result<BulkheadPermit<B>, Rejected> {
    if !entering.is_waiting() {
        return entering.await;
    }
    loop {
        let now = clock.now();
        let until = deadline.time().min(bulkhead.lapse(now));
        let mut sleep = pin!(clock.sleep(until.since(now)));
        let turn = poll_fn(|context| {
            if let Poll::Ready(turn) = Pin::new(&mut entering).poll(context) {
                return Poll::Ready(Some(turn));
            }
            // A reservation made since the timer was set may expire sooner.
            if deadline.time().min(bulkhead.lapse(now)) < until {
                return Poll::Ready(None);
            }
            // Tokio's timers stay pending while the task has no cooperative budget left.
            let is_due = sleep.as_mut().poll(context).is_ready() || clock.now() >= until;
            if is_due { Poll::Ready(None) } else { Poll::Pending }
        });
        match turn.await {
            Some(turn) => return turn,
            None => {
                bulkhead.expire(clock.now());
            }
        }
    }
}
