//! Adaptive limits: each algorithm's reference vectors, and the bugs of other implementations.

use std::time::Duration;

use proptest::prelude::*;
use quorate_core::Time;
use quorate_resilience::adaptive_concurrency::{
    AdaptiveLimiter, Aimd, AimdConfig, Gradient, GradientConfig, LimitLaw, LimitSample, MinRtt, MinRttConfig,
    Vegas, VegasConfig,
};
use quorate_resilience::error::RejectedBy;
use quorate_resilience::{Priority, Rate};

/// A successful call with this latency in milliseconds and this many calls in flight.
fn ok(millis: u64, in_flight: u32) -> LimitSample {
    LimitSample { began: Time::ZERO, now: Time::from_millis(millis), in_flight, dropped: false }
}

fn drop_with(in_flight: u32) -> LimitSample {
    LimitSample { dropped: true, ..ok(10, in_flight) }
}

fn limits(law: &mut impl LimitLaw, samples: impl IntoIterator<Item = LimitSample>) -> Vec<u32> {
    let after = |sample| {
        law.sample(&sample);
        law.limit()
    };
    samples.into_iter().map(after).collect()
}

fn vegas(initial: u32) -> Vegas {
    Vegas::new(VegasConfig { initial, probe: 0, ..VegasConfig::default() }).expect("it is in range")
}

fn gradient(config: GradientConfig) -> Gradient {
    Gradient::new(config).expect("it is in range")
}

#[test]
fn aimd_matches_netflixs_implementation() {
    let mut law = Aimd::new(AimdConfig::default()).expect("it is in range");
    let samples = [ok(10, 20), ok(10, 10), ok(10, 9), ok(10, 11), drop_with(1), ok(6_000, 30), ok(5_000, 30)];
    assert_eq!(limits(&mut law, samples), [21, 21, 21, 22, 19, 17, 18]);
    let mut law = Aimd::new(AimdConfig { initial: 10, ..AimdConfig::default() }).expect("it is in range");
    assert_eq!(limits(&mut law, [drop_with(1); 10]), [9, 8, 7, 6, 5, 4, 3, 2, 1, 1]);
}

#[test]
fn vegas_matches_netflixs_implementation() {
    assert_eq!(limits(&mut vegas(20), [ok(10, 100); 6]), [20, 26, 32, 38, 44, 50]);
    let rtts = |law: &mut Vegas, rtts: &[u64]| {
        law.sample(&ok(10, 1_000));
        limits(law, rtts.iter().map(|rtt| ok(*rtt, 1_000)))
    };
    assert_eq!(rtts(&mut vegas(100), &[11, 12, 13, 14, 20]), [100, 98, 97, 96, 95]);
    assert_eq!(rtts(&mut vegas(10), &[10, 11, 13, 15, 20, 50]), [16, 17, 17, 17, 16, 15]);
    assert_eq!(limits(&mut vegas(10), [drop_with(10); 3]), [9, 8, 7]);
    let mut law = vegas(10);
    assert_eq!(limits(&mut law, [ok(10, 10), ok(10, 4), ok(10, 5)]), [10, 10, 16]);
}

#[test]
fn vegas_measures_its_baseline_again_and_never_from_a_drop() {
    let config = VegasConfig { initial: 10, most: 10, probe: 30, seed: Some(3) };
    let mut law = Vegas::new(config).expect("it is in range");
    law.sample(&LimitSample { dropped: true, ..ok(1, 10) });
    assert_eq!(law.baseline(), Duration::ZERO);
    law.sample(&ok(10, 10));
    // The callee has become permanently slower.
    let samples = (1..=300).position(|_| {
        law.sample(&ok(30, 10));
        law.baseline() == Duration::from_millis(30)
    });
    assert!(samples.is_some_and(|samples| (100..=300).contains(&samples)), "{samples:?}");
}

#[test]
fn gradient_matches_netflixs_implementation() {
    let mut law = gradient(GradientConfig::default());
    for step in 1..=10 {
        law.sample(&ok(100, 100));
        assert!((law.exact_limit() - (20.0 + 0.8 * f64::from(step))).abs() < 1e-9);
    }
    let mut law = gradient(GradientConfig { initial: 100, ..GradientConfig::default() });
    let warm = limits(&mut law, [ok(100, 200); 10]);
    assert_eq!(warm.last(), Some(&108));
    for (expected, mean) in [(98.0, 100.9983), (89.0, 0.0), (80.9, 0.0), (73.61, 0.0), (67.049, 104.9586)] {
        law.sample(&ok(400, 200));
        assert!((law.exact_limit() - expected).abs() < 1e-9, "{} for {expected}", law.exact_limit());
        assert!(mean == 0.0 || (law.mean().as_secs_f64() * 1e3 - mean).abs() < 1e-4);
    }
}

