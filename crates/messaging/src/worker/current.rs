//! Lets a handler acknowledge its own message, as `quorate-postgres` does in the handler's transaction.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::broker::Lease;

tokio::task_local! {
    static CURRENT: Current;
}

/// The delivery that a worker's task handles.
pub(super) struct Current {
    receipt: Bytes,
    is_acknowledging: Cell<bool>,
    started: Instant,
    handler_timeout: Duration,
}

impl Current {
    pub(super) fn of(lease: &Lease, handler_timeout: Duration) -> Self {
        Self {
            receipt: lease.receipt.clone(),
            is_acknowledging: false.into(),
            started: Instant::now(),
            handler_timeout,
        }
    }

    pub(super) fn scope<F: Future>(self, handling: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, handling)
    }
}

/// The receipt of the message, if a worker's handler calls this in its own task.
pub fn current_receipt() -> Option<Bytes> {
    CURRENT.try_with(|current| current.receipt.clone()).ok()
}

/// The rest of the worker's `handler_timeout`. Outside a handler's task, there is no limit.
pub fn handler_time_left() -> Duration {
    let time_left = |current: &Current| current.handler_timeout.saturating_sub(current.started.elapsed());
    CURRENT.try_with(time_left).unwrap_or(Duration::MAX)
}

/// Tells the worker whether the handler's success includes the acknowledgement. The end of the lease then
/// does not cancel it.
pub fn note_acknowledgement(is_included: bool) {
    let _ = CURRENT.try_with(|current| current.is_acknowledging.set(is_included));
}

pub(super) fn is_acknowledging() -> bool {
    CURRENT.with(|current| current.is_acknowledging.get())
}
