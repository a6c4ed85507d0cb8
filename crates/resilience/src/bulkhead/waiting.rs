//! Waiting for a permit with a timer.

use std::future::{Future, poll_fn};
use std::ops::Deref;
use std::pin::{Pin, pin};
use std::task::Poll;

use super::{Bulkhead, BulkheadPermit, Entering};
use crate::clock::Timer;
use crate::error::Rejected;
use crate::timeout::Deadline;

pub(super) async fn wait<B: Deref<Target = Bulkhead> + Clone + Unpin, C: Timer>(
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
        let until = deadline.time().min(bulkhead.next_reservation_expiry(now));
        let mut sleep = pin!(clock.sleep(until.since(now)));
        let turn = poll_fn(|context| {
            if let Poll::Ready(turn) = Pin::new(&mut entering).poll(context) {
                return Poll::Ready(Some(turn));
            }
            // A reservation made since the timer was set may expire sooner.
            if deadline.time().min(bulkhead.next_reservation_expiry(now)) < until {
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
