//! The hybrid logical clock, and the persisted bound that keeps it monotonic across restarts.
//!
//! The arithmetic is on a timestamp's `u64` form. The counter is its low 16 bits, so the paper's update rules
//! reduce to `max(wall, last + 1, received + 1)`.

#[cfg(feature = "std")]
mod stored;

use core::time::Duration;

use quorate_core::Time;

use super::HybridStamp;
use crate::Error;
use crate::source::TimeSource;
use crate::sync::{AtomicU64, Ordering, PaddedAtomic};

/// The limits on clock skew and clock jumps for a [`HybridClock`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
pub struct HybridConfig {
    /// The maximum clock skew: how far ahead of the local wall clock a received timestamp may move this
    /// clock. Rounded up to whole milliseconds, and at least 1 ms. It stops a peer with a broken clock from
    /// irreversibly moving the cluster into the future.
    ///
    /// Use about ten times your time synchronisation error. A small value rejects healthy peers; a large one
    /// lets timestamps be wrong by that much. `Duration::MAX` disables the check, for devices without a
    /// battery-backed clock that may boot in 1970.
    #[doc(alias("max_offset", "max_delta"))]
    pub drift_max: Duration,
    /// How far the wall clock may be past a [durable](HybridClock::durable) clock's bound when the next bound
    /// is proposed. Rounded up to whole milliseconds. A larger jump is treated as a clock fault.
    ///
    /// Use the longest downtime after which the node should start unattended. A small value needs an operator
    /// after a long outage; a large one accepts wrong jumps of that size. `Duration::MAX` disables the check.
    pub leap_max: Duration,
}

impl Default for HybridConfig {
    /// 500 ms of drift, and leaps of a week.
    fn default() -> Self {
        Self { drift_max: Duration::from_millis(500), leap_max: Duration::from_secs(7 * 86_400) }
    }
}

/// A hybrid logical clock (HLC): timestamps that respect causality and stay close to wall-clock time.
///
/// - Each timestamp is greater than all that this clock issued or accepted before, on any thread.
/// - If the wall clock stops or steps back, [`now`](Self::now) neither waits nor fails because of it. The
///   logical counter continues and carries into the milliseconds.
/// - [`receive`](Self::receive) rejects a timestamp that would move the clock more than
///   [`HybridConfig::drift_max`] ahead of the wall clock, counter included. A node whose own clock is that
///   far behind therefore rejects healthy peers.
/// - A clock from `open`, which keeps a bound in a file, does not repeat timestamps after a restart. Neither
///   does a [`durable`](Self::durable) clock, whose bound you store yourself.
///
/// ```
/// use quorate_clocks::HybridClock;
///
/// let here = HybridClock::default();
/// let there = HybridClock::default();
/// let sent = here.now()?;
/// let received = there.receive(sent)?;
/// assert!(received > sent && there.now()? > received);
/// # Ok::<(), quorate_clocks::Error>(())
/// ```
///
/// Threads share the clock without a lock. A timestamp costs one source reading and one compare-and-swap.
#[doc(alias("HLC", "hybrid logical clock"))]
#[derive(Debug)]
pub struct HybridClock<S> {
    last: PaddedAtomic,
    // The largest timestamp that may be issued. `u64::MAX - 1` for a non-durable clock, so that one
    // comparison on the hot path also prevents overflow.
    bound: AtomicU64,
    // `drift_max` and `leap_max`, as differences of timestamps.
    drift: u64,
    leap: u64,
    source: S,
    // Set for a clock that renews its own bound.
    #[cfg(feature = "std")]
    file: Option<std::sync::Mutex<super::bound_file::BoundFile>>,
}

/// A clock on the system's wall clock, with the default limits. It stores nothing.
#[cfg(feature = "std")]
impl Default for HybridClock<crate::WallSource> {
    fn default() -> Self {
        Self::new(crate::WallSource::new(), HybridConfig::default())
    }
}

