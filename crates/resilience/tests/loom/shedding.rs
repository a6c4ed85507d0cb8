//! Adaptive limits, admission, overload control and readiness.

use std::time::Duration;

use loom::sync::Arc;
use loom::sync::atomic::{AtomicUsize, Ordering};
use loom::thread;
use quorate_resilience::adaptive_concurrency::{AdaptiveLimiter, Aimd, AimdConfig};
use quorate_resilience::client_throttle::{Admission, AdmissionConfig};
use quorate_resilience::health::readiness;
use quorate_resilience::load_shed::{Dagor, DagorConfig};

use super::at;

#[test]
fn an_adaptive_limit_is_never_exceeded_and_no_drop_is_lost() {
    loom::model(|| {
        let law = Aimd::new(AimdConfig { initial: 10, ..AimdConfig::default() }).expect("it is in range");
        let limiter = Arc::new(AdaptiveLimiter::new(law));
        let other = {
            let limiter = limiter.clone();
            thread::spawn(move || limiter.acquire(at(0)).expect("there is room").dropped(at(1)))
        };
        limiter.acquire(at(0)).expect("there is room").dropped(at(1));
        other.join().expect("it doesn't panic");
        // A result that was reported concurrently counts when the next call ends.
        limiter.acquire(at(1)).expect("there is room").success(at(2));
        assert_eq!((limiter.limit(), limiter.in_flight()), (8, 0), "ten, nine, eight");
    });
}

#[test]
fn an_admission_never_sees_more_accepted_than_asked() {
    loom::model(|| {
        let admission = Admission::new(AdmissionConfig::default()).expect("the configuration is right");
        let admission = Arc::new(admission);
        let other = {
            let admission = admission.clone();
            thread::spawn(move || admission.record(at(0), true))
        };
        assert!(admission.admit(at(0)).is_ok());
        other.join().expect("it doesn't panic");
        assert_eq!(admission.refusing(at(0)).get(), 0);
    });
}

#[test]
fn a_follower_misses_no_change() {
    loom::model(|| {
        let (publisher, mut follower) = readiness(0);
        let other = thread::spawn(move || publisher.publish(1));
        assert_eq!(loom::future::block_on(follower.changed()), Some(1));
        other.join().expect("it doesn't panic");
    });
}

#[test]
fn an_admission_goes_to_the_next_slice_once() {
    loom::model(|| {
        let config =
            AdmissionConfig { span: Duration::from_secs(16), seed: Some(1), ..AdmissionConfig::default() };
        let admission = Arc::new(Admission::new(config).expect("the configuration is right"));
        admission.record(at(500), false);
        let other = {
            let admission = admission.clone();
            thread::spawn(move || admission.record(at(1_500), false))
        };
        admission.record(at(1_500), false);
        other.join().expect("it doesn't panic");
        // All three are within the span. Of two calls that start a slice concurrently, one may count in the
        // previous slice.
        assert_eq!(admission.refusing(at(1_500)).get(), 750_000);
    });
}

#[test]
fn a_full_adaptive_limit_lets_one_more_in_only_when_one_has_ended() {
    loom::model(|| {
        let law =
            Aimd::new(AimdConfig { initial: 1, most: 1, ..AimdConfig::default() }).expect("it is in range");
        let limiter = Arc::new(AdaptiveLimiter::new(law));
        let inside = Arc::new(AtomicUsize::new(0));
        let call = |limiter: &AdaptiveLimiter<Aimd>, inside: &AtomicUsize| {
            if let Ok(permit) = limiter.acquire(at(0)) {
                assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "two at once");
                inside.fetch_sub(1, Ordering::SeqCst);
                permit.success(at(1));
            }
        };
        let other = {
            let (limiter, inside) = (limiter.clone(), inside.clone());
            thread::spawn(move || call(&limiter, &inside))
        };
        call(&limiter, &inside);
        other.join().expect("it doesn't panic");
        assert_eq!((limiter.in_flight(), limiter.limit()), (0, 1));
    });
}

/// Two threads close an overload-control window concurrently, when it has ended by time or by count.
fn a_window_is_closed_once(window_calls: u64, moment: u64) {
    loom::model(move || {
        let config = DagorConfig { window_calls, less_percent: 100, ..DagorConfig::default() };
        let dagor = Arc::new(Dagor::new(config).expect("the configuration is right"));
        // The first call begins the first window.
        (0..2).for_each(|_| assert!(dagor.admit(at(1), 1).is_ok()));
        dagor.queued(at(1), Duration::from_millis(50));
        assert!(dagor.admit(at(1), 1).is_ok());
        let other = {
            let dagor = dagor.clone();
            thread::spawn(move || dagor.admit(at(moment), 1).is_ok())
        };
        assert!(dagor.admit(at(moment), 0).is_ok(), "the least level is always served");
        other.join().expect("it doesn't panic");
        assert_eq!(dagor.served_below(), 1, "closed again, with nobody queued, it would serve more");
    });
}

#[test]
fn a_window_of_an_overload_control_that_is_full_is_closed_by_one_thread() {
    a_window_is_closed_once(3, 2);
}

#[test]
fn a_window_of_an_overload_control_whose_time_is_over_is_closed_by_one_thread() {
    a_window_is_closed_once(1_000, 1_002);
}
