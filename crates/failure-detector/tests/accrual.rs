//! The plain phi accrual detector, the presets and their validation.
#![expect(clippy::disallowed_methods, reason = "an `Instant` has no other constructor")]

use std::time::{Duration, Instant};

use quorate_failure_detector::algorithm::{Method, PhiConfig};
use quorate_failure_detector::{Aim, BootId, Config, Error, Monitor, PhiAccrual, Time};

const SECOND: Duration = Duration::from_secs(1);

/// Sends `beats` heartbeats and returns how many found the peer unavailable.
fn false_positives(peer: &mut PhiAccrual, now: &mut Instant, interval: Duration, beats: usize) -> usize {
    let late = (0..beats).filter(|_| {
        *now += interval;
        let was_available = peer.is_available_at(*now);
        peer.heartbeat_at(*now);
        !was_available
    });
    late.count()
}

#[test]
fn a_peer_is_available_until_it_falls_silent() {
    let mut peer = PhiAccrual::new();
    assert!(peer.is_available() && peer.phi() == 0.0 && !peer.is_monitoring());
    peer.heartbeat();
    assert!(peer.is_monitoring());
    let mut now = Instant::now();
    assert_eq!(false_positives(&mut peer, &mut now, SECOND, 100), 0);
    assert!(peer.is_available_at(now + SECOND * 4) && !peer.is_available_at(now + SECOND * 5));
    assert!(peer.phi_at(now + SECOND * 86_400).is_finite());
}

#[test]
fn outages_and_stale_heartbeats_do_not_change_the_detection_time() {
    let (mut peer, mut now) = (PhiAccrual::new(), Instant::now());
    for _ in 0..5 {
        assert_eq!(false_positives(&mut peer, &mut now, SECOND, 20), 0);
        assert_eq!(false_positives(&mut peer, &mut now, SECOND * 3_600, 1), 1);
        peer.heartbeat_at(now);
        peer.heartbeat_at(now - SECOND * 10);
        assert!(peer.is_available_at(now + SECOND * 4) && !peer.is_available_at(now + SECOND * 5));
    }
}

#[test]
fn repeated_restarts_do_not_slow_a_later_detection() {
    for downtime in [5, 8, 30, 60, 600, 86_400] {
        for (restarts, beats_between) in [(3, 0), (4, 0), (7, 0), (12, 0), (12, 1), (12, 5)] {
            let (mut peer, mut now) = (PhiAccrual::new(), Instant::now());
            false_positives(&mut peer, &mut now, SECOND, 60);
            for restart in 0..restarts {
                false_positives(&mut peer, &mut now, SECOND * (downtime + restart % 3), 1);
                false_positives(&mut peer, &mut now, SECOND, beats_between);
            }
            assert_eq!(false_positives(&mut peer, &mut now, SECOND, 600), 0);
            let case = format!("{restarts} restarts of {downtime} s, {beats_between} heartbeats apart");
            assert!(
                peer.is_available_at(now + SECOND * 4) && !peer.is_available_at(now + SECOND * 5),
                "{case}"
            );
        }
    }
}

#[test]
fn a_slow_peer_is_not_suspected_forever() {
    let (interval, mut now) = (SECOND * 10, Instant::now());
    assert_eq!(false_positives(&mut PhiAccrual::every(interval).unwrap(), &mut now, interval, 900), 0);
    let mut untuned = PhiAccrual::new();
    assert_eq!(false_positives(&mut untuned, &mut now, interval, 900), 3);
    assert!(!untuned.is_available_at(now + interval * 2));
}

/// The false positives and the final timeout of a monitor that gets heartbeats after these intervals.
fn monitored(config: &Config, intervals: impl IntoIterator<Item = Duration>) -> (u64, Duration) {
    let (mut peer, mut now) = (Monitor::new(config, Time::ZERO).expect("valid"), Time::ZERO);
    for (seq, interval) in (1..).zip(intervals) {
        now += interval;
        peer.heartbeat(now, BootId::new(1), seq);
    }
    (peer.quality().mistakes, peer.deadline().since(now))
}

fn phi(settings: PhiConfig, threshold: f64) -> Config {
    Config { aim: Aim::Phi(settings, threshold), ..Config::default() }
}

#[test]
fn presets_follow_the_interval_in_either_order() {
    for preset in [PhiConfig::akka(), PhiConfig::cassandra(), PhiConfig::default()] {
        for interval in [SECOND / 100, SECOND, SECOND * 10, SECOND * 3_600] {
            let aim_last = Config { aim: Aim::Phi(preset, 8.0), ..Config::default().every(interval) };
            for config in [phi(preset, 8.0).every(interval), aim_last] {
                let (mistakes, timeout) = monitored(&config, [interval; 900]);
                assert_eq!(mistakes, 0, "{config:?}");
                assert!(
                    timeout > interval && timeout < interval * 19 + SECOND * 4,
                    "{timeout:?}: {config:?}"
                );
            }
        }
    }
}

#[test]
fn the_akka_preset_follows_the_threshold_and_the_pause() {
    // φ is about 11 after 4.6 s, so this interval is sampled under a threshold of 16.
    let timeout = |phi_max| {
        let intervals = [SECOND; 100].into_iter().chain([Duration::from_millis(4_600)]);
        monitored(&phi(PhiConfig { phi_max, ..PhiConfig::akka() }, 16.0), intervals).1
    };
    assert_eq!(timeout(PhiConfig::akka().phi_max), timeout(Some(16.0)));
    assert!(timeout(Some(16.0)) > timeout(Some(9.0)));

    let timeout = |config| monitored(&config, [SECOND; 100]).1.as_secs();
    assert_eq!(timeout(Config { pause: SECOND * 10, ..phi(PhiConfig::akka(), 8.0) }), 11);
    assert_eq!(timeout(phi(PhiConfig { pause: SECOND * 20, ..PhiConfig::akka() }, 8.0)), 21);
}

#[test]
fn configs_that_cannot_work_are_refused() {
    let akka = PhiConfig::akka();
    let level = |method, level| Config { aim: Aim::Level(method, level), ..Config::default() };
    for (config, expected) in [
        (phi(PhiConfig { window: 0, ..akka }, 8.0), "aim.window"),
        (phi(PhiConfig { first_interval: Duration::ZERO, ..akka }, 8.0), "aim.first_interval"),
        (phi(PhiConfig { interval_max: Some(SECOND / 2), ..akka }, 8.0), "aim.interval_max"),
        (phi(PhiConfig { phi_max: Some(0.0), ..akka }, 8.0), "aim.phi_max"),
        (phi(PhiConfig { phi_max: Some(f64::NAN), ..akka }, 8.0), "aim.phi_max"),
        (phi(PhiConfig { first_interval: SECOND / 2, ..akka }, 8.0).every(SECOND * 10), "aim"),
        (phi(PhiConfig::cassandra(), 0.2), "aim"),
        (level(Method::Fixed, 0.5), "aim"),
        (level(Method::Phi, 0.2), "aim"),
        (level(Method::Exponential, 0.4), "aim"),
        (level(Method::Longest, 1.0), "aim"),
    ] {
        let result = config.validate();
        assert!(
            matches!(&result, Err(Error::Config(error)) if error.field() == expected),
            "{config:?}: {result:?}"
        );
    }
    assert!(PhiAccrual::every(Duration::ZERO).is_err());
    assert!(PhiAccrual::with_config(akka, f64::NAN).is_err());
    assert!(PhiAccrual::with_config(PhiConfig { window: 0, ..akka }, 8.0).is_err());
    assert!(PhiAccrual::with_config(PhiConfig::cassandra(), 8.0).is_ok());
}
