//! A GCRA cell for each key, in a table of fixed size.
//!
//! The table is set-associative, like a CPU cache, and a key can be in either of two sets. A cell whose burst
//! has refilled is equal to a new one, so a new key can take over its slot without granting an extra permit.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

use super::cell::{Cell, CellContext};
use super::key::LimiterKey;
use super::key_quotas::KeyQuotas;
use super::quotas::{LatestGrant, OnQuotaChange, Quotas};
use super::{Quota, RateLimiter};
use crate::clock::tick::Reading;
use crate::error::{InvalidConfig, Rejected, RejectedBy, check_rules};
use crate::sync::{AtomicU64, Ordering};

/// A per-key rate limiter with fixed memory. Each key behaves like its own [`RateLimiter`].
///
/// All keys have the same quota, unless you [give one its own](Self::set_key_quota).
///
/// ```
/// use quorate_resilience::rate_limit::{KeyedLimiter, Quota};
/// use quorate_resilience::Time;
///
/// let quota = Quota::per_second(1, 1).expect("valid config");
/// let limiter = KeyedLimiter::new(quota, 10_000, 42).expect("valid config");
/// let now = Time::from_millis(0);
/// assert!(limiter.check(now, "alice").is_ok());
/// assert!(limiter.check(now, "alice").is_err());
/// assert!(limiter.check(now, "bob").is_ok());
/// ```
///
/// # Guarantees
///
/// - The table does not grow. A key is evicted only after its burst has fully refilled, so eviction grants no
///   extra permits.
/// - [`KeysFull`] sets how a new key is handled when it finds no slot. Existing keys are unaffected.
/// - Keys are identified by a seeded 64-bit hash. Colliding keys share a limit; among a million keys, the
///   probability of any collision is about 3 in 100 million.
/// - Clock steps are handled as described on [`Clock`](crate::clock::Clock).
///
/// # Cost
///
/// 32 bytes per key of capacity, giving seven slots per four keys. A check hashes the key, scans one or two
/// sets of seven slots and does one compare-and-swap. Only a new key takes a short spin lock.
#[doc(alias("rate limit", "KeyedRateLimiter"))]
pub struct KeyedLimiter {
    quotas: Quotas,
    seed: u64,
    sets: Box<[Set]>,
    full: KeysFull,
    /// The overflow limiter for [`KeysFull::ShareOne`].
    overflow: RateLimiter,
    key_quotas: KeyQuotas,
}

/// How a [`KeyedLimiter`] handles a new key that finds no free slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum KeysFull {
    /// Rejects it with [`RejectedBy::TooManyKeys`] (fail closed). This is the default.
    #[default]
    Refuse,
    /// Admits it without a limit (fail open).
    Admit,
    /// Applies one shared quota to all such keys.
    ShareOne,
}

/// A set of slots that fills two cache lines, which CPUs fetch as a pair.
#[repr(align(128))]
#[derive(Default)]
struct Set {
    slots: [Slot; WAYS],
    newest: LatestGrant,
    /// Held while reassigning a slot.
    lock: SpinLock,
}

#[derive(Default)]
struct Slot {
    /// The key's hash, [`EMPTY`] or [`BEING_REASSIGNED`].
    hash: AtomicU64,
    cell: Cell,
}

/// Smaller under loom, to bound the state space.
const WAYS: usize = if cfg!(quorate_loom) { 1 } else { 7 };
/// Nominal keys per set, low enough that a key finds a slot in one of its two sets.
const KEYS_PER_SET: usize = if cfg!(quorate_loom) { 1 } else { 4 };
/// The first set is preferred while it has this many free slots, so most lookups scan one set.
const FREE_SLOTS_ENOUGH: usize = WAYS.div_ceil(2);
const KEYS_MAX: usize = 1 << 28;
const EMPTY: u64 = 0;
const BEING_REASSIGNED: u64 = 1;

/// The result of inserting a key.
enum Inserted {
    /// The key got a slot and its permits.
    Granted,
    /// Another thread with the same key was faster.
    Known,
    Full,
}

