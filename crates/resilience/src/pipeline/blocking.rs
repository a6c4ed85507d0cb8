//! Drives a [`Flow`] on the calling thread.

use std::task::{Context, Waker};
use std::time::Duration;

use quorate_core::Time;

use super::flow::{Flow, Next, release};
use super::{ByResult, CallContext, CallError, Judge, Pipeline};
use crate::caller::Caller;
use crate::clock::Clock;
use crate::timeout::Deadline;

impl<C: Clock> Pipeline<C> {
    /// Runs a blocking operation through the stages. `wait` performs delays; pass `std::thread::sleep`.
    ///
    /// The pipeline cannot interrupt `op`, which must enforce [`CallContext::deadline`] itself, for example
    /// with socket timeouts. A late success is still returned. No hedges are sent. A queued call polls, with
    /// pauses of up to 1 ms.
    ///
    /// Any `Err` counts as a server failure. If callers can cause errors, classify them with
    /// [`call_blocking_with`](Self::call_blocking_with).
    ///
    /// ```
    /// use std::sync::Arc;
    /// use quorate_resilience::circuit_breaker::{Breaker, BreakerConfig};
    /// use quorate_resilience::clock::SystemClock;
    /// use quorate_resilience::{Pipeline, Stages};
    ///
    /// let breaker = Arc::new(Breaker::new(BreakerConfig::default()).expect("valid config"));
    /// let disk = Pipeline::new("disk", SystemClock, Stages::new().breaker(breaker))
    ///     .expect("valid stages");
    /// let read = disk.call_blocking(|_| Ok::<_, std::io::Error>(b"bytes"), std::thread::sleep);
    /// assert_eq!(read.expect("nothing failed"), b"bytes");
    /// ```
    ///
    /// # Errors
    ///
    /// [`CallError`] describes the last attempt's failure.
    pub fn call_blocking<T, E>(
        &self,
        op: impl FnMut(CallContext) -> Result<T, E>,
        wait: impl FnMut(Duration),
    ) -> Result<T, CallError<E>> {
        self.call_blocking_with((Caller::default(), Deadline::NEVER), op, ByResult, wait)
    }

    /// Like [`call_blocking`](Self::call_blocking), with a caller, a deadline and a result classifier.
    ///
    /// # Errors
    ///
    /// [`CallError`] describes the last attempt's failure.
    pub fn call_blocking_with<T, E>(
        &self,
        terms: (Caller, Deadline),
        op: impl FnMut(CallContext) -> Result<T, E>,
        judge: impl Judge<T, E>,
        wait: impl FnMut(Duration),
    ) -> Result<T, CallError<E>> {
        Flow::new(self).block_on(terms, op, judge, wait)
    }
}

impl<C: Clock> Flow<&Pipeline<C>, C> {
    pub(super) fn block_on<T, E>(
        &mut self,
        (caller, deadline): (Caller, Deadline),
        mut op: impl FnMut(CallContext) -> Result<T, E>,
        judge: impl Judge<T, E>,
        mut wait: impl FnMut(Duration),
    ) -> Result<T, CallError<E>> {
        self.caller = caller;
        self.deadline = deadline;
        let mut next = self.begin();
        let mut earlier = None;
        loop {
            next = match next {
                Next::Over(result) => return result.map_err(|error| error.after(earlier)),
                Next::Wait(_) => unreachable!("nothing races with a blocking call"),
                Next::Attempt(at, error) => {
                    earlier = error.or(earlier);
                    self.wait_until(at, &mut wait);
                    self.enter_attempt()
                }
                Next::Queued => match self.poll_queue(&mut Context::from_waker(Waker::noop())) {
                    Ok(next) => next,
                    Err(look_at) => {
                        release(&mut earlier);
                        let pause = look_at.since(self.now()).clamp(POLL_INTERVAL / 1_000, POLL_INTERVAL);
                        let turn = self.now() + pause;
                        self.wait_until(turn, &mut wait);
                        Next::Queued
                    }
                },
                Next::Start(at) => {
                    release(&mut earlier);
                    self.wait_until(at, &mut wait);
                    match self.start() {
                        Err(next) => next,
                        Ok(context) => {
                            let result = op(context);
                            self.note_operation_ran();
                            let verdict = judge.judge(&result);
                            self.on_result(None, result, verdict, false)
                        }
                    }
                }
            }
        }
    }

    fn wait_until(&mut self, at: Time, wait: &mut impl FnMut(Duration)) {
        let now = self.now();
        if at > now {
            wait(at.since(now));
            self.advance_to(at);
        }
    }
}

/// Polling interval for a queued blocking call, which has no waker.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
