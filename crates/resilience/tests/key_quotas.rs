//! A key of a `KeyedLimiter` with its tenant's plan.
#![allow(clippy::unwrap_used, reason = "a test helper panics as its test would")]

use std::time::Duration;

use quorate_resilience::Time;
use quorate_resilience::rate_limit::{KeyedLimiter, Quota};

const NOW: Time = Time::from_millis(1_000);

fn per_hour(permits: u32) -> Quota {
    Quota::new(permits, Duration::from_secs(3_600), permits).unwrap()
}

fn drain(limiter: &KeyedLimiter, now: Time, key: &str) -> usize {
    (0..1_000).filter(|_| limiter.check(now, key).is_ok()).count()
}

#[test]
fn a_key_has_the_rate_and_burst_of_its_own_quota() {
    let limiter = KeyedLimiter::new(per_hour(2), 100, 7).unwrap();
    limiter.set_key_quota(NOW, "pro", per_hour(60)).unwrap();
    assert_eq!((drain(&limiter, NOW, "pro"), drain(&limiter, NOW, "free")), (60, 2));
    limiter.change_quota(NOW, per_hour(4));
    let later = NOW + Duration::from_secs(1_800);
    assert_eq!((drain(&limiter, later, "pro"), drain(&limiter, later, "free")), (30, 2));
}

#[test]
fn check_now_uses_the_quota_of_the_key() {
    use quorate_resilience::clock::{Clock, SystemClock};

    let limiter = KeyedLimiter::new(per_hour(1), 100, 7).unwrap();
    limiter.set_key_quota(SystemClock.now(), "pro", per_hour(3)).unwrap();
    assert_eq!((0..10).filter(|_| limiter.check_now("pro").is_ok()).count(), 3);
}

#[test]
fn a_change_of_plan_keeps_the_used_permits() {
    let limiter = KeyedLimiter::new(per_hour(5), 100, 7).unwrap();
    limiter.check_n(NOW, "acme", 2).unwrap();
    limiter.set_key_quota(NOW, "acme", per_hour(20)).unwrap();
    assert_eq!(drain(&limiter, NOW, "acme"), 18);
    limiter.set_key_quota(NOW, "acme", per_hour(50)).unwrap();
    assert_eq!(drain(&limiter, NOW, "acme"), 30);
    limiter.set_key_quota(NOW, "acme", per_hour(10)).unwrap();
    assert_eq!(drain(&limiter, NOW, "acme"), 0);
    limiter.remove_key_quota(NOW, "acme");
    assert_eq!(drain(&limiter, NOW, "acme"), 0);
    assert_eq!(drain(&limiter, NOW + Duration::from_secs(3_600), "acme"), 5);
}

#[test]
fn setting_the_same_quota_again_loses_no_refill() {
    let limiter = KeyedLimiter::new(per_hour(1), 100, 7).unwrap();
    let mut admitted = 0;
    for second in 0..=600 {
        let now = NOW + Duration::from_secs(second);
        limiter.set_key_quota(now, "pro", per_hour(60)).unwrap();
        admitted += drain(&limiter, now, "pro");
    }
    assert_eq!(admitted, 60 + 10);
}

#[test]
fn the_own_quotas_are_bounded_and_a_full_table_does_not_affect_them() {
    let limiter = KeyedLimiter::new(per_hour(1), 1, 7).unwrap();
    assert!((0..1_000_u64).filter(|key| limiter.check(NOW, key).is_err()).count() > 0);
    limiter.set_key_quota(NOW, "first", per_hour(3)).unwrap();
    assert_eq!(limiter.set_key_quota(NOW, "second", per_hour(3)).unwrap_err().field(), "keys");
    limiter.set_key_quota(NOW, "first", per_hour(4)).unwrap();
    assert_eq!(drain(&limiter, NOW, "first"), 4);
    limiter.remove_key_quota(NOW, "first");
    limiter.set_key_quota(NOW, "second", per_hour(3)).unwrap();
}
