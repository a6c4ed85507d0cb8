//! The circuit breaker, including the cases where other breakers have bugs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use quorate_core::{Outcome, Time};
use quorate_resilience::circuit_breaker::{BreakerConfig, BreakerEvent, BreakerState, Counts, Window};
use quorate_resilience::clock::Clock;
use quorate_resilience::error::RejectedBy;
use quorate_resilience::{Breaker, Rate};

const BREAK: Duration = Duration::from_secs(5);

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn config(window: Window, minimum_calls: u32) -> BreakerConfig {
    BreakerConfig { window, minimum_calls, jitter: Rate::ZERO, open_for: BREAK, ..BreakerConfig::default() }
}

fn breaker(config: BreakerConfig) -> Breaker {
    Breaker::new(config).expect("the configuration is right")
}

/// A window of `calls` calls, evaluated once it has `minimum`.
fn over_calls(calls: u32, minimum: u32) -> Breaker {
    breaker(config(Window::Calls(calls), minimum))
}

/// Makes calls: `S` succeeds, `F` fails. Returns after how many it opened.
fn opened_after(breaker: &Breaker, endings: impl IntoIterator<Item = char>) -> Option<usize> {
    for (index, ending) in endings.into_iter().enumerate() {
        let permit = breaker.acquire(at(0)).expect("it was closed so far");
        if ending == 'F' {
            permit.failure(at(0))
        } else {
            permit.success(at(0))
        }
        if breaker.state(at(0)) == BreakerState::Open {
            return Some(index + 1);
        }
    }
    None
}

/// A breaker that has just opened at time zero.
fn open(config: BreakerConfig) -> Breaker {
    let breaker = breaker(config);
    while breaker.state(at(0)) == BreakerState::Closed {
        breaker.acquire(at(0)).expect("it is closed").failure(at(0));
    }
    breaker
}

fn repeat(ending: char, count: usize) -> impl Iterator<Item = char> {
    std::iter::repeat_n(ending, count)
}

#[test]
fn a_window_of_calls_slides() {
    for before in [100, 1_000, 100_000] {
        let breaker = over_calls(100, 100);
        assert_eq!(opened_after(&breaker, repeat('S', before).chain(repeat('F', 100))), Some(before + 50));
    }
    assert_eq!(opened_after(&over_calls(100, 100), repeat('F', 100)), Some(100));
}

#[test]
fn rates_are_not_evaluated_below_the_minimum_calls() {
    assert_eq!(opened_after(&over_calls(10, 5), "SSSSSFFFFF".chars()), Some(10));
    assert_eq!(opened_after(&over_calls(5, 5), "SSSSSSSSFFF".chars()), Some(11));
    assert_eq!(
        opened_after(&over_calls(10, 10), "FSFSFSFSFS".chars()),
        Some(10),
        "a good call may be the tenth"
    );
    assert_eq!(opened_after(&over_calls(100, 100), repeat('S', 51).chain(repeat('F', 50))), Some(101));
}

#[test]
fn the_rates_are_those_of_the_window() {
    let breaker = over_calls(10, 5);
    let mut rates = Vec::new();
    for ending in "SSSSSFFFF".chars() {
        let permit = breaker.acquire(at(0)).expect("it is closed");
        if ending == 'F' {
            permit.failure(at(0))
        } else {
            permit.success(at(0))
        }
        let Counts { failed, total, .. } = breaker.counts(at(0));
        rates.push((failed, total));
    }
    assert_eq!(rates, [(0, 1), (0, 2), (0, 3), (0, 4), (0, 5), (1, 6), (2, 7), (3, 8), (4, 9)]);
}

#[test]
fn a_window_of_one_call_works() {
    assert_eq!(opened_after(&over_calls(1, 1), "SSSF".chars()), Some(4));
    let one_slice = Window::Time { span: Duration::from_secs(1), slices: 1 };
    assert_eq!(opened_after(&breaker(config(one_slice, 1)), "SF".chars()), Some(2));
}

#[test]
fn a_minimum_above_the_window_means_a_full_window() {
    assert_eq!(opened_after(&over_calls(10, 1_000), repeat('F', 20)), Some(10));
}

