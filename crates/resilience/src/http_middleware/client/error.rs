//! The error of an HTTP or gRPC request.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use quorate_core::Outcome;

use super::{BoxError, proof};
use crate::retry::NoRetry;

/// A request got no response, or its response broke off.
///
/// [`outcome`](Self::outcome) says whether it may have taken effect, and [`downcast_ref`](Self::downcast_ref)
/// finds a cause such as a [`Rejected`](crate::error::Rejected), an `io::Error` or the inner client's error.
///
/// The text gives the outcome, and [`source`](Error::source) the cause. For a log, print `{error:#}`, which adds
/// the root cause.
///
/// With the `tonic` feature, tonic reports a timeout as `DEADLINE_EXCEEDED` and other failures as
/// `UNAVAILABLE`. The `source` of that `Status` is this error.
#[derive(Debug)]
pub struct ClientError(Box<Details>);

#[derive(Debug)]
struct Details {
    cause: Arc<dyn Error + Send + Sync>,
    summary: Summary,
    /// tonic takes the code from a `Status` among an error's sources.
    #[cfg(feature = "tonic")]
    status: Option<tonic::Status>,
}

/// What is known about a failed request, apart from its cause.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    /// The outcome over all attempts.
    pub outcome: Outcome,
    /// The number of attempts begun.
    pub attempts: u32,
    /// Why retries stopped.
    pub not_retried: Option<NoRetry>,
    /// Whether the last attempt timed out.
    pub is_timeout: bool,
    /// Whether the request is a gRPC call.
    pub is_grpc: bool,
}

impl Summary {
    /// The summary of a request that failed before its first attempt.
    pub const fn not_started(is_grpc: bool) -> Self {
        Self { outcome: Outcome::NotDone, attempts: 0, not_retried: None, is_timeout: false, is_grpc }
    }

    /// Adds the cause.
    pub fn because(mut self, cause: impl Into<BoxError>) -> ClientError {
        let cause = cause.into();
        self.is_timeout |= proof::is_timeout(&*cause);
        let error = ClientError(Box::new(Details {
            cause: cause.into(),
            summary: self,
            #[cfg(feature = "tonic")]
            status: None,
        }));
        #[cfg(feature = "tonic")]
        let error = error.with_status();
        error
    }
}

/// The cause of a timeout.
pub fn timed_out(after: Duration) -> BoxError {
    io::Error::new(io::ErrorKind::TimedOut, format!("timed out after {after:?}")).into()
}

impl ClientError {
    /// Returns [`Outcome::NotDone`] if no attempt reached a server, and otherwise [`Outcome::Unknown`].
    pub fn outcome(&self) -> Outcome {
        self.0.summary.outcome
    }

    /// Returns the number of attempts begun, including the first.
    pub fn attempts(&self) -> u32 {
        self.0.summary.attempts
    }

    /// Returns why retries stopped, if a retry was considered.
    pub fn not_retried(&self) -> Option<NoRetry> {
        self.0.summary.not_retried
    }

    /// Returns whether a timeout or deadline ended the request, including the inner client's own.
    pub fn is_timeout(&self) -> bool {
        self.0.summary.is_timeout
    }

    /// Returns the first cause of type `E`, searching the last attempt's error and its sources.
    pub fn downcast_ref<E: Error + 'static>(&self) -> Option<&E> {
        proof::causes(&*self.0.cause).find_map(<dyn Error>::downcast_ref)
    }

    /// A `Status` among the causes, such as a failure to encode the request, keeps its code.
    #[cfg(feature = "tonic")]
    fn with_status(mut self) -> Self {
        if self.0.summary.is_grpc && self.downcast_ref::<tonic::Status>().is_none() {
            let code =
                if self.is_timeout() { tonic::Code::DeadlineExceeded } else { tonic::Code::Unavailable };
            let mut status = tonic::Status::new(code, format!("{self:#}"));
            status.set_source(self.0.cause.clone());
            self.0.status = Some(status);
        }
        self
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.outcome() {
            Outcome::NotDone => "request not sent",
            _ => "request failed and may have taken effect",
        })?;
        match self.not_retried() {
            Some(NoRetry::Attempts) => write!(f, " (attempt {} was the last allowed)", self.attempts())?,
            Some(reason) => write!(f, " (not retried after attempt {}: {reason})", self.attempts())?,
            None => {}
        }
        // The outer errors of hyper and reqwest name only the step that failed.
        let causes = proof::causes(&*self.0.cause).take_while(|cause| !cause.is::<crate::error::NotSent>());
        match causes.last() {
            Some(root) if f.alternate() => write!(f, ": {root}"),
            _ => Ok(()),
        }
    }
}

impl Error for ClientError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        #[cfg(feature = "tonic")]
        if let Some(status) = &self.0.status {
            return Some(status);
        }
        Some(&*self.0.cause)
    }
}