impl<S: TimeSource> HybridClock<S> {
    /// Creates a clock. `source` must count from the Unix epoch: use [`WallSource`](crate::WallSource) or a
    /// [`CachedSource`](crate::source::CachedSource) of it.
    ///
    /// Timestamps can repeat after a restart if the wall clock stepped back. Use `open` to prevent that.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_clocks::{HybridClock, HybridConfig, WallSource};
    ///
    /// let config = HybridConfig { drift_max: Duration::from_secs(2), ..Default::default() };
    /// let clock = HybridClock::new(WallSource::new(), config);
    /// println!("{:#}", clock.now()?);
    /// # Ok::<(), quorate_clocks::Error>(())
    /// ```
    pub fn new(source: S, config: HybridConfig) -> Self {
        Self::starting(source, config, 0, u64::MAX - 1)
    }

    /// Issues a timestamp for a local or send event, greater than all earlier ones.
    ///
    /// ```
    /// use quorate_clocks::source::ManualSource;
    /// use quorate_clocks::{HybridClock, HybridConfig, Time};
    ///
    /// let wall = ManualSource::new(Time::from_millis(1_000));
    /// let clock = HybridClock::new(&wall, HybridConfig::default());
    /// let first = clock.now()?;
    /// wall.set(Time::from_millis(900)); // The wall clock steps back.
    /// assert!(clock.now()? > first);
    /// # Ok::<(), quorate_clocks::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::BoundReached`] if a durable clock needs a new bound, or [`Error::Exhausted`] at the end of
    /// the timestamp range (the year 10889). A clock from `open` returns `Error::BoundNotStored` or
    /// [`Error::Leap`] if it cannot renew its bound.
    #[doc(alias("new_timestamp"))]
    #[inline]
    pub fn now(&self) -> Result<HybridStamp, Error> {
        self.advance(self.wall())
    }

    /// Issues a timestamp for a receive event, greater than `received` and all earlier local ones. Old
    /// timestamps are accepted regardless of age.
    ///
    /// # Errors
    ///
    /// [`Error::Drift`] if `received` would move the clock too far ahead of the wall clock, or the errors of
    /// [`now`](Self::now). The clock is unchanged.
    ///
    /// # Example
    ///
    /// ```
    /// use quorate_clocks::hybrid::HybridStamp;
    /// use quorate_clocks::source::ManualSource;
    /// use quorate_clocks::{Error, HybridClock, HybridConfig, Time};
    ///
    /// let clock = HybridClock::new(
    ///     ManualSource::new(Time::from_millis(1_000)),
    ///     HybridConfig::default(),
    /// );
    /// let slightly_ahead = HybridStamp::at(Time::from_millis(1_100));
    /// assert!(clock.receive(slightly_ahead)? > slightly_ahead);
    /// let far_ahead = HybridStamp::at(Time::from_millis(60_000));
    /// assert!(matches!(clock.receive(far_ahead), Err(Error::Drift { .. })));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("update_with_timestamp"))]
    #[inline]
    pub fn receive(&self, received: HybridStamp) -> Result<HybridStamp, Error> {
        let wall = self.wall();
        // The returned timestamp is `received + 1`, which must also be within the limit.
        let limit = wall.saturating_add(self.drift);
        let received = received.as_u64();
        // A timestamp that this clock has already reached cannot move it, however far ahead of the wall clock
        // it is.
        if received >= limit && received > self.last.load(Ordering::Relaxed) {
            return Err(self.drift_error(received, limit));
        }
        self.advance(wall.max(received.saturating_add(1)))
    }

