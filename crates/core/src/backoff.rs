use core::time::Duration;

use crate::Rng;

/// How backoff delays are randomized, so that clients that failed together do not retry together.
///
/// The strategies are from "Exponential Backoff and Jitter" (Brooker, 2015).
///
/// ```
/// use core::time::Duration;
/// use quorate_core::{Backoff, Jitter, Rng};
///
/// let (first, longest) = (Duration::from_millis(100), Duration::from_secs(1));
/// let third_delay = |jitter| {
///     let mut backoff = Backoff::new(first, longest, jitter, Rng::from_seed(7));
///     [(); 3].map(|()| backoff.next_pause().as_millis())[2]
/// };
/// assert_eq!(third_delay(Jitter::None), 400);
/// assert!((200..=400).contains(&third_delay(Jitter::Equal)));
/// assert!((0..=400).contains(&third_delay(Jitter::Full)));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum Jitter {
    /// No randomization.
    None,
    /// Uniform between zero and the full delay. Spreads retries best, but may not wait at all.
    Full,
    /// Uniform between half the delay and the full delay.
    Equal,
    /// Uniform between the first delay and three times the previous one, then capped.
    Decorrelated,
}

/// Capped exponential backoff with jitter. The delay doubles after each attempt.
///
/// Give each call or peer its own `Backoff` and seed. Equal seeds produce equal delays.
///
/// ```
/// use core::time::Duration;
/// use quorate_core::{Backoff, Jitter, Rng};
///
/// let (first, longest) = (Duration::from_millis(50), Duration::from_secs(2));
/// let mut backoff = Backoff::new(first, longest, Jitter::Equal, Rng::from_seed(7));
/// let pause = backoff.next_pause();
/// assert!(first / 2 <= pause && pause <= first);
/// for _ in 0..100 {
///     assert!(backoff.next_pause() <= longest);
/// }
/// backoff.reset();
/// assert!(backoff.next_pause() <= first);
/// ```
#[doc(alias("exponential backoff"))]
#[derive(Clone, Debug)]
pub struct Backoff {
    first: u64,
    longest: u64,
    jitter: Jitter,
    /// Upper bound of the next delay, or the previous delay for decorrelated jitter.
    last: u64,
    rng: Rng,
}

impl Backoff {
    /// Creates a backoff that grows from `first` to `longest`.
    ///
    /// `longest` is raised to `first` if it is smaller. Both are capped at 584 years.
    #[inline]
    pub fn new(first: Duration, longest: Duration, jitter: Jitter, rng: Rng) -> Self {
        let (first, longest) = (nanos(first), nanos(longest).max(nanos(first)));
        Self { first, longest, jitter, last: first, rng }
    }

    /// Creates a backoff without jitter: the delay starts at `first`, and doubles up to `longest`.
    ///
    /// Use it for polling. Clients that may fail together need the jitter of [`new`](Self::new).
    ///
    /// ```
    /// use core::time::Duration;
    /// use quorate_core::Backoff;
    ///
    /// let mut backoff = Backoff::doubling(Duration::from_millis(10), Duration::from_millis(50));
    /// assert_eq!([(); 4].map(|()| backoff.next_pause().as_millis()), [10, 20, 40, 50]);
    /// ```
    #[inline]
    pub fn doubling(first: Duration, longest: Duration) -> Self {
        Self::new(first, longest, Jitter::None, const { Rng::from_seed(0) })
    }

    /// Creates a backoff with a constant delay.
    pub fn constant(pause: Duration) -> Self {
        Self::doubling(pause, pause)
    }

    /// Returns the delay before the next attempt and advances the backoff.
    #[doc(alias("next_delay"))]
    pub fn next_pause(&mut self) -> Duration {
        let share = self.rng.next_u64();
        self.next_at(share)
    }

    /// Like [`next_pause`](Self::next_pause), but uses `share / u64::MAX` as the random fraction.
    pub fn next_at(&mut self, share: u64) -> Duration {
        let last = self.last;
        if self.jitter == Jitter::Decorrelated {
            let above = last.saturating_mul(3).saturating_sub(self.first);
            self.last = self.first.saturating_add(part(above, share)).min(self.longest);
            return Duration::from_nanos(self.last);
        }
        self.last = last.saturating_mul(2).min(self.longest);
        Duration::from_nanos(match self.jitter {
            Jitter::Full => part(last, share),
            Jitter::Equal => last / 2 + part(last - last / 2, share),
            Jitter::None | Jitter::Decorrelated => last,
        })
    }

    /// Returns a random delay between half of `ceiling` and `ceiling`, without growing the backoff.
    pub fn jittered(&mut self, ceiling: Duration) -> Duration {
        let whole = nanos(ceiling);
        Duration::from_nanos(whole / 2 + part(whole - whole / 2, self.rng.next_u64()))
    }

    /// Restarts from the first delay. Call this after a success.
    pub fn reset(&mut self) {
        self.last = self.first;
    }
}

#[inline]
fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// `whole * share / u64::MAX`, so the largest share yields `whole`.
fn part(whole: u64, share: u64) -> u64 {
    (u128::from(whole) * u128::from(share) / u128::from(u64::MAX)) as u64
}
