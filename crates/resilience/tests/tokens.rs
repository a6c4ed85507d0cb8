//! Token budgets and server hints, checked against the figures of their original designs.

use std::time::Duration;

use quorate_core::Time;
use quorate_resilience::retry::{Hint, ThrottleBudget, TokenBudget, TokenConfig};
use quorate_resilience::timeout::Deadline;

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
