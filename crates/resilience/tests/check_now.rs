//! Rate limiters that read the system's clock themselves.

use std::time::Duration;

use quorate_resilience::clock::{Clock, SystemClock};
use quorate_resilience::rate_limit::{KeyedLimiter, Quota, RateLimiter};

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn it_shares_its_permits_and_its_origin_with_the_system_clock() {
    let limiter = RateLimiter::new(Quota::new(1, HOUR, 3).unwrap());
    limiter.check_now().unwrap();
    limiter.check(SystemClock.now()).unwrap();
    limiter.check_now().unwrap();
    let wait = limiter.check_now().unwrap_err().retry_after.unwrap();
    assert!(wait > HOUR / 2 && wait <= HOUR + Duration::from_millis(10), "{wait:?}");
    assert!(limiter.check(SystemClock.now()).is_err());
    assert!(limiter.check(SystemClock.now() + wait).is_ok());
}

#[test]
fn each_key_has_its_own_burst() {
    let limiter = KeyedLimiter::new(Quota::new(1, HOUR, 2).unwrap(), 10, 7).unwrap();
    let admitted = ["a", "a", "a", "b"].map(|key| limiter.check_now(key).is_ok());
    assert_eq!(admitted, [true, true, false, true]);
}

/// With the time of the latest tick, this quota would admit one check for each tick.
#[test]
fn a_burst_that_refills_between_two_ticks_gets_the_exact_time() {
    let limiter = RateLimiter::new(Quota::per_second(1_000_000, 1).unwrap());
    for _ in 0..1_000 {
        limiter.check_now().unwrap();
        let due = SystemClock.now() + Duration::from_micros(1);
        while SystemClock.now() < due {
            std::hint::spin_loop();
        }
    }
}
