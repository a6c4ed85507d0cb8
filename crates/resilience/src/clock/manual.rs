//! A clock and timer that a test advances by hand.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_core::Time;

use super::{Clock, Timer};

/// A mock clock for deterministic tests. It moves only on [`advance`](Self::advance) or [`set`](Self::set).
/// Clones share the same time.
///
/// ```
/// use std::time::Duration;
/// use quorate_resilience::circuit_breaker::{Breaker, BreakerConfig, BreakerState};
/// use quorate_resilience::clock::{Clock, ManualClock};
///
/// let clock = ManualClock::new();
/// let breaker = Breaker::new(BreakerConfig::default()).expect("valid config");
/// for _ in 0..20 {
///     breaker.acquire(clock.now()).expect("it is closed").failure(clock.now());
/// }
/// assert_eq!(breaker.state(clock.now()), BreakerState::Open);
/// clock.advance(Duration::from_secs(60));
/// assert!(breaker.would_admit(clock.now()), "the open period has ended");
/// ```
#[doc(alias("mock clock", "FakeClock"))]
#[derive(Clone, Default)]
pub struct ManualClock {
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
struct Shared {
    now: Time,
    next_id: u64,
    sleepers: Vec<Sleeper>,
}

struct Sleeper {
    id: u64,
    until: Time,
    waker: Waker,
}

impl ManualClock {
    /// Creates a clock at time zero.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a clock at `now`.
    pub fn at(now: Time) -> Self {
        let clock = Self::new();
        clock.set(now);
        clock
    }

    /// Advances the clock and wakes the timers that are due.
    pub fn advance(&self, by: Duration) {
        let now = self.now() + by;
        self.set(now);
    }

    /// Sets the clock, forwards or backwards, and wakes the timers that are due.
    pub fn set(&self, now: Time) {
        let mut due = Vec::new();
        let mut shared = self.lock();
        shared.now = now;
        let mut at = 0;
        while at < shared.sleepers.len() {
            if shared.sleepers[at].until <= now {
                due.push(shared.sleepers.swap_remove(at));
            } else {
                at += 1;
            }
        }
        drop(shared);
        // Wake in deadline order, outside the lock because wakers run user code.
        due.sort_by_key(|sleeper| (sleeper.until, sleeper.id));
        for sleeper in due {
            sleeper.waker.wake();
        }
    }

    /// Returns when the earliest pending timer is due.
    pub fn next_due(&self) -> Option<Time> {
        self.lock().sleepers.iter().map(|sleeper| sleeper.until).min()
    }

    /// Returns the number of pending timers that have been polled.
    pub fn sleepers(&self) -> usize {
        self.lock().sleepers.len()
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        // Nothing that is done under the lock can panic half-way.
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Time {
        self.lock().now
    }
}

impl Timer for ManualClock {
    type Sleep = ManualSleep;

    fn sleep(&self, duration: Duration) -> ManualSleep {
        let mut shared = self.lock();
        shared.next_id += 1;
        ManualSleep { id: shared.next_id, until: shared.now + duration, clock: self.clone() }
    }
}

impl fmt::Debug for ManualClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ManualClock({})", self.now())
    }
}

/// The sleep future of a [`ManualClock`].
#[derive(Debug)]
#[must_use = "it waits only while it is polled"]
pub struct ManualSleep {
    clock: ManualClock,
    until: Time,
    id: u64,
}

impl Future for ManualSleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // Clone and drop wakers outside the lock, because they run user code.
        let waker = cx.waker().clone();
        let mut shared = self.clock.lock();
        if shared.now >= self.until {
            drop(shared);
            return Poll::Ready(());
        }
        let sleeper = Sleeper { id: self.id, until: self.until, waker };
        let replaced = match shared.sleepers.iter_mut().find(|sleeper| sleeper.id == self.id) {
            Some(registered) => Some(std::mem::replace(registered, sleeper)),
            None => {
                shared.sleepers.push(sleeper);
                None
            }
        };
        drop(shared);
        drop(replaced);
        Poll::Pending
    }
}

impl Drop for ManualSleep {
    fn drop(&mut self) {
        let mut shared = self.clock.lock();
        let at = shared.sleepers.iter().position(|sleeper| sleeper.id == self.id);
        let removed = at.map(|at| shared.sleepers.swap_remove(at));
        drop(shared);
        drop(removed);
    }
}
