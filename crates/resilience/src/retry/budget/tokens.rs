//! Token-based retry budgets, as in gRPC and the AWS SDKs.

use std::fmt;

use crate::error::{InvalidConfig, check_rules};
use crate::sync::{AtomicU32, Ordering};

/// A retry budget that implements gRPC's retry throttling (proposal A6).
///
/// A failure costs one token and a success refunds a fraction of one. Retries and hedges stop while at most
/// half of the tokens remain.
///
/// ```
/// use quorate_resilience::retry::ThrottleBudget;
///
/// let budget = ThrottleBudget::new(10, 100).expect("valid config");
/// (0..4).for_each(|_| budget.failure());
/// assert!(budget.allows());
/// budget.failure();
/// assert!(!budget.allows(), "half of ten is left");
/// (0..10).for_each(|_| budget.success());
/// assert!(budget.allows(), "ten successes gave one back");
/// ```
///
/// # Cost
///
/// 12 bytes and one compare-and-swap per update. A success on a full budget writes nothing.
#[doc(alias("retry throttling"))]
pub struct ThrottleBudget {
    capacity: u32,
    ratio: u32,
    /// In thousandths.
    tokens: AtomicU32,
}

impl ThrottleBudget {
    /// Creates a full budget of `max_tokens` (1 to 1,000). A success refunds `token_ratio` thousandths of a
    /// token (1 to 1,000,000).
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(max_tokens: u32, token_ratio: u32) -> Result<Self, InvalidConfig> {
        check_rules([
            ("max_tokens", &max_tokens, "1 to 1,000", (1..=1_000).contains(&max_tokens)),
            (
                "token_ratio",
                &token_ratio,
                "1 to 1,000,000 thousandths",
                (1..=1_000_000).contains(&token_ratio),
            ),
        ])?;
        let capacity = max_tokens * 1_000;
        Ok(Self { capacity, ratio: token_ratio, tokens: AtomicU32::new(capacity) })
    }

    /// Records a failed attempt, including a call's first.
    pub fn failure(&self) {
        self.change(|tokens| tokens.saturating_sub(1_000));
    }

    /// Records a successful attempt.
    pub fn success(&self) {
        self.change(|tokens| (tokens + self.ratio).min(self.capacity));
    }

    /// Returns whether retries and hedges are allowed.
    pub fn allows(&self) -> bool {
        self.tokens.load(Ordering::Relaxed) > self.capacity / 2
    }

    /// Returns the balance in thousandths of a token.
    pub fn tokens(&self) -> u32 {
        self.tokens.load(Ordering::Relaxed)
    }

    fn change(&self, to: impl Fn(u32) -> u32) {
        change(&self.tokens, |tokens| Some(to(tokens)).filter(|next| *next != tokens));
    }
}

impl fmt::Debug for ThrottleBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ThrottleBudget({} of {} thousandths)", self.tokens(), self.capacity)
    }
}

/// A retry budget that implements the retry quota of the AWS SDKs' standard mode.
///
/// A retry costs tokens, by default more after a timeout. A success refunds the cost of its last retry, or
/// [`TokenConfig::first_try`] if it needed none.
///
/// ```
/// use quorate_resilience::retry::{TokenBudget, TokenConfig};
///
/// let budget = TokenBudget::new(TokenConfig::default()).expect("valid config");
/// let paid = budget.withdraw().expect("there are 500");
/// assert_eq!(budget.tokens(), 495);
/// budget.succeeded(Some(paid));
/// assert_eq!(budget.tokens(), 500);
/// ```
///
/// # Cost
///
/// 24 bytes and one compare-and-swap per update. A success on a full budget writes nothing.
#[doc(alias("retry quota"))]
pub struct TokenBudget {
    config: TokenConfig,
    tokens: AtomicU32,
}

/// Configuration for a [`TokenBudget`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TokenConfig {
    /// Initial and maximum tokens, 1 to 2^31. Default: 500.
    pub capacity: u32,
    /// Cost of a retry, at least 1. Default: 5 (newer AWS SDKs use 14).
    pub retry_cost: u32,
    /// Cost of a retry after an overload rejection, at least 1. Default: 5, as in newer AWS SDKs.
    pub load_cost: u32,
    /// Cost of a retry after a timeout, at least 1. Default: 10.
    pub timeout_cost: u32,
    /// Tokens added when a first attempt succeeds. Default: 1.
    pub first_try: u32,
}

impl Default for TokenConfig {
    fn default() -> Self {
        Self { capacity: 500, retry_cost: 5, load_cost: 5, timeout_cost: 10, first_try: 1 }
    }
}

impl TokenConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        check_rules([
            ("capacity", &self.capacity, "1 to 2^31", (1..=1 << 31).contains(&self.capacity)),
            ("retry_cost", &self.retry_cost, "at least 1", self.retry_cost > 0),
            ("load_cost", &self.load_cost, "at least 1", self.load_cost > 0),
            ("timeout_cost", &self.timeout_cost, "at least 1", self.timeout_cost > 0),
        ])
    }
}

/// A receipt for a retry's tokens. Pass it to [`TokenBudget::succeeded`] for a refund.
#[doc(alias("retry permit", "receipt"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use = "pass it to `TokenBudget::succeeded` if the retry succeeds"]
pub struct Paid(u32);

impl TokenBudget {
    /// Creates a full budget.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: TokenConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self { config, tokens: AtomicU32::new(config.capacity) })
    }

    /// Charges one retry. If this returns `None`, do not send it.
    pub fn withdraw(&self) -> Option<Paid> {
        self.take(self.config.retry_cost)
    }

    /// Like [`withdraw`](Self::withdraw), for a retry after an overload rejection.
    pub fn withdraw_for_load(&self) -> Option<Paid> {
        self.take(self.config.load_cost)
    }

    /// Like [`withdraw`](Self::withdraw), for a retry after a timeout.
    pub fn withdraw_after_timeout(&self) -> Option<Paid> {
        self.take(self.config.timeout_cost)
    }

    /// Records a successful call. Pass the receipt of its last retry, or `None` if the first attempt
    /// succeeded.
    pub fn succeeded(&self, paid: Option<Paid>) {
        let refund = paid.map_or(self.config.first_try, |Paid(cost)| cost);
        let capacity = self.config.capacity;
        change(&self.tokens, |tokens| {
            Some(tokens.saturating_add(refund).min(capacity)).filter(|next| *next != tokens)
        });
    }

    /// Returns the balance in tokens.
    pub fn tokens(&self) -> u32 {
        self.tokens.load(Ordering::Relaxed)
    }

    fn take(&self, cost: u32) -> Option<Paid> {
        change(&self.tokens, |tokens| tokens.checked_sub(cost)).then_some(Paid(cost))
    }
}

impl fmt::Debug for TokenBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenBudget({} of {})", self.tokens(), self.config.capacity)
    }
}

/// Atomically applies `next`. Returns `false` if it returns `None`.
fn change(tokens: &AtomicU32, next: impl Fn(u32) -> Option<u32>) -> bool {
    let mut seen = tokens.load(Ordering::Relaxed);
    loop {
        let Some(to) = next(seen) else { return false };
        match tokens.compare_exchange_weak(seen, to, Ordering::Relaxed, Ordering::Relaxed) {
            Ok(_) => return true,
            Err(now) => seen = now,
        }
    }
}
