//! Bulkheads: fixed concurrency limits, with optional partitions and a wait queue.
//!
//! [`Bulkhead`] grants permits. To make a pipeline's calls wait for a permit, pass the bulkhead to
//! [`Stages::queued_bulkhead`](crate::Stages::queued_bulkhead), which adds a [`QueuedBulkhead`] stage.
//!
//! # Example
//!
//! ```
//! use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
//! use quorate_resilience::Time;
//!
//! let bulkhead = Bulkhead::new(BulkheadConfig { limit: 1, ..BulkheadConfig::default() })
//!     .expect("valid config");
//! let now = Time::from_millis(0);
//! let permit = bulkhead.try_acquire(now).expect("there is room for one");
//! assert!(bulkhead.try_acquire(now).is_err());
//! drop(permit);
//! assert!(bulkhead.try_acquire(now).is_ok());
//! ```

mod config;
mod entering;
mod line;
mod permit;
mod reservation;
mod serving;
mod waiters;
mod waiting;

use std::fmt;
use std::sync::Arc;
use std::task::Waker;

use quorate_core::Time;

pub use self::config::BulkheadConfig;
pub use self::entering::Entering;
pub use self::line::QueuedBulkhead;
pub use self::permit::BulkheadPermit;
use self::reservation::Reservation;
use self::waiters::Waiters;
use crate::caller::Caller;
use crate::clock::Timer;
use crate::error::{InvalidConfig, Rejected, RejectedBy};
use crate::sync::{AtomicU32, AtomicU64, CachePadded, Mutex, Ordering, SpinBackoff, hold};
use crate::timeout::Deadline;

/// A bulkhead (Nygard, 2007): a fixed concurrency limit that bounds the resources one dependency or tenant
/// can hold.
///
/// See the [module documentation](self#example) for an example.
///
/// # Partitions
///
/// [`BulkheadConfig::weights`] divides the limit and the wait queue among partitions. Each has a share of at
/// least one permit and may borrow unused permits.
///
/// When a partition is rejected below its share, the next released permits are reserved for it, one per
/// rejection, even if others are waiting. [`BulkheadConfig::reclaim`] sets how long. Among waiters, the
/// partition with the fewest permits per weight goes first; each partition is FIFO.
///
/// # Guarantees
///
/// - No permit is granted beyond the limit, across threads and partitions, including after a
///   [`resize`](Self::resize).
/// - A permit granted to a cancelled waiter passes to the next waiter.
/// - A call does not overtake waiters of its own partition. It overtakes others only to take a reserved
///   permit.
/// - With a non-zero `reclaim`, a borrower keeps a partition from its share only until permits are released.
/// - The queue is bounded. Overdue waiters are rejected by the next [`expire`](Self::expire) or by the timer
///   of [`acquire`](Self::acquire).
///
/// # Cost
///
/// Without waiters, `try_acquire` is one compare-and-swap and releasing is one atomic subtraction. Partitions
/// add two atomic operations. A mutex guards the queue, whose memory is reused.
#[doc(alias("semaphore", "concurrency limit"))]
pub struct Bulkhead {
    /// Permits in use (32 bits), the limit (31 bits) and a has-waiters flag.
    word: CachePadded<AtomicU64>,
    partitions: Box<[Partition]>,
    weight_sum: u64,
    config: BulkheadConfig,
    waiters: Mutex<Waiters>,
}

/// One tenant's share of the permits and of the wait queue.
struct Partition {
    weight: u32,
    /// Queue capacity.
    queue: usize,
    /// Queue length, updated under the queue lock.
    waiting: AtomicU32,
    /// Permits in use. It is counted only if there are several partitions.
    in_use: AtomicU32,
    reservation: Reservation,
}

const WAITING: u64 = 1 << 63;
const LIMIT_SHIFT: u32 = 32;
const IN_USE_MASK: u64 = u32::MAX as u64;

fn limit_of(word: u64) -> u32 {
    ((word & !WAITING) >> LIMIT_SHIFT) as u32
}

