//! Load shedding, which drops the least useful calls when a server is overloaded.
//!
//! [`LoadShedder`] is the thread-safe pipeline stage, and [`ShedQueue`] is its sans-IO queue. [`Codel`]
//! detects persistent queueing delay. [`Dagor`] sheds by priority and has no queue of its own.
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//! use quorate_resilience::load_shed::{Popped, ShedQueue, ShedQueueConfig};
//! use quorate_resilience::{Priority, Time};
//!
//! let mut queue = ShedQueue::new(ShedQueueConfig::default()).expect("valid config");
//! queue.set_service_time(Duration::from_millis(10));
//! let (now, deadline) = (Time::from_millis(0), Time::from_millis(100));
//! assert!(queue.push(now, "call", Priority::Critical, deadline).is_ok());
//! match queue.pop(Time::from_millis(95)) {
//!     Some(Popped::Shed(call, why)) => println!("{call}: {why}"), // it would end at 105 ms
//!     other => panic!("{other:?}"),
//! }
//! ```

mod codel;
mod dagor;
mod line;

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

pub use self::codel::{Codel, CodelConfig};
pub use self::dagor::{Dagor, DagorConfig};
#[doc(alias("load shedding"))]
pub use self::line::LoadShedder;
use crate::caller::Priority;
use crate::error::{InvalidConfig, Rejected, RejectedBy, check_rules};
use crate::lists::{List, Lists};

/// A load-shedding priority queue with deadlines, CoDel and adaptive LIFO ("Fail at Scale", Maurer, 2015).
///
/// It serves the highest priority first and sheds calls that cannot meet their deadline. Within a priority it
/// is normally FIFO. While [`Codel`] detects persistent delay, it switches to LIFO, because the newest caller
/// is the most likely to be still waiting. It then also sheds the oldest lowest-priority calls at CoDel's
/// drop rate.
///
/// See the [module documentation](self#example) for an example.
///
/// # Guarantees
///
/// - It holds at most [`ShedQueueConfig::capacity`] calls. When full, a new call evicts the oldest
///   lowest-priority call if it outranks it, and is rejected otherwise.
/// - Each item is returned once, either to run or with the reason it was shed.
/// - A clock step back expires nothing.
///
/// # Cost
///
/// Push and pop are O(1). There is no internal locking; [`LoadShedder`] is the thread-safe pipeline stage.
#[doc(alias("load shedding", "load_shedding", "adaptive LIFO"))]
pub struct ShedQueue<T> {
    config: ShedQueueConfig,
    /// By priority.
    levels: [List; Priority::ALL.len()],
    entries: Lists<Entry<T>>,
    len: usize,
    codel: Codel,
    service_time: Duration,
}

struct Entry<T> {
    item: T,
    level: usize,
    enqueued_at: Time,
    deadline: Time,
}

/// Configuration for [`ShedQueue`] and [`LoadShedder`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShedQueueConfig {
    /// Maximum queued calls, 1 to 10,000,000. Default: 1,024.
    pub capacity: usize,
    /// Overload detection settings.
    pub codel: CodelConfig,
    /// Maximum time in the queue, above zero. If clients send no deadline, set it to their timeout. Default:
    /// 1 s.
    pub sojourn_max: Duration,
}

impl Default for ShedQueueConfig {
    fn default() -> Self {
        Self { capacity: 1_024, codel: CodelConfig::default(), sojourn_max: Duration::from_secs(1) }
    }
}

impl ShedQueueConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        self.codel.check()?;
        check_rules([
            ("capacity", &self.capacity, "1 to 10,000,000", (1..=10_000_000).contains(&self.capacity)),
            ("sojourn_max", &self.sojourn_max, "above zero", !self.sojourn_max.is_zero()),
        ])
    }
}

/// An item returned by [`ShedQueue::pop`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Popped<T> {
    /// Run the call now.
    Run(T),
    /// The call was shed. Return the rejection to its caller.
    Shed(T, Rejected),
}

/// A rejected item and the reason.
type Refused<T> = (T, Rejected);

