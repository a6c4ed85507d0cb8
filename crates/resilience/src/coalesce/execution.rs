//! A future that any of its callers can drive.

use std::collections::BTreeMap;
use std::mem;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

type BoxFuture<V> = Pin<Box<dyn Future<Output = V> + Send>>;

pub(super) struct Execution<V> {
    stage: Mutex<Stage<V>>,
    /// Set before any caller can see the result or the panic.
    has_ended: AtomicBool,
    wakers: Arc<Wakers>,
    next_caller_id: AtomicU64,
}

enum Stage<V> {
    Idle(BoxFuture<V>),
    /// One caller is creating or polling the future, without the lock.
    Busy,
    Done(V),
    Panicked,
}

impl<V: Clone> Execution<V> {
    /// The first caller must call [`start`](Self::start) next.
    pub(super) fn new() -> Self {
        Self {
            stage: Mutex::new(Stage::Busy),
            has_ended: AtomicBool::new(false),
            wakers: Arc::new(Wakers { callers: Mutex::default(), needs_poll: AtomicBool::new(true) }),
            next_caller_id: AtomicU64::new(0),
        }
    }

    pub(super) fn start(&self, create: impl FnOnce() -> BoxFuture<V>) {
        self.advance(|| Stage::Idle(create()));
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    pub(super) fn next_caller_id(&self) -> u64 {
        self.next_caller_id.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn forget_caller(&self, caller: u64) {
        let waker = lock(&self.wakers.callers).remove(&caller);
        drop(waker);
    }

    pub(super) fn poll(&self, caller: u64, context: &mut Context<'_>) -> Poll<V> {
        // Register first, so that no change of the stage is missed.
        let replaced = lock(&self.wakers.callers).insert(caller, context.waker().clone());
        drop(replaced);

        let mut stage = lock(&self.stage);
        match &*stage {
            Stage::Done(value) => return Poll::Ready(value.clone()),
            Stage::Panicked => panic!("the execution that this call shares has panicked"),
            Stage::Busy => return Poll::Pending,
            // One poll serves a wake-up, however many callers it has woken.
            Stage::Idle(_) if !self.wakers.needs_poll.swap(false, Ordering::SeqCst) => return Poll::Pending,
            Stage::Idle(_) => {}
        }
        let Stage::Idle(mut future) = mem::replace(&mut *stage, Stage::Busy) else {
            unreachable!("the other stages have returned");
        };
        drop(stage);

        let waker = Waker::from(Arc::clone(&self.wakers));
        let mut result = Poll::Pending;
        self.advance(|| match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(value) => {
                result = Poll::Ready(value.clone());
                Stage::Done(value)
            }
            Poll::Pending => Stage::Idle(future),
        });
        result
    }

    /// Leaves the busy stage for the one that `step` returns, or for `Panicked` if it unwinds.
    fn advance(&self, step: impl FnOnce() -> Stage<V>) {
        let mut transition = Transition { execution: self, next: Stage::Panicked };
        transition.next = step();
    }
}

/// Publishes the next stage when it is dropped.
struct Transition<'a, V> {
    execution: &'a Execution<V>,
    next: Stage<V>,
}

impl<V> Drop for Transition<'_, V> {
    fn drop(&mut self) {
        let next = mem::replace(&mut self.next, Stage::Panicked);
        let has_ended = matches!(next, Stage::Done(_) | Stage::Panicked);
        self.execution.has_ended.store(has_ended, Ordering::Release);
        *lock(&self.execution.stage) = next;
        // The callers that a wake-up reached during the busy stage could not poll the future.
        if has_ended || self.execution.wakers.needs_poll.load(Ordering::SeqCst) {
            self.execution.wakers.wake_by_ref();
        }
    }
}

/// The waiting callers. All are woken, because any one of them may never be polled again.
struct Wakers {
    callers: Mutex<BTreeMap<u64, Waker>>,
    /// Whether the future is new, or has been woken since its last poll began.
    needs_poll: AtomicBool,
}

impl Wake for Wakers {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.needs_poll.store(true, Ordering::SeqCst);
        let wakers = mem::take(&mut *lock(&self.callers));
        for waker in wakers.into_values() {
            waker.wake();
        }
    }
}

/// Ignores poison: a panic under these locks leaves their data unchanged.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
