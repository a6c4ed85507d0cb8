//! Health: checks, ejection, slow start.

use std::time::Duration;

use proptest::prelude::*;
use quorate_core::{Liveness, NodeId, Time};
use quorate_resilience::Rate;
use quorate_resilience::health::{CheckConfig, Health, HealthConfig, OutlierConfig};

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn node(number: u64) -> NodeId {
    NodeId::new(number)
}

/// This many endpoints, without active checks.
fn passive(endpoints: u64, outliers: OutlierConfig) -> Health {
    let config = HealthConfig {
        checks: None,
        outliers,
        slow_start: Duration::ZERO,
        panic_below: Rate::ZERO,
        ..HealthConfig::default()
    };
    let mut health = Health::new(config).expect("the configuration is right");
    (1..=endpoints).for_each(|number| assert!(health.insert(at(0), node(number))));
    health
}

fn asked() -> Health {
    let config =
        HealthConfig { slow_start: Duration::ZERO, panic_below: Rate::ZERO, ..HealthConfig::default() };
    let mut health = Health::new(config).expect("the configuration is right");
    assert!(health.insert(at(0), node(1)));
    health
}

fn is_usable(health: &mut Health, now: Time, number: u64) -> bool {
    let view = health.view(now);
    view.endpoints.iter().any(|endpoint| endpoint.node == node(number) && endpoint.is_usable)
}

/// Runs a check when it is due, with this result.
fn ask(health: &mut Health, good: bool) -> Time {
    let now = health.deadline().expect("something is due");
    let mut now = now;
    let question = loop {
        if let Some(question) = health.question(now) {
            break question;
        }
        now = health.deadline().expect("something is due");
    };
    health.answer(now, question, good);
    now
}

#[test]
fn the_first_check_decides_and_then_rise_and_fall_apply() {
    let mut health = asked();
    assert!(!is_usable(&mut health, at(0), 1), "nothing is known yet");
    assert!(!health.is_suspected(node(1)) && !health.is_suspected(node(9)));
    let mut seen = Vec::new();
    for good in [true, false, false, true, false, false, false, true, false, true, true] {
        let now = ask(&mut health, good);
        seen.push(is_usable(&mut health, now, 1));
    }
    assert_eq!(seen, [true, true, true, true, true, true, false, false, false, false, true]);
}

#[test]
fn a_timed_out_check_fails_and_a_late_result_is_ignored() {
    let mut health = asked();
    ask(&mut health, true);
    let mut late = Vec::new();
    for _ in 0..3 {
        let now = health.deadline().expect("it is to be asked");
        let now = now.max(at(5_000 * (late.len() as u64 + 1)));
        let question = health.question(now).expect("it is time");
        assert_eq!(health.question(now), None, "one question at a time");
        assert_eq!(question.deadline, now + Duration::from_secs(1));
        late.push(question);
        let _ = health.view(question.deadline);
    }
    let now = late[2].deadline;
    assert!(!is_usable(&mut health, now, 1) && health.is_suspected(node(1)));
    late.into_iter().for_each(|question| health.answer(now, question, true));
    assert!(!is_usable(&mut health, now, 1));
}

#[test]
fn checks_are_jittered() {
    let config = HealthConfig { seed: Some(9), slow_start: Duration::ZERO, ..HealthConfig::default() };
    let mut health = Health::new(config).expect("the configuration is right");
    (1..=20).for_each(|number| assert!(health.insert(at(0), node(number))));
    while let Some(question) = health.question(at(0)) {
        health.answer(at(0), question, true);
    }
    let first = health.deadline().expect("something is due");
    assert!(at(4_500) <= first && first < at(5_000), "{first}");
    let due = std::iter::from_fn(|| health.question(first)).count();
    assert!(due < 20, "not all at once");
}

#[test]
fn failures_in_a_row_eject_for_longer_each_time() {
    let mut health = passive(10, OutlierConfig::default());
    (0..4).for_each(|_| health.record(at(1), node(1), false));
    health.record(at(1), node(1), true);
    (0..4).for_each(|_| health.record(at(1), node(1), false));
    assert!(is_usable(&mut health, at(1), 1));
    health.record(at(1), node(1), false);
    assert!(!is_usable(&mut health, at(30_000), 1));
    assert!(is_usable(&mut health, at(30_001), 1), "after thirty seconds");
    (0..5).for_each(|_| health.record(at(30_002), node(1), false));
    assert!(!is_usable(&mut health, at(90_001), 1));
    assert!(is_usable(&mut health, at(90_002), 1), "after sixty");
    // Healthy intervals reduce the ejection time again.
    for look in 10..20 {
        let _ = health.view(at(look * 10_000));
    }
    (0..5).for_each(|_| health.record(at(200_000), node(1), false));
    assert!(is_usable(&mut health, at(230_000), 1));
}

