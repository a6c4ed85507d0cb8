//! Delays with jitter, other than those of [`Backoff`](quorate_core::Backoff).

use std::time::Duration;

use quorate_core::Rng;

use crate::rate::Rate;

/// Exponential backoff with Polly's "decorrelated jitter V2", which avoids clusters of retries at each
/// doubling.
///
/// Each delay is the rise of a smooth exponential curve between two random points. Delays range from zero to
/// `longest`. The arithmetic uses `libm`, so results match across platforms.
#[derive(Clone, Debug)]
pub(crate) struct SmoothBackoff {
    median: f64,
    longest: Duration,
    attempt: u32,
    previous_height: f64,
    rng: Rng,
}

/// Makes the first pause's median what was asked for.
const SCALE: f64 = 1.0 / 1.4;
/// From here on every pause is the longest.
const ATTEMPTS_MAX: u32 = 1_000;

impl SmoothBackoff {
    /// Creates a backoff whose first delay has a median of about `median`. Delays are capped at `longest`.
    pub(crate) fn new(median: Duration, longest: Duration, rng: Rng) -> Self {
        Self { median: median.as_secs_f64(), longest, attempt: 0, previous_height: 0.0, rng }
    }

    /// Returns the delay before the next attempt and advances the backoff.
    pub(crate) fn next_pause(&mut self) -> Duration {
        // 53 bits are what a float holds.
        let share = (self.rng.next_u64() >> 11) as f64 / (1_u64 << 53) as f64;
        self.next_at(share)
    }

    /// Like [`next_pause`](Self::next_pause), but uses `share`, clamped to between 0 and 1, as the random
    /// value.
    pub(crate) fn next_at(&mut self, share: f64) -> Duration {
        let share = if share > 0.0 { share.min(1.0) } else { 0.0 };
        let at = f64::from(self.attempt) + share;
        self.attempt = (self.attempt + 1).min(ATTEMPTS_MAX);
        let height = libm::exp2(at) * libm::tanh(libm::sqrt(4.0 * at));
        let grown = (height - self.previous_height).max(0.0) * SCALE * self.median;
        self.previous_height = height;
        if self.attempt == ATTEMPTS_MAX || grown >= self.longest.as_secs_f64() {
            return self.longest;
        }
        Duration::from_nanos((grown * 1e9) as u64).min(self.longest)
    }
}

/// Adds jitter of up to `spread` in either direction to `pause`, then caps the result at `longest`.
///
/// `share` is the random value: 0 gives the shortest delay and [`u64::MAX`] the longest.
pub(crate) fn spread_pause(pause: Duration, spread: Rate, longest: Duration, share: u64) -> Duration {
    // Up to 292 years, so that twice as much times the share is no more than the type holds.
    let whole = pause.as_nanos().min(u128::from(u64::MAX / 2));
    let most = whole * u128::from(spread.get()) / 1_000_000;
    let drawn = 2 * most * u128::from(share) / u128::from(u64::MAX);
    Duration::from_nanos(u64::try_from(whole - most + drawn).unwrap_or(u64::MAX)).min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smoothed_backoff_matches_its_reference() {
        let pauses = |share: f64| {
            let longest = Duration::from_secs(3600);
            let mut backoff = SmoothBackoff::new(Duration::from_secs(1), longest, Rng::from_seed(1));
            (0..6).map(move |_| backoff.next_at(share).as_secs_f64() * 1_000.0).collect::<Vec<_>>()
        };
        let check = |share, wanted: [f64; 6]| {
            for (pause, wanted) in pauses(share).into_iter().zip(wanted) {
                assert!((pause - wanted).abs() < 0.006, "{pause} for {wanted}");
            }
        };
        check(0.0, [0.0, 1377.18, 1460.07, 2865.85, 5717.81, 11430.27]);
        check(0.5, [897.40, 1093.00, 2035.75, 4045.98, 8083.63, 16163.66]);
        let mut cut = SmoothBackoff::new(Duration::from_secs(1), Duration::from_secs(4), Rng::from_seed(1));
        assert!((0..5_000).all(|_| cut.next_pause() <= Duration::from_secs(4)), "the cap holds for ever");
        assert_eq!(cut.next_at(f64::NAN), Duration::from_secs(4));
    }

    #[test]
    fn spread_is_a_quarter_either_way_and_cut_after() {
        let (pause, quarter) = (Duration::from_secs(1), Rate::percent(25));
        let of = |longest, share| spread_pause(pause, quarter, longest, share).as_millis();
        assert_eq!((of(Duration::MAX, 0), of(Duration::MAX, u64::MAX)), (750, 1_250));
        assert_eq!(of(pause, u64::MAX), 1_000);
    }

    #[test]
    fn no_pause_is_too_long_to_be_spread() {
        let (longest, century) = (Duration::MAX, Duration::from_secs(100 * 365 * 24 * 3_600));
        for share in [0, 1, u64::MAX / 2, u64::MAX] {
            let pause = spread_pause(longest, Rate::ALL, longest, share);
            assert!(share < u64::MAX / 2 || pause > century, "{pause:?}");
            assert!(spread_pause(longest, Rate::percent(60), longest, share) > century);
        }
        assert_eq!(spread_pause(century, Rate::ALL, longest, u64::MAX), 2 * century);
    }
}