#[test]
fn a_sub_second_window_is_not_truncated_to_zero() {
    let window = Window::Time { span: Duration::from_millis(900), slices: 9 };
    let breaker = breaker(config(window, 10));
    for call in 0..9 {
        breaker.acquire(at(call * 10)).expect("it is closed").failure(at(call * 10));
        assert_eq!(breaker.state(at(call * 10)), BreakerState::Closed, "after {} of 10 calls", call + 1);
    }
    breaker.acquire(at(90)).expect("it is closed").failure(at(90));
    assert_eq!(breaker.state(at(90)), BreakerState::Open);
}

#[test]
fn a_window_of_time_forgets_by_slices() {
    let breaker = breaker(config(Window::Time { span: Duration::from_secs(10), slices: 10 }, 1_000));
    for second in 0..10 {
        breaker.acquire(at(second * 1_000)).expect("it is closed").failure(at(second * 1_000));
    }
    assert_eq!(breaker.counts(at(9_999)).failed, 10);
    assert_eq!(breaker.counts(at(10_000)).failed, 9, "the first second is out");
    assert_eq!(breaker.counts(at(18_999)).failed, 1);
    assert_eq!(breaker.counts(at(19_000)), Counts::default());
}

#[test]
fn expiring_successes_can_open_the_breaker_at_a_success() {
    let mut config = config(Window::Time { span: Duration::from_secs(10), slices: 10 }, 10);
    config.failure_rate = Rate::percent(50);
    let breaker = breaker(config);
    for _ in 0..100 {
        breaker.acquire(at(0)).expect("it is closed").success(at(0));
    }
    for _ in 0..20 {
        breaker.acquire(at(5_000)).expect("it is closed").failure(at(5_000));
    }
    assert_eq!(breaker.state(at(5_000)), BreakerState::Closed, "20 of 120");
    breaker.acquire(at(10_000)).expect("it is closed").success(at(10_000));
    assert_eq!(breaker.state(at(10_000)), BreakerState::Open, "20 of 21");
}

#[test]
fn a_backward_clock_step_counts_as_no_time() {
    let breaker = breaker(config(Window::Time { span: Duration::from_secs(10), slices: 10 }, 3));
    for now in [60_000, 51_000, 59_000] {
        breaker.acquire(at(now)).expect("it is closed").failure(at(now));
    }
    assert_eq!(breaker.state(at(60_000)), BreakerState::Open, "all three count");
}

#[test]
fn slow_calls_open_it_too() {
    let mut config = config(Window::Calls(4), 4);
    (config.slow_rate, config.slow_after) = (Rate::percent(50), Duration::from_millis(100));
    let breaker = breaker(config);
    for took in [99, 100, 99] {
        breaker.acquire(at(0)).expect("it is closed").success(at(took));
    }
    assert_eq!(breaker.counts(at(0)).slow, 1, "as long as the limit is slow");
    breaker.acquire(at(0)).expect("it is closed").success(at(100));
    assert_eq!(breaker.state(at(0)), BreakerState::Open);
}

#[test]
fn a_result_from_before_a_transition_changes_nothing() {
    let breaker = over_calls(2, 2);
    let late: Vec<_> = (0..4).map(|_| breaker.acquire(at(0)).expect("it is closed")).collect();
    assert_eq!(opened_after(&breaker, "FF".chars()), Some(2));
    let probe = breaker.acquire(at(5_000)).expect("the break is over");
    let mut late = late.into_iter();
    late.next().expect("four were taken").failure(at(5_001));
    late.next().expect("four were taken").success(at(5_001));
    assert_eq!(breaker.state(at(5_001)), BreakerState::HalfOpen, "neither result is a probe's");
    assert_eq!(breaker.counts(at(5_001)), Counts::default());
    probe.success(at(5_002));
    for _ in 1..5 {
        breaker.acquire(at(5_003)).expect("there is room").success(at(5_003));
    }
    assert_eq!(breaker.state(at(5_003)), BreakerState::Closed);
    late.for_each(|permit| permit.failure(at(5_004)));
    assert_eq!(breaker.counts(at(5_004)), Counts::default(), "a new window is empty and stays so");
}

#[test]
fn a_dropped_probe_is_not_counted_and_frees_its_slot() {
    let breaker = open(BreakerConfig { probes: 3, ..config(Window::Calls(2), 2) });
    for _ in 0..10 {
        let probes: Vec<_> = (0..3).map(|_| breaker.acquire(at(5_000)).expect("there is room")).collect();
        assert_eq!(
            breaker.acquire(at(5_000)).expect_err("it has its three").reason,
            RejectedBy::BreakerProbing
        );
        drop(probes);
        assert_eq!(breaker.state(at(5_000)), BreakerState::HalfOpen);
    }
    breaker.acquire(at(5_000)).expect("there is room").ignore();
    assert_eq!(breaker.counts(at(5_000)), Counts::default());
}

