//! The interface between a pipeline and its admission policies, and its implementations for most policies of
//! this crate.

use std::task::Context;
use std::time::Duration;

use quorate_core::Time;

use crate::adaptive_concurrency::{AdaptiveLimiter, LimitLaw, LimitSample};
use crate::bulkhead::Bulkhead;
use crate::caller::Caller;
use crate::circuit_breaker::Breaker;
use crate::error::{Rejected, RejectedBy};
use crate::load_shed::Dagor;
use crate::rate_limit::{KeyedLimiter, RateLimiter, SlidingCounter, SlidingLog};

/// An admission policy in a pipeline, such as a circuit breaker, rate limiter or bulkhead.
///
/// Its methods must not block. To delay a call by a known time, set [`Pass::wait`]. To queue calls, implement
/// [`has_line`](Self::has_line), [`line_up`](Self::line_up), [`look`](Self::look) and
/// [`step_out`](Self::step_out).
///
/// ```
/// use std::sync::{Arc, atomic::{AtomicBool, Ordering}};
/// use quorate_resilience::clock::SystemClock;
/// use quorate_resilience::error::{Rejected, RejectedBy};
/// use quorate_resilience::pipeline::{Ended, Gate, Pass};
/// use quorate_resilience::{Pipeline, Stages, Time};
///
/// struct Maintenance(AtomicBool);
///
/// impl Gate for Maintenance {
///     fn enter(&self, _now: Time) -> Result<Pass, Rejected> {
///         if self.0.load(Ordering::Relaxed) {
///             return Err(Rejected::new(RejectedBy::OwnGate, None));
///         }
///         Ok(Pass::default())
///     }
///     fn leave(&self, _ticket: u64, _began: Time, _now: Time, _ended: Ended) {}
/// }
///
/// let stages =
///     Stages::new().gate("maintenance", Arc::new(Maintenance(AtomicBool::new(true))));
/// let pipeline = Pipeline::new("users", SystemClock, stages)?;
/// assert!(pipeline.call_blocking(|_| Ok::<_, ()>(()), std::thread::sleep).is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("admission policy"))]
pub trait Gate: Send + Sync + 'static {
    /// Requests admission for a call.
    ///
    /// # Errors
    ///
    /// [`Rejected`] if the call may not start.
    fn enter(&self, now: Time) -> Result<Pass, Rejected>;

    /// Requests admission for a given tenant and priority. The default calls [`enter`](Self::enter).
    ///
    /// # Errors
    ///
    /// [`Rejected`] if the call may not start.
    fn enter_for(&self, now: Time, caller: &Caller) -> Result<Pass, Rejected> {
        let _ = caller;
        self.enter(now)
    }

    /// Reports the end of an admitted call that started at `began`. It is called exactly once per [`Pass`].
    fn leave(&self, ticket: u64, began: Time, now: Time, ended: Ended);

    /// Returns whether a call keeps its pass while its response is streamed. Layers made by `until_body_ends`
    /// (feature `http`) ask when the response head arrives.
    ///
    /// A policy that limits concurrency records the result here and returns `true`. [`leave`](Self::leave)
    /// then follows at the end of the body, with [`Ended::Abandoned`]. By default it follows at once, with
    /// `ended`.
    fn keep(&self, ticket: u64, began: Time, now: Time, ended: Ended) -> bool {
        let _ = (ticket, began, now, ended);
        false
    }

    /// Returns whether this policy has a wait queue. If so, calls use [`line_up`](Self::line_up), except
    /// hedges, which do not wait.
    fn has_line(&self) -> bool {
        false
    }

    /// Admits a call, or queues it until `deadline` at the latest.
    ///
    /// # Errors
    ///
    /// [`Rejected`] if the call can neither start nor wait.
    #[doc(alias("enqueue"))]
    fn line_up(&self, now: Time, caller: &Caller, deadline: Time) -> Result<Turn, Rejected> {
        let _ = deadline;
        self.enter_for(now, caller).map(Turn::Come)
    }

    /// Polls a queued call after a wake-up or at its `look_at` time. Admission or rejection consumes the
    /// ticket.
    ///
    /// # Errors
    ///
    /// [`Rejected`] if the call may not wait any longer.
    fn look(&self, ticket: u64, now: Time, context: &mut Context<'_>) -> Result<Turn, Rejected> {
        let _ = (ticket, now, context);
        Err(Rejected::new(RejectedBy::OwnGate, None))
    }

    /// Removes a cancelled or expired call from the wait queue.
    fn step_out(&self, ticket: u64, now: Time) {
        let _ = (ticket, now);
    }

    /// Returns whether this policy needs call latency. If no stage does, an immediate success skips a clock
    /// read.
    ///
    /// It is queried when the pipeline is built. A [`GateKind::Breaker`] that returned `false` is queried
    /// again on each success.
    fn measures_time(&self) -> bool {
        false
    }

    /// Returns whether [`leave`](Self::leave) needs an accurate `now` for successes. If no stage does, a
    /// success on the first poll skips a clock read.
    fn dates_successes(&self) -> bool {
        true
    }

    /// Returns the kind of policy, used to validate stage order.
    fn kind(&self) -> GateKind {
        GateKind::Other
    }

    /// Whether the policy measures the share of calls that fail. It then gets a [`Verdict::IGNORE`] as a
    /// success, because the server has answered. By default, only a circuit breaker does.
    ///
    /// [`Verdict::IGNORE`]: crate::Verdict::IGNORE
    fn measures_failure_rate(&self) -> bool {
        self.kind() == GateKind::Breaker
    }

    /// Returns the address of the underlying policy, used to detect
    /// [`StageError::SameGateTwice`](crate::pipeline::StageError::SameGateTwice). Wrappers should override it.
    fn place(&self) -> *const () {
        std::ptr::from_ref(self).cast()
    }
}

