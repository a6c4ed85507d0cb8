//! A [`Throttle`] that tasks share. One of the waiting calls holds the timer, so it needs no task of its own.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pin_project_lite::pin_project;
use quorate_core::Time;

use super::{Released, Throttle};
use crate::caller::Caller;
use crate::clock::Timer;
use crate::error::{InvalidConfig, Rejected, RejectedBy};
use crate::pipeline::{Ended, Gate, GateKind, Pass, Turn};
use crate::rate_limit::{FairQueueConfig, Quota};
use crate::sync::{Mutex, MutexGuard, hold};
use crate::timeout::Deadline;
use crate::turns::Turns;

/// A throttle: tasks wait for rate-limit permits in a queue that is fair between tenants. It uses start-time
/// fair queueing (Goyal, Vin and Cheng, 1996).
///
/// Await [`admit`](Self::admit), or use [`Stages::throttle`](crate::Stages::throttle) in a pipeline.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
/// use quorate_resilience::clock::ManualClock;
/// use quorate_resilience::rate_limit::{FairQueueConfig, Quota, SharedThrottle};
/// use quorate_resilience::timeout::Deadline;
///
/// let quota = Quota::per_second(100, 10)?;
/// let throttle =
///     Arc::new(SharedThrottle::new(ManualClock::new(), quota, FairQueueConfig::default())?);
/// let tenant = 7;
/// throttle.admit(tenant, 1, Deadline::NEVER).await?;
/// // ... do the work ...
/// # Ok(())
/// # }
/// ```
///
/// # Guarantees
///
/// - Admitted calls obey the quota, as in [`RateLimiter`](crate::rate_limit::RateLimiter).
/// - For two continuously backlogged tenants, the served cost per weight differs by at most the sum of their
///   largest calls' cost per weight. Each tenant's calls keep their order, and an idle tenant earns no credit.
/// - Reaching the limit for one tenant rejects only that tenant. If the table of tenants is full, a new tenant
///   evicts an idle one, and is rejected if none is idle.
/// - A call whose deadline passes in the queue uses neither quota nor its tenant's share.
///
/// There is no background task: one waiter sleeps
/// until the next release or expiry and then hands that role on. The others check once per second, so a
/// future that is no longer polled delays them by at most that long.
///
/// # Cost
///
/// One timer per waiter. Entering, polling and leaving each take a short lock.
#[doc(alias("fair queueing", "WFQ", "SFQ"))]
pub struct SharedThrottle<C> {
    clock: C,
    shared: Mutex<Shared>,
}

struct Shared {
    throttle: Throttle<u32>,
    turns: Turns,
    /// The waiter that holds the release timer, which fires at `armed`.
    driver: Option<u32>,
    armed: Time,
}

/// The result of polling a waiter.
enum Polled {
    Answer(Result<(), Rejected>),
    /// Pending; poll again at this time.
    Until(Time),
}

impl<C: Timer> SharedThrottle<C> {
    /// Creates an empty throttle with its full burst available.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(clock: C, quota: Quota, bounds: FairQueueConfig) -> Result<Self, InvalidConfig> {
        let throttle = Throttle::new(quota, bounds)?;
        let shared = Shared { throttle, turns: Turns::default(), driver: None, armed: Time::MAX };
        Ok(Self { clock, shared: Mutex::new(shared) })
    }

    /// Waits until `tenant` is granted `cost` permits.
    ///
    /// # Errors
    ///
    /// The future fails with [`RejectedBy::TooLate`] at the deadline, or immediately if `cost` exceeds the burst
    /// or the queue is full.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue at no cost. Permits already granted to it are not refunded.
    pub fn admit(self: &Arc<Self>, tenant: u64, cost: u32, deadline: Deadline) -> Admit<C> {
        self.admit_weighted((tenant, 1), cost, deadline)
    }

    /// Like [`admit`](Self::admit), for a `(tenant, weight)` pair.
    ///
    /// # Cancel safety
    ///
    /// See [`admit`](Self::admit).
    pub fn admit_weighted(self: &Arc<Self>, tenant: (u64, u32), cost: u32, deadline: Deadline) -> Admit<C> {
        Admit {
            sleep: None,
            sleep_until: Time::MAX,
            place: Waiter { throttle: self.clone(), at: None },
            tenant,
            cost,
            deadline,
        }
    }

    /// Changes the quota without refilling the burst.
    pub fn change_quota(&self, quota: Quota) {
        let now = self.clock.now();
        let woken = {
            let mut shared = hold(&self.shared);
            shared.throttle.change_quota(now, quota);
            shared.wake_driver()
        };
        if let Some(waker) = woken {
            waker.wake();
        }
    }

    /// Returns the number of queued calls.
    pub fn len(&self) -> usize {
        hold(&self.shared).throttle.len()
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<C> fmt::Debug for SharedThrottle<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SharedThrottle({:?})", hold(&self.shared).throttle)
    }
}

