//! Seeded replacements for the operating system's randomness and wall clock, on the thread of a simulation.
//!
//! `quorate_sim::driver` enters a simulation for each run. Code that asks here first then replays from a seed
//! without any special configuration.
//!
//! ```
//! use quorate_driver::simulation;
//!
//! # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
//! assert_eq!(simulation::random(), None);
//! let first = { let _entered = simulation::enter(7); simulation::random() };
//! let again = { let _entered = simulation::enter(7); simulation::random() };
//! assert!(first.is_some() && first == again);
//! # }); Ok::<(), std::io::Error>(())
//! ```

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, SystemTime};

use quorate_core::Rng;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// Keeps the current thread in a simulation until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it ends the simulation"]
pub struct Entered {
    outer: Option<Simulation>,
    thread_bound: PhantomData<*const ()>,
}

#[derive(Debug)]
struct Simulation {
    rng: Rng,
    began: Instant,
    waits: u64,
    woken: Woken,
    stall: Option<DiskStall>,
}

/// Stalls the storage of simulated drivers. A blocked thread would keep the run from replaying. Clones share
/// the switch.
#[derive(Clone, Debug, Default)]
pub struct DiskStall(Arc<DiskFaults>);

#[derive(Debug, Default)]
struct DiskFaults {
    is_stalled: AtomicBool,
    snapshot_load_micros: AtomicU64,
}

impl DiskStall {
    /// Awaits `start`. In a simulation, the drivers that it starts follow this switch, unless their storage
    /// runs on a thread.
    pub async fn scope<F: Future>(&self, start: F) -> F::Output {
        let mut start = pin!(start);
        poll_fn(|cx| {
            let outer = with(|simulation| simulation.stall.replace(self.clone())).flatten();
            let poll = start.as_mut().poll(cx);
            with(|simulation| simulation.stall = outer);
            poll
        })
        .await
    }

    /// While it is on, the drivers hold their storage jobs. Each runs them in its first turn afterwards.
    pub fn set(&self, is_stalled: bool) {
        self.0.is_stalled.store(is_stalled, Ordering::Relaxed);
    }

    /// Has each load of a snapshot take this long, as a large one does.
    pub fn set_snapshot_load_time(&self, time: Duration) {
        self.0.snapshot_load_micros.store(time.as_micros() as u64, Ordering::Relaxed);
    }

    /// For `quorate-raft`, whose driver loads the snapshots.
    #[doc(hidden)]
    pub fn snapshot_load_time(&self) -> Duration {
        Duration::from_micros(self.0.snapshot_load_micros.load(Ordering::Relaxed))
    }

    pub(crate) fn is_on(&self) -> bool {
        self.0.is_stalled.load(Ordering::Relaxed)
    }

    /// The switch of the enclosing [`scope`](Self::scope), for a server that starts further drivers later.
    #[doc(hidden)]
    pub fn current() -> Option<Self> {
        with(|simulation| simulation.stall.clone()).flatten()
    }
}

/// The waits that have just been woken, by their numbers.
type Woken = Arc<Mutex<BTreeMap<u64, Waker>>>;

/// Defers a wake-up to a new task, by which time the channel has woken its other receivers too.
struct Waiter {
    number: u64,
    task: Waker,
    woken: Woken,
    runtime: Handle,
}

/// Wakes the waits in order when it is dropped, so also if its runtime has stopped.
struct Batch(Woken);

thread_local! {
    static CURRENT: RefCell<Option<Simulation>> = const { RefCell::new(None) };
}

/// Enters a simulation. Call it inside a single-threaded runtime whose clock is paused.
pub fn enter(seed: u64) -> Entered {
    let simulation = Simulation {
        rng: Rng::from_seed(seed),
        began: Instant::now(),
        waits: 0,
        woken: Arc::default(),
        stall: None,
    };
    Entered { outer: CURRENT.replace(Some(simulation)), thread_bound: PhantomData }
}

/// Whether this thread is in a simulation. Work for other threads should then run on this one.
pub fn is_active() -> bool {
    with(|_| ()).is_some()
}

/// The next 64 seeded bits, or `None` outside a simulation.
pub fn random() -> Option<u64> {
    with(|simulation| simulation.rng.next_u64())
}

/// The simulated wall clock, or `None` outside a simulation. It starts at 2030-01-01 00:00 UTC and follows
/// Tokio's clock.
pub fn wall_clock() -> Option<SystemTime> {
    with(|simulation| SystemTime::UNIX_EPOCH + START + simulation.began.elapsed())
}

/// Awaits `future`. In a simulation, the tasks that wait through this function wake in a repeatable order.
///
/// Use it around a wait on a `tokio::sync::watch` channel, which wakes its receivers in a random order.
pub async fn in_order<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|cx| {
        let waiter = with(|simulation| {
            simulation.waits += 1;
            let number = simulation.waits;
            let woken = Arc::clone(&simulation.woken);
            Some(Arc::new(Waiter {
                number,
                task: cx.waker().clone(),
                woken,
                runtime: Handle::try_current().ok()?,
            }))
        });
        match waiter.flatten() {
            Some(waiter) => future.as_mut().poll(&mut Context::from_waker(&waiter.into())),
            None => future.as_mut().poll(cx),
        }
    })
    .await
}

impl Drop for Entered {
    fn drop(&mut self) {
        drop(CURRENT.replace(self.outer.take()));
    }
}

impl Wake for Waiter {
    fn wake(self: Arc<Self>) {
        let mut woken = self.woken.lock().unwrap_or_else(PoisonError::into_inner);
        let batch = woken.is_empty().then(|| Batch(Arc::clone(&self.woken)));
        woken.insert(self.number, self.task.clone());
        drop(woken);
        if let Some(batch) = batch {
            self.runtime.spawn(async { drop(batch) });
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        let woken = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        woken.into_values().for_each(Waker::wake);
    }
}

fn with<R>(work: impl FnOnce(&mut Simulation) -> R) -> Option<R> {
    CURRENT.try_with(|current| current.borrow_mut().as_mut().map(work)).ok().flatten()
}

const START: Duration = Duration::from_secs(1_893_456_000);
