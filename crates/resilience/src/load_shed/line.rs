//! The load-shedding queue as a pipeline stage.

use std::fmt;
use std::task::{Context, Waker};
use std::time::Duration;

use quorate_core::Time;

use super::{Popped, ShedQueue, ShedQueueConfig};
use crate::caller::Caller;
use crate::error::{InvalidConfig, Rejected, RejectedBy, check_rules};
use crate::pipeline::{Ended, Gate, Pass, Turn};
use crate::quantile::Quantile;
use crate::rate::Rate;
use crate::sync::{Mutex, hold};
use crate::turns::Turns;

/// Load shedding for a server: a concurrency limit with a [`ShedQueue`] as its wait queue, for
/// [`Stages::shedding`](crate::Stages::shedding).
///
/// Calls queue by [`Caller::priority`] and get a rejection if they are shed. The expected service time is the
/// median latency of successes over the last 30 to 60 s. To detect recovery while idle, it uses the last
/// call's latency if that is lower, and admits a trial call after one median of idle time.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
/// use std::time::Duration;
/// use quorate_resilience::clock::ManualClock;
/// use quorate_resilience::load_shed::{LoadShedder, ShedQueueConfig};
/// use quorate_resilience::{Pipeline, Stages};
///
/// let workers = Arc::new(LoadShedder::new(10, ShedQueueConfig::default())?);
/// let stages = Stages::new().timeout(Duration::from_secs(1)).shedding(workers);
/// let server = Pipeline::new("server", ManualClock::new(), stages)?;
/// let answer = server.call(|_| async { Ok::<_, std::io::Error>("done") }).await?;
/// # assert_eq!(answer, "done");
/// # Ok(())
/// # }
/// ```
///
/// # Cost
///
/// 16 KiB plus the queue. Entering, polling and leaving each take a short lock.
#[doc(alias("load shedding", "load_shedding", "LoadShed"))]
pub struct LoadShedder {
    shared: Mutex<Shared>,
    service_time: Quantile,
}

struct Shared {
    queue: ShedQueue<u32>,
    /// The median latency; `last_took` is the latest.
    service_time: Duration,
    last_took: Duration,
    /// When the last call ended.
    ended: Time,
    turns: Turns,
    running: u32,
    at_once: u32,
}

impl LoadShedder {
    /// Creates a stage that runs up to `at_once` calls concurrently, at least 1.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(at_once: u32, config: ShedQueueConfig) -> Result<Self, InvalidConfig> {
        check_rules([("at_once", &at_once, "at least 1", at_once > 0)])?;
        let queue = ShedQueue::new(config)?;
        let service_time = Quantile::new(Rate::percent(50), Duration::from_secs(30))?;
        let shared = Shared {
            queue,
            service_time: Duration::ZERO,
            last_took: Duration::ZERO,
            ended: Time::ZERO,
            turns: Turns::default(),
            running: 0,
            at_once,
        };
        Ok(Self { shared: Mutex::new(shared), service_time })
    }

    /// Sets the concurrency limit, at least 1. Running calls are not cancelled.
    pub fn resize(&self, now: Time, at_once: u32) {
        self.change(now, |shared| shared.at_once = at_once.max(1));
    }

    /// Returns the number of calls in flight.
    pub fn running(&self) -> u32 {
        hold(&self.shared).running
    }

    /// Returns the number of queued calls.
    pub fn queued(&self) -> usize {
        hold(&self.shared).queue.len()
    }

    /// Returns whether the queue is overloaded and serving in LIFO order.
    pub fn is_overloaded(&self) -> bool {
        hold(&self.shared).queue.is_overloaded()
    }

    /// Applies a change, then admits waiters.
    fn change<R>(&self, now: Time, change: impl FnOnce(&mut Shared) -> R) -> R {
        let service_time = self.service_time.get(now).unwrap_or_default();
        let (result, mut woken) = {
            let mut shared = hold(&self.shared);
            shared.service_time = service_time;
            shared.update_service_time(now);
            let result = change(&mut shared);
            (result, shared.serve(now))
        };
        while let Some(waker) = woken {
            waker.wake();
            woken = hold(&self.shared).serve(now);
        }
        result
    }

    /// Polls a queue slot. A final result frees the slot.
    fn poll_waiter(&self, at: u32, now: Time, waker: Option<Waker>) -> Result<Turn, Rejected> {
        let (answer, old) = {
            let mut shared = hold(&self.shared);
            let entry = shared.turns.entry(at);
            match shared.turns.answer(at) {
                Some(answer) => (answer.map(|()| Turn::Come(Pass::default())), shared.turns.end(at)),
                // The queue is popped only when capacity frees up, so waiters check their own expiry.
                None if shared.queue.is_too_late(now, entry) => {
                    shared.queue.take_out(entry);
                    (Err(Rejected::new(RejectedBy::TooLate, None)), shared.turns.end(at))
                }
                None => {
                    let turn = Turn::Waits { ticket: at.into(), look_at: shared.queue.late_at(entry) };
                    (Ok(turn), waker.and_then(|waker| shared.turns.replace_waker(at, waker)))
                }
            }
        };
        drop(old);
        answer
    }
}

