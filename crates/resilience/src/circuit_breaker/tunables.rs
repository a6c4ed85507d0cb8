//! The configuration in atomics, so that it can be changed while it is used.

use std::time::Duration;

use super::BreakerConfig;
use super::window::Window;
use crate::clock::nanos;
use crate::error::{InvalidConfig, check_rules};
use crate::rate::Rate;
use crate::sync::{AtomicU32, AtomicU64, Ordering};

/// Fields are loaded individually. A concurrent reader may see a mix of old and new values, each valid.
pub(super) struct Tunables {
    window: Window,
    seed: u64,
    failure_rate: AtomicU32,
    slow_rate: AtomicU32,
    slow_after: AtomicU64,
    /// As configured, and as it can be reached in the window.
    minimum_calls: AtomicU32,
    reachable_minimum: AtomicU32,
    probes: AtomicU32,
    open_for: AtomicU64,
    open_max: AtomicU64,
    jitter: AtomicU32,
    half_open_max: AtomicU64,
    /// Non-zero until the counts have been re-evaluated after a change.
    changed: AtomicU32,
}

impl Tunables {
    pub(super) fn new(config: &BreakerConfig) -> Self {
        Self {
            window: config.window,
            seed: config.seed,
            failure_rate: AtomicU32::new(config.failure_rate.get()),
            slow_rate: AtomicU32::new(config.slow_rate.get()),
            slow_after: AtomicU64::new(nanos(config.slow_after)),
            minimum_calls: AtomicU32::new(config.minimum_calls),
            reachable_minimum: AtomicU32::new(config.reachable_minimum()),
            probes: AtomicU32::new(config.probes),
            open_for: AtomicU64::new(nanos(config.open_for)),
            open_max: AtomicU64::new(nanos(config.open_max)),
            jitter: AtomicU32::new(config.jitter.get()),
            half_open_max: AtomicU64::new(nanos(config.half_open_max)),
            changed: AtomicU32::new(0),
        }
    }

    pub(super) fn change(&self, config: &BreakerConfig) -> Result<(), InvalidConfig> {
        config.check()?;
        check_rules([
            (
                "window",
                &config.window,
                "unchanged (create a new breaker to change it)",
                config.window == self.window,
            ),
            ("seed", &config.seed, "unchanged (create a new breaker to change it)", config.seed == self.seed),
        ])?;
        let set = |field: &AtomicU32, value| field.store(value, Ordering::Relaxed);
        let set_time = |field: &AtomicU64, value| field.store(nanos(value), Ordering::Relaxed);
        set(&self.failure_rate, config.failure_rate.get());
        set(&self.slow_rate, config.slow_rate.get());
        set(&self.minimum_calls, config.minimum_calls);
        set(&self.reachable_minimum, config.reachable_minimum());
        set(&self.probes, config.probes);
        set(&self.jitter, config.jitter.get());
        set_time(&self.slow_after, config.slow_after);
        set_time(&self.open_for, config.open_for);
        set_time(&self.open_max, config.open_max);
        set_time(&self.half_open_max, config.half_open_max);
        self.changed.store(1, Ordering::Release);
        Ok(())
    }

    pub(super) fn config(&self) -> BreakerConfig {
        BreakerConfig {
            window: self.window,
            failure_rate: self.failure_rate(),
            slow_rate: self.slow_rate(),
            slow_after: duration(&self.slow_after),
            minimum_calls: self.minimum_calls.load(Ordering::Relaxed),
            probes: self.probes(),
            open_for: duration(&self.open_for),
            open_max: duration(&self.open_max),
            jitter: rate(&self.jitter),
            half_open_max: self.half_open_max(),
            seed: self.seed,
        }
    }

    /// Whether the configuration has changed since it was last [asked](Self::take_change).
    #[inline]
    pub(super) fn has_changed(&self) -> bool {
        self.changed.load(Ordering::Relaxed) != 0
    }

    pub(super) fn take_change(&self) -> bool {
        self.has_changed() && self.changed.swap(0, Ordering::AcqRel) != 0
    }

    pub(super) fn failure_rate(&self) -> Rate {
        rate(&self.failure_rate)
    }

    pub(super) fn slow_rate(&self) -> Rate {
        rate(&self.slow_rate)
    }

    #[inline]
    pub(super) fn is_slow(&self, took: u64) -> bool {
        let slow_after = self.slow_after.load(Ordering::Relaxed);
        took >= slow_after && slow_after != u64::MAX
    }

    pub(super) fn counts_slow_calls(&self) -> bool {
        self.slow_after.load(Ordering::Relaxed) != u64::MAX
    }

    pub(super) fn reachable_minimum(&self) -> u32 {
        self.reachable_minimum.load(Ordering::Relaxed)
    }

    pub(super) fn probes(&self) -> u32 {
        self.probes.load(Ordering::Relaxed)
    }

    pub(super) fn half_open_max(&self) -> Duration {
        duration(&self.half_open_max)
    }
}

/// Converts to nanoseconds, saturating.
fn duration(nanos: &AtomicU64) -> Duration {
    match nanos.load(Ordering::Relaxed) {
        u64::MAX => Duration::MAX,
        nanos => Duration::from_nanos(nanos),
    }
}

fn rate(millionths: &AtomicU32) -> Rate {
    Rate::per_million(millionths.load(Ordering::Relaxed))
}
