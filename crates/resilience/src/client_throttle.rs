//! Client-side throttling, which sends fewer calls while a server reports overload.
//!
//! [`Admission`] rejects calls at random, as in Google's SRE book and Envoy. [`CubicLimiter`] adapts a rate
//! limit, as the AWS SDKs do.
//!
//! # Example
//!
//! ```
//! use quorate_resilience::client_throttle::{Admission, AdmissionConfig};
//! use quorate_resilience::Time;
//!
//! let admission = Admission::new(AdmissionConfig::default()).expect("valid config");
//! let now = Time::from_millis(0);
//! for _ in 0..100 {
//!     admission.record(now, false);
//! }
//! assert_eq!(admission.refusing(now).to_string(), "99.0099 %");
//! ```

mod cubic;
mod cubic_limiter;
mod gate;
mod recent;

use std::fmt;
use std::time::Duration;

use quorate_core::{Rng, Time};

pub use self::cubic_limiter::CubicLimiter;
use self::recent::Recent;
use crate::error::{InvalidConfig, Rejected, RejectedBy, check_rules};
use crate::rate::Rate;
use crate::sync::{AtomicU64, Ordering};

/// Client-side adaptive throttling: it rejects calls with a probability that rises as the server accepts
/// fewer.
///
/// Rejecting calls costs a server work, so this stops them at the client and lets enough through to detect
/// recovery. It implements chapter 21 of Google's SRE book, or Envoy's admission control with
/// [`AdmissionRule::SuccessRate`].
///
/// See the [module documentation](self#example) for an example.
///
/// # Guarantees
///
/// - Local rejections count as requests, so a client that does not slow down is throttled harder.
/// - The rejection probability stays below one.
/// - A clock step back of up to `span` counts as no elapsed time. A larger one clears the counts.
///
/// # Cost
///
/// 320 bytes and no locks. A decision is a few loads and atomic additions; a record is up to two additions.
#[doc(alias("admission control", "adaptive throttling"))]
pub struct Admission {
    config: AdmissionConfig,
    recent: Recent,
    next_seed: AtomicU64,
}

/// Configuration for [`Admission`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AdmissionConfig {
    /// Formula for the rejection probability. Default: [`AdmissionRule::Throttle`] at 200 %.
    pub rule: AdmissionRule,
    /// Sliding window, 1 s to 1 hour. The effective window is up to 1/16 shorter. Default: 2 minutes.
    pub span: Duration,
    /// RNG seed. Default: `None`, a random seed, so that processes do not synchronize. Set it in tests.
    pub seed: Option<u64>,
}

/// The formula for the rejection probability of an [`Admission`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum AdmissionRule {
    /// The SRE book's formula: `(requests - K * accepts) / (requests + 1)`.
    Throttle {
        /// `K` in percent, 100 to 10,000; the book uses 200. Higher values waste more server work but detect
        /// recovery sooner.
        percent: u32,
    },
    /// Envoy's formula: `((requests - accepts / threshold) / (requests + 1)) ^ (1 / aggression)`, capped at
    /// `most`.
    SuccessRate {
        /// Success rate below which rejection starts, above zero. Envoy uses 95 %.
        threshold: Rate,
        /// Steepness, 1 to 8: 1 is linear, 2 is the square root, and so on.
        aggression: u8,
        /// Maximum rejection probability, below 100 %. Envoy uses 80 %.
        most: Rate,
        /// Average calls per second below which nothing is rejected.
        least_per_second: u32,
    },
}

impl AdmissionRule {
    /// Returns Envoy's rule with its defaults and a minimum of 5 calls per second.
    pub const fn success_rate() -> Self {
        Self::SuccessRate {
            threshold: Rate::percent(95),
            aggression: 1,
            most: Rate::percent(80),
            least_per_second: 5,
        }
    }
}

impl Default for AdmissionConfig {
    fn default() -> Self {
        Self { rule: AdmissionRule::Throttle { percent: 200 }, span: Duration::from_secs(120), seed: None }
    }
}

