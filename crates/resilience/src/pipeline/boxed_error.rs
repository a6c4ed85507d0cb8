//! A call's error with a complete chain of causes.

use std::error::Error;
use std::fmt;
use std::ops::Deref;

use super::{CallError, CallErrorKind};

type BoxError = Box<dyn Error + Send + Sync>;

/// A [`CallError`] whose [`source`](Error::source) is the operation's error itself, so that each cause can be
/// downcast.
///
/// Use it where errors are told apart by walking `source`, as tonic's `Status::from_error` does. Around a
/// tower layer, add `ServiceBuilder::map_err(BoxCallError::from)`. It dereferences to the `CallError`. Its
/// text leaves out the source, and `{error:#}` includes the source.
///
/// | The last attempt | `source` |
/// |---|---|
/// | failed | the operation's error |
/// | was rejected, for example by a circuit breaker | [`Rejected`](crate::error::Rejected) |
/// | timed out | [`TimeoutElapsed`](crate::pipeline::TimeoutElapsed) |
///
/// ```
/// use std::{error::Error, io};
/// use quorate_resilience::clock::SystemClock;
/// use quorate_resilience::pipeline::BoxCallError;
/// use quorate_resilience::{Outcome, Pipeline, Stages};
///
/// let disk = Pipeline::new("disk", SystemClock, Stages::new())?;
/// let save = |_| Err::<(), _>(io::Error::from(io::ErrorKind::StorageFull));
/// let error =
///     disk.call_blocking(save, std::thread::sleep).map_err(BoxCallError::from).unwrap_err();
/// assert!(error.source().is_some_and(|source| source.is::<io::Error>()));
/// assert_eq!(error.outcome(), Outcome::Unknown);
/// # Ok::<(), Box<dyn Error>>(())
/// ```
#[derive(Debug)]
pub struct BoxCallError(CallError<BoxError>);

impl BoxCallError {
    /// Returns the `CallError`, from which the operation's error can be taken.
    pub fn into_call_error(self) -> CallError<BoxError> {
        self.0
    }
}

impl<E: Into<BoxError>> From<CallError<E>> for BoxCallError {
    fn from(error: CallError<E>) -> Self {
        Self(error.boxed())
    }
}

impl Deref for BoxCallError {
    type Target = CallError<BoxError>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl fmt::Display for BoxCallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.kind() {
            CallErrorKind::Failed(error) => self.0.write_failure(error, f),
            _ => self.0.fmt(f),
        }
    }
}

impl Error for BoxCallError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self.0.kind() {
            CallErrorKind::Failed(error) => Some(&**error),
            _ => self.0.source(),
        }
    }
}
