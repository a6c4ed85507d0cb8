//! Configs load with serde, and bad values name their field.

use std::fmt::Debug;

use proptest::prelude::*;
use quorate_resilience::adaptive_concurrency::{AimdConfig, GradientConfig, MinRttConfig, VegasConfig};
use quorate_resilience::bulkhead::BulkheadConfig;
use quorate_resilience::circuit_breaker::{BreakerConfig, Window};
use quorate_resilience::client_throttle::{AdmissionConfig, AdmissionRule};
use quorate_resilience::health::{CheckConfig, HealthConfig, OutlierConfig};
use quorate_resilience::hedge::HedgeConfig;
use quorate_resilience::load_shed::{CodelConfig, DagorConfig, ShedQueueConfig};
use quorate_resilience::rate_limit::{FairQueueConfig, KeysFull, Quota};
use quorate_resilience::retry::{BudgetConfig, Jitter, Pauses, RetryConfig, TokenConfig};
use quorate_resilience::timeout::TimeoutConfig;
use quorate_resilience::{Priority, Rate};
use serde::de::DeserializeOwned;

use crate::fixture::{SECOND, millis};

#[track_caller]
fn load<T: DeserializeOwned>(text: &str) -> T {
    toml::from_str(text).expect("a valid file")
}

/// The message without the quoted line, which would contain the field and the value anyway.
#[track_caller]
fn error<T: DeserializeOwned + Debug>(text: &str) -> String {
    toml::from_str::<T>(text).expect_err("an invalid file").message().to_owned()
}

#[test]
fn the_shared_check_reports_the_field_value_and_range() {
    use quorate_core::{Checkable, InvalidConfig};

    assert_eq!(Checkable::check(&RetryConfig::default()), Ok(()));
    let checks = CheckConfig { rise: 0, ..CheckConfig::default() };
    assert_eq!(Checkable::check(&checks), Err(InvalidConfig::new("rise", 0, "1 to 1,000")));
    let health = HealthConfig { checks: Some(checks), ..HealthConfig::default() };
    assert_eq!(Checkable::check(&health), Err(InvalidConfig::new("checks.rise", 0, "1 to 1,000")));
}

#[test]
fn each_config_has_defaults_rejects_unknown_fields_and_is_validated() {
    macro_rules! check {
        ($($config:ident: $field:ident = $bad:literal,)*) => {$(
            assert_eq!(load::<$config>(""), $config::default());
            assert!(error::<$config>("typo = 1").starts_with("unknown field `typo`, expected"));
            let message = error::<$config>(&format!("{} = {:?}", stringify!($field), $bad));
            assert!(message.contains(&format!("{}` is {}; allowed: ", stringify!($field), $bad)), "{message}");
        )*};
    }
    check! {
        AdmissionConfig: span = "5ms",
        AimdConfig: initial = 999,
        BreakerConfig: probes = 256,
        BudgetConfig: span = "61s",
        BulkheadConfig: limit = 0,
        CheckConfig: rise = 0,
        CodelConfig: target = "2s",
        DagorConfig: less_percent = 101,
        FairQueueConfig: tenants = 0,
        GradientConfig: smoothing = "0 %",
        HealthConfig: endpoints_max = 0,
        HedgeConfig: hedges = 9,
        MinRttConfig: probe_calls = 513,
        OutlierConfig: eject_for = "301s",
        RetryConfig: attempts = 0,
        ShedQueueConfig: capacity = 0,
        TimeoutConfig: percent = 99,
        TokenConfig: retry_cost = 0,
        VegasConfig: most = 0,
    }
}

