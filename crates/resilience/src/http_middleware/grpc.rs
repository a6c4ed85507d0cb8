//! Pipelines around the methods of a generated tonic client.

use std::error::Error;
use std::sync::Arc;

use quorate_core::Outcome;
use tonic::{Code, Status};

use super::client::proof;
use super::status::classify;
use crate::pipeline::{CallError, CallErrorKind, Judge, Verdict};
use crate::retry::Failure;

/// A result classifier for the methods of a generated tonic client, for
/// [`Call::classify_with`](crate::pipeline::Call::classify_with).
///
/// It classifies the server's status as [`ByStatus`](super::ByStatus) does, and obeys
/// `grpc-retry-pushback-ms`. So `NOT_FOUND` is not retried, and is a success for a circuit breaker. A broken
/// connection is a transient failure. A failure to connect is not done, so it is retried even if the pipeline
/// is not idempotent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ByGrpcStatus;

impl<T> Judge<T, Status> for ByGrpcStatus {
    fn judge(&self, result: &Result<T, Status>) -> Verdict {
        let Err(status) = result else { return Verdict::Success };
        // A status from the server has no source.
        let Some(source) = status.source() else {
            return classify(200, Some(&i32::from(status.code()).to_string()), status.metadata().as_ref());
        };
        let is_connect = || proof::causes(source).any(|cause| cause.is::<tonic::ConnectError>());
        Verdict::Failure(if proof::declares_not_sent(source).unwrap_or_else(is_connect) {
            Failure::new(Outcome::NotDone)
        } else {
            Failure::new(Outcome::Unknown)
        })
    }
}

/// The last attempt's status. A timeout becomes `DEADLINE_EXCEEDED`, and a local rejection `UNAVAILABLE`.
impl From<CallError<Status>> for Status {
    fn from(error: CallError<Status>) -> Self {
        let code = match error.kind() {
            CallErrorKind::Failed(status) => return status.clone(),
            CallErrorKind::TimedOut { .. } | CallErrorKind::Rejected { stage: "deadline", .. } => {
                Code::DeadlineExceeded
            }
            CallErrorKind::Rejected { .. } | CallErrorKind::BadAnswer => Code::Unavailable,
        };
        let mut status = Self::new(code, format!("{error:#}"));
        status.set_source(Arc::new(error.boxed()));
        status
    }
}