#[test]
fn concurrent_probes_are_limited_exactly() {
    let breaker = open(BreakerConfig { probes: 3, ..config(Window::Calls(2), 2) });
    let passed: Vec<_> = (0..500).filter_map(|_| breaker.acquire(at(5_000)).ok()).collect();
    assert_eq!(passed.len(), 3);
}

#[test]
fn probes_decide_by_rate() {
    let probing = |endings: &str| {
        let breaker = open(BreakerConfig { probes: 4, ..config(Window::Calls(2), 2) });
        for ending in endings.chars() {
            let permit = breaker.acquire(at(5_000)).expect("there is room");
            if ending == 'F' { permit.failure(at(5_000)) } else { permit.success(at(5_000)) }
        }
        breaker.state(at(5_000))
    };
    assert_eq!(probing("F"), BreakerState::HalfOpen, "one of four isn't half");
    assert_eq!(probing("FSSS"), BreakerState::Closed);
    assert_eq!(probing("FF"), BreakerState::Open, "two of four are, whatever follows");
    assert_eq!(probing("SSS"), BreakerState::HalfOpen);
}

#[test]
fn a_hung_probe_does_not_hold_it_half_open() {
    let breaker = open(BreakerConfig {
        probes: 1,
        half_open_max: Duration::from_secs(10),
        ..config(Window::Calls(2), 2)
    });
    let hung = breaker.acquire(at(5_000)).expect("the break is over");
    assert!(breaker.acquire(at(14_999)).is_err());
    let rejected = breaker.acquire(at(15_000)).expect_err("it opens again");
    assert_eq!(rejected.reason, RejectedBy::BreakerOpen);
    assert_eq!(rejected.retry_after, Some(2 * BREAK), "the second break is twice as long");
    hung.success(at(15_001));
    assert_eq!(breaker.state(at(15_001)), BreakerState::Open, "it was late");
}

#[test]
fn open_periods_double_up_to_the_maximum() {
    let breaker = open(BreakerConfig { probes: 1, ..config(Window::Calls(2), 2) });
    let (mut now, mut breaks) = (at(0), Vec::new());
    for _ in 0..10_000 {
        let wait = breaker.acquire(now).expect_err("it is open").retry_after.expect("the break ends");
        breaks.push(wait.as_secs());
        now += wait;
        breaker.acquire(now).expect("the break is over").failure(now);
    }
    assert_eq!(breaks[..6], [5, 10, 20, 40, 60, 60]);
    assert_eq!(breaks.last(), Some(&60), "no overflow after ten thousand");
    now += Duration::from_secs(60);
    breaker.acquire(now).expect("the break is over").success(now);
    assert_eq!(breaker.state(now), BreakerState::Closed);
    (0..2).for_each(|_| breaker.acquire(now).expect("it is closed").failure(now));
    assert_eq!(breaker.acquire(now).expect_err("it is open").retry_after, Some(BREAK), "it starts anew");
}

#[test]
fn jitter_stays_within_its_bounds_and_differs() {
    let mut breaks = Vec::new();
    for seed in 0..1_000 {
        let breaker = open(BreakerConfig { jitter: Rate::percent(20), seed, ..config(Window::Calls(2), 2) });
        breaks.push(breaker.acquire(at(0)).expect_err("it is open").retry_after.expect("the break ends"));
    }
    breaks.sort();
    assert!(breaks[0] >= BREAK * 8 / 10 && breaks[0] < BREAK * 82 / 100, "{:?}", breaks[0]);
    assert!(breaks[999] <= BREAK * 12 / 10 && breaks[999] > BREAK * 118 / 100, "{:?}", breaks[999]);
    breaks.dedup();
    assert_eq!(breaks.len(), 1_000);
}

#[test]
fn an_open_period_ends_exactly_on_time() {
    let breaker = open(config(Window::Calls(2), 2));
    let end = Time::ZERO + BREAK;
    let before = Time::from_nanos(end.as_nanos() - 1);
    assert!(!breaker.would_admit(before) && breaker.acquire(before).is_err());
    assert!(breaker.would_admit(end) && breaker.acquire(end).is_ok());
}