#[test]
fn gradient_recovers_from_high_latency_faster_than_its_mean() {
    let mut law = gradient(GradientConfig { timeout: Duration::from_secs(60), ..GradientConfig::default() });
    limits(&mut law, [ok(1_000, 1); 10]);
    let mut means = Vec::new();
    for _ in 0..30 {
        law.sample(&ok(100, 1));
        means.push(law.mean().as_secs_f64() * 1e3);
    }
    let known = [(0, 947.15), (1, 897.12), (2, 849.74), (9, 581.61), (19, 339.32), (29, 199.01)];
    for (at, mean) in known {
        assert!((means[at] - mean).abs() < 0.02, "{} for {mean} at {at}", means[at]);
    }
}

#[test]
fn gradient_reacts_to_drops() {
    let mut law = gradient(GradientConfig { initial: 50, ..GradientConfig::default() });
    limits(&mut law, [ok(10, 50); 10]);
    let before = law.limit();
    let after = limits(&mut law, [drop_with(50); 4]);
    assert!(after[0] < before && after.is_sorted_by(|left, right| left >= right), "{before}, {after:?}");
}

#[test]
fn identical_timeouts_do_not_raise_the_limit() {
    let config = GradientConfig { initial: 50, least: 1, most: 10_000, ..GradientConfig::default() };
    let mut law = gradient(config);
    limits(&mut law, [ok(100, 50); 20]);
    // Each call times out after the same five seconds.
    let limits =
        limits(&mut law, std::iter::repeat_n(LimitSample { dropped: true, ..ok(5_000, 10_000) }, 3_000));
    assert!(limits[100..].iter().all(|limit| *limit <= 2), "{:?}", limits.iter().max());
    let mut law = gradient(config);
    let untold = std::iter::repeat_n(ok(5_001, 10_000), 3_000);
    assert!(self::limits(&mut law, untold)[100..].iter().all(|limit| *limit <= 2), "also if nobody says so");
}

#[test]
fn no_algorithm_raises_an_underused_limit() {
    let idle = [ok(10, 1); 1_000];
    let mut aimd = Aimd::new(AimdConfig::default()).expect("it is in range");
    assert!(limits(&mut aimd, idle).iter().all(|limit| *limit == 20));
    assert!(limits(&mut vegas(20), idle).iter().all(|limit| *limit == 20));
    assert!(limits(&mut gradient(GradientConfig::default()), idle).iter().all(|limit| *limit == 20));
    let mut law = MinRtt::new(MinRttConfig::default()).expect("it is in range");
    let spread = (0..1_000).map(|number| {
        let began = Time::from_millis(number * 20);
        LimitSample { began, now: began + Duration::from_millis(10), in_flight: 1, dropped: false }
    });
    assert!(limits(&mut law, spread).iter().all(|limit| *limit == 3));
}

#[test]
fn a_sample_with_a_backward_clock_is_ignored() {
    let went_back =
        LimitSample { began: Time::from_millis(1_000), now: Time::from_millis(999), ..ok(0, 200) };
    assert_eq!(
        (went_back.rtt(), ok(0, 1).rtt(), ok(3, 1).rtt()),
        (None, None, Some(Duration::from_millis(3)))
    );
    let mut law = Vegas::new(VegasConfig { initial: 100, ..VegasConfig::default() }).expect("it is in range");
    limits(&mut law, [ok(10, 1_000); 20]);
    let before = law.limit();
    limits(&mut law, [went_back; 30]);
    assert_eq!((law.limit(), law.baseline()), (before, Duration::from_millis(10)));
    let after = limits(&mut law, [ok(10, 1_000); 400]);
    assert!(after.iter().all(|limit| *limit >= before), "and nothing collapses later");
    let mut law = gradient(GradientConfig { initial: 100, ..GradientConfig::default() });
    limits(&mut law, [ok(10, 200); 50]);
    let before = (law.mean(), law.limit());
    limits(&mut law, [went_back; 30]);
    assert_eq!((law.mean(), law.limit()), before);
    let mut law =
        MinRtt::new(MinRttConfig { probe_calls: 3, ..MinRttConfig::default() }).expect("it is in range");
    limits(&mut law, [went_back; 10]);
    assert!(law.is_measuring(), "it has measured nothing");
    let mut law = Aimd::new(AimdConfig::default()).expect("it is in range");
    assert_eq!(
        limits(&mut law, [went_back, LimitSample { dropped: true, ..went_back }]),
        [21, 18],
        "drops are drops"
    );
}

