//! DAGOR, which moves a priority threshold until the queueing delay is acceptable.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

use crate::clock;
use crate::clock::step::SKEW_TOLERANCE_NANOS;
use crate::error::{InvalidConfig, Rejected, RejectedBy, check_rules};
use crate::sync::{AtomicU64, Ordering, try_hold};

/// Priority-based load shedding by queueing delay: WeChat's DAGOR (Zhou et al., 2018, sections 4.1 and 4.2).
///
/// Each call has a [`level`](Self::level) made of a business priority and a user priority. Rotate user
/// priorities hourly, so that the same users are not always shed.
///
/// By default, the first call after 1 s or 2,000 calls updates the admission threshold. If mean queueing
/// delay exceeds 20 ms, it admits 5 % fewer calls. Otherwise it admits a further 1 % of arrivals. It reopens
/// at most 1 % of the levels without arrivals at a time, because clients that know
/// [`served_below`](Self::served_below) hide their demand.
///
/// ```
/// use std::time::Duration;
/// use quorate_resilience::load_shed::{Dagor, DagorConfig};
/// use quorate_resilience::Time;
///
/// let dagor = Dagor::new(DagorConfig::default()).expect("valid config");
/// for call in 0..2_000_u32 {
///     let level = Dagor::level(1, (call % 100) as u8);
///     if dagor.admit(Time::from_millis(1), level).is_ok() {
///         dagor.queued(Time::from_millis(1), Duration::from_millis(50));
///     }
/// }
/// assert!(
///     dagor.admit(Time::from_millis(2), Dagor::level(1, 99)).is_err(),
///     "the lowest priority is shed"
/// );
/// assert!(dagor.admit(Time::from_millis(2), Dagor::level(1, 0)).is_ok());
/// ```
///
/// # Cost
///
/// 64 KiB. A decision is a few loads and three atomic additions. Once per window, one thread scans 8,192
/// counters without blocking others.
#[doc(alias("overload control"))]
pub struct Dagor {
    config: DagorConfig,
    /// Levels below this number are served.
    served_below: AtomicU64,
    /// The calls of each level in this window, admitted or not.
    arrivals: Box<[AtomicU64]>,
    count: AtomicU64,
    admitted: AtomicU64,
    queued: AtomicU64,
    queued_nanos: AtomicU64,
    window_end: AtomicU64,
    closing: crate::sync::Mutex<()>,
}

/// Configuration for [`Dagor`]. The defaults are from the paper.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DagorConfig {
    /// Mean queueing delay above which the server is overloaded, 1 µs to 1 hour. Default: 20 ms.
    pub queue_time: Duration,
    /// Maximum window length, 1 ms to 1 hour. Default: 1 s.
    pub window: Duration,
    /// Number of calls that ends a window early, 1 to 1,000,000,000. Default: 2,000.
    pub window_calls: u64,
    /// Reduction after an overloaded window, as a percentage of admitted calls, 1 to 100. Default: 5.
    pub less_percent: u32,
    /// Increase after a healthy window, as a percentage of arrivals, 1 to 100. Default: 1.
    pub more_percent: u32,
}

impl Default for DagorConfig {
    fn default() -> Self {
        Self {
            queue_time: Duration::from_millis(20),
            window: Duration::from_secs(1),
            window_calls: 2_000,
            less_percent: 5,
            more_percent: 1,
        }
    }
}

impl DagorConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        let hour = Duration::from_secs(3600);
        let queue_times = Duration::from_micros(1)..=hour;
        check_rules([
            ("queue_time", &self.queue_time, "1 us to an hour", queue_times.contains(&self.queue_time)),
            (
                "window",
                &self.window,
                "1 ms to an hour",
                (Duration::from_millis(1)..=hour).contains(&self.window),
            ),
            (
                "window_calls",
                &self.window_calls,
                "1 to 1,000,000,000",
                (1..=1_000_000_000).contains(&self.window_calls),
            ),
            ("less_percent", &self.less_percent, "1 to 100", (1..=100).contains(&self.less_percent)),
            ("more_percent", &self.more_percent, "1 to 100", (1..=100).contains(&self.more_percent)),
        ])
    }
}

const USERS: u16 = 128;
/// Smaller under loom, to bound the state space.
const LEVELS: usize = if cfg!(quorate_loom) { 4 } else { 64 * USERS as usize };
/// Maximum levels without arrivals to reopen per window.
const EMPTY_LEVELS_MAX: usize = LEVELS.div_ceil(100);

