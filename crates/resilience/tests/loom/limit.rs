//! Rate limiters, for one and for many keys, and sliding windows.

use std::time::Duration;

use loom::sync::Arc;
use loom::thread;
use quorate_resilience::rate_limit::{KeyedLimiter, Quota, RateLimiter, SlidingCounter, SlidingLog};

use super::at;

#[test]
fn two_threads_never_get_more_than_the_burst() {
    loom::model(|| {
        let limiter = Arc::new(RateLimiter::new(Quota::per_second(1, 2).expect("the quota is right")));
        let other = {
            let limiter = limiter.clone();
            thread::spawn(move || (0..2).filter(|_| limiter.check(at(5)).is_ok()).count())
        };
        let here = (0..2).filter(|_| limiter.check(at(5)).is_ok()).count();
        assert_eq!(here + other.join().expect("it doesn't panic"), 2);
    });
}

#[test]
fn two_threads_with_a_new_key_share_one_slot() {
    loom::model(|| {
        let quota = Quota::per_second(1, 1).expect("the quota is right");
        let limiter = Arc::new(KeyedLimiter::new(quota, 1, 1).expect("the number is in range"));
        let other = {
            let limiter = limiter.clone();
            thread::spawn(move || limiter.check(at(5), "key").is_ok())
        };
        let here = limiter.check(at(5), "key").is_ok();
        assert!(here ^ other.join().expect("it doesn't panic"), "one permit, one grant");
    });
}

#[test]
fn reusing_a_slot_forgives_no_debt() {
    loom::model(|| {
        let quota = Quota::per_second(1, 1).expect("the quota is right");
        let limiter = Arc::new(KeyedLimiter::new(quota, 1, 1).expect("the number is in range"));
        // All slots hold keys whose burst refills within a second.
        (1..=limiter.places() as u64).for_each(|key| assert!(limiter.check(at(0), &key).is_ok()));
        let other = {
            let limiter = limiter.clone();
            thread::spawn(move || limiter.check(at(2_000), &1_u64).is_ok())
        };
        let new = limiter.check(at(2_000), &99_u64).is_ok();
        assert!(new && other.join().expect("it doesn't panic"));
        assert!(limiter.check(at(2_000), &1_u64).is_err() && limiter.check(at(2_000), &99_u64).is_err());
    });
}

#[test]
fn two_threads_take_no_more_than_a_sliding_window_has() {
    loom::model(|| {
        let counter = Arc::new(SlidingCounter::new(2, Duration::from_secs(1)).expect("it is in range"));
        let other = {
            let counter = counter.clone();
            thread::spawn(move || (0..2).filter(|_| counter.check(at(5)).is_ok()).count())
        };
        let here = (0..2).filter(|_| counter.check(at(5)).is_ok()).count();
        assert_eq!(here + other.join().expect("it doesn't panic"), 2);
    });
}

#[test]
fn two_threads_that_see_time_go_back_take_it_back_once() {
    loom::model(|| {
        let counter = Arc::new(SlidingCounter::new(1, Duration::from_secs(1)).expect("it is in range"));
        assert!(counter.check(at(100_000)).is_ok());
        let other = {
            let counter = counter.clone();
            thread::spawn(move || counter.check(at(0)).is_ok())
        };
        let here = counter.check(at(0)).is_ok();
        assert!(!here && !other.join().expect("it doesn't panic"));
        assert!(counter.check(at(0)).is_err(), "the window is still the one that is used up");
    });
}

#[test]
fn two_threads_write_no_more_than_a_log_has_room_for() {
    loom::model(|| {
        let log = Arc::new(SlidingLog::new(2, Duration::from_secs(1)).expect("it is in range"));
        assert!(log.check(at(0)).is_ok());
        let other = {
            let log = log.clone();
            thread::spawn(move || log.check(at(500)).is_ok())
        };
        let here = log.check(at(500)).is_ok();
        assert!(here ^ other.join().expect("it doesn't panic"), "one place is left");
        assert!(
            log.check(at(1_000)).is_ok() && log.check(at(1_499)).is_err() && log.check(at(1_500)).is_ok()
        );
    });
}

