//! Why a node stops, and how a panic in the application's code becomes such a reason.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::engine::{ApplyError, panic_text};
use crate::storage::StorageError;
use crate::types::error::{Misconfiguration, StartError};

/// Why a node has stopped.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason {
    /// The node was shut down, or its last handle was dropped. It can restart from its storage.
    #[error("the node was shut down")]
    Shutdown,
    /// The storage failed. [`StorageError`] says how to recover.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The state machine panicked, could not decode a command or snapshot, or returned a wrong number of
    /// responses. Continuing would make replicas diverge.
    #[error("the state machine failed: {0}")]
    StateMachine(String),
    /// The Tokio runtime shut down while the node was running.
    #[error("the node stopped because its Tokio runtime shut down")]
    Runtime,
    /// An internal panic. Please report it with the message.
    #[error("internal error in quorate-raft (please report it): {0}")]
    Bug(String),
    /// Continuing could serve a second history. The storage is intact.
    #[error(transparent)]
    Misconfigured(Misconfiguration),
}

impl From<ApplyError> for StopReason {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::StateMachine(text) => Self::StateMachine(text),
            ApplyError::Storage(error) => Self::Storage(error),
            ApplyError::Misconfigured(problem) => Self::Misconfigured(problem),
        }
    }
}

/// The event loop's stop reason.
pub(crate) type Stop = quorate_driver::StopReason<StopReason>;

impl StopReason {
    /// For `quorate-kv` only. The error of a start that this stop has ended.
    #[doc(hidden)]
    pub fn into_start_error(self) -> StartError {
        match self {
            Self::Storage(error) => StartError::Storage(error),
            Self::Misconfigured(problem) => problem.into(),
            reason => StartError::Restore(reason.to_string()),
        }
    }

    pub(crate) fn of(stop: Stop) -> Self {
        match stop {
            Stop::Shutdown => Self::Shutdown,
            Stop::Failed(reason) => reason,
            Stop::Panic(text) => Self::Bug(format!("it panicked: {text}")),
            Stop::StoragePanic(text) => StorageError::Failed(format!("it panicked: {text}")).into(),
            _ => Self::Runtime,
        }
    }
}

/// Runs the state machine's code, and turns its error or panic into a reason to stop.
pub(crate) fn guarded<R>(work: impl FnOnce() -> Result<R, ApplyError>) -> Result<R, StopReason> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(result) => result.map_err(StopReason::from),
        Err(payload) => Err(panicked(payload.as_ref())),
    }
}

pub(super) fn panicked(payload: &(dyn Any + Send)) -> StopReason {
    StopReason::StateMachine(panic_text(payload))
}
