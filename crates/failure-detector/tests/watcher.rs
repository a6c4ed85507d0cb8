//! Many peers on one timer wheel.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use quorate_core::{BootId, Core, Liveness, NodeId, Time};
use quorate_failure_detector::algorithm::Method;
use quorate_failure_detector::protocol::{Heartbeat, Input, Output};
use quorate_failure_detector::{Aim, Config, Error, Event, Monitor, Status, Trust, Watcher};

const ME: NodeId = NodeId::new(1);
const PEER: NodeId = NodeId::new(2);
const BOOT: BootId = BootId::new(9);

fn ms(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn watcher() -> Watcher {
    let config = Config::for_detection_within(Duration::from_millis(500));
    let mut watcher = Watcher::new(ME, config, Time::ZERO).expect("the configuration is good");
    watcher.watch(Time::ZERO, PEER).expect("there is room");
    watcher
}

/// Advances time like a driver, and collects the outputs.
fn run(watcher: &mut Watcher, until: Time) -> Vec<(Time, Output)> {
    let mut outputs = Vec::new();
    while let Some(deadline) = watcher.deadline().filter(|deadline| *deadline <= until) {
        watcher.handle(deadline, Input::Deadline);
        outputs.extend(std::iter::from_fn(|| watcher.poll()).map(|output| (deadline, output)));
    }
    outputs
}

fn events(outputs: &[(Time, Output)]) -> Vec<(Time, Event)> {
    let event = |(at, output): &(Time, Output)| match output {
        Output::Event(event) => Some((*at, *event)),
        _ => None,
    };
    outputs.iter().filter_map(event).collect()
}

#[test]
fn silence_is_suspected_at_the_deadline_and_not_before() {
    let mut watcher = watcher();
    for beat in 1..=20 {
        run(&mut watcher, ms(beat * 100));
        watcher.handle(
            ms(beat * 100),
            Input::Heartbeat { from: PEER, boot: BOOT, heartbeat: Heartbeat::new(beat) },
        );
    }
    assert_eq!(watcher.status(PEER), Some(Status::Trusted));
    while watcher.poll().is_some() {}
    let told = events(&run(&mut watcher, ms(5_000)));
    let [(at, Event::Suspected { node: PEER, silence: Some(silence), .. })] = told[..] else {
        panic!("{told:?}");
    };
    assert_eq!((at, silence), (ms(2_500), Duration::from_millis(500)));
    assert!(watcher.is_suspected(PEER));
    watcher.handle(ms(5_000), Input::Heartbeat { from: PEER, boot: BOOT, heartbeat: Heartbeat::new(50) });
    assert_eq!(watcher.poll(), Some(Output::Event(Event::Trusted { node: PEER, why: Trust::Again })));
    let told = events(&run(&mut watcher, ms(9_000)));
    assert!(matches!(told[..], [(at, Event::Suspected { .. })] if at == ms(5_500)), "{told:?}");
}

#[test]
fn a_paused_process_suspects_nobody_for_its_own_pause() {
    let mut watcher = watcher();
    for beat in 1..=20 {
        run(&mut watcher, ms(beat * 100));
        watcher.handle(
            ms(beat * 100),
            Input::Heartbeat { from: PEER, boot: BOOT, heartbeat: Heartbeat::new(beat) },
        );
    }
    while watcher.poll().is_some() {}
    // The process pauses for a minute. Then the timer fires before the socket is read.
    watcher.handle(ms(62_000), Input::Deadline);
    let told: Vec<_> = std::iter::from_fn(|| watcher.poll()).collect();
    assert!(told.iter().all(|output| matches!(output, Output::Send { .. })), "{told:?}");
    for seq in 21..=620 {
        watcher
            .handle(ms(62_001), Input::Heartbeat { from: PEER, boot: BOOT, heartbeat: Heartbeat::new(seq) });
    }
    assert_eq!(watcher.poll(), None);
    assert_eq!(watcher.quality(PEER).map(|quality| quality.mistakes), Some(0));
    // If no heartbeat is queued, the peer is suspected after its remaining timeout.
    watcher.handle(ms(124_000), Input::Deadline);
    let told = events(&run(&mut watcher, ms(130_000)));
    assert!(matches!(told[..], [(at, Event::Suspected { .. })] if at < ms(124_600)), "{told:?}");
}

#[test]
fn a_restart_is_reported_without_a_prior_suspicion() {
    let mut watcher = watcher();
    watcher.handle(ms(0), Input::Deadline);
    watcher.handle(ms(10), Input::Heartbeat { from: PEER, boot: BOOT, heartbeat: Heartbeat::new(1) });
    watcher
        .handle(ms(20), Input::Heartbeat { from: PEER, boot: BootId::new(10), heartbeat: Heartbeat::new(1) });
    let told: Vec<_> = std::iter::from_fn(|| watcher.poll()).collect();
    assert!(told.contains(&Output::Event(Event::Trusted { node: PEER, why: Trust::First })), "{told:?}");
    assert!(told.contains(&Output::Event(Event::Trusted { node: PEER, why: Trust::Restarted })), "{told:?}");
}

#[test]
fn sequence_numbers_follow_the_schedule() {
    let mut watcher = watcher();
    let sends: Vec<_> = run(&mut watcher, ms(300))
        .into_iter()
        .filter_map(|(at, output)| match output {
            Output::Send { heartbeat, .. } => Some((at, heartbeat.seq)),
            _ => None,
        })
        .collect();
    assert_eq!(sends, [(ms(0), 1), (ms(100), 2), (ms(200), 3), (ms(300), 4)]);
    watcher.handle(ms(1_050), Input::Deadline);
    assert_eq!(watcher.poll(), Some(Output::Send { to: PEER, heartbeat: Heartbeat::new(11) }));
    assert_eq!(
        run(&mut watcher, ms(1_100)),
        [(ms(1_100), Output::Send { to: PEER, heartbeat: Heartbeat::new(12) })]
    );
}

#[test]
fn a_piggybacked_heartbeat_replaces_the_scheduled_one() {
    let mut watcher = watcher();
    run(&mut watcher, ms(100));
    assert_eq!(watcher.piggyback(ms(150), PEER), None, "the next one is not nearly due");
    assert_eq!(watcher.piggyback(ms(180), PEER), Some(early(3, 20)));
    assert_eq!(watcher.piggyback(ms(190), PEER), None, "it has been sent");
    assert_eq!(run(&mut watcher, ms(200)), []);
    assert_eq!(
        run(&mut watcher, ms(300)),
        [(ms(300), Output::Send { to: PEER, heartbeat: Heartbeat::new(4) })]
    );
}

fn early(seq: u64, millis: u64) -> Heartbeat {
    let mut heartbeat = Heartbeat::new(seq);
    heartbeat.early = Duration::from_millis(millis);
    heartbeat
}

#[test]
fn nobody_is_suspected_after_a_piggybacked_heartbeat() {
    let phi = Config { aim: Aim::Level(Method::Phi, 8.0), ..Config::default() };
    let within = Config::for_detection_within(Duration::from_millis(1_100)).every(Duration::from_secs(1));
    for config in [Config::default(), phi, within] {
        let sender = Watcher::new(PEER, config.clone(), Time::ZERO);
        let receiver = Watcher::new(ME, config.clone(), Time::ZERO);
        let (mut sender, mut receiver) = (sender.expect("it is good"), receiver.expect("it is good"));
        sender.watch(Time::ZERO, ME).expect("there is room");
        receiver.watch(Time::ZERO, PEER).expect("there is room");
        let (mut told, mut piggybacked) = (Vec::new(), 0);
        for beat in 1..6_000 {
            let due = beat * 1_000;
            // After over an hour on a quiet network, the application occasionally sends to the peer.
            for now in [due - 240, due - 40].map(ms).into_iter().filter(|_| beat > 4_000 && beat % 7 == 0) {
                if let Some(heartbeat) = sender.piggyback(now, ME) {
                    piggybacked += 1;
                    told.extend(events(&run(&mut receiver, now)));
                    receiver.handle(now, Input::Heartbeat { from: PEER, boot: BOOT, heartbeat });
                }
            }
            for (now, output) in run(&mut sender, ms(due)) {
                told.extend(events(&run(&mut receiver, now)));
                if let Output::Send { heartbeat, .. } = output {
                    receiver.handle(now, Input::Heartbeat { from: PEER, boot: BOOT, heartbeat });
                }
            }
        }
        let suspected = told.iter().filter(|(_, event)| matches!(event, Event::Suspected { .. })).count();
        assert_eq!((suspected, piggybacked), (0, 286), "{:?}", config.aim);
    }
}

#[test]
fn peers_are_bounded_and_slots_are_reused() {
    let config = Config { peers_max: 2, ..Config::default() };
    let mut watcher = Watcher::new(ME, config, Time::ZERO).expect("the configuration is good");
    assert_eq!(watcher.watch(Time::ZERO, ME), Err(Error::Oneself(ME)));
    for node in [2, 3] {
        watcher.watch(Time::ZERO, NodeId::new(node)).expect("there is room");
    }
    let refused = watcher.watch(Time::ZERO, NodeId::new(4));
    assert_eq!(refused, Err(Error::TooManyPeers { node: NodeId::new(4), max: 2 }));
    assert!(watcher.forget(NodeId::new(2)) && !watcher.forget(NodeId::new(2)));
    watcher.watch(Time::ZERO, NodeId::new(4)).expect("there is room again");
    let told = events(&run(&mut watcher, ms(60_000)));
    let told: Vec<_> =
        told.iter().map(|(at, event)| (*at, matches!(event, Event::Suspected { .. }))).collect();
    assert_eq!(told, [(ms(10_000), true), (ms(10_000), true)], "the forgotten one is not judged");
}

#[test]
fn repeated_watch_and_forget_does_not_leak_memory() {
    let mut watcher = watcher();
    let mut rounds = |count: u64| {
        for round in 0..count {
            let (now, from) = (ms(round / 100), NodeId::new(3 + round % 7));
            watcher.watch(now, from).expect("there is room");
            watcher.handle(now, Input::Heartbeat { from, boot: BOOT, heartbeat: Heartbeat::new(1) });
            watcher.forget(from);
            while watcher.poll().is_some() {}
        }
        // The length of the `Debug` output stands in for memory use.
        format!("{watcher:?}").len()
    };
    let before = rounds(100);
    assert!(rounds(10_000) < before + 1_000);
}

#[test]
fn heartbeats_of_unwatched_peers_are_ignored() {
    let mut watcher = watcher();
    watcher
        .handle(ms(0), Input::Heartbeat { from: NodeId::new(7), boot: BOOT, heartbeat: Heartbeat::new(1) });
    assert_eq!((watcher.poll(), watcher.status(NodeId::new(7))), (None, None));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_short_stall_at_a_short_interval_suspects_nobody() {
    let config = Config::for_false_positives_per_hour(1.0).every(Duration::from_millis(100));
    assert_eq!(config.local_pause, Duration::from_millis(50));
    // A configured pause threshold is capped at half an interval.
    for config in [config.clone(), Config { local_pause: Duration::from_millis(250), ..config }] {
        let mut watcher = Watcher::new(ME, config, Time::ZERO).expect("the configuration is good");
        watcher.watch(Time::ZERO, PEER).expect("there is room");
        let beats = 40_000;
        for beat in 1..=beats {
            run(&mut watcher, ms(beat * 100 + 20));
            watcher.handle(
                ms(beat * 100 + 20),
                Input::Heartbeat { from: PEER, boot: BOOT, heartbeat: Heartbeat::new(beat) },
            );
        }
        while watcher.poll().is_some() {}
        let deadline = watcher.monitor(PEER).expect("it is watched").deadline();
        assert!(deadline < ms(beats * 100 + 340), "the stall is beyond the deadline: {deadline}");
        let stalled = ms(beats * 100 + 100 + 240);
        watcher.handle(stalled, Input::Deadline);
        let told: Vec<_> = std::iter::from_fn(|| watcher.poll()).collect();
        assert!(told.iter().all(|output| matches!(output, Output::Send { .. })), "{told:?}");
        for seq in beats + 1..=beats + 3 {
            watcher
                .handle(stalled, Input::Heartbeat { from: PEER, boot: BOOT, heartbeat: Heartbeat::new(seq) });
        }
        assert_eq!(watcher.quality(PEER).map(|quality| quality.mistakes), Some(0));
        assert!(!watcher.is_suspected(PEER));
    }
}

#[test]
fn a_piggybacked_heartbeat_after_a_pause_has_the_scheduled_sequence_number() {
    let mut watcher = watcher();
    run(&mut watcher, ms(100));
    assert_eq!(watcher.piggyback(ms(1_050), PEER), Some(Heartbeat::new(11)));
    assert_eq!(watcher.piggyback(ms(1_060), PEER), None, "it has been sent");
    watcher.handle(ms(1_070), Input::Deadline);
    assert_eq!(watcher.poll(), None);
    assert_eq!(
        run(&mut watcher, ms(1_100)),
        [(ms(1_100), Output::Send { to: PEER, heartbeat: Heartbeat::new(12) })]
    );
}

#[test]
fn sequence_numbers_encode_their_run() {
    let mut watcher = watcher().numbered_in_run(3);
    assert_eq!(
        run(&mut watcher, ms(0)),
        [(ms(0), Output::Send { to: PEER, heartbeat: Heartbeat::new(3 << 48 | 1) })]
    );
    assert_eq!(watcher.piggyback(ms(90), PEER), Some(early(3 << 48 | 2, 10)));
}

#[test]
fn a_deadline_many_wheel_revolutions_ahead_fires_on_time() {
    let config = Config::for_false_positives_per_hour(1.0).every(Duration::from_millis(1));
    let mut watcher = Watcher::new(ME, config, Time::ZERO).expect("the configuration is good");
    for node in 2..100 {
        // All deadlines are in one slot of the wheel, at different times.
        watcher.watch(Time::from_nanos(node * 100), NodeId::new(node)).expect("there is room");
    }
    let told = events(&run(&mut watcher, ms(11_000)));
    let suspected: Vec<_> = told
        .iter()
        .map(|(at, event)| match event {
            Event::Suspected { node, silence: None, .. } => (*at, *node),
            other => panic!("{other:?}"),
        })
        .collect();
    let expected = (2..100).map(|node| (ms(10_000) + Duration::from_nanos(node * 100), NodeId::new(node)));
    assert_eq!(suspected, expected.collect::<Vec<_>>());
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// At every instant, the timer wheel suspects the same peers as individually polled monitors.
    #[test]
    #[cfg_attr(debug_assertions, ignore = "slow")]
    fn the_timer_wheel_agrees_with_individually_polled_monitors(
        steps in prop::collection::vec((1u64..400, 2u64..7, any::<bool>()), 1..300),
        adaptive: bool,
    ) {
        let interval = Duration::from_millis(100);
        let config = match adaptive {
            true => Config::for_false_positives_per_hour(1_000.0).every(interval),
            false => Config::for_detection_within(Duration::from_millis(700)).every(interval),
        };
        let mut watcher = Watcher::new(ME, config.clone(), Time::ZERO).expect("the configuration is good");
        let mut monitors = BTreeMap::new();
        for node in 2..7 {
            watcher.watch(Time::ZERO, NodeId::new(node)).expect("there is room");
            monitors.insert(node, Monitor::new(&config, Time::ZERO).expect("the configuration is good"));
        }
        let mut now = Time::ZERO;
        for (seq, (gap, node, long)) in steps.into_iter().enumerate() {
            now += Duration::from_millis(if long { gap * 20 } else { gap });
            run(&mut watcher, now);
            for (node, monitor) in &monitors {
                prop_assert_eq!(watcher.is_suspected(NodeId::new(*node)), monitor.is_suspected(now));
            }
            let seq = seq as u64 + 1;
            watcher.handle(now, Input::Heartbeat { from: NodeId::new(node), boot: BOOT, heartbeat: Heartbeat::new(seq) });
            if let Some(monitor) = monitors.get_mut(&node) {
                monitor.heartbeat(now, BOOT, seq);
            }
        }
    }
}