/// The kind of an admission policy ([`Gate`]).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum GateKind {
    /// A circuit breaker.
    Breaker,
    /// A rate limiter.
    Limiter,
    /// Any other policy.
    Other,
}

/// An admission granted by a [`Gate`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Pass {
    /// An opaque value passed back to [`Gate::leave`].
    pub ticket: u64,
    /// The delay before the call may start.
    pub wait: Duration,
}

/// The status of a call at a [`Gate`] with a wait queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Turn {
    /// The call is admitted.
    Come(Pass),
    /// The call is queued.
    Waits {
        /// Identifies the call to [`Gate::look`] and [`Gate::step_out`].
        ticket: u64,
        /// When to poll again without a wake-up; [`Time::MAX`] for no timer.
        look_at: Time,
    },
}

/// The result of an admitted call, as reported to [`Gate::leave`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum Ended {
    /// The call succeeded. For a [`GateKind::Breaker`], this includes
    /// [`Verdict::IGNORE`](crate::Verdict::IGNORE).
    Success,
    /// The server or network failed.
    Failure,
    /// The server rejected the call for overload ([`Failure::for_load`](crate::Failure::for_load)).
    Overload,
    /// The call timed out.
    TimedOut,
    /// The call was cancelled, lost to a hedge, or was classified as
    /// [`Verdict::IGNORE`](crate::Verdict::IGNORE).
    Abandoned,
    /// The call did not start: it was rejected by a later stage, expired or was cancelled first.
    NotStarted,
}

/// Failures, overload rejections and timeouts count as failed, and any other result as a success. Cancelled
/// and unstarted calls are not counted.
impl Gate for Breaker {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        Ok(Pass { ticket: self.admit_without_permit(now)?.into(), wait: Duration::ZERO })
    }

    fn leave(&self, ticket: u64, began: Time, now: Time, ended: Ended) {
        // The ticket was widened from this type, so the cast is lossless.
        let epoch = ticket as u32;
        match ended {
            Ended::Success => self.record_result(epoch, began, now, false),
            Ended::Failure | Ended::Overload | Ended::TimedOut => self.record_result(epoch, began, now, true),
            Ended::Abandoned | Ended::NotStarted => self.release_probe(epoch),
        }
    }

    fn measures_time(&self) -> bool {
        self.counts_slow_calls()
    }

    fn dates_successes(&self) -> bool {
        self.has_time_window()
    }

    fn kind(&self) -> GateKind {
        GateKind::Breaker
    }
}

/// Each call takes one permit. A call that does not start is refunded as by
/// [`Reservation::cancel`](crate::rate_limit::Reservation::cancel).
impl Gate for RateLimiter {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        let (wait, ticket) = self.take_one(now, Duration::ZERO)?;
        Ok(Pass { ticket, wait })
    }

    fn leave(&self, ticket: u64, began: Time, now: Time, ended: Ended) {
        if ended == Ended::NotStarted {
            self.give_back_one(now, began, ticket);
        }
    }

    fn dates_successes(&self) -> bool {
        false
    }

    fn kind(&self) -> GateKind {
        GateKind::Limiter
    }
}