#[test]
fn no_more_are_ejected_than_the_cap() {
    let mut health =
        passive(10, OutlierConfig { ejected_max: Rate::percent(30), ..OutlierConfig::default() });
    for number in 1..=10 {
        (0..5).for_each(|_| health.record(at(1), node(number), false));
    }
    let ejected = health.view(at(1)).endpoints.iter().filter(|endpoint| endpoint.is_ejected).count();
    assert_eq!(ejected, 3);
    let mut few = passive(2, OutlierConfig::default());
    let mut one = passive(1, OutlierConfig::default());
    for _ in 0..5 {
        few.record(at(1), node(1), false);
        few.record(at(1), node(2), false);
        one.record(at(1), node(1), false);
    }
    assert!(!is_usable(&mut few, at(1), 1) && is_usable(&mut few, at(1), 2), "one of several");
    assert!(is_usable(&mut one, at(1), 1), "never the only one");
}

#[test]
fn rates_eject_the_worst_and_need_enough_calls() {
    let mut health = passive(10, OutlierConfig { consecutive: 0, ..OutlierConfig::default() });
    for number in 1..=10 {
        for call in 0..100 {
            health.record(at(1), node(number), number != 4 || call % 5 == 0);
        }
    }
    assert!(is_usable(&mut health, at(9_999), 4));
    assert!(!is_usable(&mut health, at(10_000), 4), "two in ten, where all others are without a failure");
    let mut health = passive(10, OutlierConfig { consecutive: 0, ..OutlierConfig::default() });
    (0..99).for_each(|_| health.record(at(1), node(4), false));
    assert!(is_usable(&mut health, at(10_000), 4), "99 calls are not enough");
    (0..100).for_each(|_| health.record(at(10_001), node(4), false));
    assert!(!is_usable(&mut health, at(20_000), 4), "all of a hundred are more than 85 %");
}

#[test]
fn one_failure_among_many_calls_ejects_nobody() {
    let mut health = passive(5, OutlierConfig { consecutive: 0, ..OutlierConfig::default() });
    for number in 1..=5 {
        (0..1_000).for_each(|call| health.record(at(1), node(number), number != 3 || call > 0));
    }
    assert!(health.view(at(10_000)).endpoints.iter().all(|endpoint| !endpoint.is_ejected));
    // A 5% failure rate is enough if the others have none.
    for number in 1..=5 {
        (0..1_000).for_each(|call| health.record(at(10_001), node(number), number != 3 || call >= 80));
    }
    let ejected: Vec<bool> =
        health.view(at(20_001)).endpoints.iter().map(|endpoint| endpoint.is_ejected).collect();
    assert_eq!(ejected, [false, false, true, false, false]);
}

#[test]
fn one_view_far_ahead_stops_no_checks() {
    let config = HealthConfig { slow_start: Duration::ZERO, ..HealthConfig::default() };
    let mut health = Health::new(config).expect("the configuration is right");
    (1..=2).for_each(|number| assert!(health.insert(at(0), node(number))));
    while let Some(question) = health.question(at(0)) {
        health.answer(at(0), question, true);
    }
    let _ = health.view(at(3_600_000));
    let mut asked = 0;
    for second in 0..3_000 {
        while let Some(question) = health.question(at(second * 1_000)) {
            health.answer(at(second * 1_000), question, true);
            asked += 1;
        }
    }
    assert!((1_000..=1_500).contains(&asked), "{asked}: two, each five seconds, less a tenth");
    assert!(is_usable(&mut health, at(3_000_000), 1));
}

#[test]
fn an_ejection_is_as_long_as_it_is_under_a_clock_that_goes_back() {
    let mut health = passive(10, OutlierConfig::default());
    (0..5).for_each(|_| health.record(at(1_000_000), node(1), false));
    assert!(!is_usable(&mut health, at(1_010_000), 1));
    assert!(!is_usable(&mut health, at(10_000), 1) && !is_usable(&mut health, at(29_999), 1));
    assert!(is_usable(&mut health, at(30_001), 1), "ten seconds before, and twenty after");
}

#[test]
fn checking_ten_thousand_endpoints_is_fast() {
    let config =
        HealthConfig { endpoints_max: 10_000, slow_start: Duration::ZERO, ..HealthConfig::default() };
    let mut health = Health::new(config).expect("the configuration is right");
    (0..10_000).for_each(|number| assert!(health.insert(at(0), node(number))));
    // If each check scanned all endpoints, this would take minutes.
    for round in 0..3 {
        let mut asked = 0;
        while let Some(question) = health.question(at(round * 10_000)) {
            health.answer(at(round * 10_000), question, true);
            asked += 1;
        }
        assert_eq!(asked, 10_000);
    }
}

