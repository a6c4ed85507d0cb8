//! CoDel, which tells a standing queue from a short burst.

use std::time::Duration;

use quorate_core::Time;

use crate::error::{InvalidConfig, check_rules};

/// CoDel (controlled delay; Nichols and Jacobson, 2012; RFC 8289): decides when to drop from a queue with
/// persistent delay.
///
/// ```
/// use std::time::Duration;
/// use quorate_resilience::load_shed::{Codel, CodelConfig};
/// use quorate_resilience::Time;
///
/// let mut codel = Codel::new(CodelConfig::default()).expect("valid config");
/// let waited = Duration::from_millis(50);
/// assert!(!codel.should_drop(Time::from_millis(0), waited), "it may be a burst");
/// assert!(!codel.should_drop(Time::from_millis(99), waited));
/// assert!(
///     codel.should_drop(Time::from_millis(100), waited),
///     "the delay lasted a full interval"
/// );
/// ```
///
/// # Guarantees
///
/// - Nothing is dropped until queueing delay has stayed at or above `target` for a full `interval`.
/// - Drops are then spaced by `interval / sqrt(count)` until a delay falls below `target`.
/// - A clock step back causes no drop, and postpones the next one by at most two intervals.
#[doc(alias("controlled delay", "AQM"))]
#[derive(Clone, Debug)]
pub struct Codel {
    config: CodelConfig,
    /// When the delay will have been above target for a full interval.
    above_until: Option<Time>,
    dropping: bool,
    next_drop: Time,
    count: u64,
    last_count: u64,
}

/// Configuration for [`Codel`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CodelConfig {
    /// Acceptable queueing delay, 1 µs to `interval`. Default: 5 ms, or 5 % of the default interval.
    pub target: Duration,
    /// Longest tolerated burst, up to 1 hour. Set it near the longest normal call latency. Default: 100 ms.
    pub interval: Duration,
}

impl Default for CodelConfig {
    fn default() -> Self {
        Self { target: Duration::from_millis(5), interval: Duration::from_millis(100) }
    }
}

impl CodelConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        let targets = Duration::from_micros(1)..=self.interval;
        check_rules([
            ("interval", &self.interval, "at most an hour", self.interval <= Duration::from_secs(3600)),
            ("target", &self.target, "1 us to `interval`", targets.contains(&self.target)),
        ])
    }
}

impl Codel {
    /// Creates the state for an empty queue.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: CodelConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self {
            config,
            above_until: None,
            dropping: false,
            next_drop: Time::ZERO,
            count: 0,
            last_count: 0,
        })
    }

    /// Returns whether to drop an item that waited for `sojourn`. Call it for each dequeued item.
    pub fn should_drop(&mut self, now: Time, sojourn: Duration) -> bool {
        if self.next_drop > now + self.config.interval * 2 && self.dropping {
            // The clock stepped back.
            self.next_drop = now + self.config.interval;
        }
        let above = self.is_above(now, sojourn);
        if !above {
            self.dropping = false;
            return false;
        }
        if self.dropping {
            if now < self.next_drop {
                return false;
            }
            self.count += 1;
            self.next_drop += self.gap();
            return true;
        }
        self.dropping = true;
        // If dropping stopped recently, resume near the previous drop rate.
        let since = self.count.saturating_sub(self.last_count);
        let soon = now.since(self.next_drop) < self.config.interval * 16;
        self.count = if since > 1 && soon { since } else { 1 };
        self.last_count = self.count;
        self.next_drop = now + self.gap();
        true
    }

    /// Records that the queue is empty, which ends the dropping state.
    pub fn emptied(&mut self) {
        self.above_until = None;
        self.dropping = false;
    }

    /// Returns whether the controller is in the dropping state.
    pub fn is_dropping(&self) -> bool {
        self.dropping
    }

    fn is_above(&mut self, now: Time, sojourn: Duration) -> bool {
        if sojourn < self.config.target {
            self.above_until = None;
            return false;
        }
        // While dropping, the interval has already elapsed. A time far in the future predates a clock step.
        let latest = now + self.config.interval;
        let far = latest + self.config.interval;
        let until = match self.above_until {
            Some(until) if self.dropping => until.min(now),
            Some(until) if until <= far => until,
            _ => latest,
        };
        self.above_until = Some(until);
        now >= until
    }

    /// The control law of RFC 8289: `interval / sqrt(count)`, to the nanosecond.
    fn gap(&self) -> Duration {
        let interval = self.config.interval.as_nanos();
        let gap = (interval * interval / u128::from(self.count.max(1))).isqrt();
        Duration::from_nanos(u64::try_from(gap).unwrap_or(u64::MAX).max(1))
    }
}
