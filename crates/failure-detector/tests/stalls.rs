//! A local pause causes no suspicion, wherever it falls relative to the deadlines, and delays none
//! indefinitely.

use std::time::Duration;

use quorate_core::{BootId, Core, Liveness, NodeId, Rng, Time};
use quorate_failure_detector::protocol::{Heartbeat, Input, Output};
use quorate_failure_detector::{Config, Event, Watcher};

const PEER: NodeId = NodeId::new(2);
const BEATS: u64 = 4_000;

fn ms(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn hear(watcher: &mut Watcher, at: Time, seq: u64) {
    let input = Input::Heartbeat { from: PEER, boot: BootId::new(9), heartbeat: Heartbeat::new(seq) };
    watcher.handle(at, input);
}

/// Advances time like a punctual driver, and returns when the peer became suspected.
fn run(watcher: &mut Watcher, until: Time) -> Vec<Time> {
    let mut suspected = Vec::new();
    while let Some(deadline) = watcher.deadline().filter(|deadline| *deadline <= until) {
        watcher.handle(deadline, Input::Deadline);
        suspected.extend(suspicions(watcher).map(|()| deadline));
    }
    suspected
}

fn suspicions(watcher: &mut Watcher) -> impl Iterator<Item = ()> {
    let outputs = std::iter::from_fn(|| watcher.poll());
    outputs.filter_map(|output| matches!(output, Output::Event(Event::Suspected { .. })).then_some(()))
}

/// Warms up for over an hour on a good network. The peer's heartbeats come `phase` after the local ones.
fn warmed_up(config: Config, phase: Duration) -> Watcher {
    let interval = config.interval;
    let mut watcher = Watcher::new(NodeId::new(1), config, Time::ZERO).expect("it is good");
    watcher.watch(Time::ZERO, PEER).expect("there is room");
    for seq in 1..=BEATS {
        let now = Time::ZERO + interval * seq as u32 + phase;
        assert_eq!(run(&mut watcher, now), []);
        hear(&mut watcher, now, seq);
    }
    watcher
}

/// One heartbeat per second, `phase` milliseconds after the local one. The learned timeout is just over an
/// interval.
fn warmed_up_at_one_second(phase: u64) -> Watcher {
    let watcher = warmed_up(Config::default(), Duration::from_millis(phase));
    let wait = watcher.monitor(PEER).expect("it is watched").deadline().since(ms(BEATS * 1_000 + phase));
    assert!(wait < Duration::from_millis(1_050), "{wait:?}");
    watcher
}

#[test]
fn a_local_pause_across_only_a_peers_deadline_causes_no_suspicion() {
    // The heartbeats sent during the pause are queued or lost.
    for lost in [false, true] {
        let mut watcher = warmed_up_at_one_second(500);
        run(&mut watcher, ms(4_001_200));
        let now = ms(4_061_200);
        watcher.handle(now, Input::Deadline);
        assert_eq!(suspicions(&mut watcher).count(), 0);
        if !lost {
            (BEATS + 1..=BEATS + 60).for_each(|seq| hear(&mut watcher, now + Duration::from_millis(1), seq));
        }
        for seq in BEATS + 61..BEATS + 100 {
            let now = ms(seq * 1_000 + 500);
            assert_eq!(run(&mut watcher, now), [], "lost: {lost}");
            hear(&mut watcher, now, seq);
        }
        assert_eq!(watcher.quality(PEER).map(|quality| quality.mistakes), Some(0));
    }
}

#[test]
fn a_stall_below_the_pause_threshold_causes_no_suspicion() {
    let mut watcher = warmed_up_at_one_second(900);
    run(&mut watcher, ms(4_001_850));
    // The deadline was just after 4,001.9 s, 200 ms ago.
    let now = ms(4_002_100);
    watcher.handle(now, Input::Deadline);
    assert_eq!(suspicions(&mut watcher).count(), 0);
    hear(&mut watcher, now + Duration::from_millis(3), BEATS + 1);
    assert_eq!(watcher.quality(PEER).map(|quality| quality.mistakes), Some(0));

    // Detection of a dead peer is delayed by the length of the stall.
    let mut watcher = warmed_up_at_one_second(900);
    run(&mut watcher, ms(4_001_850));
    watcher.handle(now, Input::Deadline);
    let suspected = run(&mut watcher, ms(4_010_000));
    assert!(matches!(suspected[..], [at] if at > now && at <= ms(4_002_300)), "{suspected:?}");
}

/// The time of the last heartbeat, and the timeout. After a pause, the timeout is at least its average.
fn planned(watcher: &Watcher) -> (Time, Duration) {
    let monitor = watcher.monitor(PEER).expect("it is watched");
    let last = monitor.last_heard().expect("it was heard");
    (last, monitor.deadline().since(last).max(monitor.quality().detection.expect("it was heard")))
}

/// The latest detection time: twice the planned timeout, three pauses, and the process's lateness on one or
/// two calls.
fn detection_deadline(wait: Duration, late: Duration) -> Duration {
    wait * 2 + late * 6
}

#[test]
fn an_always_late_process_still_suspects_a_dead_peer() {
    let within = Config::for_detection_within(Duration::from_secs(3));
    for config in [Config::default(), within] {
        let interval = config.interval;
        let known = warmed_up(config, interval / 2);
        let (last, wait) = planned(&known);
        for late in (1..=100).map(|part| interval * part / 33).chain([interval - Duration::from_millis(1)]) {
            let mut watcher = known.clone();
            let mut now = last;
            while !watcher.is_suspected(PEER) {
                now = watcher.deadline().expect("there is always one").max(now) + late;
                watcher.handle(now, Input::Deadline);
                assert!(
                    now.since(last) <= detection_deadline(wait, late),
                    "{late:?} late each time, where {wait:?} is the wait"
                );
            }
        }
    }
}

#[test]
fn an_intermittently_busy_process_suspects_only_the_dead_peer() {
    let other = NodeId::new(3);
    let within = Config::for_detection_within(Duration::from_secs(3));
    for config in [Config::default(), within] {
        let interval = config.interval;
        let known = warmed_up(config, interval / 2);
        let (last, wait) = planned(&known);
        for stretch in (1..=60).map(|part| interval * part / 20) {
            let (mut watcher, mut now, mut beat) = (known.clone(), last, 1);
            watcher.watch(last, other).expect("there is room");
            while !watcher.is_suspected(PEER) {
                now += stretch;
                while last + interval * beat <= now {
                    let heartbeat = Heartbeat::new(u64::from(beat));
                    watcher.handle(now, Input::Heartbeat { from: other, boot: BootId::new(3), heartbeat });
                    beat += 1;
                }
                watcher.handle(now, Input::Deadline);
                assert!(!watcher.is_suspected(other), "busy for {stretch:?}");
                assert!(now.since(last) <= detection_deadline(wait, stretch), "busy for {stretch:?}");
            }
        }
    }
}

#[test]
fn a_suspicion_outlasts_a_pause_and_counts_as_a_false_positive() {
    let mut watcher = warmed_up_at_one_second(500);
    assert_eq!(run(&mut watcher, ms(4_005_000)).len(), 1);
    watcher.handle(ms(4_060_000), Input::Deadline);
    assert!(watcher.is_suspected(PEER));
    hear(&mut watcher, ms(4_060_001), BEATS + 60);
    assert!(!watcher.is_suspected(PEER));
    assert_eq!(watcher.quality(PEER).map(|quality| quality.mistakes), Some(1));
}

#[test]
fn heartbeats_count_but_are_not_sampled_while_the_clock_catches_up() {
    let mut watcher = warmed_up_at_one_second(500);
    let wait = |watcher: &Watcher, last| watcher.monitor(PEER).expect("it is watched").deadline().since(last);
    let before = wait(&watcher, ms(BEATS * 1_000 + 500));
    // The clock is ten minutes behind.
    for seq in BEATS + 1..=BEATS + 600 {
        let now = ms((seq - 600) * 1_000 + 400);
        run(&mut watcher, now);
        hear(&mut watcher, now, seq);
        assert!(!watcher.is_suspected(PEER));
    }
    for seq in BEATS + 601..=BEATS + 700 {
        let now = ms((seq - 600) * 1_000 + 500);
        assert_eq!(run(&mut watcher, now), []);
        hear(&mut watcher, now, seq);
    }
    let after = wait(&watcher, ms((BEATS + 100) * 1_000 + 500));
    assert!(before < after * 2 && after < before * 2, "{after:?} after {before:?}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn quality_counts_only_reported_suspicions() {
    let interval = Duration::from_millis(100);
    let config = Config::for_false_positives_per_hour(100.0).every(interval);
    let (mut rng, mut told, mut unseen) = (Rng::from_seed(4), 0, 0);
    let mut watcher = Watcher::new(NodeId::new(1), config, Time::ZERO).expect("it is good");
    watcher.watch(Time::ZERO, PEER).expect("there is room");
    for seq in 1..=100_000 {
        let late = if rng.chance(10_000) { rng.range(0..100) } else { rng.range(0..20) };
        let at = ms(seq * 100 + late);
        // Timers fire every 10 ms.
        let tick = |at: Time| ms(at.as_nanos().div_ceil(10_000_000) * 10);
        while let Some(now) = watcher.deadline().map(tick).filter(|now| *now < at) {
            watcher.handle(now, Input::Deadline);
            told += suspicions(&mut watcher).count() as u64;
        }
        let passed = watcher.monitor(PEER).expect("it is watched").deadline() < at;
        unseen += u64::from(passed && !watcher.is_suspected(PEER));
        hear(&mut watcher, at, seq);
        while watcher.poll().is_some() {}
    }
    assert!(told > 50 && unseen > 50, "{told} suspicions were told, {unseen} deadlines passed unseen");
    assert_eq!(watcher.quality(PEER).map(|quality| quality.mistakes), Some(told));
}
