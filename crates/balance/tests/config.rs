use std::time::Duration;

use quorate_balance::{Balancer, Config, Policy, Rate};

#[test]
fn each_field_loads_from_toml() {
    let text = r#"
        policy = "peak_ewma"
        zone = "a"
        zone_failover_below = "40%"
        slow_start = "1m 30s"
        ewma_decay = "250ms"
        panic_below = 0.25
        seed = 3
        checks = { every = "1s" }
        outliers = { consecutive = 2 }
    "#;
    let mut config = Config::from(Policy::PeakEwma);
    (config.zone, config.zone_failover_below) = (Some("a".into()), Rate::percent(40));
    (config.slow_start, config.ewma_decay) = (Duration::from_secs(90), Duration::from_millis(250));
    (config.panic_below, config.seed) = (Rate::percent(25), Some(3));
    (config.checks.every, config.outliers.consecutive) = (Duration::from_secs(1), 2);
    assert_eq!(toml::from_str(text), Ok(config));
    assert_eq!(toml::from_str(""), Ok(Config::default()));
}

#[test]
fn a_bad_value_is_reported_with_its_field() {
    for (text, field, value) in [
        ("policy = 'fastest'", "`policy`", "fastest"),
        ("polcy = 'peak_ewma'", "`polcy`", "unknown field"),
        ("slow_start = 30", "`slow_start`", "30"),
        ("slow_start = 'soon'", "`slow_start`", "soon"),
        ("slow_start = '2h'", "`slow_start`", "7200s"),
        ("slow_start = '18446744073709551615s 1000ms'", "`slow_start`", "1000ms"),
        ("ewma_decay = '0s'", "`ewma_decay`", "0ns"),
        ("zone = ''", "`zone`", "is \"\""),
        ("panic_below = '120%'", "`panic_below`", "120%"),
        ("checks.rise = 0", "`checks.rise`", "is 0"),
    ] {
        let message = match toml::from_str::<Config>(text) {
            Ok(config) => Balancer::<usize>::new(config).unwrap_err().to_string(),
            Err(error) => error.message().to_owned(),
        };
        assert!(message.contains(field) && message.contains(value), "{text}: {message}");
    }
}