impl Shared {
    /// Sets the expected service time. It is lowered while idle, because only a new call can show recovery.
    fn update_service_time(&mut self, now: Time) {
        self.queue.set_service_time(if self.running > 0 {
            self.service_time
        } else if now.since(self.ended) < self.service_time {
            self.service_time.min(self.last_took)
        } else {
            Duration::ZERO
        });
    }

    /// Admits waiters until one needs waking. Wake it outside the lock, then call again.
    fn serve(&mut self, now: Time) -> Option<Waker> {
        loop {
            self.update_service_time(now);
            if self.running >= self.at_once {
                return None;
            }
            let woken = match self.queue.pop(now)? {
                Popped::Run(at) => {
                    self.running += 1;
                    self.turns.set_answer(at, Ok(()))
                }
                Popped::Shed(at, why) => self.turns.set_answer(at, Err(why)),
            };
            if woken.is_some() {
                return woken;
            }
        }
    }
}

impl Gate for LoadShedder {
    fn enter(&self, now: Time) -> Result<Pass, Rejected> {
        self.enter_for(now, &Caller::default())
    }

    fn enter_for(&self, now: Time, _caller: &Caller) -> Result<Pass, Rejected> {
        let is_free = self.change(now, |shared| {
            let is_free = shared.running < shared.at_once && shared.queue.is_empty();
            shared.running += u32::from(is_free);
            is_free
        });
        if is_free { Ok(Pass::default()) } else { Err(Rejected::new(RejectedBy::QueueFull, None)) }
    }

    fn has_line(&self) -> bool {
        true
    }

    fn line_up(&self, now: Time, caller: &Caller, deadline: Time) -> Result<Turn, Rejected> {
        let pushed = self.change(now, |shared| {
            let at = shared.turns.next();
            let (entry, evicted) = shared.queue.put(now, at, caller.priority, deadline)?;
            shared.turns.begin(entry);
            Ok((at, evicted.and_then(|(other, why)| shared.turns.set_answer(other, Err(why)))))
        });
        let (at, evicted) = pushed.map_err(|(_, rejected): (u32, Rejected)| rejected)?;
        if let Some(waker) = evicted {
            waker.wake();
        }
        self.poll_waiter(at, now, None)
    }

    fn look(&self, ticket: u64, now: Time, context: &mut Context<'_>) -> Result<Turn, Rejected> {
        // Clone and drop wakers outside the lock, because they run user code.
        self.poll_waiter(ticket as u32, now, Some(context.waker().clone()))
    }

    fn step_out(&self, ticket: u64, now: Time) {
        let at = ticket as u32;
        let old = self.change(now, |shared| {
            match shared.turns.answer(at) {
                None => drop(shared.queue.take_out(shared.turns.entry(at))),
                Some(answer) => shared.running -= u32::from(answer.is_ok()),
            }
            shared.turns.end(at)
        });
        drop(old);
    }

    fn leave(&self, _ticket: u64, began: Time, now: Time, ended: Ended) {
        let took = (ended == Ended::Success).then(|| now.since(began));
        took.inspect(|took| self.service_time.record(now, *took));
        self.change(now, |shared| {
            shared.running -= 1;
            shared.ended = now;
            shared.last_took = took.unwrap_or(shared.last_took);
        });
    }

    fn keep(&self, _ticket: u64, began: Time, now: Time, ended: Ended) -> bool {
        // Deadlines end at the response head, so the service time must too.
        if ended == Ended::Success {
            let took = now.since(began);
            self.service_time.record(now, took);
            self.change(now, |shared| shared.last_took = took);
        }
        true
    }

    fn measures_time(&self) -> bool {
        true
    }
}

impl fmt::Debug for LoadShedder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shared = hold(&self.shared);
        write!(f, "LoadShedder({} of {}, {:?})", shared.running, shared.at_once, shared.queue)
    }
}
