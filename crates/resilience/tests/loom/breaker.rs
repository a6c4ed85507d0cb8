//! Breakers.

use std::time::Duration;

use loom::sync::Arc;
use loom::sync::atomic::{AtomicUsize, Ordering};
use loom::thread;
use quorate_core::Time;
use quorate_resilience::circuit_breaker::{BreakerConfig, BreakerPermit, BreakerState, Window};
use quorate_resilience::{Breaker, Rate};

use super::at;

fn config(window: Window) -> BreakerConfig {
    BreakerConfig {
        window,
        minimum_calls: 2,
        probes: 1,
        jitter: Rate::ZERO,
        open_for: Duration::from_secs(1),
        ..BreakerConfig::default()
    }
}

/// A breaker and the number of times that it has reported opening.
fn counted(window: Window) -> (std::sync::Arc<Breaker>, Arc<AtomicUsize>) {
    let opened = Arc::new(AtomicUsize::new(0));
    let tells = opened.clone();
    let breaker =
        Breaker::new(config(window)).expect("the configuration is right").with_listener(move |event| {
            if event.to == BreakerState::Open {
                tells.fetch_add(1, Ordering::Relaxed);
            }
        });
    (std::sync::Arc::new(breaker), opened)
}

fn fail(breaker: &Breaker, now: Time) {
    if let Ok(permit) = breaker.acquire(now) {
        permit.failure(now);
    }
}

fn two_failures_open_it_once(window: Window) {
    loom::model(move || {
        let (breaker, opened) = counted(window);
        let other = {
            let breaker = breaker.clone();
            thread::spawn(move || fail(&breaker, at(0)))
        };
        fail(&breaker, at(0));
        other.join().expect("it doesn't panic");
        assert_eq!(breaker.state(at(0)), BreakerState::Open);
        assert_eq!(opened.load(Ordering::Relaxed), 1);
    });
}

#[test]
fn two_failures_open_a_window_of_calls_once() {
    two_failures_open_it_once(Window::Calls(2));
}

#[test]
fn two_failures_open_a_window_of_time_once() {
    two_failures_open_it_once(Window::Time { span: Duration::from_secs(1), slices: 1 });
}

#[test]
fn one_probe_passes_and_its_drop_makes_room() {
    loom::model(|| {
        let (breaker, _) = counted(Window::Calls(2));
        (0..2).for_each(|_| fail(&breaker, at(0)));
        let probing = Arc::new(AtomicUsize::new(0));
        let probe = move |breaker: &Breaker, probing: &AtomicUsize| {
            if let Ok(permit) = breaker.acquire(at(1_000)) {
                assert_eq!(probing.fetch_add(1, Ordering::SeqCst), 0, "two probes at once");
                probing.fetch_sub(1, Ordering::SeqCst);
                drop(permit);
            }
        };
        let other = {
            let (breaker, probing) = (breaker.clone(), probing.clone());
            thread::spawn(move || probe(&breaker, &probing))
        };
        probe(&breaker, &probing);
        other.join().expect("it doesn't panic");
        assert_eq!(breaker.state(at(1_000)), BreakerState::HalfOpen);
        assert!(breaker.acquire(at(1_000)).is_ok(), "the place is free");
    });
}

#[test]
fn an_expired_probing_period_is_decided_once() {
    loom::model(|| {
        let (breaker, opened) = counted(Window::Calls(2));
        (0..2).for_each(|_| fail(&breaker, at(0)));
        let hung = breaker.acquire_owned(at(1_000)).expect("the break is over");
        let ending = thread::spawn(move || hung.success(at(61_000)));
        assert!(breaker.acquire(at(61_000)).is_err());
        ending.join().expect("it doesn't panic");
        assert_eq!((breaker.state(at(61_000)), opened.load(Ordering::Relaxed)), (BreakerState::Open, 2));
    });
}

fn a_late_result_counts_for_nothing(window: Window) {
    loom::model(move || {
        let (breaker, _) = counted(window);
        let late = breaker.acquire_owned(at(1)).expect("it is closed");
        let resetting = {
            let breaker = breaker.clone();
            thread::spawn(move || breaker.reset(at(1)))
        };
        late.failure(at(1));
        resetting.join().expect("it doesn't panic");
        assert_eq!(breaker.counts(at(1)).total, 0, "it was of the epoch before the reset");
    });
}

#[test]
fn two_slices_that_begin_at_once_lose_no_result() {
    loom::model(|| {
        let window = Window::Time { span: Duration::from_secs(1), slices: 2 };
        let (breaker, _) = counted(window);
        breaker.metrics_only(at(0));
        let before = breaker.acquire_owned(at(0)).expect("it lets all pass");
        before.failure(at(0));
        let other = {
            let breaker = breaker.clone();
            thread::spawn(move || fail(&breaker, at(1_500)))
        };
        fail(&breaker, at(2_000));
        other.join().expect("it doesn't panic");
        let counts = breaker.counts(at(2_000));
        assert_eq!((counts.total, counts.failed), (2, 2), "both of the window, and not the one before it");
    });
}

type Probes = Vec<BreakerPermit<std::sync::Arc<Breaker>>>;

/// A breaker whose open period has ended, and the permits of this many probes.
fn probing(probes: u32) -> (std::sync::Arc<Breaker>, Arc<AtomicUsize>, Probes) {
    let opened = Arc::new(AtomicUsize::new(0));
    let tells = opened.clone();
    let config = BreakerConfig { probes, ..config(Window::Calls(2)) };
    let breaker = Breaker::new(config).expect("the configuration is right").with_listener(move |event| {
        if event.to == BreakerState::Open {
            tells.fetch_add(1, Ordering::Relaxed);
        }
    });
    let breaker = std::sync::Arc::new(breaker);
    (0..2).for_each(|_| fail(&breaker, at(0)));
    let permits = (0..probes).map(|_| breaker.acquire_owned(at(1_000)).expect("there is room")).collect();
    (breaker, opened, permits)
}

#[test]
fn the_results_of_two_probes_decide_once_whichever_comes_first() {
    for fails in [true, false] {
        loom::model(move || {
            let (breaker, opened, mut probes) = probing(2);
            let other = probes.pop().expect("there are two");
            let other =
                thread::spawn(
                    move || {
                        if fails { other.failure(at(1_001)) } else { other.success(at(1_001)) }
                    },
                );
            probes.pop().expect("there are two").success(at(1_001));
            other.join().expect("it doesn't panic");
            let (state, times) = if fails { (BreakerState::Open, 2) } else { (BreakerState::Closed, 1) };
            assert_eq!((breaker.state(at(1_001)), opened.load(Ordering::Relaxed)), (state, times));
        });
    }
}

#[test]
fn a_hung_probe_that_answers_when_its_time_is_over_changes_nothing() {
    loom::model(|| {
        let (breaker, opened, mut probes) = probing(1);
        let hung = probes.pop().expect("there is one");
        let other = thread::spawn(move || hung.success(at(61_000)));
        assert!(breaker.acquire(at(61_000)).is_err(), "probing has taken too long");
        other.join().expect("it doesn't panic");
        assert_eq!((breaker.state(at(61_000)), opened.load(Ordering::Relaxed)), (BreakerState::Open, 2));
    });
}

#[test]
fn a_result_races_a_reset_in_a_window_of_calls() {
    a_late_result_counts_for_nothing(Window::Calls(2));
}

#[test]
fn a_result_races_a_reset_in_a_window_of_time() {
    a_late_result_counts_for_nothing(Window::Time { span: Duration::from_secs(1), slices: 1 });
}
