//! The monitor's safeguards around a detector.

use std::time::Duration;

use quorate_core::{BootId, Rng, Time};
use quorate_failure_detector::algorithm::{Method, PhiConfig};
use quorate_failure_detector::protocol::{Heard, Heartbeat, Place};
use quorate_failure_detector::{Aim, Config, Error, Estimate, Monitor};

const BOOT: BootId = BootId::new(1);
const NEXT: BootId = BootId::new(2);

fn config() -> Config {
    Config::for_false_positives_per_hour(10.0).every(Duration::from_millis(100))
}

fn ms(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn fed(count: u64) -> Monitor {
    let mut monitor = Monitor::new(&config(), Time::ZERO).expect("the configuration is good");
    for beat in 1..=count {
        assert_eq!(monitor.heartbeat(ms(beat * 100), BOOT, beat), Heard::Counted);
    }
    monitor
}

#[test]
fn duplicate_and_reordered_heartbeats_are_ignored() {
    let mut monitor = fed(50);
    let deadline = monitor.deadline();
    assert_eq!(monitor.heartbeat(ms(5_001), BOOT, 50), Heard::Repeated);
    assert_eq!(monitor.heartbeat(ms(5_002), BOOT, 12), Heard::Repeated);
    assert_eq!((monitor.deadline(), monitor.quality().heartbeats), (deadline, 50));
}

#[test]
fn a_new_incarnation_resets_the_monitor_and_the_old_one_is_stale() {
    let mut monitor = fed(50);
    assert_eq!(monitor.heartbeat(ms(9_000), NEXT, 1), Heard::Restarted);
    assert_eq!(monitor.heartbeat(ms(9_001), BOOT, 51), Heard::Stale);
    assert_eq!(monitor.heartbeat(ms(9_100), NEXT, 2), Heard::Counted);
    assert_eq!(monitor.boot(), Some(NEXT));
    // The suspicion before the restart was not a false positive: the peer was down.
    assert_eq!(monitor.quality().mistakes, 0);
}

#[test]
fn a_backward_clock_step_counts_as_no_time() {
    let mut monitor = fed(50);
    assert_eq!(monitor.heartbeat(ms(10), BOOT, 51), Heard::Counted);
    assert!(!monitor.is_suspected(Time::ZERO));
    assert!(monitor.deadline() > ms(5_000));
    assert!(monitor.suspicion(Time::ZERO) >= 0.0);
}

#[test]
fn the_initial_timeout_applies_before_the_first_heartbeat() {
    let monitor = Monitor::new(&config(), ms(1_000)).expect("the configuration is good");
    assert!(!monitor.is_suspected(ms(10_999)));
    assert!(monitor.is_suspected(ms(11_000)));
}

#[test]
fn the_detection_bound_holds_after_any_history() {
    let config = Config::for_detection_within(Duration::from_secs(2));
    let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
    for beat in 1..100 {
        let now = ms(beat * beat * 10);
        monitor.heartbeat(now, BOOT, beat);
        assert_eq!(monitor.deadline(), now + Duration::from_secs(2));
    }
}

#[test]
fn detection_never_takes_longer_than_the_maximum() {
    for method in Method::ALL {
        let config = Config { aim: Aim::Level(method, 1e4), ..config() };
        let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
        for beat in 1..300 {
            monitor.heartbeat(ms(beat * beat * 100), BOOT, beat);
        }
        assert!(monitor.deadline() <= ms(299 * 299 * 100) + config.detection_max, "{method}");
    }
}

/// Half a week on a good LAN: jitter is under half a millisecond, and a few milliseconds for one heartbeat in
/// a thousand.
#[test]
fn the_minimum_margin_prevents_false_positives_from_small_jitter() {
    let mistakes = |margin_min| {
        let config = Config { margin_min, ..Config::default() };
        let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
        let mut rng = Rng::from_seed(6);
        for beat in 1..=300_000 {
            let late = if rng.chance(1_000) { rng.range(0..4_000) } else { rng.range(0..500) };
            let now = ms(beat * 1_000) + Duration::from_micros(late);
            monitor.heartbeat(now, BOOT, beat);
            let wait = monitor.deadline().since(now);
            assert!(wait >= Duration::from_secs(1) + margin_min);
            assert!(beat < 100_000 || wait < Duration::from_millis(1_010), "{wait:?} at beat {beat}");
        }
        monitor.quality().mistakes
    };
    assert_eq!(mistakes(Config::default().margin_min), 0);
    assert!(mistakes(Duration::ZERO) > 20, "the aim allows for some eighty");
    // The margin is capped by the maximum timeout.
    let config = Config { margin_min: Duration::MAX, ..config() };
    let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
    monitor.heartbeat(ms(0), BOOT, 1);
    assert_eq!(monitor.deadline(), Time::ZERO + config.detection_max);
}

#[test]
fn quality_counts_heartbeats_and_false_positives() {
    let mut monitor = fed(1_000);
    let deadline = monitor.deadline();
    let late = deadline + Duration::from_secs(3);
    assert_eq!(monitor.heartbeat(late, BOOT, 1_001), Heard::Counted);
    let quality = monitor.quality();
    assert_eq!((quality.heartbeats, quality.mistakes), (1_001, 1));
    assert_eq!(quality.mistaken, Duration::from_secs(3));
    assert_eq!(quality.mistake_duration(), Some(Duration::from_secs(3)));
    assert_eq!(quality.watched, late.since(ms(100)));
    let expected = 3_600.0 / quality.watched.as_secs_f64();
    assert!(quality.mistakes_per_hour().measured().is_some_and(|rate| (rate - expected).abs() < 1e-9));
    assert_eq!(quality.mistake_recurrence(), Estimate::Measured(quality.watched));
    assert!(quality.accuracy().measured().is_some_and(|accuracy| accuracy < 1.0 && accuracy > 0.9));
    let detection = quality.detection.expect("heartbeats came");
    assert!(detection > Duration::from_millis(100) && detection < Duration::from_secs(4));
}

#[test]
fn zero_false_positives_are_reported_as_an_upper_bound() {
    let nothing = Monitor::new(&config(), Time::ZERO).expect("the configuration is good").quality();
    assert_eq!(
        (nothing.mistakes_per_hour(), nothing.mistake_recurrence()),
        (Estimate::Unknown, Estimate::Unknown)
    );
    assert_eq!(
        (nothing.accuracy(), nothing.detection, nothing.mistake_duration()),
        (Estimate::Unknown, None, None)
    );
    // After an hour without a false positive, the 95% bound is three per hour, because e⁻³ is 5%.
    let quality = fed(36_001).quality();
    assert_eq!(quality.mistakes, 0);
    let Estimate::AtMost(rate) = quality.mistakes_per_hour() else { panic!("{quality:?}") };
    assert!((rate + 0.05f64.ln()).abs() < 1e-9, "{rate}");
    let Estimate::AtLeast(recurrence) = quality.mistake_recurrence() else { panic!("{quality:?}") };
    assert!((recurrence.as_secs_f64() * rate - 3_600.0).abs() < 1e-3);
    let Estimate::AtLeast(accuracy) = quality.accuracy() else { panic!("{quality:?}") };
    assert!((accuracy - (1.0 - rate / 36_000.0)).abs() < 1e-12);
    assert_eq!(
        format!("{:.1} {:.4} {}", quality.mistakes_per_hour(), quality.accuracy(), nothing.accuracy()),
        "≤3.0 ≥0.9999 ?"
    );
}

#[test]
fn a_message_ends_the_silence_and_is_not_sampled() {
    let mut monitor = fed(2_000);
    let (last, mut control) = (ms(200_000), fed(2_000));
    let wait = monitor.deadline().since(last);
    assert_eq!(monitor.sign_of_life(ms(200_050), Some(BOOT)), Heard::Counted);
    assert!(monitor.deadline().since(ms(200_050)) >= wait);
    assert_eq!(monitor.suspicion(ms(200_150)), control.suspicion(ms(200_100)));
    assert_eq!(monitor.sign_of_life(ms(200_060), Some(NEXT)), Heard::Stale, "of another boot");
    assert_eq!(monitor.sign_of_life(ms(200_070), None), Heard::Counted, "an answer tells no boot");
    assert_eq!(monitor.last_heard(), Some(ms(200_070)));
    // The next heartbeat is sampled as usual.
    for monitor in [&mut monitor, &mut control] {
        assert_eq!(monitor.heartbeat(ms(200_100), BOOT, 2_001), Heard::Counted);
    }
    assert_eq!(monitor.deadline(), control.deadline());
    assert_eq!(monitor.quality().heartbeats, control.quality().heartbeats);
    // A suspicion that a message ends counts as a false positive.
    let late = monitor.deadline() + Duration::from_secs(1);
    assert!(monitor.is_suspected(late));
    assert_eq!(monitor.sign_of_life(late, Some(BOOT)), Heard::Counted);
    assert!(!monitor.is_suspected(late));
    assert_eq!((monitor.quality().mistakes, monitor.quality().mistaken), (1, Duration::from_secs(1)));
}

#[test]
fn a_message_before_the_first_heartbeat_is_ignored() {
    let mut monitor = Monitor::new(&config(), Time::ZERO).expect("the configuration is good");
    assert_eq!(monitor.sign_of_life(ms(10), Some(BOOT)), Heard::Stale);
    assert_eq!(monitor.last_heard(), None);
}

#[test]
fn the_gap_of_suppressed_heartbeats_is_not_sampled() {
    for method in Method::ALL {
        let config = Config { aim: Aim::Level(method, 3.0), ..config() };
        let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
        let mut beat = 0;
        let mut wait = Duration::ZERO;
        for round in 0..200 {
            for place in [Place::AfterSpared, Place::Due, Place::Due] {
                beat += 1;
                let mut heartbeat = Heartbeat::new(beat);
                heartbeat.place = if round == 0 { Place::Due } else { place };
                assert_eq!(monitor.hear(ms(beat * 100), BOOT, heartbeat), Heard::Counted);
            }
            wait = monitor.deadline().since(ms(beat * 100));
            // Five heartbeats are suppressed while messages flow.
            for _ in 0..5 {
                beat += 1;
                for early in [30, 0] {
                    let heard = monitor.sign_of_life(ms(beat * 100 - early), Some(BOOT));
                    assert_eq!(heard, Heard::Counted, "{method}");
                }
            }
        }
        assert_eq!(monitor.quality().mistakes, 0, "{method}");
        let mut even = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
        for beat in 1..=600 {
            even.heartbeat(ms(beat * 100), BOOT, beat);
        }
        let expected = even.deadline().since(ms(60_000));
        assert!(wait < expected * 2 && expected < wait * 2, "{method}: {wait:?} instead of {expected:?}");
    }
}

#[test]
fn a_configuration_beyond_its_range_names_the_field() {
    let named = |config: Config| match config.validate() {
        Err(Error::Config(error)) => error.field().to_owned(),
        other => panic!("{config:?} gave {other:?}"),
    };
    assert_eq!(named(Config { interval: Duration::ZERO, ..config() }), "interval");
    assert_eq!(named(Config::for_false_positives_per_hour(f64::NAN)), "aim");
    assert_eq!(named(Config::for_false_positives_per_hour(-1.0)), "aim");
    assert_eq!(named(Config::for_false_positives_per_hour(3_601.0)), "aim");
    assert_eq!(named(Config::for_false_positives_per_hour(2.0).every(Duration::from_secs(3_600))), "aim");
    assert_eq!(named(Config::for_detection_within(Duration::ZERO)), "aim");
    assert_eq!(named(Config { first_wait: Duration::ZERO, ..config() }), "first_wait");
    assert_eq!(named(Config { detection_max: Duration::ZERO, ..config() }), "detection_max");
    assert_eq!(named(Config { local_pause: Duration::ZERO, ..config() }), "local_pause");
    assert_eq!(named(Config { peers_max: 0, ..config() }), "peers_max");
}

#[test]
fn a_late_heartbeat_of_an_old_incarnation_locks_out_the_live_one_for_at_most_one_timeout() {
    let bound = Duration::from_secs(1);
    let config = Config::for_detection_within(bound);
    let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
    assert_eq!(monitor.heartbeat(ms(0), NEXT, 1), Heard::Counted);
    assert_eq!(monitor.heartbeat(ms(10), BOOT, 900), Heard::Restarted);
    for seq in 2..=5 {
        assert_eq!(monitor.heartbeat(ms(seq * 200), NEXT, seq), Heard::Stale);
    }
    assert_eq!(monitor.heartbeat(ms(1_200), NEXT, 6), Heard::Restarted);
    assert!(!monitor.is_suspected(ms(1_200)));
    // Now the delayed heartbeat's incarnation is stale, and the earlier retired ones are still remembered.
    assert_eq!(monitor.heartbeat(ms(1_210), BOOT, 901), Heard::Stale);
    for seq in 7..=100 {
        assert_eq!(monitor.heartbeat(ms(seq * 200), NEXT, seq), Heard::Counted);
    }
    // A replayed heartbeat is stale after any silence.
    assert_eq!(monitor.heartbeat(ms(90_000), BOOT, 900), Heard::Stale);
    assert_eq!(monitor.heartbeat(ms(90_000), BootId::new(3), 1), Heard::Restarted);
    assert_eq!(monitor.heartbeat(ms(99_000), NEXT, 100), Heard::Stale);
}

#[test]
fn a_new_run_in_one_incarnation_resets_the_monitor_and_the_old_run_is_stale() {
    let run = |run: u64, seq: u64| run << 48 | seq;
    let mut monitor = fed(50);
    assert_eq!(monitor.heartbeat(ms(5_100), BOOT, run(1, 1)), Heard::Restarted);
    assert_eq!(monitor.heartbeat(ms(5_110), BOOT, run(0, 51)), Heard::Stale);
    assert_eq!(monitor.heartbeat(ms(5_120), BOOT, run(1, 1)), Heard::Repeated);
    assert_eq!(monitor.heartbeat(ms(5_200), BOOT, run(1, 2)), Heard::Counted);
    assert_eq!(monitor.heartbeat(ms(5_300), BOOT, run(0x7fff, 1)), Heard::Restarted);
    assert_eq!(monitor.heartbeat(ms(5_400), BOOT, run(0xfffe, 1)), Heard::Restarted);
    assert_eq!(monitor.heartbeat(ms(5_500), BOOT, run(0, 1)), Heard::Restarted, "runs wrap");
    assert_eq!(monitor.quality().mistakes, 0);
}

#[test]
fn every_preset_is_valid_whatever_the_interval() {
    let seconds = [1, 3, 9, 10, 11, 30, 59, 60, 61, 120, 300, 3_600];
    for time in seconds.map(Duration::from_secs) {
        let lease = Config::for_detection_within(time);
        assert_eq!((lease.validate(), lease.detection_max), (Ok(()), time));
        assert!(lease.first_wait >= time);
        let often = lease.every(Duration::from_millis(20));
        assert_eq!((often.validate(), often.detection_max), (Ok(()), time));
        let rare = Config::for_false_positives_per_hour(1.0).every(time);
        assert_eq!(rare.validate(), Ok(()));
        assert!(rare.first_wait >= time * 3 && rare.detection_max >= time * 5);
    }
    assert!(Config::default().every(Duration::MAX).validate().is_err());
    let short = Config { detection_max: Duration::from_millis(100), ..config() };
    assert!(short.validate().is_err(), "each beat would be suspected");
}

#[test]
fn a_peer_that_beats_every_two_minutes_is_not_suspected_in_between() {
    let interval = Duration::from_secs(120);
    let adaptive = Config { aim: Aim::Level(Method::Adaptive, 3.0), ..Config::default() };
    for config in [adaptive, Config::for_false_positives_per_hour(1.0)].map(|config| config.every(interval)) {
        let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
        for beat in 1..=200 {
            monitor.heartbeat(Time::ZERO + interval * beat, BOOT, u64::from(beat));
            assert!(monitor.deadline() > Time::ZERO + interval * (beat + 1), "beat {beat}");
        }
        assert_eq!(monitor.quality().mistakes, 0);
    }
}

#[test]
fn the_heartbeat_after_suppressed_ones_may_be_lost() {
    for method in Method::ALL {
        let config = Config { aim: Aim::Level(method, 3.0), ..config() };
        let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
        let mut beat = 0;
        for round in 0..200 {
            for place in [Place::AfterSpared, Place::Due, Place::Due] {
                beat += 1;
                let mut heartbeat = Heartbeat::new(beat);
                heartbeat.place = if round == 0 { Place::Due } else { place };
                // Every other round loses the heartbeat that reports the suppression. The messages continue.
                if place != Place::AfterSpared || round % 2 == 0 {
                    assert_eq!(monitor.hear(ms(beat * 100), BOOT, heartbeat), Heard::Counted);
                } else {
                    monitor.sign_of_life(ms(beat * 100), Some(BOOT));
                }
            }
            if round < 199 {
                for _ in 0..13 {
                    beat += 1;
                    monitor.sign_of_life(ms(beat * 100), Some(BOOT));
                }
            }
        }
        let wait = monitor.deadline().since(ms(beat * 100));
        let mut even = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
        for beat in 1..=500 {
            even.heartbeat(ms(beat * 100), BOOT, beat);
        }
        let expected = even.deadline().since(ms(50_000));
        assert!(
            wait < expected * 2,
            "{method}: it learned a silence that was none: {wait:?}, not {expected:?}"
        );
    }
}

#[test]
fn an_early_heartbeat_counts_from_its_due_time_but_the_maximum_timeout_from_its_arrival() {
    let fixed = Config { aim: Aim::Level(Method::Fixed, 0.15), ..config() };
    let within = Config::for_detection_within(Duration::from_millis(150)).every(Duration::from_millis(100));
    for (config, deadline) in [(fixed, 5_250), (within, 5_230)] {
        let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
        for beat in 1..=50 {
            monitor.heartbeat(ms(beat * 100), BOOT, beat);
        }
        let mut heartbeat = Heartbeat::new(51);
        heartbeat.early = Duration::from_millis(20);
        assert_eq!(monitor.hear(ms(5_080), BOOT, heartbeat), Heard::Counted);
        assert_eq!(monitor.deadline(), ms(deadline));
        assert_eq!(monitor.heartbeat(ms(5_200), BOOT, 52), Heard::Counted);
        assert_eq!(monitor.quality().watched, Duration::from_millis(5_100));
        // A heartbeat counts as at most a quarter of an interval early, whatever it claims.
        (heartbeat.seq, heartbeat.early) = (53, Duration::MAX);
        monitor.hear(ms(5_280), BOOT, heartbeat);
        assert!(monitor.deadline() <= ms(5_280 + 25 + 150));
    }
}

#[test]
fn an_off_schedule_heartbeat_counts_once_and_in_order() {
    let mut monitor = fed(2_000);
    let between = |seq| {
        let mut heartbeat = Heartbeat::new(seq);
        heartbeat.place = Place::Between;
        heartbeat
    };
    assert_eq!(monitor.hear(ms(200_150), BOOT, between(2_001)), Heard::Counted);
    let deadline = monitor.deadline();
    assert_eq!(monitor.hear(ms(200_190), BOOT, between(2_001)), Heard::Repeated);
    assert_eq!(monitor.hear(ms(200_190), BOOT, between(1_999)), Heard::Repeated);
    assert_eq!(monitor.hear(ms(200_190), NEXT, between(2_002)), Heard::Stale);
    assert_eq!(monitor.deadline(), deadline);
}

#[test]
fn responses_without_an_incarnation_do_not_prolong_a_lockout() {
    let config = Config::for_detection_within(Duration::from_secs(1));
    let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
    assert_eq!(monitor.heartbeat(ms(0), NEXT, 1), Heard::Counted);
    assert_eq!(monitor.heartbeat(ms(10), BOOT, 900), Heard::Restarted);
    // The live incarnation keeps answering calls, but responses do not name an incarnation.
    for seq in 2..=5 {
        assert_eq!(monitor.sign_of_life(ms(seq * 200 - 10), None), Heard::Counted);
        assert_eq!(monitor.heartbeat(ms(seq * 200), NEXT, seq), Heard::Stale);
    }
    assert!(!monitor.is_suspected(ms(1_200)), "it answers");
    assert_eq!(monitor.heartbeat(ms(1_200), NEXT, 6), Heard::Restarted);
}

#[test]
fn the_akka_and_cassandra_modes_keep_the_monitors_safeguards() {
    let wait = |aim| {
        let config = Config { aim, ..Config::default() };
        let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
        (1..=3_000).for_each(|beat| {
            monitor.heartbeat(ms(beat * 1_000), BOOT, beat);
        });
        monitor.deadline().since(ms(3_000_000)).as_secs_f64()
    };
    // One interval, the acceptable pause, and 5.226 times the minimum deviation.
    let akka = wait(Aim::Phi(PhiConfig::akka(), 8.0));
    assert!((akka - 4.5226).abs() < 1e-3, "{akka}");
    let cassandra = wait(Aim::Phi(PhiConfig::cassandra(), 8.0));
    assert!((cassandra - 18.4207).abs() < 1e-2, "{cassandra}");
    let invalid = Config { aim: Aim::Phi(PhiConfig::akka(), 0.0), ..Config::default() };
    assert!(invalid.validate().is_err());
}

#[test]
fn no_detector_suspects_a_peer_that_beats_every_hour_before_each_beat() {
    let interval = Duration::from_secs(3_600);
    for (method, level) in [(Method::Phi, 8.0), (Method::Exponential, 1.0), (Method::Longest, 1.5)] {
        let config = Config { aim: Aim::Level(method, level), ..Config::default() }.every(interval);
        let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
        for beat in 1..=100 {
            monitor.heartbeat(Time::ZERO + interval * beat, BOOT, u64::from(beat));
            assert!(monitor.deadline() > Time::ZERO + interval * (beat + 1), "{method}: beat {beat}");
        }
    }
}