#[test]
fn one_reading_far_ahead_keeps_no_breaker_open() {
    let (far, day) = (at(400 * 24 * 3_600_000), Duration::from_secs(24 * 3_600));
    let breaker = breaker(config(Window::Calls(2), 2));
    (0..2).for_each(|_| breaker.acquire(far).expect("it is closed").failure(far));
    assert_eq!(breaker.state(far), BreakerState::Open);
    assert!(breaker.acquire(at(0)).is_ok(), "a break that would last a year is none");
    let breaker = open(config(Window::Calls(2), 2));
    drop(breaker.acquire(far).expect("the break is over by then"));
    drop(breaker.acquire(at(0)).expect("nor does it probe for a year"));
    (0..3).for_each(|_| breaker.acquire(at(0)).expect("it probes").failure(at(0)));
    let rejected = breaker.acquire(at(0)).expect_err("the probes failed");
    assert!(rejected.retry_after.is_some_and(|after| after < day));
    // Clocks up to a second apart see the same open period.
    let breaker = open(config(Window::Calls(2), 2));
    breaker.reset(at(1_000));
    (0..2).for_each(|_| breaker.acquire(at(1_000)).expect("it is closed").failure(at(1_000)));
    assert!(breaker.acquire(at(0)).is_err());
}

#[test]
fn the_maximum_time_causes_no_panic() {
    let longest = Duration::from_secs(24 * 3600);
    let breaker =
        breaker(BreakerConfig { open_for: longest, open_max: longest, ..config(Window::Calls(2), 2) });
    (0..2).for_each(|_| breaker.acquire(Time::MAX).expect("it is closed").failure(Time::MAX));
    assert_eq!(breaker.state(Time::MAX), BreakerState::Open);
    assert!(breaker.acquire(Time::ZERO).is_ok(), "time has gone back farther than any break lasts");
}

#[test]
fn an_operator_can_force_the_state() {
    let breaker = over_calls(2, 2);
    breaker.force_open(at(0));
    let rejected = breaker.acquire(at(1)).expect_err("it is held open");
    assert_eq!((rejected.reason, rejected.outcome()), (RejectedBy::BreakerForced, Outcome::NotDone));
    breaker.force_closed(at(2));
    (0..9).for_each(|_| breaker.acquire(at(2)).expect("it is held closed").failure(at(2)));
    assert_eq!(breaker.counts(at(2)), Counts::default());
    breaker.metrics_only(at(3));
    (0..9).for_each(|_| breaker.acquire(at(3)).expect("nothing follows").failure(at(3)));
    assert_eq!((breaker.state(at(3)), breaker.counts(at(3)).failed), (BreakerState::MetricsOnly, 2));
    breaker.reset(at(4));
    assert_eq!((breaker.state(at(4)), breaker.counts(at(4))), (BreakerState::Closed, Counts::default()));
}

#[test]
fn concurrent_failures_open_the_breaker_and_notify_once() {
    let (opened, told) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (opens, tells) = (opened.clone(), told.clone());
    let breaker = over_calls(64, 64).with_listener(move |event: BreakerEvent| {
        tells.fetch_add(1, Ordering::Relaxed);
        opens.fetch_add(usize::from(event.to == BreakerState::Open), Ordering::Relaxed);
    });
    let breaker = Arc::new(breaker);
    let permits: Vec<_> = (0..64).map(|_| breaker.acquire_owned(at(0)).expect("it is closed")).collect();
    std::thread::scope(|scope| {
        for permit in permits {
            scope.spawn(move || permit.failure(at(1)));
        }
    });
    assert_eq!((opened.load(Ordering::Relaxed), told.load(Ordering::Relaxed)), (1, 1));
}

#[test]
fn a_listener_may_use_the_breaker() {
    let breaker: Arc<std::sync::OnceLock<Breaker>> = Arc::default();
    let inner = breaker.clone();
    let made = over_calls(2, 2).with_listener(move |event| {
        if let Some(breaker) = inner.get() {
            assert_eq!(breaker.state(event.at), event.to);
            if event.to == BreakerState::Open {
                breaker.reset(event.at);
            }
        }
    });
    let breaker = breaker.get_or_init(|| made);
    (0..2).for_each(|_| breaker.acquire(at(0)).expect("it is closed").failure(at(0)));
    assert_eq!(breaker.state(at(0)), BreakerState::Closed);
}

