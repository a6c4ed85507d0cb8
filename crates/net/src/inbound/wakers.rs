//! Tells a connection's task which of the calls that it polls can make progress.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};

/// Hands out one waker for each call, and collects their wake-ups.
#[derive(Default)]
pub(super) struct Wakers {
    woken: Arc<Mutex<Woken>>,
    /// The wakers of calls that have ended. A late wake-up of such a call only polls the next one too early.
    spare: Vec<CallWaker>,
}

#[derive(Default)]
struct Woken {
    calls: Vec<Arc<Signal>>,
    /// The connection's task, while `calls` is empty.
    task: Option<Waker>,
}

pub(super) struct CallWaker {
    signal: Arc<Signal>,
    pub(super) waker: Waker,
}

pub(super) struct Signal {
    request: AtomicU32,
    /// Whether it is in the list, which therefore has at most one item for each waker.
    is_listed: AtomicBool,
    /// It is weak, because the list holds signals.
    woken: std::sync::Weak<Mutex<Woken>>,
}

impl Wakers {
    pub(super) fn take(&mut self, request: u32) -> CallWaker {
        let waker = self.spare.pop().unwrap_or_else(|| {
            let woken = Arc::downgrade(&self.woken);
            let signal =
                Arc::new(Signal { request: AtomicU32::new(request), is_listed: false.into(), woken });
            CallWaker { waker: Arc::clone(&signal).into(), signal }
        });
        // Only the connection's task reads or writes the request.
        waker.signal.request.store(request, Ordering::Relaxed);
        waker
    }

    pub(super) fn give_back(&mut self, waker: CallWaker) {
        if self.spare.len() < SPARE_MAX {
            self.spare.push(waker);
        }
    }

    /// Moves the woken calls to `calls`, which must be empty. The next wake-up after this call wakes the task
    /// of `cx`.
    pub(super) fn collect(&self, cx: &Context<'_>, calls: &mut Vec<Arc<Signal>>) {
        debug_assert!(calls.is_empty());
        let mut woken = lock(&self.woken);
        std::mem::swap(&mut woken.calls, calls);
        match &mut woken.task {
            Some(task) => task.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
    }
}

impl Signal {
    /// Returns the request to poll. Call it before polling, so that no wake-up during the poll is lost.
    pub(super) fn acknowledge(&self) -> u32 {
        // Acquires what a waker wrote before it found the signal already listed.
        self.is_listed.swap(false, Ordering::AcqRel);
        self.request.load(Ordering::Relaxed)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        if self.is_listed.swap(true, Ordering::AcqRel) {
            return;
        }
        let Some(woken) = self.woken.upgrade() else { return };
        let mut woken = lock(&woken);
        woken.calls.push(self);
        let task = woken.task.take();
        drop(woken);
        if let Some(task) = task {
            task.wake();
        }
    }
}

fn lock(woken: &Mutex<Woken>) -> MutexGuard<'_, Woken> {
    woken.lock().unwrap_or_else(PoisonError::into_inner)
}

const SPARE_MAX: usize = 256;
