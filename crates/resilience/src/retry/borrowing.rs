//! Retries whose attempts borrow a value mutably.
//!
//! An `AsyncFnMut` would need no [`Borrowed`]. But the compiler cannot prove its future `Send` once the
//! closure captures a shared reference, so most callers could not be spawned.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{RetryConfig, RetryPolicy};

/// Like [`retry_if`](super::retry_if), for attempts that need `&mut self` or another mutable borrow.
///
/// Each attempt gets `target` as a [`Borrowed`], which acts as the `&mut` reference. The future is `Send` if
/// its parts are.
///
/// ```
/// use std::io::{self, ErrorKind};
/// use quorate_resilience::retry::retry_if_mut;
///
/// struct Session {
///     attempts: u32,
/// }
///
/// impl Session {
///     async fn send(&mut self, text: &str) -> io::Result<()> {
///         retry_if_mut(
///             self,
///             |mut session| async move { session.send_once(text).await },
///             |error| error.kind() == ErrorKind::ConnectionRefused,
///         )
///         .await
///     }
///
///     async fn send_once(&mut self, _text: &str) -> io::Result<()> {
///         self.attempts += 1;
///         Ok(())
///     }
/// }
/// ```
///
/// # Errors
///
/// The last attempt's error. An attempt whose `Borrowed` outlives it, for example inside its error, is the
/// last.
///
/// # Panics
///
/// If it waits outside a Tokio runtime with time enabled.
///
/// # Cancel safety
///
/// Dropping the future drops the running attempt and starts no other.
#[doc(alias("RetryableWithContext", "AsyncFnMut"))]
pub fn retry_if_mut<'a, S, Op, Fut, P, T, E>(
    target: &'a mut S,
    op: Op,
    should_retry: P,
) -> impl Future<Output = Result<T, E>>
where
    S: ?Sized,
    Op: FnMut(Borrowed<'a, S>) -> Fut,
    Fut: Future<Output = Result<T, E>>,
    P: FnMut(&E) -> bool,
{
    let policy = RetryPolicy::new(RetryConfig::default()).expect("the default config is valid");
    policy.run_if_mut(target, op, should_retry)
}

impl RetryPolicy {
    /// Like [`run_if`](Self::run_if), for attempts that need a mutable borrow. [`retry_if_mut`] has an
    /// example.
    ///
    /// If the policy is a field of `target`, clone it first: `self.policy.clone().run_if_mut(self, …)`.
    ///
    /// # Errors
    ///
    /// As for [`retry_if_mut`].
    pub fn run_if_mut<'a, S, Op, Fut, P, T, E>(
        &self,
        target: &'a mut S,
        mut op: Op,
        mut should_retry: P,
    ) -> impl Future<Output = Result<T, E>> + use<'a, S, Op, Fut, P, T, E>
    where
        S: ?Sized,
        Op: FnMut(Borrowed<'a, S>) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        P: FnMut(&E) -> bool,
    {
        let home = Arc::new(Mutex::new(Some(target)));
        let home_of_attempts = Arc::clone(&home);
        let attempt = move || {
            let home = Arc::clone(&home_of_attempts);
            let target = lock(&home).take().expect("a retry follows only the return of the target");
            op(Borrowed { target: Some(target), home })
        };
        let may_retry = move |error: &E| {
            let has_returned = lock(&home).is_some();
            has_returned && should_retry(error)
        };
        self.run_if(attempt, may_retry)
    }
}

/// One attempt's mutable reference to the target of [`retry_if_mut`]. Dropping it frees the target for the
/// next attempt.
pub struct Borrowed<'a, S: ?Sized> {
    /// `None` only while it is dropped.
    target: Option<&'a mut S>,
    home: Arc<Mutex<Option<&'a mut S>>>,
}

impl<S: ?Sized> Deref for Borrowed<'_, S> {
    type Target = S;

    fn deref(&self) -> &S {
        self.target.as_deref().expect("it has not been dropped")
    }
}

impl<S: ?Sized> DerefMut for Borrowed<'_, S> {
    fn deref_mut(&mut self) -> &mut S {
        self.target.as_deref_mut().expect("it has not been dropped")
    }
}

impl<S: ?Sized> Drop for Borrowed<'_, S> {
    fn drop(&mut self) {
        *lock(&self.home) = self.target.take();
    }
}

impl<S: ?Sized + fmt::Debug> fmt::Debug for Borrowed<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        S::fmt(self, f)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
