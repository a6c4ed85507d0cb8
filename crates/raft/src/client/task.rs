//! Runs a part of a call on a task of its own, so that a caller that stops polling holds up no other.

use std::panic::resume_unwind;

use tokio::runtime::{Handle, Id};
use tokio::task::JoinSet;

/// The caller's runtime. Another one may be idle, so the caller must not wait for its tasks.
pub fn runtime_id() -> Option<Id> {
    Handle::try_current().ok().map(|runtime| runtime.id())
}

/// Runs `work` on a task, so that it releases what it holds even if the caller stops polling. Dropping the
/// future cancels it. Returns `None` if the runtime shuts down.
pub async fn in_task<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Option<T> {
    let mut task = JoinSet::new();
    task.spawn(work);
    match task.join_next().await? {
        Ok(output) => Some(output),
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => None,
    }
}