impl<T> ShedQueue<T> {
    /// Creates an empty queue.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: ShedQueueConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self {
            codel: Codel::new(config.codel)?,
            config,
            levels: [List::EMPTY; Priority::ALL.len()],
            entries: Lists::new(),
            len: 0,
            service_time: Duration::ZERO,
        })
    }

    /// Sets the expected service time, used to shed calls that cannot meet their deadline. It starts at zero.
    ///
    /// A high [`Quantile`](crate::Quantile) starts fewer calls that finish late; the median sheds fewer that
    /// would have finished in time.
    pub fn set_service_time(&mut self, service_time: Duration) {
        self.service_time = service_time;
    }

    /// Enqueues a call. Returns the call it evicted, if any, which you must reject.
    ///
    /// # Errors
    ///
    /// Returns the item with [`RejectedBy::TooLate`] if it already cannot meet its deadline, or with
    /// [`RejectedBy::QueueFull`].
    pub fn push(
        &mut self,
        now: Time,
        item: T,
        priority: Priority,
        deadline: Time,
    ) -> Result<Option<(T, Rejected)>, (T, Rejected)> {
        self.put(now, item, priority, deadline).map(|(_, evicted)| evicted)
    }

    /// Enqueues an item and returns a handle for [`take_out`](Self::take_out).
    fn put(
        &mut self,
        now: Time,
        item: T,
        priority: Priority,
        deadline: Time,
    ) -> Result<(u32, Option<Refused<T>>), Refused<T>> {
        if now + self.service_time > deadline {
            return Err((item, Rejected::new(RejectedBy::TooLate, None)));
        }
        let mut evicted = None;
        if self.len >= self.config.capacity {
            let lower = self.lowest().filter(|lowest| *lowest < priority.level());
            let Some(oldest) = lower.and_then(|lowest| self.take(self.levels[lowest].first())) else {
                return Err((item, Rejected::new(RejectedBy::QueueFull, None)));
            };
            evicted = Some((oldest.item, Rejected::new(RejectedBy::LowPriority, None)));
        }
        let level = priority.level();
        let entry = Entry { item, level, enqueued_at: now, deadline };
        self.len += 1;
        Ok((self.entries.push(&mut self.levels[level], entry), evicted))
    }

    /// Removes a cancelled call.
    fn take_out(&mut self, entry: u32) -> Option<T> {
        self.take(Some(entry)).map(|entry| entry.item)
    }

    /// Returns the next call to run or reject, or `None` if the queue is empty.
    pub fn pop(&mut self, now: Time) -> Option<Popped<T>> {
        let Some(lowest) = self.lowest() else {
            self.codel.emptied();
            return None;
        };
        let heads = self.levels.each_ref().map(|level| self.entries.get(level.first()?));
        let oldest = heads.iter().flatten().map(|entry| entry.enqueued_at).min();
        // Shed expired calls first, including those that LIFO order would not reach.
        let late = heads.iter().position(|entry| entry.is_some_and(|entry| self.is_late(now, entry)));
        let sojourn = oldest.map_or(Duration::ZERO, |enqueued_at| now.since(enqueued_at));
        if self.codel.should_drop(now, sojourn) && self.len > 1 {
            return self.take(self.levels[lowest].first()).map(|entry| shed(entry, RejectedBy::QueueSlow));
        }
        if let Some(level) = late {
            return self.take(self.levels[level].first()).map(|entry| shed(entry, RejectedBy::TooLate));
        }
        let highest = &self.levels[self.levels.iter().rposition(|level| !level.is_empty())?];
        let next = if self.codel.is_dropping() { highest.last() } else { highest.first() };
        let entry = self.take(next)?;
        Some(if self.is_late(now, &entry) {
            shed(entry, RejectedBy::TooLate)
        } else {
            Popped::Run(entry.item)
        })
    }

    /// Returns whether the queue is overloaded and serving in LIFO order.
    pub fn is_overloaded(&self) -> bool {
        self.codel.is_dropping()
    }

    /// Returns the number of queued calls.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn is_late(&self, now: Time, entry: &Entry<T>) -> bool {
        now + self.service_time > entry.deadline || now.since(entry.enqueued_at) > self.config.sojourn_max
    }

    /// Whether a call has waited for too long.
    fn is_too_late(&self, now: Time, entry: u32) -> bool {
        self.entries.get(entry).is_some_and(|entry| self.is_late(now, entry))
    }

    /// When a call will have waited for too long.
    fn late_at(&self, entry: u32) -> Time {
        let Some(entry) = self.entries.get(entry) else { return Time::MAX };
        let left = entry.deadline.since(Time::ZERO + self.service_time);
        let begun_by = if entry.deadline == Time::MAX { Time::MAX } else { Time::ZERO + left };
        begun_by.min(entry.enqueued_at + self.config.sojourn_max) + Duration::from_nanos(1)
    }

    /// The lowest priority of which there is a call.
    fn lowest(&self) -> Option<usize> {
        self.levels.iter().position(|level| !level.is_empty())
    }

    fn take(&mut self, entry: Option<u32>) -> Option<Entry<T>> {
        let handle = entry?;
        let level = self.entries.get(entry?)?.level;
        self.len -= 1;
        self.entries.remove(&mut self.levels[level], handle)
    }
}

fn shed<T>(entry: Entry<T>, why: RejectedBy) -> Popped<T> {
    Popped::Shed(entry.item, Rejected::new(why, None))
}

impl<T> fmt::Debug for ShedQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ShedQueue({} of {})", self.len(), self.config.capacity)
    }
}