#[test]
fn a_growing_weight_schedules_an_update() {
    let mut health =
        Health::new(HealthConfig { panic_below: Rate::ZERO, checks: None, ..HealthConfig::default() })
            .expect("the configuration is right");
    assert!(health.insert(at(0), node(1)));
    let (mut told, mut last) = (Vec::new(), Rate::ZERO);
    while last < Rate::ALL {
        let now = health.deadline().expect("there is more to tell");
        let weight = health.view(now).endpoints[0].weight;
        told.extend((weight > last).then_some(now.as_nanos() / 1_000_000_000));
        last = weight;
    }
    // Updates also follow each evaluation of the rates, every ten seconds.
    assert_eq!(told, [3, 6, 9, 10, 12, 15, 18, 20, 21, 24, 27, 30]);
    assert_eq!(health.deadline(), Some(at(40_000)), "then only the rates are looked at");
}

#[test]
fn when_too_few_are_usable_all_are_used() {
    let config = HealthConfig { slow_start: Duration::ZERO, ..HealthConfig::default() };
    let mut health = Health::new(config).expect("the configuration is right");
    (1..=10).for_each(|number| assert!(health.insert(at(0), node(number))));
    assert!(health.view(at(0)).is_panicking, "nothing is known, so all are tried");
    let mut good = 0;
    while let Some(question) = health.question(at(0)) {
        good += 1;
        health.answer(at(0), question, good <= 5);
    }
    let view = health.view(at(0));
    assert!(!view.is_panicking, "half are enough");
    assert_eq!(view.endpoints.iter().filter(|endpoint| endpoint.is_usable).count(), 5);
    health.remove(node(1));
    let view = health.view(at(0));
    assert!(view.is_panicking && view.endpoints.iter().all(|endpoint| endpoint.is_usable));
    assert!(view.endpoints.iter().all(|endpoint| endpoint.weight == Rate::ALL));
}

#[test]
fn a_recovered_endpoint_starts_slowly() {
    let config = HealthConfig { panic_below: Rate::ZERO, ..HealthConfig::default() };
    let mut health = Health::new(config).expect("the configuration is right");
    assert!(health.insert(at(0), node(1)));
    let question = health.question(at(0)).expect("it is new");
    health.answer(at(0), question, true);
    let mut weight = |millis| health.view(at(millis)).endpoints[0].weight;
    assert_eq!(weight(0), Rate::percent(10));
    // The next check starts only when it is polled for, so nothing else happens meanwhile.
    assert_eq!(
        [weight(15_000), weight(29_999).max(Rate::percent(99)), weight(30_000)],
        [Rate::percent(50), Rate::per_million(999_966), Rate::ALL]
    );
    assert_eq!(weight(1_000), Rate::ALL, "time that goes back stands still");
}

#[test]
fn endpoints_are_bounded() {
    let config = HealthConfig { endpoints_max: 1, ..HealthConfig::default() };
    let mut health = Health::new(config).expect("the configuration is right");
    assert!(health.insert(at(0), node(1)) && health.insert(at(0), node(1)) && !health.insert(at(0), node(2)));
    health.remove(node(1));
    assert!(health.deadline().is_none() && health.insert(at(0), node(2)));
    let checks = Some(CheckConfig { rise: 0, ..CheckConfig::default() });
    let wrong = Health::new(HealthConfig { checks, ..HealthConfig::default() });
    assert_eq!(wrong.expect_err("it never rises").field(), "checks.rise");
}

proptest! {
    #[test]
    fn health_follows_the_latest_checks_and_nothing_panics(
        answers in prop::collection::vec((any::<bool>(), -3_000_i64..9_000), 1..100),
    ) {
        let mut health = asked();
        let mut now = 10_000_u64;
        let (mut usable, mut streak, mut last) = (None, 0, true);
        for (good, step) in answers {
            now = now.saturating_add_signed(step);
            if let Some(question) = health.question(at(now)) {
                health.answer(at(now), question, good);
                streak = if good == last { streak + 1 } else { 1 };
                last = good;
                usable = match usable {
                    None => Some(good),
                    Some(false) if good && streak >= 2 => Some(true),
                    Some(true) if !good && streak >= 3 => Some(false),
                    same => same,
                };
            }
            prop_assert_eq!(is_usable(&mut health, at(now), 1), usable == Some(true));
        }
    }
}
