//! A process that stood still suspects nobody for it, however its pause lies to the deadlines; and puts nothing off for ever.

use std::time::Duration;

use quorate_core::{BootId, Core, Liveness, NodeId, Rng, Time};
use quorate_failure_detector::{Config, Event, Heartbeat, Input, Output, Watcher};

const PEER: NodeId = NodeId::new(2);
const BEATS: u64 = 4_000;

fn ms(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn hear(watcher: &mut Watcher, at: Time, seq: u64) {
    let input = Input::Heartbeat { from: PEER, boot: BootId::new(9), heartbeat: Heartbeat::new(seq) };
    watcher.handle(at, input);
}

/// Passes time as a driver does that is never late, and tells when the peer came to be suspected.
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

/// More than an hour of a good network, one beat an interval at `phase` after our own.
fn acquainted(config: Config, phase: Duration) -> Watcher {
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

/// One beat a second, `phase` milliseconds after our own: the peer is waited for little longer than an interval.
fn acquainted_well(phase: u64) -> Watcher {
    let watcher = acquainted(Config::default(), Duration::from_millis(phase));
    let wait = watcher.monitor(PEER).expect("it is watched").deadline().since(ms(BEATS * 1_000 + phase));
    assert!(wait < Duration::from_millis(1_050), "{wait:?}");
    watcher
}

#[test]
fn a_pause_across_the_deadline_of_a_peer_alone_suspects_nobody() {
    // What was sent meanwhile lies unread, or was lost.
    for lost in [false, true] {
        let mut watcher = acquainted_well(500);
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
fn a_stall_too_short_to_be_a_pause_suspects_nobody_whose_heartbeat_fell_into_it() {
    let mut watcher = acquainted_well(900);
    run(&mut watcher, ms(4_001_850));
    // The deadline was just after 4,001.9 s, 200 ms ago.
    let now = ms(4_002_100);
    watcher.handle(now, Input::Deadline);
    assert_eq!(suspicions(&mut watcher).count(), 0);
    hear(&mut watcher, now + Duration::from_millis(3), BEATS + 1);
    assert_eq!(watcher.quality(PEER).map(|quality| quality.mistakes), Some(0));

    // One that is gone is known as late again as the stall was.
    let mut watcher = acquainted_well(900);
    run(&mut watcher, ms(4_001_850));
    watcher.handle(now, Input::Deadline);
    let suspected = run(&mut watcher, ms(4_010_000));
    assert!(matches!(suspected[..], [at] if at > now && at <= ms(4_002_300)), "{suspected:?}");
}

/// When the peer was last heard, and for how long it is waited for: after a pause for as long as on average, if that is more.
fn planned(watcher: &Watcher) -> (Time, Duration) {
    let monitor = watcher.monitor(PEER).expect("it is watched");
    let last = monitor.last_heard().expect("it was heard");
    (last, monitor.deadline().since(last).max(monitor.quality().detection.expect("it was heard")))
}

/// However late it is: the wait as it was planned and once more, three pauses, and what its own lateness adds to a call or two.
fn known_by(wait: Duration, late: Duration) -> Duration {
    wait * 2 + late * 6
}

#[test]
fn a_process_that_is_always_late_still_suspects_who_is_gone() {
    let within = Config::for_detection_within(Duration::from_secs(3));
    for config in [Config::default(), within] {
        let interval = config.interval;
        let known = acquainted(config, interval / 2);
        let (last, wait) = planned(&known);
        for late in (1..=100).map(|part| interval * part / 33).chain([interval - Duration::from_millis(1)]) {
            let mut watcher = known.clone();
            let mut now = last;
            while !watcher.is_suspected(PEER) {
                now = watcher.deadline().expect("there is always one").max(now) + late;
                watcher.handle(now, Input::Deadline);
                assert!(
                    now.since(last) <= known_by(wait, late),
                    "{late:?} late each time, where {wait:?} is the wait"
                );
            }
        }
    }
}

#[test]
fn a_process_that_is_busy_in_stretches_still_suspects_who_is_gone_and_nobody_else() {
    let other = NodeId::new(3);
    let within = Config::for_detection_within(Duration::from_secs(3));
    for config in [Config::default(), within] {
        let interval = config.interval;
        let known = acquainted(config, interval / 2);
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
                assert!(now.since(last) <= known_by(wait, stretch), "busy for {stretch:?}");
            }
        }
    }
}

#[test]
fn a_suspected_peer_stays_suspected_through_a_pause_and_the_mistake_counts() {
    let mut watcher = acquainted_well(500);
    assert_eq!(run(&mut watcher, ms(4_005_000)).len(), 1);
    watcher.handle(ms(4_060_000), Input::Deadline);
    assert!(watcher.is_suspected(PEER));
    hear(&mut watcher, ms(4_060_001), BEATS + 60);
    assert!(!watcher.is_suspected(PEER));
    assert_eq!(watcher.quality(PEER).map(|quality| quality.mistakes), Some(1));
}

#[test]
fn while_the_clock_catches_up_heartbeats_are_signs_of_life_and_teach_nothing() {
    let mut watcher = acquainted_well(500);
    let wait = |watcher: &Watcher, last| watcher.monitor(PEER).expect("it is watched").deadline().since(last);
    let before = wait(&watcher, ms(BEATS * 1_000 + 500));
    // Ten minutes back.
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
fn the_quality_counts_the_suspicions_that_were_told_and_no_others() {
    let interval = Duration::from_millis(100);
    let config = Config::for_mistakes_per_hour(100.0).every(interval);
    let (mut rng, mut told, mut unseen) = (Rng::from_seed(4), 0, 0);
    let mut watcher = Watcher::new(NodeId::new(1), config, Time::ZERO).expect("it is good");
    watcher.watch(Time::ZERO, PEER).expect("there is room");
    for seq in 1..=100_000 {
        let late = if rng.chance(10_000) { rng.range(0..100) } else { rng.range(0..20) };
        let at = ms(seq * 100 + late);
        // Timers go off each 10 ms.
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
