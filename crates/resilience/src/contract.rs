//! The traits that all quorate crates share: `Checkable` for configs and `HasOutcome` for errors.

use quorate_core::{HasOutcome, InvalidConfig, Outcome};

use crate::adaptive_concurrency::{AimdConfig, GradientConfig, MinRttConfig, VegasConfig};
use crate::bulkhead::BulkheadConfig;
use crate::circuit_breaker::BreakerConfig;
use crate::client_throttle::AdmissionConfig;
use crate::error::{ConfigError, NotSent, Rejected};
use crate::health::{CheckConfig, HealthConfig, OutlierConfig};
use crate::hedge::HedgeConfig;
use crate::load_shed::{CodelConfig, DagorConfig, ShedQueueConfig};
use crate::pipeline::{BoxCallError, CallError, TimeoutElapsed};
use crate::rate_limit::FairQueueConfig;
use crate::retry::{BudgetConfig, Failure, RetryConfig, TokenConfig};
use crate::timeout::TimeoutConfig;

impl From<ConfigError> for InvalidConfig {
    fn from(error: ConfigError) -> Self {
        Self::new(error.field, format_args!("{}", error.value()), error.range)
    }
}

/// Implements `Checkable` through an inherent method. Field names lose `$prefix`.
macro_rules! check_config {
    ($method:ident, $prefix:literal: $($config:ident),+) => {$(
        impl quorate_core::Checkable for $config {
            #[deny(unconditional_recursion)]
            fn check(&self) -> Result<(), InvalidConfig> {
                Self::$method(self).map_err(|mut error: ConfigError| {
                    error.field = error.field.trim_start_matches($prefix);
                    error.into()
                })
            }
        }
    )+};
}

check_config!(check, "":
    AdmissionConfig, AimdConfig, BreakerConfig, BudgetConfig, BulkheadConfig, CodelConfig, DagorConfig,
    FairQueueConfig, GradientConfig, HealthConfig, HedgeConfig, MinRttConfig, RetryConfig, ShedQueueConfig,
    TimeoutConfig, TokenConfig, VegasConfig
);
check_config!(validate, "checks.": CheckConfig);
check_config!(validate, "outliers.": OutlierConfig);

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
