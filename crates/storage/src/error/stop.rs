use std::sync::Arc;

use quorate_core::{NodeId, Outcome};

use crate::StorageError;
use crate::internal::LOG_TARGET;
use crate::internal::driver::Stop;

/// Why a node stopped.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason {
    /// `shutdown` was called or the last handle was dropped. The node can restart from its storage.
    #[error("the node was shut down")]
    Shutdown,
    /// The storage failed. Writes in flight may or may not have survived. Reopen the storage to restart.
    #[error("{0}")]
    Storage(Arc<StorageError>),
    /// The Tokio runtime shut down while the node was running.
    #[error("the Tokio runtime shut down while the node was running")]
    Runtime,
    /// The node's task panicked. Please report it with this message.
    #[error("internal error, please report it: {0}")]
    Bug(String),
}

impl StopReason {
    #[doc(hidden)]
    pub fn of(stop: Stop) -> Self {
        match stop {
            Stop::Shutdown => Self::Shutdown,
            Stop::Failed(error) => Self::Storage(error),
            Stop::Panic(text) => Self::Bug(format!("panic: {text}")),
            Stop::StoragePanic(text) => Self::Storage(Arc::new(StorageError::Failed {
                doing: "handling a request",
                reason: format!("panic: {text}"),
                outcome: Outcome::Unknown,
            })),
            _ => Self::Runtime,
        }
    }

    #[doc(hidden)]
    pub fn log(&self, node: NodeId) {
        match self {
            Self::Shutdown => tracing::info!(target: LOG_TARGET, %node, "node stopping"),
            reason => tracing::error!(target: LOG_TARGET, %node, %reason, "node stopping"),
        }
    }
}
