//! Retries without a pipeline of your own.

use std::future::Future;
use std::sync::Arc;

use super::{RetryConfig, RetryPolicy};
use crate::clock::TokioClock;
use crate::pipeline::{ByResult, Call, Operation, Pipeline};

/// A call through a pipeline that exists only for it.
type Retrying<Op> = Call<Arc<Pipeline<TokioClock>>, TokioClock, Op, ByResult>;

/// Retries an async function that is safe to repeat: up to 3 attempts, with exponential backoff and jitter.
///
/// No attempt starts after 30 s, but a running one is not cancelled unless you set a deadline with
/// [`Call::until`]. [`retry_if`](super::retry_if) takes a predicate and returns the function's own error.
///
/// Any `Err` is retried, unless you classify it with [`Call::classify`]. There is no retry budget; for that
/// or other settings, use [`RetryPolicy::run`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # async fn fetch_user(_id: u64) -> std::io::Result<&'static str> { Ok("Ada") }
/// let user = quorate_resilience::retry(|| fetch_user(7)).await?;
/// # assert_eq!(user, "Ada");
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// The call fails with a [`CallError`](crate::pipeline::CallError), which has the last error and the reason that
/// retries stopped.
///
/// # Panics
///
/// The call panics if it waits outside a Tokio runtime with time enabled.
///
/// # Cancel safety
///
/// Dropping the call drops the running attempt and starts no other.
pub fn retry<Op, Fut, T, E>(op: Op) -> Retrying<impl Operation<Output = T, Error = E, Future = Fut>>
where
    Op: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
{
    RetryPolicy::new(RetryConfig::default()).expect("the default config is valid").idempotent().run(op)
}

impl RetryPolicy {
    /// Runs an async function under this policy, as [`retry`] does with the defaults. A budget is optional.
    ///
    /// An `Err` has an unknown outcome by default, so it is retried only if the policy is
    /// [`idempotent`](Self::idempotent). Each call allocates; on a hot path, build a [`Pipeline`] once.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_resilience::retry::{RetryConfig, RetryPolicy};
    ///
    /// let policy =
    ///     RetryPolicy::new(RetryConfig { attempts: 5, ..RetryConfig::default() })?.idempotent();
    /// let error = policy.run(|| async { Err::<(), _>("down") }).await.unwrap_err();
    /// assert_eq!(error.attempts(), 5);
    /// # Ok(()) }
    /// ```
    pub fn run<Op, Fut, T, E>(
        &self,
        mut op: Op,
    ) -> Retrying<impl Operation<Output = T, Error = E, Future = Fut> + use<Op, Fut, T, E>>
    where
        Op: FnMut() -> Fut,
        Fut: Future<Output = Result<T, E>>,
    {
        Arc::new(Pipeline::retrying(TokioClock::new(), self.clone())).call_owned(move |_| op())
    }
}
