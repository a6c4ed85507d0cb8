use std::panic::resume_unwind;

use tokio::task::JoinSet;

/// Runs `work` on a task, so that it releases what it holds even if the caller stops polling. Dropping the future cancels
/// it. Returns `None` if the runtime shuts down.
pub async fn in_task<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Option<T> {
    let mut task = JoinSet::new();
    task.spawn(work);
    task.join_next().await?.map_err(|error| error.try_into_panic().map(resume_unwind)).ok()
}