impl KeyedLimiter {
    /// Creates a limiter sized for `keys` active keys, 1 to 2^28. Use a random `seed` if keys are untrusted.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(quota: Quota, keys: usize, seed: u64) -> Result<Self, InvalidConfig> {
        check_rules([("keys", &keys, "1 to 2^28", (1..=KEYS_MAX).contains(&keys))])?;
        let sets = keys.div_ceil(KEYS_PER_SET).max(2);
        Ok(Self {
            quotas: Quotas::new(quota, OnQuotaChange::FullStaysFull),
            seed,
            sets: (0..sets).map(|_| Set::default()).collect(),
            full: KeysFull::Refuse,
            overflow: RateLimiter::new(quota),
            key_quotas: KeyQuotas::new(keys),
        })
    }

    /// Takes one permit for `key` at the system's current time, which it reads as [`RateLimiter::check_now`]
    /// does.
    ///
    /// # Errors
    ///
    /// Those of [`check`](Self::check).
    #[inline]
    pub fn check_now<K: LimiterKey + ?Sized>(&self, key: &K) -> Result<(), Rejected> {
        let hash = key.hash(self.seed);
        if let Some(checked) = self.key_quotas.with(hash, RateLimiter::check_now) {
            return checked;
        }
        let Reading { now, lag } = self.quotas.read_clock();
        self.check_default_quota(now, hash, 1).map_err(|rejected| {
            Rejected::new(rejected.reason, rejected.retry_after.map(|wait| wait + Duration::from_nanos(lag)))
        })
    }

    /// Takes one permit for `key` at the time `now`, without waiting.
    ///
    /// ```
    /// use quorate_resilience::clock::{Clock, SystemClock};
    /// use quorate_resilience::error::Rejected;
    /// use quorate_resilience::rate_limit::KeyedLimiter;
    ///
    /// fn admit(limiter: &KeyedLimiter, api_key: &str) -> Result<(), Rejected> {
    ///     limiter.check(SystemClock.now(), api_key)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`RejectedBy::RateLimited`] with the time until the key's next permit, or [`RejectedBy::TooManyKeys`].
    #[inline]
    pub fn check<K: LimiterKey + ?Sized>(&self, now: Time, key: &K) -> Result<(), Rejected> {
        self.check_hash(now, key.hash(self.seed), 1)
    }

    /// Takes all `permits` for `key` or none. A request for zero succeeds.
    ///
    /// # Errors
    ///
    /// Those of [`check`](Self::check), or [`RejectedBy::AboveBurst`] if `permits` exceeds the burst.
    pub fn check_n<K: LimiterKey + ?Sized>(&self, now: Time, key: &K, permits: u32) -> Result<(), Rejected> {
        if permits == 0 { Ok(()) } else { self.check_hash(now, key.hash(self.seed), permits) }
    }

    /// Sets how new keys are handled when the table is full.
    #[must_use]
    pub fn when_full(mut self, full: KeysFull) -> Self {
        self.full = full;
        self
    }

    /// Gives `key` a quota of its own, such as its tenant's plan, while the limiter is in use. A further call
    /// changes that quota.
    ///
    /// The key keeps its number of used permits, up to the new burst. So a larger burst is available at once.
    /// Setting the same quota again changes nothing.
    ///
    /// ```
    /// use quorate_resilience::clock::{Clock, SystemClock};
    /// use quorate_resilience::rate_limit::{KeyedLimiter, Quota};
    ///
    /// let free = Quota::per_second(1, 1)?;
    /// let pro = Quota::per_second(100, 200)?;
    /// let limiter = KeyedLimiter::new(free, 10_000, 42)?;
    ///
    /// let now = SystemClock.now();
    /// limiter.set_key_quota(now, "acme", pro)?;
    /// assert!(limiter.check_n(now, "acme", 200).is_ok());
    /// assert!(limiter.check_n(now, "other", 200).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Cost
    ///
    /// Such a key takes about 700 bytes outside the table, until you [remove](Self::remove_key_quota) its quota.
    /// A full table does not affect it. After the first call, each check also takes one of 64 read locks.
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] if as many keys have their own quota as the limiter is sized for.
    #[doc(alias("plan", "tier", "override"))]
    pub fn set_key_quota<K: LimiterKey + ?Sized>(
        &self,
        now: Time,
        key: &K,
        quota: Quota,
    ) -> Result<(), InvalidConfig> {
        let hash = key.hash(self.seed);
        if self.key_quotas.with(hash, RateLimiter::quota) == Some(quota) {
            return Ok(());
        }
        self.key_quotas.set(hash, |before| {
            let used = before.map_or_else(|| self.used_in_table(now, hash), |before| used_of(before, now));
            let limiter = RateLimiter::new(quota);
            limiter.check_n(now, used.min(quota.burst())).expect("a new limiter has its whole burst");
            limiter
        })
    }

    /// Returns `key` to the limiter's [quota](Self::quota). It keeps its number of used permits, up to that
    /// burst, if the table has a slot for it.
    pub fn remove_key_quota<K: LimiterKey + ?Sized>(&self, now: Time, key: &K) {
        let hash = key.hash(self.seed);
        self.key_quotas.remove(hash, |before| {
            let used = used_of(before, now).min(self.quota().burst());
            // The key's slot may still count permits from before it had its own quota.
            let uncounted = used.saturating_sub(self.used_in_table(now, hash));
            if uncounted > 0 {
                // A rejection means that a concurrent change has lowered the burst.
                let _ = self.check_table(now, hash, uncounted);
            }
        });
    }

    #[cfg(all(feature = "http", feature = "distributed"))]
    pub(crate) fn has_key_quotas(&self) -> bool {
        !self.key_quotas.is_empty()
    }

    /// Changes the quota of all keys that have none of their own, while the limiter is in use. This scans the
    /// whole table.
    ///
    /// Active keys keep their remaining permits, up to the new burst. Fully refilled keys get the new burst.
    pub fn change_quota(&self, now: Time, quota: Quota) {
        let _held = self.quotas.change(quota);
        for set in &self.sets {
            for slot in &set.slots {
                slot.cell.convert_to_current_quota(self.context(set, now));
            }
        }
        self.overflow.change_quota(now, quota);
    }

    /// Returns the quota of each key that has none of its own.
    pub fn quota(&self) -> Quota {
        self.quotas.quota()
    }

    /// The seed with which keys are hashed.
    #[cfg(feature = "http")]
    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    /// The key's own quota, if it has one.
    #[cfg(feature = "http")]
    pub(crate) fn key_quota(&self, hash: u64) -> Option<Quota> {
        self.key_quotas.with(hash, RateLimiter::quota)
    }

    /// A key's available permits and the time until its next, if it has a slot or its own quota.
    #[cfg(feature = "http")]
    pub(crate) fn left_and_refill(&self, now: Time, hash: u64) -> Option<(u32, Duration)> {
        if let Some(own) = self.key_quotas.with(hash, |limiter| limiter.left_and_refill(now)) {
            return Some(own);
        }
        let hash = hash.max(BEING_REASSIGNED + 1);
        let (set, slot) = self.find(self.sets_of(hash), hash)?;
        Some(slot.cell.left_and_refill(self.context(set, now)))
    }

    pub(crate) fn check_hash(&self, now: Time, hash: u64, permits: u32) -> Result<(), Rejected> {
        match self.key_quotas.with(hash, |limiter| limiter.check_n(now, permits)) {
            Some(checked) => checked,
            None => self.check_default_quota(now, hash, permits),
        }
    }

    #[inline]
    fn check_default_quota(&self, now: Time, hash: u64, permits: u32) -> Result<(), Rejected> {
        self.check_table(now, hash, permits).unwrap_or_else(|| self.check_without_slot(now, permits))
    }

    /// Takes permits from the key's slot. Returns `None` if the key is new and finds no slot.
    #[inline]
    fn check_table(&self, now: Time, hash: u64, permits: u32) -> Option<Result<(), Rejected>> {
        let hash = hash.max(BEING_REASSIGNED + 1);
        loop {
            let sets = self.sets_of(hash);
            let Some((set, slot)) = self.find(sets, hash) else {
                match self.insert(sets, hash, now, permits) {
                    Ok(Inserted::Granted) => return Some(Ok(())),
                    Ok(Inserted::Known) => continue,
                    Ok(Inserted::Full) => return None,
                    Err(rejected) => return Some(Err(rejected)),
                }
            };
            let context = self.context(set, now);
            let taken = match permits {
                1 => slot.cell.take_one(context).map(drop),
                _ => slot.cell.take(context, permits, Duration::ZERO).map(drop),
            };
            // The slot may have just been reassigned. The new key changes the hash before writing the cell,
            // so rechecking the hash detects that.
            if slot.hash.load(Ordering::Acquire) == hash {
                return Some(taken);
            }
            if taken.is_ok() {
                slot.cell.undo(&self.quotas, permits);
            }
        }
    }

    /// Returns the number of keys in the table whose burst has not fully refilled. This scans the whole table.
    pub fn keys_in_use(&self, now: Time) -> usize {
        self.sets.iter().map(|set| WAYS - self.count_evictable(set, now)).sum()
    }

    /// Returns the number of slots in the table.
    pub fn places(&self) -> usize {
        self.sets.len() * WAYS
    }

    /// The permits that the key's slot counts as used, rounded up.
    fn used_in_table(&self, now: Time, hash: u64) -> u32 {
        let hash = hash.max(BEING_REASSIGNED + 1);
        let Some((set, slot)) = self.find(self.sets_of(hash), hash) else { return 0 };
        self.quota().burst().saturating_sub(slot.cell.left(self.context(set, now)))
    }

    #[cold]
    fn check_without_slot(&self, now: Time, permits: u32) -> Result<(), Rejected> {
        match self.full {
            KeysFull::Refuse => Err(Rejected::new(RejectedBy::TooManyKeys, None)),
            KeysFull::Admit => Ok(()),
            KeysFull::ShareOne => self.overflow.check_n(now, permits),
        }
    }

    #[inline]
    fn context<'a>(&'a self, set: &'a Set, now: Time) -> CellContext<'a> {
        CellContext { quotas: &self.quotas, newest: &set.newest, now, lag: 0 }
    }

    /// The two sets in which the key may have its slot.
    #[inline]
    fn sets_of(&self, hash: u64) -> [usize; 2] {
        let sets = self.sets.len();
        let part = |hash: u64| ((u128::from(hash) * sets as u128) >> 64) as usize;
        let first = part(hash);
        let second = part(hash.rotate_left(32));
        [first, if second != first { second } else { (first + 1) % sets }]
    }

    #[inline]
    fn find(&self, sets: [usize; 2], hash: u64) -> Option<(&Set, &Slot)> {
        sets.into_iter().find_map(|set| {
            let set = &self.sets[set];
            set.find(hash).map(|slot| (set, slot))
        })
    }

    /// The number of fully refilled, and therefore evictable, slots.
    fn count_evictable(&self, set: &Set, now: Time) -> usize {
        set.slots.iter().filter(|slot| slot.cell.is_full(self.context(set, now))).count()
    }

    /// Inserts a key into an evictable slot and takes its permits.
    #[cold]
    fn insert(&self, sets: [usize; 2], hash: u64, now: Time, permits: u32) -> Result<Inserted, Rejected> {
        if u64::from(permits) > self.quotas.current().1.burst() {
            return Err(Rejected::new(RejectedBy::AboveBurst, None));
        }
        let [first, second] = sets;
        // Lock both sets in index order, to avoid deadlock.
        let _low = self.sets[first.min(second)].lock.acquire();
        let _high = self.sets[first.max(second)].lock.acquire();
        if self.find(sets, hash).is_some() {
            return Ok(Inserted::Known);
        }
        let [first, second] = sets.map(|set| &self.sets[set]);
        let is_first =
            self.count_evictable(first, now) >= self.count_evictable(second, now).min(FREE_SLOTS_ENOUGH);
        for set in if is_first { [first, second] } else { [second, first] } {
            if set.slots.iter().any(|slot| self.reassign(set, slot, hash, now, permits)) {
                return Ok(Inserted::Granted);
            }
        }
        Ok(Inserted::Full)
    }

    /// Reassigns an evictable slot and takes the first permits. Requires the set's lock.
    fn reassign(&self, set: &Set, slot: &Slot, hash: u64, now: Time, permits: u32) -> bool {
        if !slot.cell.is_full(self.context(set, now)) {
            return false;
        }
        // Hide the slot. Threads that already found it notice when they recheck the hash.
        let before = slot.hash.swap(BEING_REASSIGNED, Ordering::AcqRel);
        let taken = slot.cell.take_if_full(self.context(set, now), permits);
        slot.hash.store(if taken { hash } else { before }, Ordering::Release);
        taken
    }
}

