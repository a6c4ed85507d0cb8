//! Seeded replacements for the operating system's randomness and wall clock, on the thread of a simulation.
//!
//! `quorate_sim::driver` enters a simulation for each run. Code that asks here first then replays from a seed without
//! any special configuration.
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
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, SystemTime};

use quorate_core::Rng;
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
    waiters: Arc<Waiters>,
}

/// Wakes tasks in the order in which they began to wait.
#[derive(Debug, Default)]
struct Waiters(Mutex<Vec<Waker>>);

thread_local! {
    static CURRENT: RefCell<Option<Simulation>> = const { RefCell::new(None) };
}

/// Enters a simulation. Call it inside a single-threaded runtime whose clock is paused.
pub fn enter(seed: u64) -> Entered {
    let simulation = Simulation { rng: Rng::from_seed(seed), began: Instant::now(), waiters: Arc::default() };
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

/// The simulated wall clock, or `None` outside a simulation. It starts at 2030-01-01 00:00 UTC and follows Tokio's clock.
pub fn wall_clock() -> Option<SystemTime> {
    with(|simulation| SystemTime::UNIX_EPOCH + START + simulation.began.elapsed())
}

/// Awaits `future`. In a simulation, the tasks that wait through this function wake in a repeatable order.
///
/// Use it around a wait on a `tokio::sync::watch` channel, which wakes its receivers in a random order.
pub async fn in_order<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|cx| {
        let Some(waiters) = with(|simulation| Arc::clone(&simulation.waiters)) else {
            return future.as_mut().poll(cx);
        };
        waiters.add(cx.waker());
        future.as_mut().poll(&mut Context::from_waker(&waiters.into()))
    })
    .await
}

impl Drop for Entered {
    fn drop(&mut self) {
        drop(CURRENT.replace(self.outer.take()));
    }
}

impl Waiters {
    fn add(&self, waker: &Waker) {
        let mut wakers = self.lock();
        if !wakers.iter().any(|known| known.will_wake(waker)) {
            wakers.push(waker.clone());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Waker>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Waiters {
    fn wake(self: Arc<Self>) {
        let wakers = std::mem::take(&mut *self.lock());
        wakers.into_iter().for_each(Waker::wake);
    }
}

fn with<R>(work: impl FnOnce(&mut Simulation) -> R) -> Option<R> {
    CURRENT.try_with(|current| current.borrow_mut().as_mut().map(work)).ok().flatten()
}

const START: Duration = Duration::from_secs(1_893_456_000);
