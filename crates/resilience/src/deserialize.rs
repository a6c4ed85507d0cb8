//! `Deserialize` for the configs. The [manual](crate::manual::configuration) describes the file format.
//!
//! A derived implementation could neither validate the result nor name the field of a malformed value.

mod value;

use std::fmt;
use std::time::Duration;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};

pub use self::value::deserialize_duration;
use self::value::{Field, FieldName, FieldValue};
use crate::adaptive_concurrency::{AimdConfig, GradientConfig, MinRttConfig, VegasConfig};
use crate::bulkhead::BulkheadConfig;
use crate::circuit_breaker::{BreakerConfig, Window};
use crate::client_throttle::{AdmissionConfig, AdmissionRule};
use crate::error::ConfigError;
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
    ($config:ident { $($field:ident),* }) => {
        table!($config from $config { $($field),* } |config: $config| config.check().map(|()| config));
    };
    ($config:ident from $fields:ident { $($field:ident),* } $finish:expr) => {
        /// Reads a table whose keys are the field names. Unknown keys and out-of-range values are errors.
        impl<'de> Deserialize<'de> for $config {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Self::read(stringify!($config), deserializer)
            }
        }

        impl FieldValue for $config {
            fn read<'de, D: Deserializer<'de>>(name: &str, deserializer: D) -> Result<Self, D::Error> {
                const FIELDS: &[&str] = &[$(stringify!($field)),*];
                struct Table<'a>(&'a str);

                impl<'de> Visitor<'de> for Table<'_> {
                    type Value = $config;

                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        write!(f, "a table for `{}` with the fields `{}`", self.0, FIELDS.join("`, `"))
                    }

                    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<$config, A::Error> {
                        // The pattern is exhaustive, so no field can be left out of the list.
                        let $fields { $(mut $field),* } = $fields::default();
                        let mut seen = Vec::new();
                        while let Some(name) = map.next_key_seed(FieldName { known: FIELDS, seen: &mut seen })? {
                            $(if name == stringify!($field) {
                                $field = map.next_value_seed(Field::named(name))?;
                            })*
                        }
                        $finish($fields { $($field),* }).map_err(A::Error::custom)
                    }
                }

                deserializer.deserialize_struct(stringify!($config), FIELDS, Table(name))
            }
        }
    };
}

table!(AdmissionConfig { rule, span, seed });
table!(AimdConfig { initial, least, most, backoff, timeout });
table!(BreakerConfig {
    window,
    failure_rate,
    slow_rate,
    slow_after,
    minimum_calls,
    probes,
    open_for,
    open_max,
    jitter,
    half_open_max,
    seed
});
table!(BudgetConfig { percent, span, reserve_per_second });
table!(BulkheadConfig { limit, queue, weights, reclaim });
table!(CodelConfig { target, interval });
table!(DagorConfig { queue_time, window, window_calls, less_percent, more_percent });
table!(FairQueueConfig { tenants, entries_per_tenant, entries });
table!(GradientConfig {
    initial,
    least,
    most,
    queue,
    smoothing,
    tolerance_percent,
    window,
    warm_up,
    timeout
});
table!(HealthConfig { checks, outliers, slow_start, panic_below, endpoints_max, seed });
table!(HedgeConfig { quantile, span, least, most, hedges });
table!(MinRttConfig { probe_limit, probe_calls, probe_every, most, window, buffer, seed });
table!(RetryConfig { attempts, first_pause, longest_pause, jitter, total });
table!(ShedQueueConfig { capacity, codel, sojourn_max });
table!(TimeoutConfig { quantile, percent, span, least, most });
table!(TokenConfig { capacity, retry_cost, load_cost, timeout_cost, first_try });
table!(VegasConfig { initial, most, probe, seed });

table!(CheckConfig from CheckConfig { every, timeout, rise, fall } |checks| {
CheckConfig::validate(&checks).map(|()| checks)
});
table!(OutlierConfig from OutlierConfig {
    consecutive, every, failure_rate, deviations, least_distance, minimum_calls, eject_for, eject_max, ejected_max
} |outliers| OutlierConfig::validate(&outliers).map(|()| outliers));

table!(Quota from QuotaFields { permits, per, burst } QuotaFields::finish);
table!(Window from WindowFields { calls, span, slices } WindowFields::finish);
table!(AdmissionRule from RuleFields { percent, threshold, aggression, most, least_per_second } RuleFields::finish);

#[derive(Debug, thiserror::Error)]
enum Invalid {
    #[error("{0}")]
    Fields(&'static str),
    #[error(transparent)]
    Value(#[from] ConfigError),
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
