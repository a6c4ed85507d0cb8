use std::time::Duration;

use proptest::prelude::*;
use quorate_core::InvalidConfig;
use quorate_core::config::duration;

#[derive(PartialEq, Debug, serde::Serialize, serde::Deserialize)]
struct Timeouts {
    #[serde(with = "duration")]
    total: Duration,
    #[serde(default, with = "duration::option")]
    idle: Option<Duration>,
}

#[test]
fn a_nested_field_is_named_by_its_path() {
    let error = InvalidConfig::new("pause", Duration::ZERO, "at least 1ms").within("retry");
    assert_eq!((error.field(), error.value(), error.allowed()), ("retry.pause", "0ns", "at least 1ms"));
}

#[test]
fn a_duration_needs_a_unit() {
    let read = |json| serde_json::from_str::<Timeouts>(json);
    assert_eq!(
        read(r#"{"total":"1m 250ms"}"#).unwrap(),
        Timeouts { total: Duration::from_millis(60_250), idle: None }
    );
    for json in
        [r#"{"total":250}"#, r#"{"total":"250"}"#, r#"{"total":""}"#, r#"{"total":"1s","idle":"-1s"}"#]
    {
        assert!(read(json).unwrap_err().to_string().contains("such as \"250ms\""), "{json}");
    }
}

#[test]
fn an_overflowing_sum_is_rejected() {
    assert_eq!(duration::parse("18446744073709551615s 1000ms"), None);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn durations_round_trip(total: Duration, idle: Option<Duration>) {
        let timeouts = Timeouts { total, idle };
        prop_assert_eq!(serde_json::from_str::<Timeouts>(&serde_json::to_string(&timeouts)?)?, timeouts);
    }

    #[test]
    fn a_parsed_duration_has_a_digit(text in "[0-9a-zµ .]{0,24}") {
        prop_assert!(duration::parse(&text).is_none() || text.contains(|c: char| c.is_ascii_digit()));
    }
}
