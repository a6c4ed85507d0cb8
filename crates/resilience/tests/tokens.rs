//! Token budgets, smoothed backoff and server hints, checked against the figures of their original designs.

use std::time::Duration;

use quorate_core::{Rng, Time};
use quorate_resilience::Rate;
use quorate_resilience::client_throttle::CubicRate;
use quorate_resilience::retry::{
    Hint, SmoothBackoff, ThrottleBudget, TokenBudget, TokenConfig, spread_pause,
};
use quorate_resilience::timeout::Deadline;

fn near(value: f64, wanted: f64) -> bool {
    (value - wanted).abs() < 1e-6 * wanted.max(1.0)
}

#[test]
fn grpc_stops_at_half_of_the_tokens() {
    let budget = ThrottleBudget::new(10, 100).expect("both are in range");
    let failures = (0..20).take_while(|_| {
        budget.failure();
        budget.allows()
    });
    assert_eq!(failures.count(), 4);
    (0..99).for_each(|_| budget.failure());
    assert_eq!(budget.tokens(), 0);
    (0..50).for_each(|_| budget.success());
    assert!(!budget.allows(), "five are not more than half");
    budget.success();
    assert!(budget.allows());
    (0..999).for_each(|_| budget.success());
    assert_eq!(budget.tokens(), 10_000);
    assert!(ThrottleBudget::new(0, 1).is_err() && ThrottleBudget::new(1_001, 1).is_err());
}

