use std::panic::resume_unwind;
use std::thread::{self, ThreadId};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinSet;

/// Tells current-thread runtimes apart. Such a runtime may be idle, so a caller on another one must not wait for its tasks.
pub fn runtime_thread() -> Option<ThreadId> {
    let is_local = Handle::try_current().is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::CurrentThread);
    is_local.then(|| thread::current().id())
}

/// Runs `work` on a task, so that it releases what it holds even if the caller stops polling. Dropping the future cancels
/// it. Returns `None` if the runtime shuts down.
pub async fn in_task<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Option<T> {
    let mut task = JoinSet::new();
    task.spawn(work);
    task.join_next().await?.map_err(|error| error.try_into_panic().map(resume_unwind)).ok()
}
