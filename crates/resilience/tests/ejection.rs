//! Outlier ejections lengthen, each rests on new evidence, and none causes an outage.

use quorate_resilience::health::{Health, HealthConfig, NodeId};
use quorate_resilience::{Rate, Time};

/// Five hosts get ten calls a second each. Returns the start and length in seconds of each ejection of
/// host 0.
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

/// Two hosts with active checks, which both have passed.
fn pair() -> Health {
    let config = HealthConfig { panic_below: Rate::ZERO, seed: Some(1), ..HealthConfig::default() };
    let mut health = Health::new(config).expect("valid config");
    (0..2).for_each(|host| assert!(health.insert(Time::ZERO, NodeId::new(host))));
    answer(&mut health, Time::ZERO, |_| true);
    health
}

fn answer(health: &mut Health, now: Time, passes: impl Fn(u64) -> bool) {
    while let Some(question) = health.question(now) {
        health.answer(now, question, passes(question.node.get()));
    }
}

fn fail_five(health: &mut Health, now: Time) {
    (0..5).for_each(|_| health.record(now, NodeId::new(0), false));
}

fn is_ejected(health: &mut Health, now: Time) -> bool {
    health.view(now).endpoints[0].is_ejected
}

#[test]
fn only_a_check_that_began_during_an_ejection_ends_it() {
    let (mut health, now) = (pair(), Time::from_millis(5_000));
    let earlier: Vec<_> = std::iter::from_fn(|| health.question(now)).collect();
    fail_five(&mut health, now);
    earlier.into_iter().for_each(|question| health.answer(now, question, true));
    assert!(is_ejected(&mut health, now));
    let later = Time::from_millis(10_000);
    answer(&mut health, later, |_| true);
    assert!(!is_ejected(&mut health, later));
}

#[test]
fn a_check_that_misses_the_fault_ends_only_the_first_ejection() {
    // The calls fail at once, or after they have hung for several intervals.
    for hang in [0, 25] {
        let (mut health, mut in_service, mut states) = (pair(), 0, Vec::new());
        for now in (1..300).map(|second| Time::from_millis(second * 1_000)) {
            answer(&mut health, now, |_| true);
            in_service = if is_ejected(&mut health, now) { 0 } else { in_service + 1 };
            states.push(in_service == 0);
            if in_service > hang {
                fail_five(&mut health, now);
            }
        }
        let spans: Vec<_> = states.chunk_by(bool::eq).filter(|span| span[0]).map(<[_]>::len).collect();
        assert!(spans[0] <= 5 && spans[1..3].iter().all(|span| *span >= 29), "{spans:?}");
    }
}

#[test]
fn a_check_that_sees_the_fault_ends_each_ejection() {
    let mut health = pair();
    for round in 0..5 {
        let [down, up] = [5_000, 10_000].map(|millis| Time::from_millis(round * 10_000 + millis));
        fail_five(&mut health, down);
        answer(&mut health, down, |host| host != 0);
        assert!(is_ejected(&mut health, down));
        answer(&mut health, up, |_| true);
        assert!(!is_ejected(&mut health, up));
    }
}

#[test]
fn the_last_host_that_can_serve_is_not_left_ejected() {
    let (mut health, now, other) = (pair().keeping_last_endpoint(), Time::from_millis(1), NodeId::new(1));
    health.set_draining(now, other, true);
    fail_five(&mut health, now);
    assert!(!is_ejected(&mut health, now));
    health.set_draining(now, other, false);
    fail_five(&mut health, now);
    assert!(is_ejected(&mut health, now));
    health.remove(other);
    assert!(!is_ejected(&mut health, now));
}