impl AdmissionConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        // The settings that a rule lacks get values that pass.
        let (percent, threshold, aggression, most) = match self.rule {
            AdmissionRule::Throttle { percent } => (percent, Rate::ALL, 1, Rate::ZERO),
            AdmissionRule::SuccessRate { threshold, aggression, most, .. } => {
                (100, threshold, aggression, most)
            }
        };
        let spans = Duration::from_secs(1)..=Duration::from_secs(3600);
        check_rules([
            ("percent", &percent, "100 to 10,000", (100..=10_000).contains(&percent)),
            ("threshold", &threshold, "above zero", threshold > Rate::ZERO),
            ("aggression", &aggression, "1 to 8", (1..=8).contains(&aggression)),
            ("most", &most, "below 100 %", most < Rate::ALL),
            ("span", &self.span, "1 s to an hour", spans.contains(&self.span)),
        ])
    }
}

impl Admission {
    /// Creates a throttle with no history.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: AdmissionConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self {
            recent: Recent::new(config.span),
            config,
            next_seed: AtomicU64::new(crate::seed::or_own(config.seed)),
        })
    }

    /// Decides whether to send a call. If it is admitted, [`record`](Self::record) its result; rejections are
    /// recorded automatically.
    ///
    /// # Errors
    ///
    /// [`RejectedBy::Throttled`] if the call should not be sent.
    pub fn admit(&self, now: Time) -> Result<(), Rejected> {
        let (requests, accepted) = self.recent.counts(now);
        let rejection_probability = self.rejection_probability(requests, accepted);
        if rejection_probability == 0 {
            return Ok(());
        }
        // Seeding a fresh generator from a counter avoids a lock.
        let mut rng = Rng::from_seed(self.next_seed.fetch_add(SEED_INCREMENT, Ordering::Relaxed));
        if rng.range(0..ONE) >= rejection_probability {
            return Ok(());
        }
        self.recent.add(now, false);
        Err(Rejected::new(RejectedBy::Throttled, None))
    }

    /// Records whether the server accepted a call.
    ///
    /// Under [`AdmissionRule::Throttle`], report failures unrelated to load as accepted.
    pub fn record(&self, now: Time, accepted: bool) {
        self.recent.add(now, accepted);
    }

    /// Returns the current rejection probability.
    #[doc(alias("rejection_probability"))]
    pub fn refusing(&self, now: Time) -> Rate {
        let (requests, accepted) = self.recent.counts(now);
        Rate::per_million(
            u32::try_from(self.rejection_probability(requests, accepted) * 1_000_000 / ONE).unwrap_or(0),
        )
    }

    /// The rejection probability, scaled by [`ONE`].
    fn rejection_probability(&self, requests: u64, accepted: u64) -> u64 {
        // The SRE book's formula, `max(0, (requests - K * accepts) / (requests + 1))`, with `K` as a
        // fraction.
        let excess = |numerator: u64, denominator: u64| {
            let requests = u128::from(requests) * u128::from(denominator);
            let covered = u128::from(accepted) * u128::from(numerator);
            let parts = requests.saturating_sub(covered) * u128::from(ONE);
            (parts / (requests + u128::from(denominator))) as u64
        };
        match self.config.rule {
            AdmissionRule::Throttle { percent } => excess(percent.into(), 100),
            AdmissionRule::SuccessRate { threshold, aggression, most, least_per_second } => {
                let requests_min = u128::from(least_per_second) * self.config.span.as_nanos() / 1_000_000_000;
                if u128::from(requests) < requests_min {
                    return 0;
                }
                let linear = excess(1_000_000, threshold.get().into());
                root(linear, aggression).min(u64::from(most.get()) * (ONE / 1_000_000))
            }
        }
    }
}

/// Probability 1 in fixed point.
const ONE: u64 = 1_000_000_000_000;
/// Odd, so the seed counter has full period.
const SEED_INCREMENT: u64 = 0x9e37_79b9_7f4a_7c15;

/// Fixed-point root by integer bisection, so that all platforms agree.
fn root(part: u64, degree: u8) -> u64 {
    if degree <= 1 {
        return part;
    }
    let mut low = 0;
    let mut high = ONE;
    while low < high {
        let middle = (low + high).div_ceil(2);
        let power = (1..degree)
            .fold(middle, |power, _| (u128::from(power) * u128::from(middle) / u128::from(ONE)) as u64);
        if power <= part { low = middle } else { high = middle - 1 }
    }
    low
}

impl fmt::Debug for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Admission({:?})", self.config.rule)
    }
}
