//! A peer that pauses occasionally, while messages replace most of its heartbeats.

use std::time::Duration;

use quorate_core::{BootId, Core, NodeId, Rng, Time};
use quorate_failure_detector::protocol::{Heartbeat, Input, Output, Place};
use quorate_failure_detector::{Config, Event, Monitor, Watcher};

const BOOT: BootId = BootId::new(1);
const HOUR: u64 = 3_600_000;
const PAUSE: u64 = 5_000;
const PAUSES_AN_HOUR: u64 = 10;

/// Simulates a message every 200 ms, two of every sixteen one-second heartbeats, and ten pauses per hour,
/// during which nothing is sent. Returns the false positives of each hour.
fn watch(monitor: &mut Monitor, hours: u64) -> Vec<u64> {
    let mut rng = Rng::from_seed(1);
    let mut pause = rng.range(0..2 * HOUR / PAUSES_AN_HOUR);
    let (mut spared, mut mistakes) = (false, Vec::new());
    for step in 1..=hours * HOUR / 200 {
        let (millis, seq) = (step * 200, step / 5);
        let now = Time::from_millis(millis);
        if step % (HOUR / 200) == 0 {
            mistakes.push(monitor.quality().mistakes - mistakes.iter().sum::<u64>());
        }
        if millis >= pause + PAUSE {
            pause = millis + rng.range(0..2 * HOUR / PAUSES_AN_HOUR);
        }
        if millis >= pause {
            continue;
        }
        if step % 5 == 0 {
            let is_sent = seq < 320 || seq % 16 < 2;
            if is_sent {
                let mut heartbeat = Heartbeat::new(seq);
                heartbeat.place = if spared { Place::AfterSpared } else { Place::Due };
                monitor.hear(now, BOOT, heartbeat);
            }
            spared = !is_sent;
        }
        monitor.sign_of_life(now + Duration::from_millis(1), Some(BOOT));
    }
    mistakes
}

#[test]
fn pauses_between_messages_are_learned_until_the_false_positive_target_is_met() {
    let mut monitor =
        Monitor::new(&Config::for_false_positives_per_hour(2.0), Time::ZERO).expect("it is good");
    let mistakes = watch(&mut monitor, 60);
    let late: u64 = mistakes[20..].iter().sum();
    assert!(late <= 40 * 3, "two an hour are allowed: {mistakes:?}");
}

/// Two nodes that watch each other and send a message every 200 ms. The first pauses ten times per hour.
struct Pair {
    watchers: [Watcher; 2],
    messages: [Time; 2],
    /// When the first node's pause ends, and the inputs queued for it meanwhile.
    wakes: Time,
    unread: Vec<Input>,
    /// False suspicions of the first node.
    mistakes: u64,
}

impl Pair {
    fn new() -> Self {
        let watchers = [0, 1].map(|at| {
            let config = Config::for_false_positives_per_hour(2.0);
            let mut watcher = Watcher::new(node(at), config, Time::ZERO).expect("it is good");
            watcher.watch(Time::ZERO, node(1 - at)).expect("there is room");
            watcher
        });
        let messages = [Time::from_millis(1), Time::from_millis(77)];
        Self { watchers, messages, wakes: Time::ZERO, unread: Vec::new(), mistakes: 0 }
    }

    fn run(&mut self, until: Time) {
        loop {
            let deadline = |at: usize| self.watchers[at].deadline().expect("there is always one");
            // After a pause, a node sends a message before its heartbeat.
            let next = [
                self.messages[0].max(self.wakes),
                self.messages[1],
                deadline(0).max(self.wakes),
                deadline(1),
            ];
            let (which, now) =
                next.into_iter().enumerate().min_by_key(|(_, at)| *at).expect("there are four");
            if now >= until {
                return;
            }
            let at = which % 2;
            if at == 0 {
                std::mem::take(&mut self.unread).into_iter().for_each(|input| self.give(0, now, input));
            }
            if which < 2 {
                self.messages[at] = now + Duration::from_millis(200);
                self.give(at, now, Input::Sent { to: node(1 - at), at: now });
                self.give(1 - at, now, Input::Traffic { from: node(at), boot: Some(BOOT), at: now });
            } else {
                self.give(at, now, Input::Deadline);
            }
        }
    }

    fn give(&mut self, to: usize, now: Time, input: Input) {
        if to == 0 && now < self.wakes {
            return self.unread.push(input);
        }
        self.watchers[to].handle(now, input);
        while let Some(output) = self.watchers[to].poll() {
            match output {
                Output::Send { heartbeat, .. } => {
                    self.give(1 - to, now, Input::Heartbeat { from: node(to), boot: BOOT, heartbeat });
                }
                Output::Event(Event::Suspected { .. }) if to == 1 => self.mistakes += 1,
                _ => {}
            }
        }
    }
}

fn node(at: usize) -> NodeId {
    NodeId::new(at as u64 + 1)
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn two_communicating_nodes_meet_the_false_positive_target_for_any_pause_length() {
    for pause in [1_700, 5_000].map(Duration::from_millis) {
        let (mut pair, mut rng, mut now, mut early) = (Pair::new(), Rng::from_seed(2), Time::ZERO, 0);
        while now < Time::from_millis(60 * HOUR) {
            now += Duration::from_millis(rng.range(0..2 * HOUR / PAUSES_AN_HOUR));
            pair.run(now);
            now += pause;
            pair.wakes = now;
            if now < Time::from_millis(20 * HOUR) {
                early = pair.mistakes;
            }
        }
        let late = pair.mistakes - early;
        assert!(late <= 40 * 5 / 2, "two an hour are allowed, and {pause:?} made {late} in 40 hours");
    }
}

#[test]
fn a_recording_holds_the_pauses_amid_messages() {
    let config = Config::for_detection_within(Duration::from_secs(3)).every(Duration::from_secs(1));
    let mut monitor = Monitor::new(&config, Time::ZERO).expect("it is good");
    monitor.record(1_000_000);
    let mistakes: u64 = watch(&mut monitor, 20).iter().sum();
    assert!(mistakes > 150, "{mistakes}");
    let trace = monitor.stop_recording().expect("it was being recorded");
    let replayed = trace.replay(quorate_failure_detector::algorithm::Method::Fixed, 3.0).mistakes;
    assert!(replayed * 10 >= mistakes * 9 && replayed <= mistakes, "{replayed} of {mistakes}");
}
