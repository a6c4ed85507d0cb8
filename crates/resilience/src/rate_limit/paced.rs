use std::sync::Arc;
use std::time::Duration;

use quorate_core::Time;

use crate::{Ended, Gate, GateKind, Pass, RateLimiter, Rejected};

/// A rate-limiting stage that delays calls instead of rejecting them, for [`Stages::paced`](crate::Stages::paced).
///
/// A call cancelled while later calls wait still uses its time slot. If callers give up sooner than `patience`,
/// sustained overload can reduce throughput to almost zero. Keep `patience` below their timeout, or use
/// [`SharedThrottle`](crate::SharedThrottle).
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::{io, sync::Arc, time::Duration};
/// use quorate_resilience::{PacedLimiter, Pipeline, Quota, RateLimiter, Stages, TokioClock};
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
}

impl Gate for PacedLimiter {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        let (wait, ticket) = self.limiter.take_one(now, self.patience)?;
        Ok(Pass { ticket, wait })
    }

    fn leave(&self, ticket: u64, began: Time, now: Time, ended: Ended) {
        self.limiter.leave(ticket, began, now, ended);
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
