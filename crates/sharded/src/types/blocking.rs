use std::panic::resume_unwind;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::task::spawn_blocking;

/// Runs `work` on Tokio's blocking pool. With `is_inline`, and in a simulation, it runs on the caller's
/// thread.
pub(crate) async fn blocking<T: Send + 'static>(
    is_inline: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if is_inline || quorate_driver::simulation::is_active() {
        return work();
    }
    match spawn_blocking(work).await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime is shutting down, and drops the caller.
        Err(Err(_)) => std::future::pending().await,
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
