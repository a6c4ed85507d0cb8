//! Outlier ejections lengthen, and each rests on new evidence.

use quorate_resilience::{Health, HealthConfig, NodeId, Time};

/// Five hosts get ten calls a second each. Returns the start and length in seconds of each ejection of host 0.
fn ejections(seconds: u64, reaches_ejected: bool, fails: impl Fn(u64) -> Option<bool>) -> Vec<(u64, u64)> {
    let mut health =
        Health::new(HealthConfig { checks: None, ..HealthConfig::default() }).expect("valid config");
    (0..5).for_each(|host| assert!(health.insert(Time::ZERO, NodeId::new(host))));
    let (mut found, mut since) = (Vec::new(), None);
    for tick in 0..seconds * 10 {
        let now = Time::from_millis(tick * 100);
        if health.view(now).endpoints[0].is_ejected {
            since.get_or_insert(tick);
        } else if let Some(start) = since.take() {
            found.push((start / 10, (tick + 1 - start) / 10));
        }
        (1..5).for_each(|host| health.record(now, NodeId::new(host), true));
        if let Some(fails) = fails(tick).filter(|_| since.is_none() || reaches_ejected) {
            health.record(now, NodeId::new(0), !fails);
        }
    }
    found
}

#[test]
fn a_host_that_fails_every_other_call_is_ejected_for_longer_each_time() {
    assert_eq!(ejections(220, false, |tick| Some(tick % 2 == 0)), [(10, 30), (50, 60), (120, 90)]);
}

#[test]
fn results_that_arrive_during_an_ejection_do_not_cause_the_next() {
    assert_eq!(ejections(200, true, |tick| Some(tick < 400 && tick % 2 == 0)), [(10, 30)]);
}

#[test]
fn results_that_caused_an_ejection_do_not_cause_the_next() {
    let mut config = HealthConfig { checks: None, ..HealthConfig::default() };
    (config.outliers.eject_for, config.outliers.minimum_calls) = (crate::fixture::SECOND, 5);
    let mut health = Health::new(config).unwrap();
    (0..5).for_each(|host| assert!(health.insert(Time::ZERO, NodeId::new(host))));
    (0..5).for_each(|_| health.record(Time::ZERO, NodeId::new(0), false));
    let is_ejected =
        [0, 1_000, 10_000].map(|millis| health.view(Time::from_millis(millis)).endpoints[0].is_ejected);
    assert_eq!(is_ejected, [true, false, false]);
}

#[test]
fn intervals_with_too_few_calls_to_judge_do_not_forgive_a_failing_host() {
    // After its return the host gets half the traffic for 30 s, as in slow start.
    let fails = |tick| (!(400..700).contains(&tick) || tick % 4 < 2).then_some(tick % 2 == 0);
    assert_eq!(ejections(150, false, fails), [(10, 30), (80, 60)]);
}

#[test]
fn healthy_intervals_shorten_the_next_ejection_even_after_a_long_fault() {
    // The multiplier stops at ten, so ten healthy intervals undo any number of ejections.
    let found = ejections(9_000, false, |tick| Some(!(80_000..85_000).contains(&tick) && tick % 2 == 0));
    assert!(found.iter().any(|&(_, length)| length == 300));
    assert_eq!(found.iter().find(|(start, _)| *start > 8_400), Some(&(8_510, 30)));
}
