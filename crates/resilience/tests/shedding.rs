//! CoDel, the shedding queue and admission.

use std::time::Duration;

use proptest::prelude::*;
use quorate_core::Time;
use quorate_resilience::client_throttle::{Admission, AdmissionConfig, AdmissionRule};
use quorate_resilience::error::RejectedBy;
use quorate_resilience::load_shed::{
    Codel, CodelConfig, Dagor, DagorConfig, Popped, ShedQueue, ShedQueueConfig,
};
use quorate_resilience::{Priority, Rate};

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn codel() -> Codel {
    Codel::new(CodelConfig::default()).expect("the configuration is right")
}

/// When each drop comes, in microseconds from the first, for a queue that is always long.
fn drops(count: usize) -> Vec<u64> {
    let mut codel = codel();
    let long = Duration::from_millis(50);
    assert!(!codel.should_drop(Time::ZERO, long));
    let micros = (0..).filter(|micros| codel.should_drop(Time::from_nanos(micros * 1_000), long));
    let drops: Vec<u64> = micros.take(count).collect();
    assert_eq!(drops[0], 100_000, "after a whole interval");
    drops.iter().map(|drop| drop - drops[0]).collect()
}

#[test]
fn codel_drops_at_the_known_moments() {
    // To the microsecond in which they fall: 100, 170.711, 228.446 and 278.446 ms.
    assert_eq!(drops(5), [0, 100_000, 170_711, 228_446, 278_446]);
}

#[test]
fn codel_waits_a_whole_interval_without_exception() {
    let mut codel = codel();
    let (long, short) = (Duration::from_millis(5), Duration::from_micros(4_999));
    assert!(!codel.should_drop(at(0), long));
    assert!(!codel.should_drop(at(99), short), "it was short once");
    assert!(!codel.should_drop(at(100), long));
    assert!(!codel.should_drop(at(199), long));
    assert!(codel.should_drop(at(200), long));
    assert!(codel.is_dropping() && !codel.should_drop(at(250), short) && !codel.is_dropping());
    codel.emptied();
    assert!(!codel.should_drop(at(1_000), long), "an empty queue is a short one");
}

#[test]
fn codel_under_a_clock_that_goes_back_drops_nothing() {
    let mut codel = codel();
    let long = Duration::from_millis(50);
    assert!(!codel.should_drop(at(1_000), long));
    assert!(codel.should_drop(at(1_100), long));
    assert!((1_000..1_100).all(|millis| !codel.should_drop(at(millis), long)), "the next is due at 1,200");
    // The next drop is one interval away, however far the clock went back.
    let mut far = codel.clone();
    assert!((0..100).all(|millis| !far.should_drop(at(millis), long)));
    assert!(far.should_drop(at(100), long));
    assert!(codel.should_drop(at(1_200), long));
}

#[test]
fn codel_that_dropped_before_time_went_back_waits_for_an_interval() {
    let mut codel = codel();
    let waited = Duration::from_millis(5);
    let mut drops = |millis| codel.should_drop(at(millis), waited);
    assert_eq!([1_000, 1_100, 1_200].map(&mut drops), [false, true, true]);
    assert_eq!([1_000, 1_099, 1_100].map(&mut drops), [false, false, true], "all that is known is of now");
}

#[test]
fn codel_under_a_clock_that_was_ahead_once_drops_again_after_an_interval() {
    let mut codel = codel();
    let long = Duration::from_millis(50);
    assert!(!codel.should_drop(at(3_600_000), long));
    assert!(!codel.should_drop(at(1_000), long) && !codel.should_drop(at(1_099), long));
    assert!(codel.should_drop(at(1_100), long));
}

fn queue(capacity: usize) -> ShedQueue<u32> {
    ShedQueue::new(ShedQueueConfig { capacity, ..ShedQueueConfig::default() }).expect("it is in range")
}

fn put(queue: &mut ShedQueue<u32>, millis: u64, item: u32, priority: Priority) -> bool {
    queue.push(at(millis), item, priority, Time::MAX).is_ok()
}

fn run(popped: Option<Popped<u32>>) -> u32 {
    match popped {
        Some(Popped::Run(item)) => item,
        other => panic!("{other:?}"),
    }
}

