//! A pipeline's error: how the last attempt ended, and why no other followed.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use quorate_core::Outcome;

use super::cause::LastFailure;
use super::{Judge, Verdict};
use crate::caller::Caller;
use crate::error::Rejected;
use crate::retry::NoRetry;
use crate::timeout::Deadline;

/// The error of a call through a [`Pipeline`](crate::Pipeline).
///
/// [`kind`](Self::kind) describes the last attempt, [`outcome`](Self::outcome) says whether any attempt may
/// have taken effect, and [`not_retried`](Self::not_retried) says why retries stopped.
///
/// The reason for a rejection is the error's [`source`](Error::source). Print `{error:#}` to include that reason.
///
/// ```
/// use std::sync::Arc;
/// use quorate_resilience::clock::ManualClock;
/// use quorate_resilience::rate_limit::{Quota, RateLimiter};
/// use quorate_resilience::{Outcome, Pipeline, Stages};
///
/// let limiter = Arc::new(RateLimiter::new(Quota::per_second(2, 1)?));
/// let pipeline =
///     Pipeline::new("users", ManualClock::new(), Stages::new().limiter(limiter))?;
/// let call = || pipeline.call_blocking(|_| Ok::<_, std::io::Error>(()), |_| {});
/// call()?;
/// let error = call().unwrap_err();
/// assert_eq!(error.outcome(), Outcome::NotDone);
/// assert_eq!(
///     format!("{error:#}"),
///     "call rejected by limiter: rejected before starting: rate limit exceeded; retry after 500ms"
/// );
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct CallError<E> {
    pub(super) last: LastFailure<E>,
    /// How the call was judged.
    pub(super) verdict: Verdict,
    pub(super) attempts: u32,
    pub(super) not_retried: Option<NoRetry>,
    pub(super) caller: Caller,
    pub(super) deadline: Deadline,
}

/// How the last attempt of a call failed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum CallErrorKind<E> {
    /// An admission policy or an expired deadline rejected the attempt.
    Rejected {
        /// The name of the rejecting stage, or `"deadline"`.
        stage: &'static str,
        /// The reason and the suggested retry delay.
        rejected: Rejected,
    },
    /// The attempt timed out and was cancelled. It may have taken effect.
    TimedOut {
        /// How long the request had been running.
        after: Duration,
    },
    /// The operation returned an error.
    Failed(E),
    /// An `Ok` response was classified as a failure. Only fallbacks see this; if one declines, the call
    /// returns the response.
    BadAnswer,
}

/// The [`source`](Error::source) of a [`CallError`] whose last attempt timed out. The call may have taken
/// effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the time limit elapsed")]
#[non_exhaustive]
pub struct TimeoutElapsed;

impl<E> CallError<E> {
    /// An error of the operation, outside of any attempt.
    #[cfg(feature = "tower")]
    pub(crate) fn failed(error: E, outcome: Outcome) -> Self {
        Self {
            last: LastFailure { kind: CallErrorKind::Failed(error), earlier: None },
            verdict: Verdict::Failure(crate::retry::Failure::new(outcome)),
            attempts: 0,
            not_retried: None,
            caller: Caller::default(),
            deadline: Deadline::NEVER,
        }
    }

    /// Attaches an earlier attempt's error.
    pub(super) fn after(mut self, earlier: Option<E>) -> Self {
        let has_own_error = matches!(self.last.kind, CallErrorKind::Failed(_));
        self.last.earlier = if has_own_error { None } else { earlier };
        self
    }

    /// Returns how the last attempt failed.
    pub fn kind(&self) -> &CallErrorKind<E> {
        &self.last.kind
    }

    /// Consumes the error and returns its [`kind`](Self::kind).
    pub fn into_kind(self) -> CallErrorKind<E> {
        self.last.kind
    }

    /// Returns the operation's most recent error, even if its retry was rejected.
    ///
    /// An error may own a resource such as a pooled connection. It is therefore dropped when the retry is
    /// admitted or queued, or at once if a hedge is in flight. If that later request times out, this returns
    /// the error only if its type has no destructor.
    pub fn inner(&self) -> Option<&E> {
        self.last.error()
    }

    /// Consumes the error and returns its [`inner`](Self::inner) error.
    pub fn into_inner(self) -> Option<E> {
        match self.last.kind {
            CallErrorKind::Failed(error) => Some(error),
            _ => self.last.earlier,
        }
    }