impl Dagor {
    /// Creates a controller that admits all levels.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: DagorConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self {
            config,
            served_below: AtomicU64::new(LEVELS as u64),
            arrivals: (0..LEVELS).map(|_| AtomicU64::new(0)).collect(),
            count: AtomicU64::new(0),
            admitted: AtomicU64::new(0),
            queued: AtomicU64::new(0),
            queued_nanos: AtomicU64::new(0),
            window_end: AtomicU64::new(0),
            closing: crate::sync::Mutex::new(()),
        })
    }

    /// Combines a business priority (0 to 63) and a user priority (0 to 127) into a level.
    ///
    /// Lower values are more important, and the business priority dominates. Out-of-range values are clamped.
    pub const fn level(business: u8, user: u8) -> u16 {
        let business = if business > 63 { 63 } else { business } as u16;
        let user = if user > 127 { 127 } else { user } as u16;
        business * USERS + user
    }

    /// Decides whether to admit a call. An out-of-range level is treated as the least important.
    ///
    /// # Errors
    ///
    /// [`RejectedBy::LowPriority`] if the level is being shed.
    pub fn admit(&self, now: Time, level: u16) -> Result<(), Rejected> {
        self.close_window(now);
        let level = usize::from(level).min(LEVELS - 1);
        self.arrivals[level].fetch_add(1, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Relaxed);
        if (level as u64) < self.served_below.load(Ordering::Relaxed) {
            self.admitted.fetch_add(1, Ordering::Relaxed);
            return Ok(());
        }
        Err(Rejected::new(RejectedBy::LowPriority, None))
    }

    /// Records the queueing delay of an admitted call when it leaves the queue.
    pub fn queued(&self, now: Time, sojourn: Duration) {
        let nanos = u64::try_from(sojourn.as_nanos().min(1 << 42)).unwrap_or(1 << 42);
        self.queued.fetch_add(1, Ordering::Relaxed);
        self.queued_nanos.fetch_add(nanos, Ordering::Relaxed);
        self.close_window(now);
    }

    /// Returns the threshold below which levels are admitted. Send it to clients so that they can shed calls
    /// early.
    pub fn served_below(&self) -> u16 {
        u16::try_from(self.served_below.load(Ordering::Relaxed)).unwrap_or(u16::MAX)
    }

    fn is_over(&self, now: Time) -> bool {
        let now = now.as_nanos();
        let end = self.window_end.load(Ordering::Relaxed);
        // An end this far ahead predates a clock step.
        let window = clock::nanos(self.config.window);
        now >= end
            || end - now > window.saturating_add(SKEW_TOLERANCE_NANOS.max(window))
            || self.count.load(Ordering::Relaxed) >= self.config.window_calls
    }

    fn close_window(&self, now: Time) {
        if !self.is_over(now) {
            return;
        }
        // If another thread is closing the window, use the old threshold.
        let Some(_held) = try_hold(&self.closing) else { return };
        if !self.is_over(now) {
            return;
        }
        let end = (now + self.config.window).as_nanos();
        if self.window_end.swap(end, Ordering::Relaxed) == 0 {
            return; // The very first call only begins the first window.
        }
        // Reset the count first, so that other threads do not also find the window full.
        let all = self.count.swap(0, Ordering::Relaxed);
        let queued = self.queued.swap(0, Ordering::Relaxed);
        let mean = self.queued_nanos.swap(0, Ordering::Relaxed).checked_div(queued).unwrap_or(0);
        let admitted = self.admitted.swap(0, Ordering::Relaxed);
        let arrivals = |level: usize| self.arrivals[level].load(Ordering::Relaxed);
        let overloaded = u128::from(mean) > self.config.queue_time.as_nanos();
        let before = self.served_below.load(Ordering::Relaxed) as usize;
        let next = if overloaded {
            let fewer = (admitted * u64::from(self.config.less_percent)).div_ceil(100);
            // Keep the most important level open, so that samples keep arriving.
            move_threshold(before, fewer, LEVELS, |level| {
                (level > 1).then(|| (level - 1, arrivals(level - 1)))
            })
        } else {
            let more = (all * u64::from(self.config.more_percent)).div_ceil(100).max(1);
            // Clients that know the threshold hide the demand above it, so reopen gradually.
            move_threshold(before, more, EMPTY_LEVELS_MAX, |level| {
                (level < LEVELS).then(|| (level + 1, arrivals(level)))
            })
        };
        self.served_below.store(next as u64, Ordering::Relaxed);
        for count in &self.arrivals {
            count.store(0, Ordering::Relaxed);
        }
    }
}

/// Moves the threshold past `wanted` calls, stopping after `empty_levels_left` empty levels or at the end.
fn move_threshold(
    from: usize,
    wanted: u64,
    empty_levels_left: usize,
    step: impl Fn(usize) -> Option<(usize, u64)>,
) -> usize {
    let mut level = from;
    let mut passed = 0;
    let mut empty_levels_left = empty_levels_left;
    while passed < wanted && empty_levels_left > 0 {
        let Some((next, count)) = step(level) else { break };
        level = next;
        passed += count;
        empty_levels_left -= usize::from(count == 0);
    }
    level
}

impl fmt::Debug for Dagor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Dagor(below {})", self.served_below())
    }
}