#[test]
fn two_new_keys_with_one_free_place_get_it_once() {
    loom::model(|| {
        let quota = Quota::per_second(1, 1).expect("the quota is right");
        let limiter = Arc::new(KeyedLimiter::new(quota, 1, 1).expect("the number is in range"));
        // One of the two slots is taken. The other is one new key's second choice and the other's first.
        assert!(limiter.check(at(0), &7_u64).is_ok());
        let other = {
            let limiter = limiter.clone();
            thread::spawn(move || limiter.check(at(0), &8_u64).is_ok())
        };
        let here = limiter.check(at(0), &9_u64).is_ok();
        assert!(here ^ other.join().expect("it doesn't panic"), "two keys on one place, or none");
        assert!(limiter.check(at(0), &7_u64).is_err(), "the throttled key is forgotten");
        let (one, two) = (limiter.check(at(0), &8_u64), limiter.check(at(0), &9_u64));
        assert!(one.is_err() && two.is_err());
    });
}

#[test]
fn a_key_that_comes_back_races_the_key_that_takes_its_place() {
    loom::model(|| {
        let quota = Quota::per_second(1, 1).expect("the quota is right");
        let limiter = Arc::new(KeyedLimiter::new(quota, 1, 1).expect("the number is in range"));
        assert!(limiter.check(at(0), &7_u64).is_ok() && limiter.check(at(1_500), &8_u64).is_ok());
        // The first key has refilled, so its slot can be evicted. The other has not.
        let other = {
            let limiter = limiter.clone();
            thread::spawn(move || limiter.check(at(2_000), &7_u64).is_ok())
        };
        let here = limiter.check(at(2_000), &9_u64).is_ok();
        let there = other.join().expect("it doesn't panic");
        assert!(here || there, "one of them has the place");
        // Each grant is charged, so no key gets a second permit.
        let (one, two) = (limiter.check(at(2_000), &7_u64).is_ok(), limiter.check(at(2_000), &9_u64).is_ok());
        assert!(!(there && one) && !(here && two), "a permit is forgotten");
        assert!(u32::from(here) + u32::from(there) + u32::from(one) + u32::from(two) <= 1, "one place");
    });
}

#[test]
fn a_reservation_is_refunded_once_despite_a_concurrent_acquire() {
    loom::model(|| {
        let quota = Quota::per_second(10, 1).expect("the quota is right");
        let limiter = Arc::new(RateLimiter::new(quota).with_reservations(Duration::from_secs(1)));
        let patience = Duration::from_secs(1);
        assert!(limiter.check(at(5)).is_ok());
        let other = {
            let limiter = limiter.clone();
            thread::spawn(move || {
                limiter.reserve(at(5), 1, patience).expect("it comes in time").cancel(at(5));
            })
        };
        let here = limiter.reserve(at(5), 1, patience).expect("it comes in time").wait().as_millis();
        other.join().expect("it doesn't panic");
        let next = limiter.reserve(at(5), 1, patience).expect("it comes in time").wait().as_millis();
        assert!([(100, 200), (100, 300), (200, 300)].contains(&(here, next)), "{here} and {next}");
    });
}

#[test]
fn a_change_of_quota_races_a_check_and_grants_nothing() {
    loom::model(|| {
        let quota = |burst| Quota::per_second(1, burst).expect("the quota is right");
        let limiter = Arc::new(RateLimiter::new(quota(2)));
        let other = {
            let limiter = limiter.clone();
            thread::spawn(move || limiter.change_quota(at(5), quota(9)))
        };
        let here = (0..2).filter(|_| limiter.check(at(5)).is_ok()).count();
        other.join().expect("it doesn't panic");
        assert_eq!((here, limiter.check(at(5)).is_ok()), (2, false), "there were two");
    });
}