#[test]
fn aws_covers_a_hundred_retries_and_half_as_many_after_timeouts() {
    let of =
        |retry_cost| TokenBudget::new(TokenConfig { retry_cost, ..TokenConfig::default() }).expect("right");
    let count = |budget: &TokenBudget| (0..1_000).filter(|_| budget.withdraw().is_some()).count();
    assert_eq!(count(&of(5)), 100);
    let newer = of(14);
    assert_eq!((count(&newer), count(&of(14))), (35, 35));
    assert_eq!((0..1_000).filter(|_| of(14).withdraw_for_load().is_some()).count(), 1_000);
    let newer = of(14);
    assert_eq!((0..1_000).filter(|_| newer.withdraw_for_load().is_some()).count(), 100);
    let budget = of(5);
    assert_eq!((0..1_000).filter(|_| budget.withdraw_after_timeout().is_some()).count(), 50);
    budget.succeeded(None);
    assert_eq!(budget.tokens(), 1);
    let budget = of(5);
    let paid = budget.withdraw_after_timeout().expect("there are 500");
    budget.succeeded(Some(paid));
    assert_eq!(budget.tokens(), 500);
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
fn smoothed_backoff_matches_its_reference() {
    let pauses = |share: f64| {
        let longest = Duration::from_secs(3600);
        let mut backoff = SmoothBackoff::new(Duration::from_secs(1), longest, Rng::from_seed(1));
        (0..6).map(move |_| backoff.next_at(share).as_secs_f64() * 1_000.0).collect::<Vec<_>>()
    };
    let check = |share, wanted: [f64; 6]| {
        for (pause, wanted) in pauses(share).into_iter().zip(wanted) {
            assert!((pause - wanted).abs() < 0.006, "{pause} for {wanted}");
        }
    };
    check(0.0, [0.0, 1377.18, 1460.07, 2865.85, 5717.81, 11430.27]);
    check(0.5, [897.40, 1093.00, 2035.75, 4045.98, 8083.63, 16163.66]);
    let mut cut = SmoothBackoff::new(Duration::from_secs(1), Duration::from_secs(4), Rng::from_seed(1));
    assert!((0..5_000).all(|_| cut.next_pause() <= Duration::from_secs(4)), "the cap holds for ever");
    assert_eq!(cut.next_at(f64::NAN), Duration::from_secs(4));
}

#[test]
fn spread_is_a_quarter_either_way_and_cut_after() {
    let (pause, quarter) = (Duration::from_secs(1), Rate::percent(25));
    let of = |longest, share| spread_pause(pause, quarter, longest, share).as_millis();
    assert_eq!((of(Duration::MAX, 0), of(Duration::MAX, u64::MAX)), (750, 1_250));
    assert_eq!(of(pause, u64::MAX), 1_000);
}

#[test]
fn retry_after_is_seconds_or_a_date_in_any_form() {
    let wall_clock = Duration::from_secs(784_111_777);
    let of = |value| match Hint::from_retry_after(value, wall_clock) {
        Some(Hint::After(after)) => Some(after.as_secs()),
        _ => None,
    };
    assert_eq!((of("0"), of(" 120 "), of("99999999999999999999")), (Some(0), Some(120), Some(u64::MAX)));
    assert_eq!(of("Sun, 06 Nov 1994 08:50:37 GMT"), Some(60));
    assert_eq!(of("Sunday, 06-Nov-94 08:50:37 GMT"), Some(60));
    assert_eq!(of("Sun Nov  6 08:50:37 1994"), Some(60));
    assert_eq!(of("Thu, 29 Feb 1996 00:00:00 GMT"), Some(825_552_000 - 784_111_777));
    assert_eq!(of("Sun, 06 Nov 1904 08:50:37 GMT"), Some(0), "it has passed");
    for wrong in [
        "",
        "-1",
        "1.5",
        "soon",
        "Sun, 31 Feb 1994 08:49:37 GMT",
        "Sun, 06 Nov 1994 24:00:00 GMT",
        "Sun, 06 Nov 1994 08:49:37",
        "Foo, 06 Nov 1994 08:49:37 GMT",
        "Sun, 06 Nov 1994 08:49:37 GMT x",
    ] {
        assert_eq!(of(wrong), None, "{wrong}");
    }
}

#[test]
fn retry_after_accepts_dates_that_a_strict_parser_rejects() {
    let (in_1994, in_2030) = (784_111_777, 1_893_456_000);
    for (value, now, seconds) in [
        ("Mon, 06 Nov 1994 08:50:37 GMT", in_1994, 60), // The day was a Sunday.
        ("Sun, 06 Nov 1994 08:49:60 GMT", in_1994, 23),
        ("Sun Nov 6 08:50:37 1994", in_1994, 60),
        ("Monday, 29-Feb-04 00:00:00 GMT", in_1994, 0),
        ("Wednesday, 01-Jan-70 00:00:00 GMT", in_2030, 3_155_760_000 - in_2030),
    ] {
        let hint = Hint::from_retry_after(value, Duration::from_secs(now));
        assert_eq!(hint, Some(Hint::After(Duration::from_secs(seconds))), "{value}");
    }
    assert_eq!(Hint::from_retry_after("Thu, 29 Feb 1900 00:00:00 GMT", Duration::ZERO), None);
}

#[test]
fn deadlines_are_sent_as_the_remaining_time() {
    let now = Time::from_millis(5_000);
    for (left, header) in [
        (Duration::from_nanos(99_999_999), "99999999n"),
        (Duration::from_millis(100), "100000u"),
        (Duration::from_secs(100_000), "100000000m"),
        (Duration::ZERO, "0n"),
    ] {
        let written = Deadline::after(now, left).to_grpc_timeout(now).expect("it ends");
        let read = Deadline::from_grpc_timeout(now, &written).expect("it was written so");
        assert_eq!(read, Deadline::after(now, left), "{header} {written}");
    }
    assert_eq!(Deadline::NEVER.to_grpc_timeout(now), None);
    for wrong in ["", "5", "n", "123456789n", "+5n", "-5n", "5x", "5µ"] {
        assert_eq!(Deadline::from_grpc_timeout(now, wrong), None, "{wrong}");
    }
    assert_eq!(Deadline::from_grpc_timeout(Time::MAX, "99999999H"), Some(Deadline::NEVER), "no overflow");
}

#[test]
fn no_pause_is_too_long_to_be_spread() {
    let (longest, century) = (Duration::MAX, Duration::from_secs(100 * 365 * 24 * 3_600));
    for share in [0, 1, u64::MAX / 2, u64::MAX] {
        let pause = spread_pause(longest, Rate::ALL, longest, share);
        assert!(share < u64::MAX / 2 || pause > century, "{pause:?}");
        assert!(spread_pause(longest, Rate::percent(60), longest, share) > century);
    }
    assert_eq!(spread_pause(century, Rate::ALL, longest, u64::MAX), 2 * century);
}
