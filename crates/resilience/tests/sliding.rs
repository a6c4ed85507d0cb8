//! Sliding windows, at their boundaries, and against naive oracles under clocks that stand still, jump and go
//! back.

use std::collections::VecDeque;
use std::time::Duration;

use proptest::prelude::*;
use quorate_core::Time;
use quorate_resilience::error::RejectedBy;
use quorate_resilience::rate_limit::{SlidingCounter, SlidingLog};

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn half_of_the_window_before_still_counts_half_way() {
    let counter = SlidingCounter::new(100, SECOND).expect("the limit is in range");
    assert!(counter.check_n(at(0), 100).is_ok());
    assert!(counter.check_n(at(1_500), 49).is_ok(), "50 and 49");
    assert!(counter.check(at(1_500)).is_ok(), "a hundred are allowed");
    let rejected = counter.check(at(1_500)).expect_err("a hundred and one are not");
    assert_eq!(rejected.retry_after, Some(Duration::from_millis(10)));
    assert!(counter.check(at(1_509)).is_err());
    assert!(counter.check(at(1_510)).is_ok());
}

#[test]
fn a_boundary_lets_no_second_burst_through() {
    let counter = SlidingCounter::new(100, SECOND).expect("the limit is in range");
    let log = SlidingLog::new(100, SECOND).expect("the limit is in range");
    let passed = |check: &dyn Fn() -> bool| (0..200).filter(|_| check()).count();
    assert_eq!(passed(&|| counter.check(at(999)).is_ok()), 100);
    assert_eq!(passed(&|| counter.check(at(1_001)).is_ok()), 0);
    assert_eq!(passed(&|| log.check(at(999)).is_ok()), 100);
    assert_eq!(passed(&|| log.check(at(1_998)).is_ok()), 0);
    assert_eq!(passed(&|| log.check(at(1_999)).is_ok()), 100);
}

#[test]
fn a_full_window_is_waited_out_into_the_next() {
    let counter = SlidingCounter::new(10, SECOND).expect("the limit is in range");
    assert!(counter.check_n(at(500), 10).is_ok());
    let wait = counter.check(at(500)).expect_err("it is full").retry_after.expect("it will be free");
    assert_eq!(
        wait,
        Duration::from_millis(600),
        "the next window begins in 500 ms, and then one in ten must go"
    );
    assert!(counter.check(at(500) + wait).is_ok());
}

#[test]
fn limits_out_of_range_and_requests_above_them_are_refused() {
    assert!(SlidingCounter::new(0, SECOND).is_err() && SlidingLog::new(0, SECOND).is_err());
    assert!(SlidingCounter::new(1, Duration::ZERO).is_err() && SlidingLog::new(1_000_001, SECOND).is_err());
    let counter = SlidingCounter::new(5, SECOND).expect("the limit is in range");
    assert_eq!(counter.check_n(at(0), 6).expect_err("never").reason, RejectedBy::AboveBurst);
    assert!(counter.check_n(at(0), 5).is_ok() && counter.check_n(at(0), 0).is_ok());
}

#[test]
fn a_window_at_the_maximum_time_causes_no_panic() {
    let counter = SlidingCounter::new(1, SECOND).expect("the limit is in range");
    assert!(counter.check(Time::MAX).is_ok() && counter.check(Time::MAX).is_err());
    let log = SlidingLog::new(1, SECOND).expect("the limit is in range");
    assert!(log.check(Time::MAX).is_ok() && log.check(Time::MAX).is_err());
}

#[test]
fn time_resumes_after_a_large_backward_step_without_extra_permits() {
    let counter = SlidingCounter::new(10, SECOND).expect("the limit is in range");
    let log = SlidingLog::new(10, SECOND).expect("the limit is in range");
    assert!(counter.check_n(at(3_600_000), 10).is_ok());
    (0..10).for_each(|_| assert!(log.check(at(3_600_000)).is_ok()));
    assert!(
        counter.check(at(3_599_000)).is_err() && log.check(at(3_599_000)).is_err(),
        "a little back stands still"
    );
    assert!(counter.check(at(1_000)).is_err() && log.check(at(1_000)).is_err(), "far back is no new start");
    let granted = |check: &dyn Fn(Time) -> bool| (1_001..101_001).filter(|millis| check(at(*millis))).count();
    let (of_counter, of_log) =
        (granted(&|now| counter.check(now).is_ok()), granted(&|now| log.check(now).is_ok()));
    assert!((850..=1_000).contains(&of_counter), "{of_counter}");
    assert_eq!(of_log, 991, "ten a second from then on");
}

#[test]
fn two_clocks_up_to_a_second_apart_share_one_window() {
    let window = Duration::from_millis(1);
    let counter = SlidingCounter::new(10, window).expect("the limit is in range");
    let log = SlidingLog::new(10, window).expect("the limit is in range");
    let (mut of_counter, mut of_log) = (0, 0);
    for turn in 0..1_000 {
        let now = if turn % 2 == 0 { 10_000 } else { 9_050 };
        of_counter += u32::from(counter.check(at(now)).is_ok());
        of_log += u32::from(log.check(at(now)).is_ok());
    }
    assert_eq!((of_counter, of_log), (10, 10));
}

#[test]
fn the_largest_limit_in_the_longest_window_is_kept() {
    let day = Duration::from_secs(24 * 3600);
    let counter = SlidingCounter::new(1_000_000, day).expect("both are in range");
    assert!(counter.check_n(at(0), 800_000).is_ok());
    assert!(counter.check_n(at(0), 1_000_000).is_err());
    let granted: u64 = (0..1_000).filter(|_| counter.check_n(at(0), 1_000).is_ok()).map(|_| 1_000).sum();
    assert_eq!((granted, counter.remaining(at(0))), (200_000, 0));
}

