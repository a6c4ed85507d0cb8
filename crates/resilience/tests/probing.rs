//! How a breaker recovers under low traffic, and the jitter of its open periods.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::Time;
use quorate_resilience::circuit_breaker::{BreakerConfig, BreakerState, Window};
use quorate_resilience::{Breaker, Rate};

const SECOND: Duration = Duration::from_secs(1);

fn at(secs: u64) -> Time {
    Time::from_millis(1_000_000 + secs * 1_000)
}

fn config() -> BreakerConfig {
    BreakerConfig {
        window: Window::Calls(2),
        minimum_calls: 2,
        jitter: Rate::ZERO,
        ..BreakerConfig::default()
    }
}

/// Opens at zero, for five seconds.
fn open(config: BreakerConfig) -> Breaker {
    let breaker = Breaker::new(config).expect("the configuration is right");
    (0..2).for_each(|_| breaker.acquire(at(0)).expect("it is closed").failure(at(0)));
    breaker
}

#[test]
fn a_healthy_rarely_called_callee_closes_its_breaker() {
    let breaker = open(config());
    breaker.acquire(at(10)).expect("the break is over").success(at(11));
    assert_eq!(breaker.state(at(69)), BreakerState::HalfOpen, "one of five");
    assert_eq!(breaker.state(at(70)), BreakerState::Closed, "the one that there was went well");
    assert!(breaker.would_admit(at(75)));
    breaker.acquire(at(75)).expect("it is closed").success(at(76));
    // A call that is in flight when the time is up, and succeeds soon after, has not hung.
    let breaker = open(config());
    let late = breaker.acquire(at(10)).expect("the break is over");
    drop(breaker.acquire(at(11)));
    late.success(at(69));
    let late = breaker.acquire(at(69)).expect("there is room");
    late.success(at(71));
    assert_eq!(breaker.state(at(71)), BreakerState::Closed);
}

#[test]
fn a_failing_rarely_called_callee_does_not_close_its_breaker() {
    let breaker = open(config());
    breaker.acquire(at(10)).expect("the break is over").failure(at(11));
    assert_eq!(breaker.state(at(70)), BreakerState::Open);
    assert!(!breaker.would_admit(at(70)));
    let rejected = breaker.acquire(at(75)).expect_err("it has opened again");
    assert_eq!(rejected.retry_after, Some(5 * SECOND), "for twice as long, from the end of the probing");
}

#[test]
fn an_open_period_after_failed_probing_ends_without_calls() {
    for seed in 0..100 {
        let config = BreakerConfig { jitter: Rate::percent(50), seed, ..config() };
        let heard = Arc::new(Mutex::new(Vec::new()));
        let listener = heard.clone();
        let failed_a_probe = || {
            let breaker = open(config.clone());
            breaker.acquire(at(10)).expect("the break is over").failure(at(11));
            breaker
        };
        let breaker = failed_a_probe().with_listener(move |event| {
            listener.lock().expect("nobody panicked").push((event.to, event.at));
        });
        // The first caller sees the same open period, whether or not it has ended.
        let until =
            at(70) + failed_a_probe().acquire(at(70)).expect_err("it is open").retry_after.expect("it ends");
        assert!(at(75) <= until && until <= at(85), "seed {seed}: {until}");
        let before = Time::from_nanos(until.as_nanos() - 1);
        assert!(!breaker.would_admit(before) && breaker.would_admit(until), "seed {seed}");
        assert_eq!(breaker.state(at(4_000_000)), BreakerState::Open, "until somebody calls");
        assert!(failed_a_probe().acquire(before).is_err(), "seed {seed}");
        breaker.acquire(until).expect("the break is over").ignore();
        let heard = heard.lock().expect("nobody panicked");
        assert_eq!(*heard, [(BreakerState::Open, at(70)), (BreakerState::HalfOpen, until)]);
    }
}

#[test]
fn a_backward_clock_step_during_probing_causes_no_lockout() {
    for is_well in [false, true] {
        let breaker = open(config());
        let probe = breaker.acquire(at(10)).expect("the break is over");
        if is_well {
            probe.success(at(11))
        } else {
            probe.failure(at(11))
        }
        let back = Time::from_millis(1_000);
        assert!(breaker.would_admit(back));
        assert_eq!(breaker.state(back), BreakerState::HalfOpen);
        breaker.acquire(back).expect("it probes again").failure(back);
        assert_eq!(breaker.counts(back).total, 1, "what there was is forgotten");
    }
}

#[test]
fn probes_that_hang_have_failed_when_the_time_is_up() {
    for (good, hung, state) in
        [(0, 1, BreakerState::Open), (1, 1, BreakerState::Open), (3, 1, BreakerState::Closed)]
    {
        let breaker = open(config());
        (0..good).for_each(|_| breaker.acquire(at(10)).expect("there is room").success(at(10)));
        let hangs: Vec<_> = (0..hung).map(|_| breaker.acquire(at(10)).expect("there is room")).collect();
        assert_eq!(breaker.state(at(70)), state, "{good} good, {hung} hang");
        assert_eq!(breaker.acquire(at(70)).is_ok(), state == BreakerState::Closed);
        hangs.into_iter().for_each(|permit| permit.failure(at(71)));
        assert_eq!(breaker.state(at(71)), state, "what they say later counts for nothing");
        // Without other calls, the hung probe itself detects the timeout, even if it succeeds.
        let breaker = open(BreakerConfig { probes: 1, ..config() });
        breaker.acquire(at(10)).expect("the break is over").success(at(70));
        assert_eq!(breaker.state(at(70)), BreakerState::Open);
    }
}

#[test]
fn ignored_results_keep_the_breaker_half_open() {
    let breaker = open(config());
    for minute in 0..10 {
        breaker.acquire(at(10 + 60 * minute)).expect("there is always a place").ignore();
        assert_eq!(breaker.state(at(10 + 60 * minute)), BreakerState::HalfOpen);
    }
}

#[test]
fn maximum_open_periods_are_jittered_too() {
    let mut breaks: Vec<Duration> = (0..1_000)
        .map(|seed| {
            let config = BreakerConfig { open_for: 60 * SECOND, jitter: Rate::percent(10), seed, ..config() };
            open(config).acquire(at(0)).expect_err("it is open").retry_after.expect("the break ends")
        })
        .collect();
    breaks.sort();
    breaks.dedup();
    assert_eq!(breaks.len(), 1_000, "no two probe at the same moment");
    assert!(breaks[0] >= 54 * SECOND && breaks[0] < 55 * SECOND && breaks[999] <= 60 * SECOND);
}
