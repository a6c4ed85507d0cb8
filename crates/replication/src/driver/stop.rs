use crate::StorageError;

/// Why a node stopped.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason {
    /// `shutdown` was called or the last handle was dropped. The node can restart from its storage.
    #[error("the node was shut down")]
    Shutdown,
    /// The storage failed. Writes in flight may or may not have survived. Reopen the storage to restart.
    #[error("{0}")]
    Storage(std::sync::Arc<StorageError>),
    /// The Tokio runtime shut down while the node was running.
    #[error("the Tokio runtime shut down while the node was running")]
    Runtime,
    /// The node's task panicked. Please report it with this message.
    #[error("internal error, please report it: {0}")]
    Bug(String),
}

/// The text of a panic.
pub(super) fn panic_text(payload: &(dyn std::any::Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().copied();
    let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    text.map_or_else(|| "panic without a message".to_owned(), |text| format!("panic: {text}"))
}