    /// Boxes the operation's error, so that [`source`](Error::source) returns its real causes, which can be
    /// downcast. [`BoxCallError`](crate::pipeline::BoxCallError) also puts the operation's error itself in the chain.
    ///
    /// ```
    /// use quorate_resilience::clock::SystemClock;
    /// use quorate_resilience::pipeline::CallError;
    /// use quorate_resilience::{Pipeline, Stages};
    ///
    /// let disk = Pipeline::new("disk", SystemClock, Stages::new())?;
    /// let save = |_| Err::<(), _>(anyhow::Error::from(std::fmt::Error).context("saving"));
    /// let error =
    ///     disk.call_blocking(save, std::thread::sleep).map_err(CallError::boxed).unwrap_err();
    /// assert_eq!(
    ///     anyhow::Error::from(error).root_cause().to_string(),
    ///     std::fmt::Error.to_string()
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn boxed(self) -> CallError<Box<dyn Error + Send + Sync>>
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let Self { last, verdict, attempts, not_retried, caller, deadline } = self;
        let kind = match last.kind {
            CallErrorKind::Rejected { stage, rejected } => CallErrorKind::Rejected { stage, rejected },
            CallErrorKind::TimedOut { after } => CallErrorKind::TimedOut { after },
            CallErrorKind::Failed(error) => CallErrorKind::Failed(error.into()),
            CallErrorKind::BadAnswer => CallErrorKind::BadAnswer,
        };
        let last = LastFailure { kind, earlier: last.earlier.map(Into::into) };
        CallError { last, verdict, attempts, not_retried, caller, deadline }
    }

    /// Returns whether the call took effect, over all attempts. An earlier unknown outcome survives a later
    /// rejection.
    pub fn outcome(&self) -> Outcome {
        match self.verdict {
            Verdict::Failure(failure) => failure.outcome(),
            Verdict::Success | Verdict::IGNORE => Outcome::Unknown,
        }
    }

    /// Returns the number of attempts begun, including the first.
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Returns why retries stopped.
    ///
    /// It is `None` if the call reached no retry stage, or the result was not classified as a failure.
    pub fn not_retried(&self) -> Option<NoRetry> {
        self.not_retried
    }

    /// Returns the call's tenant and priority, for use by a fallback.
    pub fn caller(&self) -> Caller {
        self.caller
    }

    /// Returns the deadline set by [`Call::until`](crate::pipeline::Call::until), for use by a fallback. Stage timeouts
    /// are not included.
    pub fn deadline(&self) -> Deadline {
        self.deadline
    }

    /// Returns the rejection if the last attempt was rejected locally.
    pub fn rejected(&self) -> Option<Rejected> {
        match &self.last.kind {
            CallErrorKind::Rejected { rejected, .. } => Some(*rejected),
            _ => None,
        }
    }

    /// Returns the classification for an enclosing pipeline, as used by [`ByCallError`].
    ///
    /// It combines the last attempt's classification and retry hint with the whole call's
    /// [`outcome`](Self::outcome). A local rejection is not counted by outer breakers, or retried by default,
    /// unless an earlier attempt may have taken effect.
    pub fn verdict(&self) -> Verdict {
        self.verdict
    }

    /// Returns the operation's error or the rejection as a `dyn Error`.
    pub fn cause(&self) -> Option<&(dyn Error + 'static)>
    where
        E: Error + 'static,
    {
        match &self.last.kind {
            CallErrorKind::Failed(error) => Some(error),
            CallErrorKind::Rejected { rejected, .. } => Some(rejected),
            CallErrorKind::TimedOut { .. } | CallErrorKind::BadAnswer => None,
        }
    }

    /// Returns whether the last attempt timed out, or failed because its deadline expired.
    pub fn is_timeout(&self) -> bool {
        matches!(self.verdict, Verdict::Failure(failure) if failure.is_timeout())
    }
}