impl Shared {
    fn begin(&mut self, now: Time, tenant: (u64, u32), cost: u32, deadline: Time) -> Result<u32, Rejected> {
        let at = self.turns.next();
        let pushed = self.throttle.put(now, tenant, cost, deadline, at);
        self.turns.begin(pushed.map_err(|(_, rejected)| rejected)?);
        Ok(at)
    }

    /// Admits waiters until one needs waking. Wake it outside the lock, then call again.
    fn release(&mut self, now: Time) -> Option<Waker> {
        loop {
            let woken = match self.throttle.poll(now)? {
                Released::Run(at) => self.turns.set_answer(at, Ok(())),
                Released::TooLate(at) => {
                    self.turns.set_answer(at, Err(Rejected::new(RejectedBy::TooLate, None)))
                }
            };
            if woken.is_some() {
                return woken;
            }
        }
    }

    /// Whether a sleeping waiter holds the release timer.
    fn is_driven(&self) -> bool {
        self.driver.is_some_and(|driver| self.turns.is_asleep(driver))
    }

    /// Returns the waiter to wake, if one must set or advance the release timer.
    fn wake_driver(&mut self) -> Option<Waker> {
        if !self.is_driven() {
            let first = self.throttle.queue.peek().map(|first| *first.item);
            self.driver =
                first.filter(|first| self.turns.is_asleep(*first)).or_else(|| self.turns.any_asleep());
        } else if self.throttle.deadline().is_none_or(|due| due >= self.armed) {
            return None;
        }
        self.turns.take_waker(self.driver?)
    }
}

/// Polling interval for waiters that do not hold the release timer.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl<C> SharedThrottle<C> {
    /// Polls a queue slot. A waiter without a waker cannot take the release timer.
    fn poll_waiter(&self, at: u32, now: Time, waker: Option<Waker>) -> Polled {
        let (polled, woken, old) = {
            let mut shared = self.lock_and_release_due(now);
            let answer = shared.turns.answer(at);
            let old = match (answer, waker) {
                (Some(_), _) => shared.turns.end(at),
                (None, Some(waker)) => shared.turns.replace_waker(at, waker),
                (None, None) => None,
            };
            // An overdue timer holder may no longer be polled.
            let is_driven = shared.driver != Some(at) && shared.is_driven() && now <= shared.armed;
            let is_driver = shared.turns.is_asleep(at) && !is_driven;
            let (until, woken) = if answer.is_none() && is_driver {
                let due = shared.throttle.deadline().unwrap_or(Time::MAX);
                shared.driver = Some(at);
                shared.armed = due;
                (due, None)
            } else {
                (now + POLL_INTERVAL, shared.wake_driver())
            };
            (answer.map_or(Polled::Until(until), Polled::Answer), woken, old)
        };
        drop(old);
        if let Some(waker) = woken {
            waker.wake();
        }
        polled
    }

    /// Releases all due calls and returns the lock guard.
    fn lock_and_release_due(&self, now: Time) -> MutexGuard<'_, Shared> {
        loop {
            let mut shared = hold(&self.shared);
            let Some(waker) = shared.release(now) else { return shared };
            drop(shared);
            waker.wake();
        }
    }

    /// Cancels a waiter.
    fn cancel_waiter(&self, at: u32) {
        let (woken, old) = {
            let mut shared = hold(&self.shared);
            if shared.turns.answer(at).is_none() {
                let entry = shared.turns.entry(at);
                shared.throttle.take_out(entry);
            }
            let old = shared.turns.end(at);
            (shared.wake_driver(), old)
        };
        drop(old);
        if let Some(waker) = woken {
            waker.wake();
        }
    }
}