fn in_use_of(word: u64) -> u32 {
    (word & IN_USE_MASK) as u32
}

impl Bulkhead {
    /// Creates an idle bulkhead.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: BulkheadConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        let weights = if config.weights.is_empty() { &[1][..] } else { &config.weights[..] };
        let weight_sum: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
        let partitions = weights
            .iter()
            .map(|weight| Partition {
                weight: *weight,
                queue: queue_of(config.queue, *weight, weight_sum),
                waiting: AtomicU32::new(0),
                in_use: AtomicU32::new(0),
                reservation: Reservation::default(),
            })
            .collect();
        Ok(Self {
            word: CachePadded(AtomicU64::new(u64::from(config.limit) << LIMIT_SHIFT)),
            partitions,
            weight_sum,
            waiters: Mutex::new(Waiters::new(weights.len())),
            config,
        })
    }

    /// Acquires a permit in partition 0, without waiting.
    ///
    /// ```
    /// use quorate_resilience::Time;
    /// use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
    ///
    /// let bulkhead = Bulkhead::new(BulkheadConfig { limit: 1, ..BulkheadConfig::default() })?;
    /// let permit = bulkhead.try_acquire(Time::ZERO)?;
    /// assert!(bulkhead.try_acquire(Time::ZERO).is_err());
    /// drop(permit); // The call has ended.
    /// assert!(bulkhead.try_acquire(Time::ZERO).is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`RejectedBy::BulkheadFull`] if none is available.
    #[inline]
    pub fn try_acquire(&self, now: Time) -> Result<BulkheadPermit<&Self>, Rejected> {
        self.try_acquire_in(now, 0)
    }

    /// Waits for a permit in `partition` until `deadline`, as measured by `clock`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
    /// use quorate_resilience::clock::{Clock, ManualClock};
    /// use quorate_resilience::timeout::Deadline;
    ///
    /// let (bulkhead, clock) = (Bulkhead::new(BulkheadConfig::default())?, ManualClock::new());
    /// let deadline = Deadline::after(clock.now(), Duration::from_millis(250));
    /// let permit = bulkhead.acquire(&clock, 0, deadline).await?;
    /// # drop(permit);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`RejectedBy::TooLate`] once the deadline passes, or
    /// [`RejectedBy::QueueFull`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue. A permit already granted to it passes to the next waiter.
    pub async fn acquire<C: Timer>(
        &self,
        clock: &C,
        partition: usize,
        deadline: Deadline,
    ) -> Result<BulkheadPermit<&Self>, Rejected> {
        let entering = self.enter(clock.now(), partition, deadline.time())?;
        waiting::wait(self, entering, clock, deadline).await
    }

    /// Like [`acquire`](Self::acquire), but the permit holds an `Arc` instead of a borrow.
    ///
    /// # Errors
    ///
    /// See [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    ///
    /// See [`acquire`](Self::acquire).
    pub async fn acquire_owned<C: Timer>(
        self: Arc<Self>,
        clock: &C,
        partition: usize,
        deadline: Deadline,
    ) -> Result<BulkheadPermit<Arc<Self>>, Rejected> {
        let entering = self.enter_owned(clock.now(), partition, deadline.time())?;
        waiting::wait(&self, entering, clock, deadline).await
    }

    /// Acquires a permit in `partition`, without waiting. An out-of-range index selects the last partition.
    ///
    /// # Errors
    ///
    /// [`RejectedBy::BulkheadFull`] if none is available.
    #[inline]
    pub fn try_acquire_in(&self, now: Time, partition: usize) -> Result<BulkheadPermit<&Self>, Rejected> {
        let partition = self.existing(partition);
        self.take(now, partition)?;
        Ok(BulkheadPermit::new(self, partition))
    }

    /// Like [`try_acquire_in`](Self::try_acquire_in), but the permit holds an `Arc`, so it can live as long
    /// as a streamed body.
    ///
    /// # Errors
    ///
    /// [`RejectedBy::BulkheadFull`] if none is available.
    pub fn try_acquire_owned(
        self: &Arc<Self>,
        now: Time,
        partition: usize,
    ) -> Result<BulkheadPermit<Arc<Self>>, Rejected> {
        let partition = self.existing(partition);
        self.take(now, partition)?;
        Ok(BulkheadPermit::new(self.clone(), partition))
    }

    /// Acquires a permit or joins the wait queue. The returned future has no timer; see [`Entering`].
    ///
    /// # Errors
    ///
    /// [`RejectedBy::TooLate`] if the deadline has passed, or [`RejectedBy::QueueFull`].
    pub fn enter(&self, now: Time, partition: usize, deadline: Time) -> Result<Entering<&Self>, Rejected> {
        Entering::begin(self, now, self.existing(partition), deadline)
    }

    /// Like [`enter`](Self::enter), but the permit holds an `Arc` instead of a borrow.
    ///
    /// # Errors
    ///
    /// See [`enter`](Self::enter).
    pub fn enter_owned(
        self: &Arc<Self>,
        now: Time,
        partition: usize,
        deadline: Time,
    ) -> Result<Entering<Arc<Self>>, Rejected> {
        Entering::begin(self.clone(), now, self.existing(partition), deadline)
    }

    /// Sets the limit, clamped to 1 to 2^31 - 1.
    ///
    /// Raising it admits waiters. Lowering it revokes no permit, but grants none until usage is below the new
    /// limit.
    pub fn resize(&self, limit: u32) {
        let limit = limit.clamp(1, LIMIT_MAX);
        let mut word = self.word.load(Ordering::Relaxed);
        loop {
            let next = word & (WAITING | IN_USE_MASK) | u64::from(limit) << LIMIT_SHIFT;
            match self.word.compare_exchange_weak(word, next, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) => break,
                Err(seen) => word = seen,
            }
        }
        if word & WAITING != 0 {
            self.serve(None);
        }
    }

    /// Rejects overdue waiters and returns their number. Also frees permits whose reservation has expired.
    ///
    /// Call it at [`deadline`](Self::deadline) or periodically. It also runs when a call joins the queue.
    pub fn expire(&self, now: Time) -> usize {
        if self.word.load(Ordering::Acquire) & WAITING == 0 {
            return 0;
        }
        let mut count = 0;
        while let Some(waker) = self.expire_one(now) {
            if let Some(waker) = waker {
                waker.wake();
            }
            count += 1;
        }
        if count > 0 {
            // The expired waiter may have held the timer for a reservation, so wake another.
            self.serve(Some(now));
        }
        self.expire_reservations(now);
        count
    }

    fn expire_one(&self, now: Time) -> Option<Option<Waker>> {
        let mut waiters = hold(&self.waiters);
        let waker = waiters.expire_one(now)?;
        self.publish_queue_lengths(&waiters);
        Some(waker)
    }

    /// Returns when [`expire`](Self::expire) is next needed, if at all.
    pub fn deadline(&self) -> Option<Time> {
        let deadline = hold(&self.waiters).deadline();
        let next_reservation_expiry = Some(self.next_reservation_expiry(Time::ZERO))
            .filter(|next_reservation_expiry| *next_reservation_expiry < Time::MAX);
        [deadline, next_reservation_expiry].into_iter().flatten().min()
    }

    /// Returns the number of permits in use.
    pub fn in_use(&self) -> u32 {
        in_use_of(self.word.load(Ordering::Relaxed))
    }

    /// Returns the number of queued calls.
    pub fn queued(&self) -> usize {
        hold(&self.waiters).len()
    }

    /// Returns the current concurrency limit.
    pub fn limit(&self) -> u32 {
        limit_of(self.word.load(Ordering::Relaxed))
    }

    /// Returns a partition's share of the limit, at least 1.
    pub fn share(&self, partition: usize) -> u32 {
        self.share_of(self.existing(partition), self.limit())
    }

    /// The permits that are not in use, including reserved ones.
    fn free(&self) -> u32 {
        let word = self.word.load(Ordering::Acquire);
        limit_of(word).saturating_sub(in_use_of(word))
    }

    /// An index that is out of range selects the last partition.
    #[inline]
    pub(crate) fn existing(&self, partition: usize) -> usize {
        partition.min(self.partitions.len() - 1)
    }

    /// The partition of a call: its tenant's number.
    pub(crate) fn partition_of(&self, caller: &Caller) -> usize {
        self.existing(usize::try_from(caller.tenant).unwrap_or(usize::MAX))
    }

    fn share_of(&self, partition: usize, limit: u32) -> u32 {
        let share = u64::from(limit) * u64::from(self.partitions[partition].weight) / self.weight_sum;
        u32::try_from(share).unwrap_or(u32::MAX).max(1)
    }

    #[inline]
    pub(crate) fn take(&self, now: Time, partition: usize) -> Result<(), Rejected> {
        let taken = if self.partitions.len() == 1 {
            self.take_from_limit(Overtaking::No)
        } else {
            self.take_in_partition(now, partition)
        };
        if taken { Ok(()) } else { Err(Rejected::new(RejectedBy::BulkheadFull, None)) }
    }

    /// Takes a permit from the global count.
    #[inline]
    fn take_from_limit(&self, overtaking: Overtaking) -> bool {
        let mut backoff = SpinBackoff::default();
        loop {
            let word = self.word.load(Ordering::Relaxed);
            let barred = overtaking == Overtaking::No && word & WAITING != 0;
            if barred || in_use_of(word) >= limit_of(word) {
                return false;
            }
            match self.word.compare_exchange_weak(word, word + 1, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) => return true,
                Err(_) => backoff = backoff.wait(),
            }
        }
    }

    /// Takes a permit for a partition, unless it is reserved for another.
    #[inline(never)]
    fn take_in_partition(&self, now: Time, at: usize) -> bool {
        let partition = &self.partitions[at];
        let waiting = self.word.load(Ordering::Acquire) & WAITING != 0;
        let is_below_share = partition.in_use.load(Ordering::Acquire) < self.share_of(at, self.limit());
        let may_take = match (waiting, is_below_share) {
            // Free permits are reserved ones. Take one, but do not overtake this partition's waiters.
            (true, true) => self.has_reservation(at, now) && partition.waiting.load(Ordering::Acquire) == 0,
            (true, false) => false,
            (false, _) => !self.is_reserved_for_others(at, Some(now)),
        };
        let overtaking = if waiting { Overtaking::Yes } else { Overtaking::No };
        if may_take && self.take_from_limit(overtaking) {
            let in_use = partition.in_use.fetch_add(1, Ordering::AcqRel);
            // Concurrent calls may have used up the partition's share.
            if in_use < self.share_of(at, self.limit()) {
                self.use_reserved_permit(at);
            } else if self.are_reserved_for_others(at, Some(now), self.free() + 1) {
                self.give_back(at);
                return false;
            }
            if waiting {
                self.serve(Some(now));
            }
            return true;
        }
        // Other partitions have borrowed its share, so it gets the next permit that they release.
        if is_below_share {
            self.reserve(at, now);
        }
        if waiting {
            self.expire_reservations(now);
        }
        false
    }

    #[inline]
    pub(crate) fn give_back(&self, partition: usize) {
        if self.partitions.len() > 1 {
            self.partitions[partition].in_use.fetch_sub(1, Ordering::AcqRel);
        }
        if self.word.fetch_sub(1, Ordering::AcqRel) & WAITING != 0 {
            self.serve(None);
        }
    }
}

/// Whether a permit may be taken although others wait.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Overtaking {
    No,
    Yes,
}

const LIMIT_MAX: u32 = u32::MAX >> 1;

/// A partition's share of the queue: rounded down, but at least 1 unless there is no queue.
fn queue_of(queue: usize, weight: u32, weights: u64) -> usize {
    let share = queue as u128 * u128::from(weight) / u128::from(weights.max(1));
    usize::try_from(share).unwrap_or(queue).max(queue.min(1))
}

impl fmt::Debug for Bulkhead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bulkhead({} of {})", self.in_use(), self.limit())
    }
}