/// A result classifier for nested pipelines. It reuses the inner pipeline's [`CallError::verdict`].
///
/// Any `Ok` is a success, even one that the inner pipeline classified as a failure. If that matters, write a
/// classifier that inspects responses and uses `verdict` for errors.
///
/// ```
/// use quorate_resilience::circuit_breaker::{Breaker, BreakerConfig};
/// use quorate_resilience::clock::{Clock, SystemClock};
/// use quorate_resilience::pipeline::ByCallError;
/// use quorate_resilience::{Pipeline, Stages};
/// use std::sync::Arc;
///
/// let breaker = || Arc::new(Breaker::new(BreakerConfig::default()).expect("valid config"));
/// let (outer, inner) = (breaker(), breaker());
/// inner.force_open(SystemClock.now());
/// let inside = Pipeline::new("inside", SystemClock, Stages::new().breaker(inner))
///     .expect("valid stages");
/// let around = Pipeline::new("around", SystemClock, Stages::new().breaker(outer.clone()))
///     .expect("valid stages");
/// let ask = |_| inside.call_blocking(|_| Ok::<_, std::io::Error>(()), |_| {});
/// assert!(around.call_blocking_with(Default::default(), ask, ByCallError, |_| {}).is_err());
/// assert_eq!(outer.counts(SystemClock.now()).failed, 0, "local rejections are not counted");
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ByCallError;

impl<T, E> Judge<T, CallError<E>> for ByCallError {
    fn judge(&self, result: &Result<T, CallError<E>>) -> Verdict {
        match result {
            Ok(_) => Verdict::Success,
            Err(error) => error.verdict(),
        }
    }
}

impl<E: fmt::Display + 'static> fmt::Display for CallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.last.kind {
            CallErrorKind::Failed(error) if self.last.is_own_cause() => return self.write_failure(error, f),
            CallErrorKind::Rejected { stage, .. } => write!(f, "call rejected by {stage}")?,
            CallErrorKind::TimedOut { after } => {
                write!(f, "timed out after {after:?}; the call may have taken effect")?
            }
            // With `{:#}`, an anyhow error includes its causes.
            CallErrorKind::Failed(error) if f.alternate() => write!(f, "{error:#}")?,
            CallErrorKind::Failed(error) => write!(f, "{error}")?,
            CallErrorKind::BadAnswer => write!(f, "the response was classified as a failure")?,
        }
        self.write_attempts(f)?;
        match self.rejected() {
            Some(rejected) if f.alternate() => write!(f, ": {rejected}"),
            _ => Ok(()),
        }
    }
}

impl<E: fmt::Display> CallError<E> {
    /// Writes the text for an operation's error that is the source. Only `{:#}` includes that error.
    pub(super) fn write_failure(&self, error: &E, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the call failed")?;
        self.write_attempts(f)?;
        if f.alternate() { write!(f, ": {error:#}") } else { Ok(()) }
    }

    /// Writes what happened before the last attempt, and why no other followed.
    fn write_attempts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(earlier) = &self.last.earlier {
            write!(f, "; earlier error: {earlier}")?;
        }
        if self.rejected().is_some() && self.outcome() == Outcome::Unknown {
            f.write_str("; an earlier attempt may have taken effect")?;
        }
        match self.not_retried {
            Some(reason) => write!(f, " (not retried after attempt {}: {reason})", self.attempts),
            None => Ok(()),
        }
    }
}

impl<E: fmt::Debug> fmt::Debug for CallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallError")
            .field("kind", &self.last.kind)
            .field("earlier", &self.last.earlier)
            .field("verdict", &self.verdict)
            .field("attempts", &self.attempts)
            // `main` and `unwrap` print this form, so it gives the reason in words.
            .field("not_retried", &self.not_retried.map(|reason| reason.to_string()))
            .field("caller", &self.caller)
            .field("deadline", &self.deadline)
            .finish()
    }
}

/// `Display` shows the operation's error, and `source` continues with its causes.
///
/// | The last attempt | `source` |
/// |---|---|
/// | was rejected | [`Rejected`] |
/// | timed out | [`TimeoutElapsed`] |
/// | failed with a boxed error | that error's source, or the error itself if it has none |
/// | failed with a `std::io::Error` | that error's source |
/// | failed with another type | its causes as text, from its `{:#}` form (anyhow) or its `Debug` form (hyper, thiserror) |
///
/// A boxed error without a source is thus the source, so that it can be downcast. The text then leaves it out,
/// and `{error:#}` includes it.
///
/// The last row follows from `E` not having to implement `Error`. Convert to a
/// [`BoxCallError`](crate::pipeline::BoxCallError) to downcast any operation's error and all its causes.
impl<E: fmt::Debug + fmt::Display + 'static> Error for CallError<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match &self.last.kind {
            CallErrorKind::Rejected { rejected, .. } => Some(rejected),
            CallErrorKind::TimedOut { .. } => Some(&TimeoutElapsed),
            _ => self.last.causes(),
        }
    }
}