#[test]
fn wrong_configurations_are_refused_by_field() {
    let fault = |change: fn(&mut BreakerConfig)| {
        let mut config = BreakerConfig::default();
        change(&mut config);
        Breaker::new(config).expect_err("the field is wrong").field().to_owned()
    };
    assert_eq!(fault(|config| config.window = Window::Calls(0)), "window");
    assert_eq!(fault(|config| config.window = Window::Calls(40_000)), "window");
    assert_eq!(fault(|config| config.window = Window::Time { span: Duration::ZERO, slices: 1 }), "window");
    assert_eq!(fault(|config| config.failure_rate = Rate::ZERO), "failure_rate");
    assert_eq!(fault(|config| config.minimum_calls = 0), "minimum_calls");
    assert_eq!(fault(|config| config.probes = 256), "probes");
    assert_eq!(fault(|config| config.open_for = Duration::MAX), "open_for");
    assert_eq!(fault(|config| config.open_max = Duration::ZERO), "open_max");
}

#[test]
fn a_time_window_is_reset_when_the_breaker_closes() {
    let window = Window::Time { span: Duration::from_secs(3_600), slices: 60 };
    let breaker = breaker(BreakerConfig { probes: 1, ..config(window, 4) });
    (0..4).for_each(|_| breaker.acquire(at(0)).expect("it is closed").failure(at(0)));
    assert_eq!(breaker.state(at(0)), BreakerState::Open);
    breaker.acquire(at(5_000)).expect("the break is over").success(at(5_000));
    assert_eq!(
        breaker.counts(at(5_000)),
        Counts::default(),
        "the four failures are forgotten, in the same slice"
    );
    (0..3).for_each(|_| breaker.acquire(at(5_001)).expect("it is closed").failure(at(5_001)));
    assert_eq!((breaker.state(at(5_001)), breaker.counts(at(5_001)).total), (BreakerState::Closed, 3));
}

#[test]
fn lowering_the_required_probes_closes_the_breaker() {
    let wanted = BreakerConfig { probes: 5, ..config(Window::Calls(2), 2) };
    let breaker = open(wanted.clone());
    (0..3).for_each(|_| breaker.acquire(at(5_000)).expect("there is room").success(at(5_000)));
    breaker.reconfigure(&BreakerConfig { probes: 3, ..wanted }).expect("it is right");
    assert!(breaker.would_admit(at(5_000)));
    assert!(breaker.acquire(at(5_000)).is_ok());
    assert_eq!(breaker.state(at(5_000)), BreakerState::Closed);
}

#[test]
fn a_changed_rate_applies_even_if_nothing_else_changes() {
    for window in [Window::Calls(4), Window::Time { span: Duration::from_secs(60), slices: 6 }] {
        let wanted = BreakerConfig { failure_rate: Rate::percent(60), ..config(window, 4) };
        let breaker = breaker(wanted.clone());
        (0..4).for_each(|call| {
            let permit = breaker.acquire(at(0)).expect("it is closed");
            if call % 2 == 0 { permit.success(at(0)) } else { permit.failure(at(0)) }
        });
        breaker
            .reconfigure(&BreakerConfig { failure_rate: Rate::percent(40), ..wanted })
            .expect("it is right");
        breaker.acquire(at(0)).expect("it is closed").success(at(0));
        assert_eq!(breaker.state(at(0)), BreakerState::Open, "two of four, or of five, in {window:?}");
    }
}

#[test]
fn no_number_of_resets_makes_an_old_call_count() {
    for window in [Window::Calls(100), Window::Time { span: Duration::from_secs(60), slices: 60 }] {
        let breaker = breaker(config(window, 20));
        (0..19).for_each(|_| breaker.acquire(at(0)).expect("it is closed").failure(at(0)));
        for reset in 0..70_000 {
            breaker.reset(at(0));
            assert_eq!(breaker.counts(at(0)), Counts::default(), "after {reset} resets in {window:?}");
        }
    }
}

#[test]
fn breakers_that_opened_at_different_times_probe_at_different_times() {
    let left = |moment: u64| {
        let breaker = breaker(BreakerConfig::default());
        (0..20).for_each(|_| breaker.acquire(at(moment)).expect("it is closed").failure(at(moment)));
        breaker.acquire(at(moment)).expect_err("it is open").retry_after
    };
    assert_ne!(left(1_000), left(77_777));
    assert_eq!(left(1_000), left(1_000), "and the same again by the same clock");
}

