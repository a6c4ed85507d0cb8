//! The wait queue interface shared by futures and pipeline calls.

use std::fmt;
use std::sync::Arc;
use std::task::Context;

use quorate_core::Time;

use super::Bulkhead;
use super::serving::Arrival;
use super::waiters::{Answer, Found};
use crate::caller::Caller;
use crate::error::{Rejected, RejectedBy};
use crate::pipeline::{Ended, Gate, Pass, Turn};
use crate::sync::{Ordering, hold};

impl Bulkhead {
    /// Takes a permit (`None`) or returns a queue slot.
    pub(super) fn acquire_or_enqueue(
        &self,
        now: Time,
        partition: usize,
        deadline: Time,
    ) -> Result<Option<u32>, Rejected> {
        if deadline <= now {
            return Err(Rejected::new(RejectedBy::TooLate, None));
        }
        self.expire(now);
        match self.arrive(now, partition, deadline) {
            Arrival::Granted => Ok(None),
            Arrival::Queued(slot) => Ok(Some(slot)),
            Arrival::QueueFull => Err(Rejected::new(RejectedBy::QueueFull, None)),
        }
    }

    /// Polls a queue slot. Returning its result frees the slot.
    pub(super) fn poll_waiter(&self, at: u32, context: &mut Context<'_>) -> Option<Answer> {
        let found = hold(&self.waiters).poll(at, context);
        match found {
            Found::Answer(answer) => Some(answer),
            Found::Nothing => None,
            Found::OtherWaker => {
                let waker = context.waker().clone();
                let (answer, old) = hold(&self.waiters).set_waker(at, waker);
                drop(old);
                answer
            }
        }
    }

    /// Cancels a waiter, passing on any permit it was granted.
    pub(super) fn cancel_waiter(&self, at: u32, partition: usize) {
        let (answer, waker) = {
            let mut waiters = hold(&self.waiters);
            let left = waiters.leave(at);
            self.publish_queue_length(&waiters, partition);
            left
        };
        drop(waker);
        match answer {
            Some(Answer::Granted) => self.give_back(partition),
            // The next waiter may belong to a partition that can proceed.
            Some(Answer::TooLate) | None => self.serve_if_waiting(),
        }
    }
}

/// A [`Bulkhead`] stage with a wait queue, for [`Stages::queued_bulkhead`](crate::Stages::queued_bulkhead).
///
/// Calls wait in the bulkhead's queue until their deadline or an enclosing timeout. Other users of the same
/// bulkhead can still acquire without waiting.
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::{io, sync::Arc, time::Duration};
/// use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
/// use quorate_resilience::clock::TokioClock;
/// use quorate_resilience::{Pipeline, Stages};
///
/// let bulkhead =
///     Arc::new(Bulkhead::new(BulkheadConfig { limit: 1, ..BulkheadConfig::default() })?);
/// let stages =
///     Stages::new().timeout(Duration::from_secs(1)).queued_bulkhead(bulkhead.clone());
/// let database = Pipeline::new("database", TokioClock::new(), stages)?;
/// let query = async || {
///     tokio::task::yield_now().await;
///     Ok::<_, io::Error>(bulkhead.queued())
/// };
///
/// // The second call waits in the queue while the first holds the only permit.
/// let (first, second) =
///     tokio::join!(database.call(|_| query()), database.call(|_| query()));
/// assert_eq!((first?, second?), (1, 0));
/// # Ok(()) }
/// ```
#[doc(alias("wait queue"))]
#[derive(Clone)]
pub struct QueuedBulkhead(Arc<Bulkhead>);

impl QueuedBulkhead {
    /// Creates a stage that waits for permits of `bulkhead`.
    pub fn new(bulkhead: Arc<Bulkhead>) -> Self {
        Self(bulkhead)
    }
}

/// [`Caller::tenant`] is the partition index. An out-of-range index selects the last partition.
impl Gate for QueuedBulkhead {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        self.enter_for(now, &Caller::default())
    }

    fn enter_for(&self, now: Time, caller: &Caller) -> Result<Pass, Rejected> {
        self.0.enter_for(now, caller)
    }

    fn has_line(&self) -> bool {
        true
    }

    fn line_up(&self, now: Time, caller: &Caller, deadline: Time) -> Result<Turn, Rejected> {
        let partition = self.0.partition_of(caller);
        Ok(match self.0.acquire_or_enqueue(now, partition, deadline)? {
            None => admitted(partition),
            Some(at) => Turn::Waits { ticket: (partition as u64) << 32 | u64::from(at), look_at: now },
        })
    }

    fn look(&self, ticket: u64, now: Time, context: &mut Context<'_>) -> Result<Turn, Rejected> {
        let (at, partition) = split_ticket(ticket);
        self.0.expire(now);
        match self.0.poll_waiter(at, context) {
            Some(Answer::Granted) => Ok(admitted(partition)),
            Some(Answer::TooLate) => Err(Rejected::new(RejectedBy::TooLate, None)),
            // A permit may be held back for another partition until then.
            None => Ok(Turn::Waits { ticket, look_at: self.0.next_reservation_expiry(now) }),
        }
    }

    fn step_out(&self, ticket: u64, _now: Time) {
        let (at, partition) = split_ticket(ticket);
        self.0.cancel_waiter(at, partition);
    }

    fn leave(&self, ticket: u64, began: Time, now: Time, ended: Ended) {
        self.0.leave(ticket, began, now, ended);
    }

    fn keep(&self, ticket: u64, began: Time, now: Time, ended: Ended) -> bool {
        self.0.keep(ticket, began, now, ended)
    }

    fn dates_successes(&self) -> bool {
        false
    }

    fn place(&self) -> *const () {
        Arc::as_ptr(&self.0).cast()
    }
}

fn admitted(partition: usize) -> Turn {
    Turn::Come(Pass { ticket: partition as u64, ..Pass::default() })
}

/// Splits a ticket into its queue slot and partition.
fn split_ticket(ticket: u64) -> (u32, usize) {
    (ticket as u32, (ticket >> 32) as usize)
}

impl fmt::Debug for QueuedBulkhead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let waiting = self.0.word.load(Ordering::Relaxed) & super::WAITING != 0;
        write!(f, "QueuedBulkhead({:?}, {})", self.0, if waiting { "some wait" } else { "nobody waits" })
    }
}
