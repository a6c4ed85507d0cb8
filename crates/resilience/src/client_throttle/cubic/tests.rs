use std::time::Duration;

use proptest::prelude::*;
use quorate_core::Time;

use super::CubicRate;
use crate::clock::extremes::{WRONG, moments};

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn near(value: f64, wanted: f64) -> bool {
    (value - wanted).abs() < 1e-6 * wanted.max(1.0)
}

#[test]
fn cubic_recovers_along_its_curve() {
    let wanted = [7.0, 9.648936, 10.000031, 10.453285, 13.408697, 21.266268];
    for (second, wanted) in (0..).zip(wanted) {
        let rate = CubicRate::curve(10.0, Duration::from_secs(second));
        assert!(near(rate, wanted), "{second} s: {rate}");
    }
}

/// A client that sends this many requests in each half second until `until`, and records their responses.
fn sending(in_a_half_second: u64, until: u64) -> CubicRate {
    let mut rate = CubicRate::new(Time::ZERO);
    let all = until * in_a_half_second / 500;
    for number in 0..all {
        rate.response(Time::from_millis(number * 500 / in_a_half_second), false);
    }
    rate
}

#[test]
fn cubic_measures_by_half_seconds_and_smooths_by_eight_tenths() {
    // Five in each half second are ten a second; the first bucket that ends is of six, the one that ends it
    // among them.
    let mut rate = sending(5, 500);
    rate.response(Time::from_millis(500), true);
    // (5 + 1) / 0.5 s, of which 0.8 count beside 0.2 of nothing; and seven tenths of that.
    assert!(near(rate.per_second().expect("it was throttled"), 12.0 * 0.8 * 0.7));
    // The next bucket has only this one: 1 / 0.5 s; and the rate is the lower of measured and allowed.
    rate.response(Time::from_millis(1_000), true);
    let measured: f64 = 2.0 * 0.8 + 12.0 * 0.8 * 0.2;
    assert!(near(rate.per_second().expect("it was throttled"), measured.min(12.0 * 0.8 * 0.7) * 0.7));
}

#[test]
fn cubic_allows_at_most_twice_what_is_sent() {
    let mut rate = sending(5, 2_000);
    rate.response(Time::from_millis(2_000), true);
    // A minute later its curve is far above; but it has sent one request since.
    rate.response(Time::from_millis(62_000), false);
    let sent = 1.0 / 60.0;
    let before = {
        let mut of = 0.0;
        for requests in [6.0, 5.0, 5.0, 5.0] {
            of = requests / 0.5 * 0.8 + of * 0.2;
        }
        of
    };
    let measured = sent * 0.8 + before * 0.2;
    assert!(CubicRate::curve(before, Duration::from_secs(60)) > 1_000.0);
    assert!(near(rate.per_second().expect("it was throttled"), 2.0 * measured), "{rate:?}");
}

#[test]
fn cubic_falls_no_lower_than_half_a_request_a_second_with_room_for_one() {
    let mut rate = CubicRate::new(Time::ZERO);
    for second in 1..=20 {
        rate.response(Time::from_millis(second * 10_000), true);
    }
    assert!(near(rate.per_second().expect("it was throttled"), 0.5));
    // Long after, one token is there, not more: the second waits for two seconds at half a request a second.
    let now = Time::from_millis(1_000_000);
    assert_eq!(rate.acquire(now), Duration::ZERO);
    assert_eq!(rate.acquire(now), Duration::from_secs(2));
}

#[test]
fn a_shortfall_below_a_nanosecond_is_waited_for() {
    let mut rate = CubicRate::new(Time::ZERO);
    (0..100).for_each(|number| rate.response(Time::from_millis(number * 10), false));
    rate.response(Time::from_millis(1_000), true);
    let mut now = Time::from_millis(1_000);
    for _ in 0..1_000 {
        let wait = rate.acquire(now);
        now += wait;
        let again = rate.acquire(now);
        assert!(again > Duration::ZERO, "two at once are more than the rate");
        now += again;
    }
    assert!(now.since(Time::from_millis(1_000)) > Duration::from_secs(10));
}

#[test]
fn a_throttled_rate_recovers_after_a_clock_jump() {
    for (wrong, from) in WRONG {
        let mut rate = CubicRate::new(Time::ZERO);
        for now in wrong.iter().copied().chain([from]) {
            rate.response(at(now), true);
        }
        let mut now = at(from);
        for _ in 0..10 {
            now += rate.acquire(now);
            rate.response(now, false);
        }
        assert!(now.since(at(from)) < Duration::from_secs(30), "{wrong:?}: {:?}", now.since(at(from)));
    }
}

proptest! {
    #[test]
    fn the_rate_accepts_any_time(moments in moments()) {
        let mut rate = CubicRate::new(moments[0]);
        for (number, now) in moments.iter().enumerate() {
            rate.response(*now, number % 2 == 0);
            let _ = rate.acquire(*now);
        }
    }
}