#[test]
fn values_are_read_in_their_documented_forms() {
    let retry =
        RetryConfig { first_pause: millis(250), jitter: Jitter::Equal, total: Some(90 * SECOND), ..load("") };
    assert_eq!(retry, load("first_pause = '250ms'\njitter = 'equal'\ntotal = '1m 30s'"));
    for rate in ["'12.5%'", "'12.5 %'", "0.125"] {
        assert_eq!(load::<HedgeConfig>(&format!("quantile = {rate}")).quantile, Rate::per_million(125_000));
    }
    assert_eq!(load::<HealthConfig>("panic_below = 0").panic_below, Rate::ZERO);
    assert_eq!(load::<HealthConfig>("panic_below = 1e-9").panic_below, Rate::per_million(1));
    assert_eq!(load::<Quota>("permits = 5\nburst = 2"), Quota::per_second(5, 2).unwrap());
    assert_eq!(load::<Quota>("permits = 5\nper = '1m'\nburst = 2").per(), 60 * SECOND);
    assert_eq!(load::<BreakerConfig>("window.calls = 9").window, Window::Calls(9));
    assert_eq!(load::<BreakerConfig>("window.span = '1s'").window, Window::Time { span: SECOND, slices: 60 });
    assert_eq!(load::<BulkheadConfig>("weights = [3, 1]").weights, [3, 1]);
    assert_eq!(load::<ShedQueueConfig>("codel.target = '7ms'").codel.target, millis(7));
    assert_eq!(load::<VegasConfig>("seed = 7").seed, Some(7));
    assert_eq!(load::<AdmissionConfig>("rule.percent = 150").rule, AdmissionRule::Throttle { percent: 150 });
    let (threshold, most) = (Rate::percent(95), Rate::percent(80));
    let envoy = AdmissionRule::SuccessRate { threshold, aggression: 2, most, least_per_second: 0 };
    assert_eq!(envoy, load("threshold = '95%'\naggression = 2"));
    let names = serde_json::from_str(r#"[{"linear": "10%"}, "share_one", "sheddable_plus"]"#);
    assert_eq!(
        (Pauses::Linear(Rate::percent(10)), KeysFull::ShareOne, Priority::SheddablePlus),
        names.unwrap()
    );
}

#[test]
fn active_health_checks_can_be_turned_off() {
    assert_eq!(load::<HealthConfig>("checks = false").checks, None);
    assert_eq!(serde_json::from_str::<HealthConfig>(r#"{"checks": null}"#).unwrap().checks, None);
    assert_eq!(load::<HealthConfig>("checks.fall = 7").checks, Some(CheckConfig { fall: 7, ..load("") }));
}

#[test]
fn a_malformed_value_names_its_field_and_itself() {
    for (field, value) in [
        ("open_for", "250"),
        ("open_for", "\"250\""),
        ("open_for", "\"-1s\""),
        ("open_for", "\"5 fortnights\""),
        ("open_for", "\"\""),
        ("open_for", "\"1m 30\""),
        ("open_for", "\"18446744073709551615s 1000000000ns\""),
        ("open_for", "\"0.5s 18446744073709551615.5s\""),
        ("open_for", "\"18446744073709551615s1000ms\""),
        ("probes", "-1"),
        ("probes", "2.5"),
        ("probes", "4294967296"),
        ("failure_rate", "1"),
        ("failure_rate", "50.0"),
        ("failure_rate", "\"50\""),
        ("failure_rate", "\"101%\""),
        ("failure_rate", "\"NaN%\""),
    ] {
        let json = serde_json::from_str::<BreakerConfig>(&format!(r#"{{"{field}": {value}}}"#));
        for message in [error::<BreakerConfig>(&format!("{field} = {value}")), json.unwrap_err().to_string()]
        {
            assert!(message.starts_with(&format!("`{field}`: ")) && message.contains(value), "{message}");
        }
    }
    assert!(error::<BreakerConfig>("window = 100").contains("`window`"));
}

#[test]
fn missing_repeated_and_conflicting_fields_are_rejected() {
    assert_eq!(error::<Quota>("permits = 5"), "missing field `burst`");
    assert!(error::<Quota>("permits = 0\nburst = 1").ends_with("`permits` is 0; allowed: at least 1"));
    assert!(error::<BreakerConfig>("window = { calls = 5, span = '1s' }").starts_with("`window` needs"));
    assert!(error::<AdmissionConfig>("rule = { percent = 150, most = 0.5 }").starts_with("`rule` needs"));
    let repeated = serde_json::from_str::<RetryConfig>(r#"{"attempts": 2, "attempts": 3}"#);
    assert!(repeated.unwrap_err().to_string().starts_with("duplicate field `attempts`"));
}

#[test]
fn an_error_in_a_nested_table_points_at_its_line() {
    let error = toml::from_str::<HealthConfig>("[checks]\nrise = 1\nevery = 5").unwrap_err();
    assert!(error.to_string().contains("line 3"), "{error}");
}

proptest! {
    #[test]
    fn a_duration_is_the_sum_of_its_terms(text in "( ?[0-9]{1,4}(\\.[0-9])? ?(ns|µs|ms|s|min|h|x)){0,4} ?") {
        let read = quorate_resilience::deserialize_duration(serde_json::Value::from(text.as_str()));
        prop_assert_eq!(read.ok(), humantime::parse_duration(&text).ok());
    }

    #[test]
    fn any_text_loads_as_a_valid_config_or_names_its_field(
        field in "open_for|failure_rate|probes|window",
        text in "-?[0-9]{0,21}(\\.[0-9]{0,12})? ?(ms|s|y|%|e9%|\\PC{0,3})",
    ) {
        match serde_json::from_value::<BreakerConfig>(serde_json::json!({ &field: text })) {
            Ok(config) => prop_assert!(config.check().is_ok()),
            Err(error) => prop_assert!(error.to_string().contains(&field) || error.to_string().contains("open_max")),
        }
    }

    #[test]
    fn a_rate_is_read_back_from_its_display_form(millionths in 0..=1_000_000_u32) {
        let rate = Rate::per_million(millionths);
        prop_assert_eq!(serde_json::from_value::<Rate>(rate.to_string().into()).unwrap(), rate);
    }
}