/// The used permits, rounded up.
fn used_of(limiter: &RateLimiter, now: Time) -> u32 {
    limiter.quota().burst() - limiter.remaining(now)
}

impl Set {
    /// Finds a hash. Scanning all slots is cheaper than a mispredicted early exit.
    #[inline]
    fn find(&self, hash: u64) -> Option<&Slot> {
        let mut found = WAYS;
        for (way, slot) in self.slots.iter().enumerate() {
            found = if slot.hash.load(Ordering::Acquire) == hash { way } else { found };
        }
        self.slots.get(found)
    }
}

/// A spin lock for short critical sections.
#[derive(Default)]
struct SpinLock(AtomicU64);

impl SpinLock {
    fn acquire(&self) -> SpinGuard<'_> {
        while self.0.compare_exchange(0, 1, Ordering::Acquire, Ordering::Relaxed).is_err() {
            crate::sync::relax();
        }
        SpinGuard(&self.0)
    }
}

struct SpinGuard<'a>(&'a AtomicU64);

impl Drop for SpinGuard<'_> {
    fn drop(&mut self) {
        self.0.store(0, Ordering::Release);
    }
}

const _: () = assert!(EMPTY == 0, "a set begins with zeros");
const _: () = assert!(cfg!(quorate_loom) || size_of::<Set>() == 128, "a set is two cache lines");

impl fmt::Debug for KeyedLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyedLimiter({:?}, {} places)", self.quota(), self.places())
    }
}
