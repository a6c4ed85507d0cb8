//! The traits that all quorate crates share: `Checkable` for configs and `HasOutcome` for errors.

use quorate_core::{Checkable, HasOutcome, InvalidConfig, Outcome};

use crate::adaptive_concurrency::{AimdConfig, GradientConfig, MinRttConfig, VegasConfig};
use crate::bulkhead::BulkheadConfig;
use crate::circuit_breaker::BreakerConfig;
use crate::client_throttle::AdmissionConfig;
use crate::error::{NotSent, Rejected};
use crate::health::{CheckConfig, HealthConfig, OutlierConfig};
use crate::hedge::HedgeConfig;
use crate::load_shed::{CodelConfig, DagorConfig, ShedQueueConfig};
use crate::pipeline::{BoxCallError, CallError, TimeoutElapsed};
use crate::rate_limit::FairQueueConfig;
use crate::retry::{BudgetConfig, Failure, RetryConfig, TokenConfig};
use crate::timeout::TimeoutConfig;

/// Implements `Checkable` through the inherent `check`.
macro_rules! check_config {
    ($($config:ident),+) => {$(
        impl Checkable for $config {
            #[deny(unconditional_recursion)]
            fn check(&self) -> Result<(), InvalidConfig> {
                Self::check(self)
            }
        }
    )+};
}

check_config!(
    AdmissionConfig,
    AimdConfig,
    BreakerConfig,
    BudgetConfig,
    BulkheadConfig,
    CodelConfig,
    DagorConfig,
    FairQueueConfig,
    GradientConfig,
    HealthConfig,
    HedgeConfig,
    MinRttConfig,
    RetryConfig,
    ShedQueueConfig,
    TimeoutConfig,
    TokenConfig,
    VegasConfig
);

impl Checkable for CheckConfig {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.validate().map_err(|error| without_prefix(&error, "checks."))
    }
}

impl Checkable for OutlierConfig {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.validate().map_err(|error| without_prefix(&error, "outliers."))
    }
}

/// Names a field of a part of [`HealthConfig`] as that part does.
fn without_prefix(error: &InvalidConfig, prefix: &str) -> InvalidConfig {
    let field = error.field().trim_start_matches(prefix).to_owned();
    InvalidConfig::new(field, format_args!("{}", error.value()), error.allowed())
}

quorate_core::impl_has_outcome!(Failure, Rejected);
#[cfg(feature = "http")]
quorate_core::impl_has_outcome!(crate::http_middleware::ClientError);

impl<E> HasOutcome for CallError<E> {
    fn outcome(&self) -> Outcome {
        Self::outcome(self)
    }
}

impl HasOutcome for BoxCallError {
    fn outcome(&self) -> Outcome {
        CallError::outcome(self)
    }
}

impl HasOutcome for NotSent {
    fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

impl HasOutcome for TimeoutElapsed {
    fn outcome(&self) -> Outcome {
        Outcome::Unknown
    }
}