    /// Creates a clock that stays monotonic across restarts by using an upper bound that you persist, for
    /// example in a database. For a bound in a file, use `open`.
    ///
    /// `persisted` is the largest bound ever stored, or `None` on the node's first start. The clock issues no
    /// timestamp until you call [`propose_bound`](Self::propose_bound), persist the proposal and
    /// [`confirm`](Self::confirm) it.
    ///
    /// After a restart the clock starts above the old bound. It can lead the wall clock by the proposal's
    /// `ahead` plus [`HybridConfig::drift_max`], minus the downtime, and peers may reject such timestamps.
    /// Either sleep for [`lead`](Self::lead) before the first proposal, or keep `ahead + drift_max` below the
    /// peers' `drift_max`. A lead above that sum means that the wall clock stepped back: correct it instead
    /// of waiting.
    ///
    /// ```
    /// # use core::time::Duration;
    /// # use quorate_clocks::{HybridClock, HybridConfig, WallSource};
    /// # use quorate_clocks::hybrid::HybridStamp;
    /// # fn load() -> Option<HybridStamp> { None }
    /// # fn store(_: HybridStamp) -> Result<(), Box<dyn std::error::Error>> { Ok(()) }
    /// # fn sleep(_: Duration) {}
    /// let clock = HybridClock::durable(WallSource::new(), HybridConfig::default(), load());
    /// sleep(clock.lead()); // zero on the first start, at most 1.5 s after a restart
    /// let proposal = clock.propose_bound(Duration::from_secs(1))?;
    /// store(proposal.stamp())?; // durable when this returns
    /// clock.confirm(proposal);
    /// clock.now()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn durable(source: S, config: HybridConfig, persisted: Option<HybridStamp>) -> Self {
        let last = persisted.unwrap_or_default().as_u64();
        Self::starting(source, config, last, last)
    }

    /// The last timestamp issued. Before the first, the persisted bound or zero.
    pub fn last(&self) -> HybridStamp {
        HybridStamp::from_u64(self.last.load(Ordering::Relaxed))
    }

    /// The largest timestamp that may be issued: the confirmed bound of a durable clock.
    pub fn bound(&self) -> HybridStamp {
        HybridStamp::from_u64(self.bound.load(Ordering::Acquire))
    }

    /// How far [`last`](Self::last) is ahead of the wall clock, or zero. It can exceed `drift_max` after a
    /// restart or a backward clock step.
    pub fn lead(&self) -> Duration {
        self.lead_of(self.last())
    }

    /// How far `stamp` is ahead of the wall clock, or zero. Use it to measure a peer's clock skew.
    pub fn lead_of(&self, stamp: HybridStamp) -> Duration {
        Duration::from_millis(stamp.millis()).saturating_sub(self.source.reading().since(Time::ZERO))
    }

    /// Proposes a new upper bound: the wall clock plus `drift_max` plus `ahead`. Persist it, then
    /// [`confirm`](Self::confirm) it.
    ///
    /// Renew before reaching [`bound`](Self::bound), for example every `ahead / 2`. A larger `ahead` means
    /// fewer writes but a larger [`lead`](Self::lead) after a restart. If `drift_max` is `Duration::MAX`, it
    /// is not added, so `ahead` must cover the timestamps that peers send.
    ///
    /// The bound is based on the wall clock so that repeated restarts do not accumulate lead. It is at least
    /// 4 ms (262,144 timestamps) past the last timestamp.
    ///
    /// # Errors
    ///
    /// [`Error::Leap`] if the wall clock is more than [`HybridConfig::leap_max`] past the current bound. On a
    /// node's first start there is no bound to compare with, so check its clock beforehand.
    pub fn propose_bound(&self, ahead: Duration) -> Result<BoundProposal, Error> {
        let wall = self.wall();
        self.check_leap(wall, Duration::ZERO)?;
        Ok(self.propose(wall, ahead))
    }

    /// Like [`propose_bound`](Self::propose_bound), without the check for a forward clock jump.
    ///
    /// Verify the wall clock first. A bound persisted a year ahead keeps this node's timestamps in the future
    /// for a year.
    pub fn propose_leap(&self, ahead: Duration) -> BoundProposal {
        self.propose(self.wall(), ahead)
    }

    /// Raises the bound to a proposal that the caller has persisted. Confirming a lower proposal has no
    /// effect.
    pub fn confirm(&self, durable: BoundProposal) {
        #[cfg(feature = "std")]
        if let Some(file) = &self.file {
            return self.store_proposal(file, durable.stamp);
        }
        self.bound.fetch_max(durable.stamp.as_u64(), Ordering::AcqRel);
    }

    fn starting(source: S, config: HybridConfig, last: u64, bound: u64) -> Self {
        let drift = stamp_distance(config.drift_max).max(stamp_distance(Duration::from_millis(1)));
        let leap = stamp_distance(config.leap_max);
        // A corrupt bound of `u64::MAX` would otherwise be issued repeatedly.
        let bound = bound.min(u64::MAX - 1);
        Self {
            last: PaddedAtomic::new(last),
            bound: AtomicU64::new(bound),
            drift,
            leap,
            source,
            #[cfg(feature = "std")]
            file: None,
        }
    }

    /// Refuses a wall clock that is more than `leap_max` plus `idle_time` past the bound.
    fn check_leap(&self, wall: u64, idle_time: Duration) -> Result<(), Error> {
        let bound = self.bound.load(Ordering::Acquire);
        if bound != 0 && wall.saturating_sub(bound) > self.leap.saturating_add(stamp_distance(idle_time)) {
            return Err(Error::Leap {
                wall: HybridStamp::from_u64(wall),
                bound: HybridStamp::from_u64(bound),
            });
        }
        Ok(())
    }

    fn propose(&self, wall: u64, ahead: Duration) -> BoundProposal {
        // Without a drift bound there is none to add.
        let drift = if self.drift == u64::MAX { 0 } else { self.drift };
        let bound = wall.saturating_add(drift).saturating_add(stamp_distance(ahead));
        let least = self.last.load(Ordering::Relaxed).saturating_add(AHEAD_MIN);
        BoundProposal { stamp: HybridStamp::from_u64(bound.max(least).min(u64::MAX - 1)) }
    }

    #[inline]
    fn wall(&self) -> u64 {
        (self.source.reading().as_nanos() / NANOS_PER_MILLI) << 16
    }

    // Relaxed is enough: all threads see one modification order of `last`, and a stamp guards no other
    // memory. A thread that has seen a stamp reads no older value of `last` afterwards.
    #[inline]
    fn advance(&self, floor: u64) -> Result<HybridStamp, Error> {
        let mut last = self.last.load(Ordering::Relaxed);
        loop {
            let next = floor.max(last.saturating_add(1));
            let bound = self.bound.load(Ordering::Acquire);
            if next > bound {
                self.reach_bound(floor, next, bound)?;
                last = self.last.load(Ordering::Relaxed);
                continue;
            }
            match self.last.compare_exchange_weak(last, next, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => return Ok(HybridStamp::from_u64(next)),
                Err(current) => last = current,
            }
        }
    }

    #[cold]
    fn drift_error(&self, received: u64, limit: u64) -> Error {
        Error::Drift { received: HybridStamp::from_u64(received), limit: HybridStamp::from_u64(limit) }
    }

    /// Raises the bound for the timestamp `wanted`, if this clock has a file.
    #[cold]
    #[cfg_attr(not(feature = "std"), expect(unused_variables))]
    fn reach_bound(&self, floor: u64, wanted: u64, bound: u64) -> Result<(), Error> {
        if bound == u64::MAX - 1 {
            return Err(Error::Exhausted);
        }
        #[cfg(feature = "std")]
        if let Some(file) = &self.file {
            return self.renew(file, floor, wanted);
        }
        Err(Error::BoundReached {
            wanted: HybridStamp::from_u64(wanted),
            bound: HybridStamp::from_u64(bound),
        })
    }
}

/// An upper bound from [`HybridClock::propose_bound`] that must be persisted, then confirmed.
///
/// It is not `Clone`, so only the code that persists it can confirm it.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "persist its stamp, then confirm it"]
pub struct BoundProposal {
    stamp: HybridStamp,
}

impl BoundProposal {
    /// The bound to persist. Store its eight [bytes](HybridStamp::to_bytes), replacing any smaller bound.
    pub const fn stamp(&self) -> HybridStamp {
        self.stamp
    }
}

/// Four milliseconds: enough stamps to justify the write, and shorter than a restart, so that restarts cannot
/// outrun the wall clock.
const AHEAD_MIN: u64 = 4 << 16;

/// Converts a duration to a difference of timestamps. It rounds up to whole milliseconds, and saturates.
fn stamp_distance(duration: Duration) -> u64 {
    match u64::try_from(duration.as_nanos().div_ceil(NANOS_PER_MILLI.into())) {
        Ok(millis) if millis <= HybridStamp::MILLIS_MAX => millis << 16,
        _ => u64::MAX,
    }
}

const NANOS_PER_MILLI: u64 = 1_000_000;
