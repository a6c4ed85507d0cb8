//! Retries that return the operation's own error.

use std::future::Future;

use quorate_core::{Outcome, Rng, Time};

use super::{Failure, RetryConfig, RetryPolicy};
use crate::clock::{Clock, Timer, TokioClock};
use crate::seed;

/// Retries an async function while `should_retry` accepts its error, and returns the function's own result.
///
/// It makes up to 3 attempts, with exponential backoff and jitter, and starts none after 30 s. A running
/// attempt is never cancelled. Accept only errors after which the call is safe to repeat. For other settings
/// or a retry budget, use [`RetryPolicy::run_if`]. If the function needs `&mut self`, use
/// [`retry_if_mut`](super::retry_if_mut).
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> std::io::Result<()> {
/// # async fn fetch_user(_id: u64) -> std::io::Result<&'static str> { Ok("Ada") }
/// use std::io::ErrorKind;
/// use quorate_resilience::retry::retry_if;
///
/// let user =
///     retry_if(|| fetch_user(7), |error| error.kind() == ErrorKind::ConnectionRefused)
///         .await?;
/// # assert_eq!(user, "Ada");
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// The last attempt's error.
///
/// # Panics
///
/// If it waits outside a Tokio runtime with time enabled.
///
/// # Cancel safety
///
/// Dropping the future drops the running attempt and starts no other.
#[doc(alias("when", "retry predicate"))]
pub fn retry_if<Op, Fut, P, T, E>(op: Op, should_retry: P) -> impl Future<Output = Result<T, E>>
where
    Op: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
    P: FnMut(&E) -> bool,
{
    RetryPolicy::new(RetryConfig::default()).expect("the default config is valid").run_if(op, should_retry)
}

impl RetryPolicy {
    /// Runs an async function under this policy, as [`retry_if`] does with the defaults.
    ///
    /// `should_retry` alone decides what is safe to repeat, so [`idempotent`](Self::idempotent) is not
    /// needed. [`RetryConfig::total`] stops retries but no running attempt, which would leave no error to
    /// return.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_resilience::retry::{RetryConfig, RetryPolicy};
    ///
    /// let policy = RetryPolicy::new(RetryConfig { attempts: 5, ..RetryConfig::default() })?;
    /// assert_eq!(
    ///     policy.run_if(|| async { Err::<(), u16>(503) }, |status| *status >= 500).await,
    ///     Err(503)
    /// );
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The last attempt's error.
    pub fn run_if<Op, Fut, P, T, E>(
        &self,
        mut op: Op,
        mut should_retry: P,
    ) -> impl Future<Output = Result<T, E>> + use<Op, Fut, P, T, E>
    where
        Op: FnMut() -> Fut,
        Fut: Future<Output = Result<T, E>>,
        P: FnMut(&E) -> bool,
    {
        let policy = self.clone().idempotent();
        async move {
            let clock = TokioClock::new();
            let mut attempts = policy.begin(clock.now(), Time::MAX, Rng::from_seed(seed::or_own(None)));
            loop {
                // The error is dropped before the delay, since it may own a connection that others need.
                let pause = match op().await {
                    Ok(value) => {
                        attempts.succeeded();
                        return Ok(value);
                    }
                    Err(error) if !should_retry(&error) => return Err(error),
                    Err(error) => {
                        attempts.retry(clock.now(), Failure::new(Outcome::Unknown)).map_err(|_| error)?
                    }
                };
                clock.sleep(pause).await;
            }
        }
    }
}
