//! Counts a server's open calls, so that a stop can wait for them. It is for the quorate crates, and not part
//! of the API.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use tokio::sync::Notify;

/// The calls that a server has accepted and not answered yet. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct OpenCalls(Arc<State>);

/// One accepted call. Drop it with the answer.
#[derive(Debug)]
pub struct OpenCall(Arc<State>);

#[derive(Debug, Default)]
struct State {
    count: AtomicUsize,
    is_draining: AtomicBool,
    emptied: Notify,
}

impl OpenCalls {
    /// Accepts a call, unless the server is draining.
    pub fn admit(&self) -> Option<OpenCall> {
        // The call is counted first, so that a drain either sees the call or is seen by it.
        self.0.count.fetch_add(1, SeqCst);
        let call = OpenCall(Arc::clone(&self.0));
        (!self.is_draining()).then_some(call)
    }

    /// Whether [`drain`](Self::drain) has begun.
    pub fn is_draining(&self) -> bool {
        self.0.is_draining.load(SeqCst)
    }

    /// Accepts no further call, and waits until the open calls have ended.
    pub async fn drain(&self) {
        self.0.is_draining.store(true, SeqCst);
        loop {
            let mut emptied = pin!(self.0.emptied.notified());
            emptied.as_mut().enable();
            if self.0.count.load(SeqCst) == 0 {
                return;
            }
            emptied.await;
        }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        let was_last = self.0.count.fetch_sub(1, SeqCst) == 1;
        if was_last && self.0.is_draining.load(SeqCst) {
            self.0.emptied.notify_waiters();
        }
    }
}
