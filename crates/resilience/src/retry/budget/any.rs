//! One interface for the three kinds of retry budget.

use std::fmt;
use std::sync::Arc;

use quorate_core::Time;

use super::{Paid, RetryBudget, ThrottleBudget, TokenBudget};
use crate::retry::Failure;

/// A shared handle to any kind of retry budget.
///
/// [`RetryPolicy::with_budget`](crate::RetryPolicy::with_budget) and
/// [`HedgePolicy::new`](crate::hedge::HedgePolicy::new) accept an `Arc` of any of the three kinds.
///
/// ```
/// use std::sync::Arc;
/// use quorate_resilience::hedge::{HedgeConfig, HedgePolicy};
/// use quorate_resilience::retry::{RetryConfig, RetryPolicy, ThrottleBudget};
///
/// let budget = Arc::new(ThrottleBudget::new(10, 100).expect("valid config"));
/// let retries = RetryPolicy::new(RetryConfig::default())
///     .expect("valid config")
///     .with_budget(budget.clone());
/// let hedges = HedgePolicy::new(HedgeConfig::default(), budget).expect("valid config");
/// # let _ = (retries, hedges);
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub enum Budget {
    /// A percentage of recent calls, as in Finagle.
    Share(Arc<RetryBudget>),
    /// gRPC's retry throttling. Retries and hedges are free while [`ThrottleBudget::allows`] is true.
    Throttle(Arc<ThrottleBudget>),
    /// A token quota, as in the AWS SDKs.
    Tokens(Arc<TokenBudget>),
}

/// A receipt for a withdrawal from a [`Budget`]. Pass it to [`Budget::succeeded`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use = "pass it to `Budget::succeeded` if the retry succeeds"]
pub struct Charge(Option<Paid>);

impl Budget {
    /// Records the start of a logical call. Do not call this for its retries or hedges.
    pub fn begin_call(&self, now: Time) {
        match self {
            Self::Share(budget) => budget.deposit(now),
            Self::Throttle(_) | Self::Tokens(_) => {}
        }
    }

    /// Records a failed attempt or hedge.
    pub fn attempt_failed(&self, failure: &Failure) {
        match self {
            Self::Throttle(budget) if failure.costs_throttle_token() => budget.failure(),
            Self::Share(_) | Self::Throttle(_) | Self::Tokens(_) => {}
        }
    }

    /// Charges a retry after `failure`, or a hedge if `failure` is `None`. If this returns `None`, do not
    /// send it.
    pub fn withdraw(&self, now: Time, failure: Option<&Failure>) -> Option<Charge> {
        match self {
            Self::Share(budget) => budget.withdraw(now).then_some(Charge(None)),
            Self::Throttle(budget) => budget.allows().then_some(Charge(None)),
            Self::Tokens(budget) => {
                let paid = match failure {
                    Some(failure) if failure.is_timeout() => budget.withdraw_after_timeout(),
                    Some(failure) if failure.is_for_load() => budget.withdraw_for_load(),
                    _ => budget.withdraw(),
                };
                paid.map(|paid| Charge(Some(paid)))
            }
        }
    }

    /// Records a successful call. Pass the receipt of its last retry, or `None` if the first attempt
    /// succeeded.
    pub fn succeeded(&self, last: Option<Charge>) {
        match self {
            Self::Share(_) => {}
            Self::Throttle(budget) => budget.success(),
            Self::Tokens(budget) => budget.succeeded(last.and_then(|Charge(paid)| paid)),
        }
    }

    /// Returns whether both handles refer to the same budget.
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Share(one), Self::Share(other)) => Arc::ptr_eq(one, other),
            (Self::Throttle(one), Self::Throttle(other)) => Arc::ptr_eq(one, other),
            (Self::Tokens(one), Self::Tokens(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }
}

impl From<Arc<RetryBudget>> for Budget {
    fn from(budget: Arc<RetryBudget>) -> Self {
        Self::Share(budget)
    }
}

impl From<Arc<ThrottleBudget>> for Budget {
    fn from(budget: Arc<ThrottleBudget>) -> Self {
        Self::Throttle(budget)
    }
}

impl From<Arc<TokenBudget>> for Budget {
    fn from(budget: Arc<TokenBudget>) -> Self {
        Self::Tokens(budget)
    }
}

impl fmt::Debug for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Share(budget) => budget.fmt(f),
            Self::Throttle(budget) => budget.fmt(f),
            Self::Tokens(budget) => budget.fmt(f),
        }
    }
}