#[test]
fn one_sample_far_ahead_does_not_stop_min_rtt() {
    let mut law = MinRtt::new(MinRttConfig::default()).expect("it is in range");
    let now = drive(&mut law, 0, 5_000, 10);
    let before = law.limit();
    law.sample(&LimitSample {
        began: Time::from_millis(now),
        now: Time::from_millis(now + 3_600_000),
        in_flight: 5,
        dropped: false,
    });
    drive(&mut law, now, 1_000, 10);
    assert!(law.limit() >= before / 2, "{} of {before} ten seconds later", law.limit());
}

#[test]
fn a_zero_latency_call_causes_no_division_by_zero() {
    let none = ok(0, 100);
    let mut law =
        MinRtt::new(MinRttConfig { probe_calls: 1, ..MinRttConfig::default() }).expect("it is in range");
    assert!(limits(&mut law, [none; 100]).iter().all(|limit| (1..=1_000).contains(limit)));
    assert!(limits(&mut vegas(20), [none; 100]).iter().all(|limit| (1..=1_000).contains(limit)));
    let mut law = gradient(GradientConfig::default());
    assert!(limits(&mut law, [none; 100]).iter().all(|limit| (20..=200).contains(limit)));
    assert!(law.exact_limit().is_finite());
}

/// Runs calls of this latency at the maximum concurrency, from a start time. Returns when the last one ends.
fn drive(law: &mut MinRtt, from: u64, calls: u64, rtt: u64) -> u64 {
    let mut began = from;
    for _ in 0..calls {
        let sample = LimitSample {
            began: Time::from_millis(began),
            now: Time::from_millis(began + rtt),
            in_flight: law.limit(),
            dropped: false,
        };
        law.sample(&sample);
        began += 10;
    }
    began + rtt
}

#[test]
fn min_rtt_ramps_up_shrinks_and_measures_again() {
    let mut law = MinRtt::new(MinRttConfig::default()).expect("it is in range");
    assert!(law.is_measuring());
    let now = drive(&mut law, 0, 50, 10);
    assert!(!law.is_measuring());
    assert_eq!((law.baseline(), law.limit()), (Duration::from_millis(10), 3));
    let mut seen = vec![3];
    let mut now = now;
    while seen.len() < 9 {
        now = drive(&mut law, now, 1, 10);
        seen.extend(Some(law.limit()).filter(|limit| Some(limit) != seen.last()));
    }
    assert_eq!(seen, [3, 5, 8, 13, 20, 30, 43, 61, 84]);
    // The callee is permanently ten times slower. The limit falls to its minimum, and five windows later the
    // baseline is measured again.
    let before = now;
    while !law.is_measuring() {
        now = drive(&mut law, now, 1, 100);
        assert!(now - before < 60_000, "it never measures again");
    }
    drive(&mut law, now, 50, 100);
    assert_eq!(law.baseline(), Duration::from_millis(100));
}

#[test]
fn a_call_that_started_before_a_measurement_is_excluded() {
    let config = MinRttConfig { probe_calls: 1, ..MinRttConfig::default() };
    let mut law = MinRtt::new(config).expect("it is in range");
    drive(&mut law, 0, 1, 10);
    // The sample that finds a measurement due starts it. An older call that ends later is discarded.
    law.sample(&LimitSample {
        began: Time::from_millis(70_000),
        now: Time::from_millis(70_010),
        in_flight: 3,
        dropped: false,
    });
    assert!(law.is_measuring());
    law.sample(&LimitSample {
        began: Time::from_millis(60_000),
        now: Time::from_millis(70_020),
        in_flight: 3,
        dropped: false,
    });
    assert!(law.is_measuring());
    drive(&mut law, 70_030, 1, 20);
    assert_eq!(law.baseline(), Duration::from_millis(20));
}

