//! The choice of a backoff strategy.

use std::time::Duration;

use quorate_core::{Backoff, Rng};

use super::RetryConfig;
use super::smooth::{SmoothBackoff, spread_pause};
use crate::rate::Rate;

/// The backoff strategy: how delays grow from [`RetryConfig::first_pause`] to the cap,
/// [`RetryConfig::longest_pause`].
#[doc(alias("backoff strategy"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Pauses {
    /// Exponential backoff with factor 2 and [`RetryConfig::jitter`].
    #[default]
    Doubling,
    /// A constant delay, varied randomly by up to this fraction in either direction.
    Constant(Rate),
    /// A delay that grows by `first_pause` each time, varied randomly by up to this fraction in either
    /// direction.
    Linear(Rate),
    /// Exponential backoff with Polly's "decorrelated jitter V2", which avoids clusters of retries at each
    /// doubling. `first_pause` is the median first delay.
    Smooth,
}

impl Pauses {
    /// Whether delays have jitter.
    pub(super) fn has_jitter(self, config: &RetryConfig) -> bool {
        match self {
            Self::Doubling => config.jitter != quorate_core::Jitter::None,
            Self::Constant(spread) | Self::Linear(spread) => spread > Rate::ZERO,
            Self::Smooth => true,
        }
    }

    /// The shortest possible first delay.
    pub(crate) fn least(self, config: &RetryConfig) -> Duration {
        use quorate_core::Jitter;
        match self {
            Self::Doubling => match config.jitter {
                Jitter::None | Jitter::Decorrelated => config.first_pause,
                Jitter::Equal => config.first_pause / 2,
                _ => Duration::ZERO,
            },
            Self::Constant(spread) | Self::Linear(spread) => {
                spread_pause(config.first_pause, spread, config.longest_pause, 0)
            }
            Self::Smooth => Duration::ZERO,
        }
    }
}

/// One call's position in its backoff.
#[derive(Clone, Debug)]
pub(super) enum BackoffState {
    Doubling(Backoff),
    Spread { next: Duration, step: Duration, spread: Rate, longest: Duration, rng: Rng },
    Smooth(SmoothBackoff),
}

impl BackoffState {
    pub(super) fn new(pauses: Pauses, config: &RetryConfig, rng: Rng) -> Self {
        let first = config.first_pause;
        let longest = config.longest_pause;
        let spread = |spread, step| Self::Spread { next: first, step, spread, longest, rng: rng.clone() };
        match pauses {
            Pauses::Doubling => Self::Doubling(Backoff::new(first, longest, config.jitter, rng)),
            Pauses::Constant(share) => spread(share, Duration::ZERO),
            Pauses::Linear(share) => spread(share, first),
            Pauses::Smooth => Self::Smooth(SmoothBackoff::new(first, longest, rng)),
        }
    }

    pub(super) fn next_pause(&mut self) -> Duration {
        match self {
            Self::Doubling(backoff) => backoff.next_pause(),
            Self::Smooth(backoff) => backoff.next_pause(),
            Self::Spread { next, step, spread, longest, rng } => {
                let pause = spread_pause(*next, *spread, *longest, rng.next_u64());
                *next = next.saturating_add(*step);
                pause
            }
        }
    }
}
