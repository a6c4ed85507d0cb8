//! Lets a handler acknowledge its own message, as `quorate-postgres` does in the handler's transaction.

use std::cell::Cell;

use bytes::Bytes;

use crate::broker::Lease;

tokio::task_local! {
    static CURRENT: Current;
}

/// The delivery that a worker's task handles.
pub(super) struct Current {
    receipt: Bytes,
    is_acknowledging: Cell<bool>,
}

impl Current {
    pub(super) fn of(lease: &Lease) -> Self {
        Self { receipt: lease.receipt.clone(), is_acknowledging: false.into() }
    }

    pub(super) fn scope<F: Future>(self, handling: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, handling)
    }
}

/// The receipt of the message, if a worker's handler calls this in its own task.
pub fn current_receipt() -> Option<Bytes> {
    CURRENT.try_with(|current| current.receipt.clone()).ok()
}

/// Tells the worker whether the handler's success includes the acknowledgement. The end of the lease then does not cancel it.
pub fn note_acknowledgement(is_included: bool) {
    let _ = CURRENT.try_with(|current| current.is_acknowledging.set(is_included));
}

pub(super) fn is_acknowledging() -> bool {
    CURRENT.with(|current| current.is_acknowledging.get())
}