/// Implements `Gate` for a sliding-window limiter.
macro_rules! sliding_gate {
    ($window:ty) => {
        /// Each call takes one permit, which is not refunded if the call does not start.
        impl Gate for $window {
            fn enter(&self, now: Time) -> Result<Pass, Rejected> {
                self.check(now).map(|()| Pass::default())
            }

            fn leave(&self, _ticket: u64, _began: Time, _now: Time, _ended: Ended) {}

            fn dates_successes(&self) -> bool {
                false
            }

            fn kind(&self) -> GateKind {
                GateKind::Limiter
            }
        }
    };
}

sliding_gate!(SlidingCounter);
sliding_gate!(SlidingLog);

/// Each call holds a permit in partition [`Caller::tenant`], or in the last if that is out of range.
/// [`QueuedBulkhead`](crate::bulkhead::QueuedBulkhead) adds waiting.
///
/// The permit is released when the call's future completes. To cover a streamed HTTP body, use a layer's
/// `until_body_ends` (feature `http`).
impl Gate for Bulkhead {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        self.enter_for(now, &Caller::default())
    }

    fn enter_for(&self, now: Time, caller: &Caller) -> Result<Pass, Rejected> {
        let partition = self.partition_of(caller);
        self.take(now, partition)?;
        Ok(Pass { ticket: partition as u64, wait: Duration::ZERO })
    }

    fn leave(&self, ticket: u64, _began: Time, _now: Time, _ended: Ended) {
        // The ticket was widened from this type, so the cast is lossless.
        self.give_back(ticket as usize);
    }

    fn keep(&self, _ticket: u64, _began: Time, _now: Time, _ended: Ended) -> bool {
        true
    }

    fn dates_successes(&self) -> bool {
        false
    }
}

/// Each call takes one permit for [`Caller::tenant`], which is not refunded if the call does not start.
impl Gate for KeyedLimiter {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        self.enter_for(now, &Caller::default())
    }

    fn enter_for(&self, now: Time, caller: &Caller) -> Result<Pass, Rejected> {
        self.check(now, &caller.tenant).map(|()| Pass::default())
    }

    fn leave(&self, _ticket: u64, _began: Time, _now: Time, _ended: Ended) {}

    fn dates_successes(&self) -> bool {
        false
    }

    fn kind(&self) -> GateKind {
        GateKind::Limiter
    }
}

/// Admits by [`Caller::level`]. The server must still report queueing delay with [`Dagor::queued`].
impl Gate for Dagor {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        self.enter_for(now, &Caller::default())
    }

    fn enter_for(&self, now: Time, caller: &Caller) -> Result<Pass, Rejected> {
        self.admit(now, caller.level).map(|()| Pass::default())
    }

    fn leave(&self, _ticket: u64, _began: Time, _now: Time, _ended: Ended) {}
}

/// Successes are latency samples. Timeouts and overload rejections are drops. Other failures are ignored,
/// because fast errors would distort latency.
impl<L: LimitLaw + Send + 'static> Gate for AdaptiveLimiter<L> {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        self.enter_for(now, &Caller::default())
    }

    fn enter_for(&self, _now: Time, caller: &Caller) -> Result<Pass, Rejected> {
        let in_flight = self.take(caller.priority)?;
        Ok(Pass { ticket: in_flight.into(), wait: Duration::ZERO })
    }

    fn leave(&self, ticket: u64, began: Time, now: Time, ended: Ended) {
        self.end(limit_sample(ticket, began, now, ended));
    }

    fn keep(&self, ticket: u64, began: Time, now: Time, ended: Ended) -> bool {
        self.record(limit_sample(ticket, began, now, ended));
        true
    }

    fn measures_time(&self) -> bool {
        true
    }
}

#[inline]
fn limit_sample(ticket: u64, began: Time, now: Time, ended: Ended) -> Option<LimitSample> {
    // The ticket was widened from this type, so the cast is lossless.
    let sample = |dropped| LimitSample { began, now, in_flight: ticket as u32, dropped };
    match ended {
        Ended::Success => Some(sample(false)),
        Ended::TimedOut | Ended::Overload => Some(sample(true)),
        Ended::Failure | Ended::Abandoned | Ended::NotStarted => None,
    }
}
