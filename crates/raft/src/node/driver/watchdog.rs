//! Keeps a multi-threaded runtime responsive while the state machine blocks one of its workers.
//!
//! Tokio wakes a second worker only if several tasks are runnable. So the worker that runs `apply` may be the
//! only one awake, and then none polls timers and sockets. Waking another before each batch would cost a
//! system call. Instead, one thread for the whole process wakes one when it finds the state machine busy.
//!
//! That needs a free worker, so the state machines of a process never occupy all the workers of a runtime.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Watches one state machine. It does nothing on a single-threaded runtime.
pub(super) struct Watchdog(Option<Arc<Watched>>);

struct Watched {
    is_busy: AtomicBool,
    is_queued: AtomicBool,
    runtime: Handle,
    workers: usize,
    wake_engine: Box<dyn Fn() + Send + Sync>,
}

/// A worker's share of [`RESERVED`], given back on drop.
pub(super) struct Reservation(Option<&'static AtomicUsize>);

impl Reservation {
    /// For a worker that is used whether or not another is free.
    pub(super) fn uncounted() -> Self {
        Self(None)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(reserved) = self.0 {
            reserved.fetch_sub(1, Relaxed);
        }
    }
}

/// The workers that run application code, in all runtimes. One count is enough: it is at least each runtime's
/// own, and the work of another runtime only sends a batch to the blocking pool. The count protects no other
/// memory.
static RESERVED: AtomicUsize = AtomicUsize::new(0);

impl Watchdog {
    pub(super) fn new(wake_engine: impl Fn() + Send + Sync + 'static) -> Self {
        let runtime = Handle::current();
        if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Self(None);
        }
        let workers = runtime.metrics().num_workers();
        Self(Some(Arc::new(Watched {
            is_busy: false.into(),
            is_queued: false.into(),
            runtime,
            workers,
            wake_engine: Box::new(wake_engine),
        })))
    }

    /// Reserves this worker for application code, unless that could leave the runtime without a free one. A
    /// runtime with one worker has none to spare, and is not protected.
    pub(super) fn reserve(&self) -> Option<Reservation> {
        let Some(watched) = self.0.as_ref().filter(|watched| watched.workers > 1) else {
            return Some(Reservation::uncounted());
        };
        let add = |others: usize| Some(others + 1).filter(|count| *count < watched.workers);
        for _ in 0..RESERVE_ATTEMPTS {
            if RESERVED.fetch_update(Relaxed, Relaxed, add).is_ok() {
                return Some(Reservation(Some(&RESERVED)));
            }
            std::hint::spin_loop();
        }
        None
    }

    /// Runs application code that may block.
    pub(super) fn run<R>(&self, work: impl FnOnce() -> R) -> R {
        let Some(watched) = &self.0 else { return work() };
        watched.is_busy.store(true, SeqCst);
        watched.enqueue();
        let result = work();
        watched.is_busy.store(false, SeqCst);
        result
    }

    /// Lets other workers steal the task that this one woke last. Tokio reserves it for this worker, until a
    /// newer task takes its place in the LIFO slot.
    pub(super) fn release_woken_task(&self) {
        if let Some(watched) = &self.0 {
            watched.runtime.spawn(async {});
        }
    }
}

impl Watched {
    fn enqueue(self: &Arc<Self>) {
        if self.is_queued.swap(true, SeqCst) {
            return;
        }
        let mut queue = queue();
        queue.watched.push(Arc::downgrade(self));
        if !queue.has_thread {
            let thread = std::thread::Builder::new().name("raft-watchdog".to_owned()).spawn(watch);
            queue.has_thread = thread
                .inspect_err(
                    |error| tracing::warn!(%error, "no watchdog thread; a slow apply may cause an election"),
                )
                .is_ok();
        }
    }

    fn check(self: &Arc<Self>) {
        self.is_queued.store(false, SeqCst);
        if self.is_busy.load(SeqCst) {
            // The engine may have yielded on the blocked worker, which alone would resume it.
            (self.wake_engine)();
            // A task from outside the runtime wakes a worker, which then polls the timers and sockets.
            self.runtime.spawn(async {});
            self.enqueue();
        }
    }
}

/// The state machines that have run since the last check, once each.
struct Queue {
    watched: Vec<Weak<Watched>>,
    has_thread: bool,
}

fn queue() -> MutexGuard<'static, Queue> {
    static QUEUE: Mutex<Queue> = Mutex::new(Queue { watched: Vec::new(), has_thread: false });
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

#[expect(clippy::disallowed_methods, reason = "Tokio's timers do not fire while no worker polls them")]
fn watch() {
    let mut idle_checks = 0;
    loop {
        std::thread::sleep(CHECK_INTERVAL);
        let mut queue = queue();
        let due = std::mem::take(&mut queue.watched);
        idle_checks = if due.is_empty() { idle_checks + 1 } else { 0 };
        if idle_checks == IDLE_CHECKS_MAX {
            queue.has_thread = false;
            return;
        }
        drop(queue);
        for watched in due.iter().filter_map(Weak::upgrade) {
            watched.check();
        }
    }
}

/// These take a few microseconds, which is longer than most batches and shorter than a trip to the blocking
/// pool.
const RESERVE_ATTEMPTS: u32 = 256;
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The thread ends after this many checks without work.
const IDLE_CHECKS_MAX: u32 = 100;
