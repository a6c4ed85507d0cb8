//! `Deserialize` for the configs. The [manual](crate::manual::configuration) describes the file format.
//!
//! Each config is read through a derived mirror of its fields, and then validated.

mod value;

use std::fmt;
use std::time::Duration;

use quorate_core::Jitter;
use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, Error, MapAccess, Visitor};

use self::value::FieldValue;
pub use self::value::deserialize_duration;
use crate::adaptive_concurrency::{AimdConfig, GradientConfig, MinRttConfig, VegasConfig};
use crate::bulkhead::BulkheadConfig;
use crate::circuit_breaker::{BreakerConfig, Window};
use crate::client_throttle::{AdmissionConfig, AdmissionRule};
use crate::error::InvalidConfig;
use crate::health::{CheckConfig, HealthConfig, OutlierConfig};
use crate::hedge::HedgeConfig;
use crate::load_shed::{CodelConfig, DagorConfig, ShedQueueConfig};
use crate::rate::Rate;
use crate::rate_limit::{FairQueueConfig, Quota};
use crate::retry::{BudgetConfig, RetryConfig, TokenConfig};
use crate::timeout::TimeoutConfig;

/// Implements `Deserialize` for a table. The entries overwrite the default of `$fields`, and `$finish`
/// validates it.
macro_rules! table {
    ($(#[$attribute:meta])* $config:ident { $($list:tt)* }) => {
        table!($(#[$attribute])* $config from $config { $($list)* } |config: $config| config.check().map(|()| config));
    };
    ($(#[$attribute:meta])* $config:ident from $fields:ident { $($field:ident: $type:ty),* } $finish:expr) => {
        const _: () = {
            /// Each field has a type of its own, which puts the field's name into its errors. Formats such as
            /// JSON do not.
            #[allow(non_camel_case_types)]
            mod mirror {
                use super::*;

                #[derive(Deserialize)]
                #[serde(default, deny_unknown_fields)]
                $(#[$attribute])*
                pub(super) struct $config { $(pub(super) $field: $field),* }

                $(
                    pub(super) struct $field { pub(super) value: $type }

                    impl<'de> Deserialize<'de> for $field {
                        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                            FieldValue::read(stringify!($field), deserializer).map(|value| Self { value })
                        }
                    }
                )*

                impl Default for $config {
                    fn default() -> Self {
                        let default = super::$fields::default();
                        Self { $($field: $field { value: default.$field }),* }
                    }
                }
            }

            /// Reads a table whose keys are the field names. Unknown keys and out-of-range values are errors.
            impl<'de> Deserialize<'de> for $config {
                fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    let mirror = mirror::$config::deserialize(deserializer)?;
                    $finish($fields { $($field: mirror.$field.value),* }).map_err(D::Error::custom)
                }
            }

            /// The error stays as it is, because wrapping it would drop the position of a nested field.
            impl FieldValue for $config {
                fn read<'de, D: Deserializer<'de>>(_name: &str, deserializer: D) -> Result<Self, D::Error> {
                    Self::deserialize(deserializer)
                }
            }
        };
    };
}

table!(AdmissionConfig { rule: AdmissionRule, span: Duration, seed: Option<u64> });
table!(AimdConfig { initial: u32, least: u32, most: u32, backoff: Rate, timeout: Duration });
table!(BreakerConfig {
    window: Window,
    failure_rate: Rate,
    slow_rate: Rate,
    slow_after: Duration,
    minimum_calls: u32,
    probes: u32,
    open_for: Duration,
    open_max: Duration,
    jitter: Rate,
    half_open_max: Duration,
    seed: u64
});
table!(BudgetConfig { percent: u32, span: Duration, reserve_per_second: u32 });
table!(BulkheadConfig { limit: u32, queue: usize, weights: Vec<u32>, reclaim: Duration });
table!(DagorConfig {
    queue_time: Duration,
    window: Duration,
    window_calls: u64,
    less_percent: u32,
    more_percent: u32
});
table!(FairQueueConfig { tenants: usize, entries_per_tenant: usize, entries: usize });
table!(GradientConfig {
    initial: u32,
    least: u32,
    most: u32,
    queue: u32,
    smoothing: Rate,
    tolerance_percent: u32,
    window: u32,
    warm_up: u32,
    timeout: Duration
});
table!(HealthConfig {
    checks: Option<CheckConfig>, outliers: OutlierConfig, slow_start: Duration, panic_below: Rate,
    endpoints_max: usize, seed: Option<u64>
});
table!(HedgeConfig { quantile: Rate, span: Duration, least: Duration, most: Duration, hedges: u32 });
table!(MinRttConfig {
    probe_limit: u32, probe_calls: u32, probe_every: Duration, most: u32, window: Duration, buffer: Rate,
    seed: Option<u64>
});
table!(RetryConfig {
    attempts: u32,
    first_pause: Duration,
    longest_pause: Duration,
    jitter: Jitter,
    total: Option<Duration>
});
table!(ShedQueueConfig { capacity: usize, codel: CodelConfig, sojourn_max: Duration });
table!(TimeoutConfig { quantile: Rate, percent: u32, span: Duration, least: Duration, most: Duration });
table!(TokenConfig { capacity: u32, retry_cost: u32, load_cost: u32, timeout_cost: u32, first_try: u32 });
table!(VegasConfig { initial: u32, most: u32, probe: u32, seed: Option<u64> });
table!(Quota from QuotaFields { permits: Option<u32>, per: Option<Duration>, burst: Option<u32> } QuotaFields::finish);

// The tables that are fields of other tables.
table! {
    CheckConfig from CheckConfig { every: Duration, timeout: Duration, rise: u32, fall: u32 }
    |checks| CheckConfig::validate(&checks).map(|()| checks)
}
table! {
    #[serde(expecting = "a table for `codel`")]
    CodelConfig { target: Duration, interval: Duration }
}
table! {
    #[serde(expecting = "a table for `outliers`")]
    OutlierConfig from OutlierConfig {
        consecutive: u32, every: Duration, failure_rate: Rate, deviations: u32, least_distance: Rate,
        minimum_calls: u64, eject_for: Duration, eject_max: Duration, ejected_max: Rate
    } |outliers| OutlierConfig::validate(&outliers).map(|()| outliers)
}
table! {
    #[serde(expecting = "a table for `window`, with `calls` or `span`")]
    Window from WindowFields { calls: Option<u32>, span: Option<Duration>, slices: Option<u32> } WindowFields::finish
}
table! {
    #[serde(expecting = "a table for `rule`, with `percent` or `threshold`")]
    AdmissionRule from RuleFields {
        percent: Option<u32>, threshold: Option<Rate>, aggression: Option<u8>, most: Option<Rate>,
        least_per_second: Option<u32>
    } RuleFields::finish
}

#[derive(Debug, thiserror::Error)]
enum Invalid {
    #[error("{0}")]
    Fields(&'static str),
    #[error(transparent)]
    Value(#[from] InvalidConfig),
}

#[derive(Default)]
struct QuotaFields {
    permits: Option<u32>,
    per: Option<Duration>,
    burst: Option<u32>,
}

impl QuotaFields {
    fn finish(self) -> Result<Quota, Invalid> {
        let permits = self.permits.ok_or(Invalid::Fields("missing field `permits`"))?;
        let burst = self.burst.ok_or(Invalid::Fields("missing field `burst`"))?;
        Ok(Quota::new(permits, self.per.unwrap_or(Duration::from_secs(1)), burst)?)
    }
}

#[derive(Default)]
struct WindowFields {
    calls: Option<u32>,
    span: Option<Duration>,
    slices: Option<u32>,
}

impl WindowFields {
    fn finish(self) -> Result<Window, Invalid> {
        let window = match (self.calls, self.span, self.slices) {
            (Some(calls), None, None) => Window::Calls(calls),
            (None, Some(span), slices) => Window::Time { span, slices: slices.unwrap_or(60) },
            _ => {
                return Err(Invalid::Fields(
                    "`window` needs either `calls`, or `span` with optional `slices`",
                ));
            }
        };
        window.check()?;
        Ok(window)
    }
}

#[derive(Default)]
struct RuleFields {
    percent: Option<u32>,
    threshold: Option<Rate>,
    aggression: Option<u8>,
    most: Option<Rate>,
    least_per_second: Option<u32>,
}

impl RuleFields {
    fn finish(self) -> Result<AdmissionRule, Invalid> {
        let rule = match (self.percent, self.threshold, self.aggression, self.most, self.least_per_second) {
            (Some(percent), None, None, None, None) => AdmissionRule::Throttle { percent },
            (None, Some(threshold), aggression, most, least_per_second) => AdmissionRule::SuccessRate {
                threshold,
                aggression: aggression.unwrap_or(1),
                most: most.unwrap_or(Rate::percent(80)),
                least_per_second: least_per_second.unwrap_or(0),
            },
            _ => {
                return Err(Invalid::Fields(
                    "`rule` needs either `percent` alone, or `threshold` and its options",
                ));
            }
        };
        AdmissionConfig { rule, ..AdmissionConfig::default() }.check()?;
        Ok(rule)
    }
}

/// TOML has no null, so `checks = false` also turns the checks off.
impl FieldValue for Option<CheckConfig> {
    fn read<'de, D: Deserializer<'de>>(_name: &str, deserializer: D) -> Result<Self, D::Error> {
        struct Checks;

        impl<'de> Visitor<'de> for Checks {
            type Value = Option<CheckConfig>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a table for `checks`, or `false` for no active health checks")
            }

            fn visit_bool<E: Error>(self, is_on: bool) -> Result<Self::Value, E> {
                Ok(is_on.then(CheckConfig::default))
            }

            fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
                Ok(None)
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
                CheckConfig::deserialize(MapAccessDeserializer::new(map)).map(Some)
            }
        }

        deserializer.deserialize_any(Checks)
    }
}
