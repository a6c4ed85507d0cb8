//! Properties of all detectors, and their agreement with Akka and Cassandra.

use std::time::Duration;

use proptest::prelude::*;
use quorate_core::{Rng, Time};
use quorate_failure_detector::algorithm::{Beat, Detector, Method, Model, Phi, PhiConfig};

const INTERVAL: Duration = Duration::from_millis(100);

/// Heartbeats with jitter, losses and occasional pauses.
fn beats(seed: u64, count: u64) -> Vec<Beat> {
    let mut rng = Rng::from_seed(seed);
    let mut beats: Vec<Beat> = Vec::new();
    let mut held = 0;
    for seq in 1..=count {
        if rng.chance(20_000) {
            held = seq * 100_000_000 + rng.range(0..3_000_000_000);
        }
        let at = (seq * 100_000_000 + rng.range(0..40_000_000)).max(held);
        let at = beats.last().map_or(at, |last| at.max(last.at.as_nanos() + 1));
        if !rng.chance(10_000) {
            beats.push(Beat::new(Time::from_nanos(at), seq));
        }
    }
    beats
}

fn levels(method: Method) -> [f64; 3] {
    match method {
        Method::Adaptive => [1.0, 2.5, 4.0],
        Method::Fixed | Method::Chen | Method::TwoWindow => [0.05, 0.4, 3.0],
        Method::Phi | Method::Exponential => [1.0, 8.0, 60.0],
        Method::Bertier | Method::Longest => [1.1, 4.0, 20.0],
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn suspicion_reaches_the_level_at_the_deadline_and_not_before(seed: u64, count in 20u64..600) {
        for method in Method::ALL {
            for level in levels(method) {
                let mut detector = method.build(INTERVAL, level);
                let mut last = Time::ZERO;
                for beat in beats(seed, count) {
                    detector.heartbeat(beat);
                    last = beat.at;
                }
                let deadline = detector.deadline(level).expect("beats came");
                prop_assert!(deadline >= last);
                let close = level.abs().max(1.0) * 1e-6;
                prop_assert!(
                    detector.suspicion(deadline) >= level - close,
                    "{method} at {level}: {} at its deadline", detector.suspicion(deadline)
                );
                let before = Time::from_nanos(deadline.as_nanos().saturating_sub(1_000_000).max(last.as_nanos()));
                if before < deadline && before > last {
                    prop_assert!(detector.suspicion(before) <= level + close, "{method} at {level}: too early");
                }
            }
        }
    }

    #[test]
    fn suspicion_never_falls_during_silence(seed: u64, count in 1u64..300) {
        for method in Method::ALL {
            let mut detector = method.build(INTERVAL, 3.0);
            let mut now = Time::ZERO;
            for beat in beats(seed, count) {
                detector.heartbeat(beat);
                now = beat.at;
            }
            let mut last = f64::NEG_INFINITY;
            for _ in 0..400 {
                let here = detector.suspicion(now);
                prop_assert!(here >= last - 1e-12 * last.abs() && !here.is_nan(), "{method}: {here} after {last}");
                last = here;
                now += Duration::from_millis(37);
            }
        }
    }

    #[test]
    fn no_input_makes_a_detector_panic(inputs in prop::collection::vec((any::<u64>(), any::<u64>(), any::<bool>()), 1..60)) {
        for method in Method::ALL {
            let mut detector = method.build(INTERVAL, 3.0);
            for (at, seq, skip) in &inputs {
                detector.heartbeat(Beat::new(Time::from_nanos(*at), *seq));
                if *skip {
                    detector.skip(Duration::from_nanos(*seq));
                }
                prop_assert!(!detector.suspicion(Time::from_nanos(seq ^ at)).is_nan());
                prop_assert!(detector.deadline(3.0).is_some());
            }
        }
    }

    #[test]
    fn a_higher_level_is_a_later_deadline(seed: u64) {
        for method in Method::ALL {
            let [low, middle, high] = levels(method);
            let mut detector = method.build(INTERVAL, middle);
            beats(seed, 200).into_iter().for_each(|beat| detector.heartbeat(beat));
            prop_assert!(detector.deadline(low) <= detector.deadline(middle), "{method}");
            prop_assert!(detector.deadline(middle) <= detector.deadline(high), "{method}");
        }
    }
}

#[test]
fn the_deadline_of_phi_is_exact_to_the_nanosecond_in_every_model() {
    for model in [Model::Normal, Model::Logistic, Model::Exponential] {
        let mut detector = Phi::new(PhiConfig { model, ..PhiConfig::default() });
        beats(3, 500).into_iter().for_each(|beat| detector.heartbeat(beat));
        for level in [0.5, 1.0, 3.0, 8.0, 12.0, 17.0, 18.0, 40.0, 300.0] {
            let deadline = detector.deadline(level).expect("beats came");
            let earlier = Time::from_nanos(deadline.as_nanos() - 1);
            let (at, before) = (detector.suspicion(deadline), detector.suspicion(earlier));
            assert!(at >= level * (1.0 - 1e-12), "{model:?} at {level}: {at}");
            assert!(before <= level * (1.0 + 1e-12), "{model:?} at {level}: {before} before");
        }
    }
}

#[test]
fn simultaneous_heartbeats_do_not_produce_nan() {
    for method in Method::ALL {
        let mut detector = method.build(INTERVAL, 3.0);
        (0..50).for_each(|seq| detector.heartbeat(Beat::new(Time::from_millis(5), seq)));
        assert!(!detector.suspicion(Time::from_millis(5)).is_nan(), "{method}");
        assert!(!detector.suspicion(Time::from_millis(6)).is_nan(), "{method}");
    }
}

#[test]
fn a_window_of_equal_intervals_has_zero_deviation() {
    // A floating-point window would get a small negative variance here, whose square root is NaN.
    let config = PhiConfig {
        window: 16,
        deviation_min: Duration::from_nanos(1),
        first_until: 4,
        ..PhiConfig::default()
    };
    let mut detector = Phi::new(config);
    let mut at = 0;
    for seq in 0..100_000 {
        at += if seq < 50_000 { 1_000_000_007 + (seq % 7) * 999_983 } else { 333_333_333 };
        detector.heartbeat(Beat::new(Time::from_nanos(at), seq));
    }
    assert_eq!(detector.mean(), Duration::from_nanos(333_333_333));
    assert_eq!(detector.deviation(), Duration::from_nanos(1));
}

#[test]
fn akka_s_phi_is_reproduced() {
    let mut detector = Phi::new(PhiConfig::akka());
    let mut intervals = vec![750.0_f64, 1250.0];
    let mut at = 0;
    detector.heartbeat(Beat::new(Time::ZERO, 0));
    for seq in 1..200_u64 {
        let gap = 900 + (seq * 37) % 200;
        at += gap;
        intervals.push(gap as f64);
        detector.heartbeat(Beat::new(Time::from_millis(at), seq));
    }
    let mean = intervals.iter().sum::<f64>() / intervals.len() as f64;
    let variance =
        intervals.iter().map(|gap| (gap - mean) * (gap - mean)).sum::<f64>() / intervals.len() as f64;
    let deviation = variance.sqrt().max(100.0);
    for silence in [500_u64, 1_000, 4_000, 4_200, 4_400] {
        let y = (silence as f64 - (mean + 3_000.0)) / deviation;
        let e = (-y * (1.5976 + 0.070566 * y * y)).exp();
        let akka = if silence as f64 > mean + 3_000.0 {
            -(e / (1.0 + e)).log10()
        } else {
            -(1.0 - 1.0 / (1.0 + e)).log10()
        };
        let ours = detector.suspicion(Time::from_millis(at + silence));
        assert!((ours - akka).abs() <= 1e-9 * akka.max(1e-3), "after {silence} ms: {ours} and not {akka}");
    }
    assert!(detector.suspicion(Time::from_millis(at + 3_600_000)).is_finite());
}

#[test]
fn cassandra_convicts_at_18_42_means() {
    let mut detector = Phi::new(PhiConfig::cassandra());
    let mut at = 0;
    for seq in 0..5_000 {
        detector.heartbeat(Beat::new(Time::from_millis(at), seq));
        at += 1_000;
    }
    let last = Time::from_millis(at - 1_000);
    let wait = detector.deadline(8.0).expect("beats came").since(last);
    assert!((wait.as_secs_f64() - 18.4207).abs() < 1e-3, "it waits for {wait:?}");
}

#[test]
fn a_catch_up_burst_does_not_shrink_the_window() {
    for model in [Model::Normal, Model::Exponential] {
        let mut detector = Phi::new(PhiConfig { model, window: 100, ..PhiConfig::default() });
        for seq in 1..=200_u64 {
            detector.heartbeat(Beat::new(Time::from_millis(seq * 100), seq));
        }
        let before = detector.mean();
        // Five seconds of silence, then fifty beats at once.
        for seq in 201..=250_u64 {
            detector.heartbeat(Beat::new(Time::from_millis(25_000) + Duration::from_micros(seq), seq));
        }
        assert!(detector.mean() >= before, "{:?} became {:?}", before, detector.mean());
    }
}

#[test]
fn the_initial_estimate_is_used_and_then_dropped() {
    let mut detector = Phi::new(PhiConfig { first_interval: Duration::from_secs(5), ..PhiConfig::default() });
    detector.heartbeat(Beat::new(Time::ZERO, 0));
    assert_eq!(detector.mean(), Duration::from_secs(5));
    for seq in 1..=8_u64 {
        detector.heartbeat(Beat::new(Time::from_millis(seq * 100), seq));
    }
    assert_eq!((detector.mean(), detector.deviation()), (INTERVAL, Duration::from_millis(1)));
    // The initial estimate is dropped no earlier than the first real interval.
    for first_until in [0, 1] {
        let mut detector = Phi::new(PhiConfig { first_until, ..PhiConfig::default() });
        detector.heartbeat(Beat::new(Time::ZERO, 0));
        detector.heartbeat(Beat::new(Time::from_millis(100), 1));
        assert_eq!(detector.mean(), INTERVAL);
    }
}

#[test]
fn every_detector_subtracts_a_local_pause_from_the_silence() {
    for method in Method::ALL {
        let level = levels(method)[1];
        let mut detector = method.build(INTERVAL, level);
        for seq in 1..=5_000_u64 {
            detector.heartbeat(Beat::new(Time::from_millis(seq * 100 + seq % 3), seq));
        }
        let before = detector.deadline(level).expect("beats came");
        detector.skip(Duration::from_secs(60));
        let after = detector.deadline(level).expect("beats came");
        assert_eq!(after.since(before).as_millis(), 60_000, "{method}");
        // The delayed heartbeats arrive in a burst, and then the normal rate resumes.
        for seq in 5_001..=5_600_u64 {
            let at = Time::from_millis(560_000).max(Time::from_millis(seq * 100 + seq % 3));
            detector.heartbeat(Beat::new(at + Duration::from_nanos(seq), seq));
        }
        for seq in 5_601..=5_900_u64 {
            detector.heartbeat(Beat::new(Time::from_millis(seq * 100 + seq % 3), seq));
        }
        let later = detector.deadline(level).expect("beats came").since(Time::from_millis(590_002));
        let then = before.since(Time::from_millis(500_002));
        assert!(
            later <= then * 2 + INTERVAL,
            "{method} waits for {later:?} after a pause, and waited for {then:?}"
        );
    }
}

#[test]
fn a_local_pause_before_the_first_beat_changes_nothing() {
    for method in Method::ALL {
        let level = levels(method)[1];
        let (mut paused, mut other) = (method.build(INTERVAL, level), method.build(INTERVAL, level));
        paused.skip(Duration::from_secs(1));
        for seq in 1..=20 {
            let beat = Beat::new(Time::from_millis(2_000 + seq * 100), seq);
            paused.heartbeat(beat);
            other.heartbeat(beat);
            assert_eq!(paused.deadline(level), other.deadline(level), "{method}, after beat {seq}");
        }
    }
}

#[test]
fn a_burst_after_an_ignored_gap_is_ignored_too() {
    for config in [PhiConfig::akka(), PhiConfig::cassandra()] {
        let mut detector = Phi::new(config);
        for seq in 1..=200_u64 {
            detector.heartbeat(Beat::new(Time::from_millis(seq * 1_000), seq));
        }
        let before = (detector.mean(), detector.deviation());
        // A ten-second gap, too long for either detector to sample, then a burst of ten heartbeats.
        for seq in 201..=210_u64 {
            detector.heartbeat(Beat::new(Time::from_millis(210_000) + Duration::from_micros(seq), seq));
        }
        assert_eq!((detector.mean(), detector.deviation()), before);
    }
}

#[test]
fn adaptive_waits_for_ten_intervals_however_long_they_are() {
    let mut detector = Method::Adaptive.build(Duration::from_secs(120), 3.0);
    for seq in 1..=100_u64 {
        detector.heartbeat(Beat::new(Time::from_millis(seq * 120_000), seq));
        let wait = detector.deadline(3.0).expect("a beat came").since(Time::from_millis(seq * 120_000));
        assert!(
            wait > Duration::from_secs(120) && wait <= Duration::from_secs(1_200),
            "beat {seq}: {wait:?}"
        );
    }
}

#[test]
fn adaptive_tolerates_only_its_prior_pause_before_the_first_sample() {
    let mut detector = Method::Adaptive.build(INTERVAL, 3.0);
    for seq in 1..=1_000_u64 {
        let at = Time::from_millis(seq * 150);
        detector.heartbeat(Beat::new(at, seq));
        assert_eq!(detector.deadline(3.0), Some(at + INTERVAL * 11), "beat {seq}");
        // A process that is always busy receives every heartbeat late, and samples none.
        detector.skip(INTERVAL);
    }
}

#[test]
fn heartbeats_delayed_by_a_local_pause_do_not_widen_bertiers_margin() {
    let mut detector = Method::Bertier.build(INTERVAL, 4.0);
    for seq in 1..=1_000_u64 {
        detector.heartbeat(Beat::new(Time::from_millis(seq * 100 + seq % 3), seq));
    }
    let before = detector.deadline(4.0).expect("beats came").since(Time::from_millis(100_000));
    detector.skip(Duration::from_secs(10));
    for seq in 1_001..=1_100_u64 {
        detector.heartbeat(Beat::new(Time::from_millis(110_000) + Duration::from_micros(seq), seq));
    }
    detector.heartbeat(Beat::new(Time::from_millis(110_100), 1_101));
    let after = detector.deadline(4.0).expect("beats came").since(Time::from_millis(110_100));
    assert!(after < before + Duration::from_millis(10), "it waits for {after:?}, and waited for {before:?}");
}

#[test]
fn punctual_heartbeats_meet_the_false_positive_target() {
    // The interval in seconds, the maximum jitter in microseconds, the false positives allowed per hour, and
    // the hours.
    for (seconds, late_max, allowed, hours) in
        [(1, 0, 1, 72), (1, 40, 1, 72), (1, 100, 60, 24), (10, 500, 10, 240), (60, 3_000, 1, 1_000)]
    {
        let interval = Duration::from_secs(seconds);
        let level = libm::log10(3_600.0 / (seconds * allowed) as f64);
        let mut detector = Method::Adaptive.build(interval, level);
        let (mut rng, mut mistakes) = (Rng::from_seed(9), 0);
        for seq in 1..=hours * 3_600 / seconds {
            let late = Duration::from_micros(rng.range(0..late_max + 1));
            let at = Time::from_millis(seq * seconds * 1_000) + late;
            mistakes += u64::from(detector.deadline(level).is_some_and(|deadline| deadline <= at));
            detector.heartbeat(Beat::new(at, seq));
        }
        assert!(
            mistakes <= allowed * hours * 3 / 2,
            "{mistakes} mistakes in {hours} h, one beat each {seconds} s, up to {late_max} µs late"
        );
    }
}

#[test]
fn preparing_phi_for_a_level_changes_no_deadline() {
    for config in [PhiConfig::default(), PhiConfig::akka(), PhiConfig::cassandra()] {
        let [plain, prepared] = [Phi::new(config), Phi::new(config).prepared_for(8.0)].map(|mut phi| {
            phi.heartbeat(Beat::new(Time::ZERO, 1));
            [3.0, 8.0].map(|level| phi.deadline(level))
        });
        assert_eq!(plain, prepared);
    }
}
