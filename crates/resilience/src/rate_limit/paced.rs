//! A pipeline stage that delays calls until the rate limiter's permits are due.

mod queue;

use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use quorate_core::Time;

pub(super) use self::queue::PacedQueue;
use self::queue::Slot;
use crate::caller::Caller;
use crate::error::Rejected;
use crate::pipeline::{Ended, Gate, GateKind, Pass, Turn};
use crate::rate_limit::RateLimiter;

/// A rate-limiting stage that delays calls instead of rejecting them, for
/// [`Stages::paced`](crate::Stages::paced).
///
/// Calls start in order of arrival. When a waiting call is cancelled, the calls behind it move up, so callers
/// that give up cost no throughput. For fairness between tenants, use
/// [`SharedThrottle`](crate::rate_limit::SharedThrottle).
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::{io, sync::Arc, time::Duration};
/// use quorate_resilience::clock::TokioClock;
/// use quorate_resilience::rate_limit::{PacedLimiter, Quota, RateLimiter};
/// use quorate_resilience::{Pipeline, Stages};
///
/// let limiter = Arc::new(RateLimiter::new(Quota::per_second(10, 1)?));
/// let stages = Stages::new().paced(PacedLimiter::new(limiter, Duration::from_secs(1)));
/// let api = Pipeline::new("api", TokioClock::new(), stages)?;
///
/// let start_time = || api.call(|ctx| async move { Ok::<_, io::Error>(ctx.now) });
/// let (first, second) = (start_time().await?, start_time().await?);
/// assert_eq!(second.since(first), Duration::from_millis(100)); // Delayed, not rejected.
/// # Ok(()) }
/// ```
#[doc(alias("pacing", "traffic shaping"))]
#[derive(Clone, Debug)]
pub struct PacedLimiter {
    limiter: Arc<RateLimiter>,
    patience: Duration,
}

impl PacedLimiter {
    /// Creates a stage that delays calls by up to `patience`, capped at 1 day, and rejects the rest.
    ///
    /// This raises the limiter's [`RateLimiter::with_reservations`] setting to `patience` if needed.
    pub fn new(limiter: Arc<RateLimiter>, patience: Duration) -> Self {
        limiter.allow_reservations(patience);
        Self { limiter, patience }
    }

    /// Changes the queue, then admits the calls that are due and wakes them outside the lock.
    fn change<R>(&self, now: Time, change: impl FnOnce(&mut PacedQueue, &mut Vec<Waker>) -> R) -> R {
        let mut woken = Vec::new();
        let result = self.limiter.with_paced(|queue| {
            let result = change(queue, &mut woken);
            queue.admit(now, &mut woken);
            result
        });
        for waker in woken {
            waker.wake();
        }
        result
    }
}

impl Gate for PacedLimiter {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        let (wait, ticket) = self.limiter.take_one(now, self.patience)?;
        Ok(Pass { ticket, wait })
    }

    fn has_line(&self) -> bool {
        true
    }

    fn line_up(&self, now: Time, _caller: &Caller, deadline: Time) -> Result<Turn, Rejected> {
        if let Ok(pass) = self.limiter.enter(now) {
            return Ok(Turn::Come(pass));
        }
        self.change(now, |queue, _| {
            let pass = self.enter(now)?;
            let due = now + pass.wait;
            // The pipeline rejects and refunds a pass that ends after the deadline.
            if due == now || due >= deadline {
                return Ok(Turn::Come(pass));
            }
            let waiter = queue.push(Slot { due, reservation: Some((now, pass.ticket)) });
            Ok(Turn::Waits { ticket: waiter.into(), look_at: due })
        })
    }

    fn look(&self, ticket: u64, now: Time, context: &mut Context<'_>) -> Result<Turn, Rejected> {
        let mut waker = Some(context.waker().clone());
        // The ticket was widened from this type, so the cast is lossless.
        let (look_at, _old_waker) =
            self.change(now, |queue, woken| queue.poll(ticket as u32, now, &mut waker, woken));
        let admitted = Turn::Come(Pass { ticket: WAITED, wait: Duration::ZERO });
        Ok(look_at.map_or(admitted, |look_at| Turn::Waits { ticket, look_at }))
    }

    fn step_out(&self, ticket: u64, now: Time) {
        let _old_waker = self.change(now, |queue, woken| {
            let (spare, waker) = queue.cancel(ticket as u32, now, woken);
            if let Some((began, taken)) = spare.and_then(|slot| slot.reservation) {
                self.limiter.give_back_one(now, began, taken);
            }
            waker
        });
    }

    fn leave(&self, ticket: u64, began: Time, now: Time, ended: Ended) {
        if ticket != WAITED {
            self.limiter.leave(ticket, began, now, ended);
        }
    }

    fn dates_successes(&self) -> bool {
        false
    }

    fn kind(&self) -> GateKind {
        GateKind::Limiter
    }

    fn place(&self) -> *const () {
        Arc::as_ptr(&self.limiter).cast()
    }
}

/// The ticket of a call that waited. Its time slot has passed, so it is not refunded. No reservation has this
/// ticket.
const WAITED: u64 = 0;
