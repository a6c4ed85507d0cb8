//! Async calls through a circuit breaker, without a pipeline.

use super::Breaker;
use crate::clock::Clock;
use crate::error::Rejected;

impl Breaker {
    /// Runs an async `call` if the breaker admits it, and records `Ok` as a success and any `Err` as a
    /// failure.
    ///
    /// It works on any runtime. If some errors are the caller's fault, use
    /// [`call_async_with`](Self::call_async_with).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # async fn fetch_user(_id: u64) -> std::io::Result<&'static str> { Ok("Ada") }
    /// use quorate_resilience::circuit_breaker::{Breaker, BreakerConfig};
    /// use quorate_resilience::clock::SystemClock;
    ///
    /// let breaker = Breaker::new(BreakerConfig::default())?;
    /// let name = breaker.call_async(&SystemClock, || fetch_user(7)).await??;
    /// assert_eq!(name, "Ada");
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Rejected`] if `call` was not invoked. The inner `Result` is the call's own.
    ///
    /// # Cancel safety
    ///
    /// A call that is dropped or panics is not counted, and frees its probe slot. Put a timeout inside
    /// `call`, so that the breaker counts it as a failure.
    pub async fn call_async<T, E, Fut>(
        &self,
        clock: &impl Clock,
        call: impl FnOnce() -> Fut,
    ) -> Result<Result<T, E>, Rejected>
    where
        Fut: IntoFuture<Output = Result<T, E>>,
    {
        self.call_async_with(clock, call, |_| true).await
    }

    /// Like [`call_async`](Self::call_async), but only the errors that `is_failure` accepts count as
    /// failures. The other errors, such as "not found", are answers of the server and count as successes.
    ///
    /// ```
    /// # async fn fetch_user(_id: u64) -> io::Result<String> { Ok("Ada".into()) }
    /// use std::io::{self, ErrorKind};
    /// use quorate_resilience::circuit_breaker::Breaker;
    /// use quorate_resilience::clock::SystemClock;
    ///
    /// async fn user(breaker: &Breaker) -> Result<String, Box<dyn std::error::Error>> {
    ///     let is_failure = |error: &io::Error| error.kind() != ErrorKind::NotFound;
    ///     Ok(breaker.call_async_with(&SystemClock, || fetch_user(7), is_failure).await??)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Rejected`] if `call` was not invoked. The inner `Result` is the call's own.
    pub async fn call_async_with<T, E, Fut>(
        &self,
        clock: &impl Clock,
        call: impl FnOnce() -> Fut,
        is_failure: impl FnOnce(&E) -> bool,
    ) -> Result<Result<T, E>, Rejected>
    where
        Fut: IntoFuture<Output = Result<T, E>>,
    {
        let permit = self.acquire(clock.now())?;
        let result = call().await;
        match result.as_ref().map_err(is_failure) {
            Ok(_) | Err(false) => permit.success(clock.now()),
            Err(true) => permit.failure(clock.now()),
        }
        Ok(result)
    }
}
