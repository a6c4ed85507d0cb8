//! Shows whether reqwest has followed a redirect, for a body that it gets as bytes.
//!
//! reqwest reports a refused connection in the same way before and after a redirect, and bytes do not show
//! whether they were read. So a request counts as unsent only if neither of two signs of a further request
//! has appeared:
//!
//! - [`YieldWatch`]: reqwest's future yields once for each redirect that it follows.
//! - [`LentBody`]: a middleware has kept or copied the request, or another task has sent the bytes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Wake, Waker};
use std::thread::{self, ThreadId};

use bytes::Bytes;

/// Observes the bytes that one attempt has given to reqwest.
pub(super) struct LentBody {
    /// The thread that has dropped the bytes.
    dropper: Arc<OnceLock<ThreadId>>,
    was_cloned: Arc<AtomicBool>,
}

/// Who has the bytes of a [`LentBody`].
#[derive(Clone, Copy)]
pub(super) enum Holder {
    /// A middleware still has the request. It can read the bytes, and send them in requests of its own.
    Middleware,
    /// reqwest has taken the request, which drops its extensions.
    Reqwest,
    /// The request has been copied, or its bytes are gone.
    Unknown,
}

struct Owner {
    bytes: Bytes,
    dropper: Arc<OnceLock<ThreadId>>,
}

/// A request extension that notices a middleware's copy of the request, which would keep the bytes after a
/// redirect.
struct CloneWatch(Arc<AtomicBool>);

/// The waker for one poll of reqwest's future.
///
/// After a redirect, tower-http's `FollowRedirect` wakes its own task and returns `Pending`. A future that
/// only waits for a connection is woken later, or by another thread.
pub(super) struct YieldWatch {
    task: Waker,
    poller: ThreadId,
    has_woken_itself: AtomicBool,
}

impl LentBody {
    /// Begins to observe the request that has these extensions.
    pub(super) fn new(extensions: &mut http::Extensions) -> Self {
        let was_cloned = Arc::<AtomicBool>::default();
        extensions.insert(CloneWatch(was_cloned.clone()));
        Self { dropper: Arc::default(), was_cloned }
    }

    /// Makes the request's body.
    pub(super) fn lend(&self, bytes: Bytes) -> reqwest::Body {
        Bytes::from_owner(Owner { bytes, dropper: self.dropper.clone() }).into()
    }

    pub(super) fn holder(&self) -> Holder {
        let has_extension = Arc::strong_count(&self.was_cloned) > 1;
        if self.dropper.get().is_some() || self.was_cloned.load(Ordering::Relaxed) {
            Holder::Unknown
        } else if has_extension {
            Holder::Middleware
        } else {
            Holder::Reqwest
        }
    }

    /// Whether another thread has finished the request, so that [`YieldWatch`] has seen none of it.
    pub(super) fn was_dropped_elsewhere(&self) -> bool {
        self.dropper.get().is_some_and(|dropper| *dropper != thread::current().id())
    }
}

impl YieldWatch {
    pub(super) fn new(task: &Waker) -> Arc<Self> {
        let poller = thread::current().id();
        Arc::new(Self { task: task.clone(), poller, has_woken_itself: AtomicBool::new(false) })
    }

    pub(super) fn waker(self: &Arc<Self>) -> Waker {
        Waker::from(self.clone())
    }

    /// Call it right after the poll, because the same thread may later wake the task for I/O.
    pub(super) fn has_woken_itself(&self) -> bool {
        self.has_woken_itself.load(Ordering::Relaxed)
    }
}

impl Wake for YieldWatch {
    fn wake(self: Arc<Self>) {
        if thread::current().id() == self.poller {
            self.has_woken_itself.store(true, Ordering::Relaxed);
        }
        self.task.wake_by_ref();
    }
}

impl AsRef<[u8]> for Owner {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.dropper.get_or_init(|| thread::current().id());
    }
}

impl Clone for CloneWatch {
    fn clone(&self) -> Self {
        self.0.store(true, Ordering::Relaxed);
        Self(self.0.clone())
    }
}