fn shed(popped: Option<Popped<u32>>) -> (u32, RejectedBy) {
    match popped {
        Some(Popped::Shed(item, why)) => (item, why.reason),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_queue_that_keeps_up_is_first_in_first_out() {
    let mut queue = queue(10);
    (1..=3).for_each(|item| assert!(put(&mut queue, 0, item, Priority::Critical)));
    assert_eq!([run(queue.pop(at(1))), run(queue.pop(at(2))), run(queue.pop(at(3)))], [1, 2, 3]);
    assert_eq!(queue.pop(at(4)), None);
}

#[test]
fn an_overloaded_queue_serves_the_newest_and_sheds_the_oldest() {
    let mut queue = queue(100);
    (0..50).for_each(|item| assert!(put(&mut queue, 0, item, Priority::Critical)));
    assert_eq!(run(queue.pop(at(10))), 0);
    assert_eq!(run(queue.pop(at(100))), 1, "a burst may last an interval");
    assert_eq!(shed(queue.pop(at(110))), (2, RejectedBy::QueueSlow));
    assert!(queue.is_overloaded());
    assert_eq!([run(queue.pop(at(110))), run(queue.pop(at(111)))], [49, 48]);
    assert_eq!(shed(queue.pop(at(210))), (3, RejectedBy::QueueSlow));
}

#[test]
fn higher_priorities_come_first_and_lower_ones_give_way() {
    let mut queue = queue(2);
    assert!(put(&mut queue, 0, 1, Priority::Sheddable) && put(&mut queue, 0, 2, Priority::Critical));
    assert!(!put(&mut queue, 0, 3, Priority::Sheddable), "it is full");
    let gave_way = |queue: &mut ShedQueue<u32>, item| {
        let pushed =
            queue.push(at(0), item, Priority::CriticalPlus, Time::MAX).expect("there are lower ones");
        pushed.map(|(item, why)| (item, why.reason))
    };
    assert_eq!(gave_way(&mut queue, 4), Some((1, RejectedBy::LowPriority)));
    assert_eq!(
        gave_way(&mut queue, 5),
        Some((2, RejectedBy::LowPriority)),
        "as long as there is a lower one"
    );
    assert_eq!(queue.len(), 2);
    assert!(!put(&mut queue, 0, 6, Priority::CriticalPlus), "there is none left");
    assert_eq!([run(queue.pop(at(0))), run(queue.pop(at(0)))], [4, 5]);
}

#[test]
fn a_call_that_cannot_finish_in_time_is_not_started() {
    let mut queue = queue(10);
    queue.set_service_time(Duration::from_millis(10));
    let early = queue.push(at(0), 1, Priority::Critical, at(9)).expect_err("it takes 10 ms");
    assert_eq!((early.0, early.1.reason), (1, RejectedBy::TooLate));
    assert!(queue.push(at(0), 2, Priority::Critical, at(20)).is_ok());
    assert!(queue.push(at(0), 3, Priority::Critical, at(21)).is_ok());
    assert_eq!(shed(queue.pop(at(11))), (2, RejectedBy::TooLate));
    assert_eq!(run(queue.pop(at(11))), 3);
    assert!(put(&mut queue, 20, 4, Priority::Critical));
    assert_eq!(shed(queue.pop(at(1_021))), (4, RejectedBy::TooLate), "nothing waits longer than the longest");
}

fn admission(rule: AdmissionRule) -> Admission {
    let config = AdmissionConfig { rule, span: Duration::from_secs(10), seed: Some(1) };
    Admission::new(config).expect("the configuration is right")
}

fn chance(rule: AdmissionRule, asked: u32, accepted: u32) -> f64 {
    let admission = admission(rule);
    (0..asked).for_each(|call| admission.record(at(0), call < accepted));
    f64::from(admission.refusing(at(0)).get()) / 1e6
}

#[test]
fn the_client_throttle_has_the_reference_probabilities() {
    let known = [
        (200, 1, 0, 0.5),
        (200, 10, 0, 0.909091),
        (200, 10, 5, 0.0),
        (200, 10, 4, 0.181818),
        (200, 100, 49, 0.019802),
        (200, 100, 10, 0.792079),
        (200, 100, 0, 0.990099),
        (200, 1_000, 100, 0.799201),
        (110, 100, 91, 0.0),
        (110, 100, 90, 0.009901),
        (110, 100, 50, 0.445545),
    ];
    for (percent, asked, accepted, expected) in known {
        let chance = chance(AdmissionRule::Throttle { percent }, asked, accepted);
        assert!((chance - expected).abs() < 1.1e-6, "{percent} {asked} {accepted}: {chance} for {expected}");
    }
}

#[test]
fn envoy_admission_has_the_reference_probabilities() {
    let rule = |aggression| AdmissionRule::SuccessRate {
        threshold: Rate::percent(95),
        aggression,
        most: Rate::percent(80),
        least_per_second: 5,
    };
    let known =
        [(1, 95, 0.0), (1, 90, 0.05211), (1, 50, 0.468994), (2, 50, 0.684832), (1, 0, 0.8), (2, 0, 0.8)];
    for (aggression, accepted, expected) in known {
        let chance = chance(rule(aggression), 100, accepted);
        assert!((chance - expected).abs() < 2e-6, "{aggression} {accepted}: {chance} for {expected}");
    }
    assert_eq!(chance(rule(1), 49, 0), 0.0, "below five a second, never");
    assert!(chance(rule(1), 50, 0) > 0.0);
}

#[test]
fn the_client_throttle_counts_only_overload_and_timeouts() {
    use quorate_resilience::pipeline::{Ended, Gate};
    let refusing = |rule, ended| {
        let admission = admission(rule);
        (0..100).for_each(|_| admission.leave(0, at(0), at(0), ended));
        admission.refusing(at(0)) > Rate::ZERO
    };
    let endings = [Ended::Success, Ended::Failure, Ended::Overload, Ended::TimedOut, Ended::Abandoned];
    let throttle = AdmissionRule::Throttle { percent: 200 };
    assert_eq!(endings.map(|ended| refusing(throttle, ended)), [false, false, true, true, false]);
    let successes = AdmissionRule::success_rate();
    assert_eq!(endings.map(|ended| refusing(successes, ended)), [false, true, true, true, false]);
}

#[test]
fn local_rejections_count_as_requests() {
    let admission = admission(AdmissionRule::Throttle { percent: 200 });
    (0..100).for_each(|call| admission.record(at(0), call < 10));
    let before = admission.refusing(at(0));
    let refused = (0..1_000).filter(|_| admission.admit(at(0)).is_err()).count();
    assert!(refused > 800 && refused < 1_000, "{refused}: something always gets through");
    assert!(admission.refusing(at(0)) > before);
    assert_eq!(admission.refusing(at(20_000)), Rate::ZERO, "and is forgotten after the span");
}

#[test]
fn dagor_sheds_five_percent_and_takes_one_back() {
    let dagor = Dagor::new(DagorConfig { window_calls: 1_280, ..DagorConfig::default() }).expect("in range");
    let window = |now: u64, millis| {
        let mut served = 0;
        for call in 0..1_280_u32 {
            if dagor.admit(at(now), Dagor::level(0, (call % 128) as u8)).is_ok() {
                served += 1;
                if millis > 0 && call < 1_279 {
                    dagor.queued(at(now), Duration::from_millis(millis));
                }
            }
        }
        served
    };
    assert_eq!(window(1, 21), 1_280);
    let shed = window(2, 21);
    assert!((1_206..=1_216).contains(&shed), "{shed}: 5 % fewer, in whole users");
    let more = window(3, 20);
    assert!(more < shed, "it was overloaded in the window before: {more}");
    let after = window(4, 20);
    assert!(after > more && after <= more + 30, "{after}: 20 ms are no overload, and 1 % comes back");
    assert!(dagor.admit(at(5), Dagor::level(63, 127)).is_err());
}

#[test]
fn dagor_recovers_gradually_when_callers_shed_locally() {
    let dagor =
        Dagor::new(DagorConfig { window_calls: 1_000_000, ..DagorConfig::default() }).expect("in range");
    let mut served = Vec::new();
    for window in 0..220_u64 {
        let now = at(1 + window * 1_001);
        let below = dagor.served_below();
        for level in (0..2_000_u16).map(|call| call % 1_280).filter(|level| *level < below) {
            assert!(dagor.admit(now, level).is_ok() || dagor.served_below() < below);
            dagor.queued(now, Duration::from_millis(if window < 40 { 30 } else { 1 }));
        }
        served.push(dagor.served_below());
    }
    let least = served.iter().copied().min().expect("there are windows");
    assert!(least < 300, "{least}");
    let steps = served.windows(2).map(|pair| pair[1].saturating_sub(pair[0]));
    assert!(steps.clone().all(|step| step <= 82), "{:?}", steps.max());
    assert_eq!(served.last(), Some(&8_192), "and is open in the end");
}

#[test]
fn dagor_after_one_reading_far_ahead_goes_on_closing_windows() {
    let dagor =
        Dagor::new(DagorConfig { window_calls: 1_000_000, ..DagorConfig::default() }).expect("in range");
    assert!(dagor.admit(at(3_600_000), 5).is_ok());
    for millis in (0..10_000).step_by(10) {
        if dagor.admit(at(millis), Dagor::level(0, (millis / 10 % 100) as u8)).is_ok() {
            dagor.queued(at(millis), Duration::from_millis(50));
        }
    }
    assert!(dagor.served_below() < 100, "{}", dagor.served_below());
}

#[test]
fn an_admission_after_one_reading_far_ahead_forgets_as_before() {
    let admission = admission(AdmissionRule::Throttle { percent: 200 });
    admission.record(at(3_600_000), false);
    (0..100).for_each(|_| admission.record(at(1_000), false));
    assert!(admission.refusing(at(1_000)) > Rate::percent(90));
    assert_eq!(admission.refusing(at(12_000)), Rate::ZERO, "the span is over");
}

proptest! {
    #[test]
    fn everything_that_goes_into_a_queue_comes_out_once(
        steps in prop::collection::vec((0_i64..40, 0_usize..6, any::<bool>()), 1..300),
        back in 0_i64..30,
    ) {
        let mut queue = queue(20);
        queue.set_service_time(Duration::from_millis(5));
        let (mut now, mut inside, mut number) = (1_000_u64, std::collections::BTreeSet::new(), 0);
        for (step, level, push) in steps {
            now = now.saturating_add_signed(step - back);
            if push || level > 3 {
                number += 1;
                let priority = Priority::ALL[level % 4];
                if let Ok(gave_way) = queue.push(at(now), number, priority, at(now + 100)) {
                    inside.insert(number);
                    prop_assert!(gave_way.is_none_or(|(item, _)| inside.remove(&item)));
                }
            } else {
                match queue.pop(at(now)) {
                    Some(Popped::Run(item) | Popped::Shed(item, _)) => prop_assert!(inside.remove(&item)),
                    None => prop_assert!(inside.is_empty()),
                }
            }
            prop_assert_eq!(queue.len(), inside.len());
            prop_assert!(queue.len() <= 20);
        }
        while let Some(Popped::Run(item) | Popped::Shed(item, _)) = queue.pop(at(now)) {
            prop_assert!(inside.remove(&item));
        }
        prop_assert!(inside.is_empty());
    }

    #[test]
    fn codel_never_drops_below_the_target_whatever_the_clock(
        steps in prop::collection::vec((-50_i64..100, 0_u64..20), 1..300),
    ) {
        let mut codel = codel();
        let mut now = 1_000_u64;
        let mut above_since: Option<u64> = None;
        for (step, sojourn) in steps {
            now = now.saturating_add_signed(step);
            above_since = if sojourn < 5 { None } else { Some(above_since.map_or(now, |since| since.min(now))) };
            if codel.should_drop(at(now), Duration::from_millis(sojourn)) {
                prop_assert!(above_since.is_some_and(|since| now >= since + 100));
            }
        }
    }

    #[test]
    fn admission_counts_agree_with_a_naive_list(
        steps in prop::collection::vec((prop_oneof![6 => 0_i64..900, 1 => -3_000_i64..0], any::<bool>()), 1..300),
    ) {
        let admission = admission(AdmissionRule::Throttle { percent: 100 });
        let mut calls = Vec::new();
        let (mut now, mut clock) = (0_u64, 50_000_u64);
        for (step, accepted) in steps {
            // The clock goes back by less than the span, which counts as no time.
            clock = clock.saturating_add_signed(step);
            now = now.max(clock);
            admission.record(at(clock.max(now - 9_000)), accepted);
            clock = clock.max(now - 9_000);
            calls.push((now, accepted));
            // Fifteen whole slices of 625 ms, and the current one.
            let from = (now / 625).saturating_sub(15) * 625;
            let recent: Vec<_> = calls.iter().filter(|(moment, _)| *moment >= from).collect();
            let accepted = recent.iter().filter(|(_, accepted)| *accepted).count();
            let expected = (recent.len() - accepted) as f64 / (recent.len() + 1) as f64;
            let chance = f64::from(admission.refusing(at(clock)).get()) / 1e6;
            prop_assert!((chance - expected).abs() < 2e-6, "{chance} for {expected} at {now}");
        }
    }
}