/// Each call queues under [`Caller::tenant`] with weight and cost 1. The pipeline must use the throttle's
/// clock. A granted permit is not refunded if the call does not start.
impl<C: Timer> Gate for SharedThrottle<C> {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        self.enter_for(now, &Caller::default())
    }

    fn enter_for(&self, now: Time, caller: &Caller) -> Result<Pass, Rejected> {
        match self.line_up(now, caller, Time::MAX)? {
            Turn::Come(pass) => Ok(pass),
            Turn::Waits { ticket, .. } => {
                self.cancel_waiter(ticket as u32);
                Err(Rejected::new(RejectedBy::RateLimited, None))
            }
        }
    }

    fn has_line(&self) -> bool {
        true
    }

    fn line_up(&self, now: Time, caller: &Caller, deadline: Time) -> Result<Turn, Rejected> {
        let at = hold(&self.shared).begin(now, (caller.tenant, 1), 1, deadline)?;
        turn(at, self.poll_waiter(at, now, None))
    }

    fn look(&self, ticket: u64, now: Time, context: &mut Context<'_>) -> Result<Turn, Rejected> {
        // The ticket was widened from this type, so the cast is lossless.
        let at = ticket as u32;
        turn(at, self.poll_waiter(at, now, Some(context.waker().clone())))
    }

    fn step_out(&self, ticket: u64, _now: Time) {
        self.cancel_waiter(ticket as u32);
    }

    fn leave(&self, _ticket: u64, _began: Time, _now: Time, _ended: Ended) {}

    fn kind(&self) -> GateKind {
        GateKind::Limiter
    }
}

fn turn(at: u32, polled: Polled) -> Result<Turn, Rejected> {
    match polled {
        Polled::Answer(answer) => answer.map(|()| Turn::Come(Pass::default())),
        Polled::Until(look_at) => Ok(Turn::Waits { ticket: at.into(), look_at }),
    }
}

pin_project! {
    /// The future returned by [`SharedThrottle::admit`].
    ///
    /// # Cancel safety
    ///
    /// See [`SharedThrottle::admit`].
    #[must_use = "a future does nothing unless it is awaited"]
    pub struct Admit<C: Timer> {
        #[pin]
        sleep: Option<C::Sleep>,
        sleep_until: Time,
        place: Waiter<C>,
        tenant: (u64, u32),
        cost: u32,
        deadline: Deadline,
    }
}

/// A place in the queue, which is left when this is dropped.
struct Waiter<C> {
    throttle: Arc<SharedThrottle<C>>,
    at: Option<u32>,
}

impl<C: Timer> Future for Admit<C> {
    type Output = Result<(), Rejected>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        let throttle = &this.place.throttle;
        loop {
            let now = throttle.clock.now();
            let at = match this.place.at {
                Some(at) => at,
                None => {
                    let deadline = this.deadline.time();
                    let begun = hold(&throttle.shared).begin(now, *this.tenant, *this.cost, deadline);
                    match begun {
                        Ok(at) => *this.place.at.insert(at),
                        Err(rejected) => return Poll::Ready(Err(rejected)),
                    }
                }
            };
            // Clone and drop wakers outside the lock, because they run user code.
            let until = match throttle.poll_waiter(at, now, Some(cx.waker().clone())) {
                Polled::Answer(answer) => {
                    this.place.at = None;
                    return Poll::Ready(answer);
                }
                Polled::Until(until) => until,
            };
            if this.sleep.is_none() || *this.sleep_until != until {
                this.sleep.set(Some(throttle.clock.sleep(until.since(now))));
                *this.sleep_until = until;
            }
            match this.sleep.as_mut().as_pin_mut().map(|sleep| sleep.poll(cx)) {
                Some(Poll::Pending) => return Poll::Pending,
                Some(Poll::Ready(())) | None => this.sleep.set(None),
            }
        }
    }
}

impl<C> Drop for Waiter<C> {
    fn drop(&mut self) {
        if let Some(at) = self.at {
            self.throttle.cancel_waiter(at);
        }
    }
}