/// Clock steps: mostly forward, and sometimes zero, far ahead or back.
fn steps() -> impl Strategy<Value = Vec<i64>> {
    let step = prop_oneof![5 => 0_i64..300, 2 => Just(0), 1 => 900_i64..2_500, 1 => -400_i64..0];
    prop::collection::vec(step, 1..300)
}

proptest! {
    #[test]
    fn a_sliding_log_agrees_with_a_naive_list(limit in 1_u32..20, steps in steps()) {
        let log = SlidingLog::new(limit, SECOND).expect("the limit is in range");
        let (mut clock, mut gone_back, mut newest) = (10_000_u64, 0, 0);
        let mut granted: VecDeque<u64> = VecDeque::new();
        for step in steps {
            clock = clock.saturating_add_signed(step);
            // After a backward step of over a second, time resumes from the new value.
            if newest > clock + gone_back + 1_000 {
                gone_back = newest - clock;
            }
            let now = clock + gone_back;
            let seen = now.max(newest);
            granted.retain(|moment| moment + 1_000 > seen);
            let expected = granted.len() < limit as usize;
            let answer = log.check(at(clock));
            prop_assert_eq!(answer.is_ok(), expected, "at {}", now);
            if expected {
                granted.push_back(seen);
                newest = seen;
            } else {
                let free = granted[granted.len() - limit as usize] + 1_000;
                let wait = Duration::from_millis(free - now);
                prop_assert_eq!(answer.expect_err("it was refused").retry_after, Some(wait));
            }
        }
    }

    #[test]
    fn a_sliding_counter_agrees_with_two_exact_counts(
        limit in 1_u32..50,
        steps in steps(),
        wanted in prop::collection::vec(0_u32..5, 300),
    ) {
        let counter = SlidingCounter::new(limit, SECOND).expect("the limit is in range");
        let (mut clock, mut gone_back) = (10_000_u64, 0);
        // The window's number, the count before it, and its own.
        let (mut number, mut before, mut current) = (0_u64, 0_u64, 0_u64);
        for (step, wanted) in steps.into_iter().zip(wanted) {
            clock = clock.saturating_add_signed(step);
            // After a backward step of over eight windows, time resumes from the new value.
            if number * 1_000 > clock + gone_back + 8_000 {
                gone_back = number * 1_000 - clock;
            }
            let now = clock + gone_back;
            let mut elapsed = now % 1_000;
            let (mut to, mut was, mut is) = (number, before, current);
            match (now / 1_000).checked_sub(number) {
                Some(0) => {}
                Some(1) => (to, was, is) = (number + 1, current, 0),
                Some(_) => (to, was, is) = (now / 1_000, 0, 0),
                None => elapsed = 0,
            }
            let weighed = was * (1_000 - elapsed) + (is + u64::from(wanted)) * 1_000;
            let expected = wanted == 0 || weighed <= u64::from(limit) * 1_000;
            let answer = counter.check_n(at(clock), wanted);
            prop_assert_eq!(answer.is_ok(), wanted <= limit && expected, "at {}", now);
            match answer {
                Ok(()) if wanted > 0 => (number, before, current) = (to, was, is + u64::from(wanted)),
                Ok(()) => {}
                Err(rejected) => if let Some(wait) = rejected.retry_after.filter(|_| elapsed == now % 1_000) {
                    // There is no other caller, so the wait is exact to the nanosecond.
                    let fits = |moment: Time| {
                        let copy = SlidingCounter::new(limit, SECOND).expect("the limit is in range");
                        let first = to.saturating_sub(1) * 1_000;
                        prop_assert!(copy.check_n(at(first), was as u32).is_ok());
                        // What is in the window now may only fit late in it.
                        if copy.check_n(at(to * 1_000 + 999), is as u32).is_err() {
                            return Ok(None);
                        }
                        Ok(Some(copy.check_n(moment, wanted).is_ok()))
                    };
                    if let Some(fits) = fits(at(now) + wait)? {
                        prop_assert!(fits, "after {:?}", wait);
                    }
                    let early = Time::from_nanos((at(now) + wait).as_nanos() - 1);
                    if let Some(true) = fits(early)? {
                        prop_assert!(false, "{:?} is too long", wait);
                    }
                },
            }
        }
    }

    #[test]
    fn a_counter_keeps_any_limit_in_any_window(
        limit in prop_oneof![1_u32..10, 999_000_u32..=1_000_000],
        window in prop_oneof![Just(1_000_000_u64), 1_000_000_u64..1_000_000_000, Just(86_400_000_000_000)],
        steps in prop::collection::vec((0_u64..300, 0_u32..=100), 1..100),
    ) {
        let counter = SlidingCounter::new(limit, Duration::from_nanos(window)).expect("both are in range");
        let mut now = 1_u64 << 55;
        let (mut number, mut before, mut current) = (0_u64, 0_u128, 0_u128);
        for (step, percent) in steps {
            now += window / 100 * step;
            let (at, elapsed) = (now / window, now % window);
            if at != number {
                (before, current) = (if at == number + 1 { current } else { 0 }, 0);
                number = at;
            }
            let wanted = u64::from(limit) * u64::from(percent) / 100;
            let (whole, left) = (u128::from(window), u128::from(window - elapsed));
            let fits = before * left + (current + u128::from(wanted)) * whole <= u128::from(limit) * whole;
            let granted = counter.check_n(Time::from_nanos(now), wanted as u32).is_ok();
            prop_assert_eq!(granted, wanted == 0 || fits, "{} at {}", wanted, now);
            current += if granted { u128::from(wanted) } else { 0 };
        }
    }
}