fn limiter(initial: u32) -> AdaptiveLimiter<Aimd> {
    AdaptiveLimiter::new(Aimd::new(AimdConfig { initial, ..AimdConfig::default() }).expect("it is in range"))
}

#[test]
fn cancelled_and_ignored_calls_are_not_sampled() {
    let limiter = limiter(2);
    let now = Time::ZERO;
    for _ in 0..100 {
        drop(limiter.acquire(now).expect("there is room"));
        limiter.acquire(now).expect("there is room").ignore();
    }
    assert_eq!((limiter.limit(), limiter.in_flight()), (2, 0));
    let rejected = {
        let _held = [limiter.acquire(now), limiter.acquire(now)];
        limiter.acquire(now).expect_err("it is full")
    };
    assert_eq!(
        (rejected.reason, limiter.limit()),
        (RejectedBy::ConcurrencyLimited, 2),
        "nor do refused ones"
    );
    limiter.acquire(now).expect("there is room").dropped(now);
    assert_eq!(limiter.limit(), 1, "a timeout does");
}

#[test]
fn lower_priorities_leave_room_for_higher_ones() {
    let limiter = limiter(10);
    let held: Vec<_> =
        (0..20).filter_map(|_| limiter.acquire_at(Time::ZERO, Priority::Sheddable).ok()).collect();
    assert_eq!(held.len(), 6);
    let low = limiter.acquire_at(Time::ZERO, Priority::Sheddable).expect_err("60 % are in use");
    assert_eq!(low.reason, RejectedBy::LowPriority);
    let plus: Vec<_> = (0..20).filter_map(|_| limiter.acquire(Time::ZERO).ok()).collect();
    assert_eq!(plus.len(), 4);
    let one = self::limiter(1).with_shares([Rate::ZERO; 4]);
    assert!(one.acquire_at(Time::ZERO, Priority::Sheddable).is_ok(), "one may always be under way");
}

#[test]
fn invalid_configurations_are_refused_at_build() {
    let aimd = |config| Aimd::new(config).expect_err("it is out of range").field().to_owned();
    assert_eq!(aimd(AimdConfig { least: 0, ..AimdConfig::default() }), "least");
    assert_eq!(aimd(AimdConfig { initial: 300, ..AimdConfig::default() }), "initial");
    assert_eq!(aimd(AimdConfig { backoff: Rate::ALL, ..AimdConfig::default() }), "backoff");
    let config = GradientConfig { tolerance_percent: 99, ..GradientConfig::default() };
    assert_eq!(Gradient::new(config).expect_err("it is out of range").field(), "tolerance_percent");
    let config = MinRttConfig { probe_calls: 0, ..MinRttConfig::default() };
    assert_eq!(MinRtt::new(config).expect_err("it is out of range").field(), "probe_calls");
    let config = VegasConfig { most: 0, ..VegasConfig::default() };
    assert_eq!(Vegas::new(config).expect_err("it is out of range").field(), "most");
}

proptest! {
    #[test]
    fn limits_stay_in_their_range_under_any_clock(
        samples in prop::collection::vec((any::<u64>(), any::<u64>(), 0_u32..2_000, prop::bool::weighted(0.1)), 1..300),
    ) {
        let mut aimd = Aimd::new(AimdConfig::default()).expect("it is in range");
        let mut vegas = Vegas::new(VegasConfig::default()).expect("it is in range");
        let mut gradient = gradient(GradientConfig::default());
        let mut min_rtt = MinRtt::new(MinRttConfig { probe_calls: 3, ..MinRttConfig::default() }).expect("it is in range");
        for (began, now, in_flight, dropped) in samples {
            let (began, now) = (Time::from_nanos(began >> (in_flight % 64)), Time::from_nanos(now >> (in_flight % 61)));
            let sample = LimitSample { began, now, in_flight, dropped };
            aimd.sample(&sample);
            vegas.sample(&sample);
            gradient.sample(&sample);
            min_rtt.sample(&sample);
            prop_assert!((1..=200).contains(&aimd.limit()));
            prop_assert!((1..=1_000).contains(&vegas.limit()));
            prop_assert!((20..=200).contains(&gradient.limit()));
            prop_assert!((3..=1_000).contains(&min_rtt.limit()));
        }
    }
}
