//! Hedged requests, which cut tail latency by duplicating slow calls.
//!
//! [`HedgePolicy`] derives the delay from recent latencies. [`Stages::hedge`](crate::Stages::hedge) sends the
//! hedges.
//!
//! # Example
//!
//! ```
//! use std::sync::Arc;
//! use std::time::Duration;
//! use quorate_resilience::hedge::{HedgeConfig, HedgePolicy};
//! use quorate_resilience::retry::{BudgetConfig, RetryBudget};
//! use quorate_resilience::Time;
//!
//! let budget = Arc::new(RetryBudget::new(BudgetConfig::default()).expect("valid config"));
//! let hedges = HedgePolicy::new(HedgeConfig::default(), budget).expect("valid config");
//! let now = Time::from_millis(1);
//! for _ in 0..100 {
//!     hedges.record(now, Duration::from_millis(10));
//! }
//! let after = hedges.after(now);
//! assert!(Duration::from_millis(10) <= after && after < Duration::from_millis(11));
//! assert!(hedges.charge(now), "the reserve covers it");
//! ```

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

use crate::error::{InvalidConfig, check_rules};
use crate::quantile::Quantile;
use crate::rate::Rate;
use crate::retry::Budget;

/// Configuration for a [`HedgePolicy`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HedgeConfig {
    /// Latency quantile after which to hedge. Keep it below the stalls: if 1 % of calls stall, 99 % would
    /// wait for the stall itself. Default: 95 %.
    pub quantile: Rate,
    /// Latency measurement window, 1 ms to 1 hour. Default: 30 s.
    pub span: Duration,
    /// Minimum hedge delay. Default: 1 ms.
    pub least: Duration,
    /// Maximum hedge delay, also used until there are enough samples. Above zero and at least `least`.
    /// Default: 1 s.
    pub most: Duration,
    /// Maximum extra requests per attempt, 1 to 8. Default: 1.
    pub hedges: u32,
}

impl Default for HedgeConfig {
    fn default() -> Self {
        Self {
            quantile: Rate::percent(95),
            span: Duration::from_secs(30),
            least: Duration::from_millis(1),
            most: Duration::from_secs(1),
            hedges: 1,
        }
    }
}

impl HedgeConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        Quantile::check_span(self.span)?;
        check_rules([
            (
                "most",
                &self.most,
                "at least `least`, and above zero",
                self.most >= self.least && !self.most.is_zero(),
            ),
            ("hedges", &self.hedges, "1 to 8", (1..=8).contains(&self.hedges)),
        ])
    }
}

/// A hedged-request policy: it decides when to duplicate a slow call ("The Tail at Scale", Dean and Barroso,
/// 2013).
///
/// Hedge only idempotent calls. Hedges are charged to a budget, because otherwise a slow server would receive
/// twice the load. [`Stages::hedge`](crate::Stages::hedge) applies the policy.
///
/// See the [module documentation](self#example) for an example.
#[doc(alias("hedged request", "hedging", "backup request"))]
pub struct HedgePolicy {
    config: HedgeConfig,
    quantile: Quantile,
    budget: Option<Budget>,
}

impl HedgePolicy {
    /// Creates a policy that charges hedges to a [`Budget`], preferably the one used for retries.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: HedgeConfig, budget: impl Into<Budget>) -> Result<Self, InvalidConfig> {
        config.check()?;
        let quantile = Quantile::new(config.quantile, config.span)?;
        Ok(Self { config, quantile, budget: Some(budget.into()) })
    }

    /// Creates a policy with no budget, for servers that this client cannot overload.
    ///
    /// A pipeline rejects it if a circuit breaker is inside the hedge stage.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn without_budget(config: HedgeConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        let quantile = Quantile::new(config.quantile, config.span)?;
        Ok(Self { config, quantile, budget: None })
    }

    /// Returns how long to wait for a response before the next hedge.
    pub fn after(&self, now: Time) -> Duration {
        let HedgeConfig { least, most, .. } = self.config;
        self.quantile.get(now).map_or(most, |value| value.clamp(least, most))
    }

    /// Charges one hedge. If this returns `false`, do not send it.
    #[must_use]
    pub fn charge(&self, now: Time) -> bool {
        self.budget.as_ref().is_none_or(|budget| budget.withdraw(now, None).is_some())
    }

    /// Records an attempt's latency, measured from its original request even if a hedge won.
    ///
    /// Measuring from the hedge would lower the quantile and cause ever more hedges.
    pub fn record(&self, now: Time, took: Duration) {
        self.quantile.record(now, took);
    }

    /// Returns the configuration.
    pub fn config(&self) -> &HedgeConfig {
        &self.config
    }

    /// Returns the budget, if any.
    pub fn budget(&self) -> Option<&Budget> {
        self.budget.as_ref()
    }
}

impl fmt::Debug for HedgePolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HedgePolicy({:?})", self.config)
    }
}