#[test]
fn a_rejected_probe_gets_no_long_retry_hint() {
    let breaker = open(BreakerConfig { probes: 1, ..config(Window::Calls(2), 2) });
    let _probe = breaker.acquire(at(5_000)).expect("the break is over");
    let rejected = breaker.acquire(at(5_000)).expect_err("it has its probe");
    assert_eq!((rejected.reason, rejected.retry_after), (RejectedBy::BreakerProbing, None));
}

#[test]
fn transitions_are_ordered_across_threads() {
    let told = Arc::new(std::sync::Mutex::new(Vec::new()));
    let tell = told.clone();
    let breaker = breaker(BreakerConfig { probes: 1, ..config(Window::Calls(1), 1) })
        .with_listener(move |event: BreakerEvent| tell.lock().expect("nobody panics").push(event));
    std::thread::scope(|scope| {
        for thread in 0..4_u64 {
            let breaker = &breaker;
            scope.spawn(move || {
                for step in 0..500_u64 {
                    let now = at(step * 100_000);
                    if let Ok(permit) = breaker.acquire(now) {
                        if (step + thread) % 3 == 0 { permit.success(now) } else { permit.failure(now) }
                    }
                    if step % 50 == thread {
                        breaker.reset(now);
                    }
                }
            });
        }
    });
    let mut told = std::mem::take(&mut *told.lock().expect("nobody panics"));
    told.sort_by_key(|event| event.sequence);
    assert!(told.len() > 100);
    let mut state = BreakerState::Closed;
    for (number, event) in (1..).zip(&told) {
        assert_eq!(
            (event.sequence, event.from),
            (number, state),
            "one follows from the other, and none is missing"
        );
        state = event.to;
    }
    assert_eq!(breaker.state(Time::ZERO), state);
}

#[test]
fn slices_that_are_too_short_are_refused() {
    let window = Window::Time { span: Duration::from_millis(1), slices: 1_024 };
    assert_eq!(Breaker::new(config(window, 1)).expect_err("they are a microsecond").field(), "window");
}

/// A clock that counts its reads, and advances by a millisecond at each.
#[derive(Default)]
struct Counting(AtomicU64);

impl Clock for Counting {
    fn now(&self) -> Time {
        at(self.0.fetch_add(1, Ordering::Relaxed) + 1)
    }
}

#[test]
fn a_call_reads_the_clock_only_where_time_matters() {
    let (breaker, clock) = (over_calls(10, 10), Counting::default());
    let call = |result: Result<u8, u8>| breaker.call(&clock, || result);
    (0..100).for_each(|_| assert_eq!(call(Ok(7)), Ok(Ok(7))));
    let filling = clock.0.load(Ordering::Relaxed);
    assert!(filling <= 10, "{filling} readings while the window was filled");
    (0..100).for_each(|_| assert_eq!(call(Ok(7)), Ok(Ok(7))));
    assert_eq!(clock.0.load(Ordering::Relaxed), filling);
    assert_eq!(call(Err(3)), Ok(Err(3)));
    assert_eq!(clock.0.load(Ordering::Relaxed), filling + 1);
    while breaker.state(at(0)) == BreakerState::Closed {
        assert_eq!(call(Err(3)), Ok(Err(3)));
    }
    let refused = breaker.call(&clock, || -> Result<u8, u8> { panic!("it is not made") }).unwrap_err();
    assert_eq!(refused.reason, RejectedBy::BreakerOpen);
}

/// Calls and permits have the same effect, for any order of results.
#[test]
fn a_call_counts_as_a_permit_does() {
    for seed in 0..200 {
        println!("seed {seed}");
        let mut rng = quorate_core::Rng::from_seed(seed);
        let (one, other) = (over_calls(7, 5), over_calls(7, 5));
        let bad = [50_000, 200_000, 500_000][rng.index(3)];
        let mut now = at(1);
        for _ in 0..300 {
            now += Duration::from_millis(rng.range(0..400));
            let result = if rng.chance(bad) { Err(()) } else { Ok(()) };
            let called = one.call(&quorate_resilience::clock::ManualClock::at(now), || result);
            let permit = other.acquire(now);
            assert_eq!(called.is_ok(), permit.is_ok());
            if let Ok(permit) = permit {
                if result.is_ok() { permit.success(now) } else { permit.failure(now) }
            }
            assert_eq!((one.state(now), one.counts(now)), (other.state(now), other.counts(now)));
        }
    }
}
