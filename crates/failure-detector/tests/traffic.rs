//! Messages as evidence of liveness, and the suppression of heartbeats that they replace.

use std::time::Duration;

use proptest::prelude::*;
use quorate_core::{BootId, Core, Liveness, NodeId, Rng, Time};
use quorate_failure_detector::protocol::{Heartbeat, Input, Output, Place};
use quorate_failure_detector::{Config, Event, Status, Trust, Watcher};

/// Two nodes that watch each other over a link with a delay, and messages beside the heartbeats.
struct Pair {
    now: Time,
    watchers: [Watcher; 2],
    /// The items in flight: arrival time, recipient and content.
    in_flight: Vec<(Time, usize, Option<Heartbeat>)>,
    /// Whether each node counts the other's application messages.
    listens: [bool; 2],
    /// The loss rate, in parts per million.
    loss: u64,
    heartbeats: [u64; 2],
    suspicions: u64,
    rng: Rng,
}

impl Pair {
    fn new(config: &Config, listens: [bool; 2], seed: u64) -> Self {
        let watcher = |at: usize| {
            let mut watcher =
                Watcher::new(node(at), config.clone(), Time::ZERO).expect("the configuration is good");
            watcher.watch(Time::ZERO, node(1 - at)).expect("there is room");
            watcher
        };
        let watchers = [watcher(0), watcher(1)];
        let rng = Rng::from_seed(seed);
        let (in_flight, heartbeats) = (Vec::new(), [0; 2]);
        Self { now: Time::ZERO, watchers, in_flight, listens, loss: 0, heartbeats, suspicions: 0, rng }
    }

    fn post(&mut self, to: usize, what: Option<Heartbeat>) {
        let delay = Duration::from_micros(self.rng.range(300..600));
        if self.rng.range(0..1_000_000) >= self.loss {
            self.in_flight.push((self.now + delay, to, what));
        }
    }

    fn message(&mut self, from: usize) {
        self.watchers[from].handle(self.now, Input::Sent { to: node(1 - from), at: self.now });
        self.post(1 - from, None);
    }

    fn run(&mut self, until: Time) {
        loop {
            let deadline = |watcher: &Watcher| watcher.deadline().unwrap_or(Time::MAX);
            let timer = self.watchers.iter().map(deadline).min().unwrap_or(Time::MAX);
            let arrival = self.in_flight.iter().map(|(at, ..)| *at).min().unwrap_or(Time::MAX);
            if timer.min(arrival) > until {
                self.now = until;
                return;
            }
            self.now = self.now.max(timer.min(arrival));
            let now = self.now;
            if let Some(at) = self.in_flight.iter().position(|(at, ..)| *at <= now) {
                let (_, to, what) = self.in_flight.remove(at);
                let (from, boot) = (node(1 - to), BootId::new(7));
                match what {
                    Some(heartbeat) => {
                        self.watchers[to].handle(now, Input::Heartbeat { from, boot, heartbeat })
                    }
                    None if self.listens[to] => {
                        self.watchers[to].handle(now, Input::Traffic { from, boot: Some(boot), at: now });
                    }
                    None => {}
                }
            }
            for at in 0..2 {
                self.watchers[at].handle(now, Input::Deadline);
                while let Some(output) = self.watchers[at].poll() {
                    match output {
                        Output::Send { heartbeat, .. } => {
                            self.heartbeats[at] += 1;
                            self.post(1 - at, Some(heartbeat));
                        }
                        Output::Event(Event::Suspected { .. }) => self.suspicions += 1,
                        _ => {}
                    }
                }
            }
        }
    }

    /// Sends messages both ways, at a random time in each step. Returns the number of heartbeats that each
    /// node sent.
    fn chat(&mut self, step: Duration, lasting: Duration) -> [u64; 2] {
        let (before, end) = (self.heartbeats, self.now + lasting);
        let mut next = self.now;
        while next < end {
            for from in 0..2 {
                let delay = self.rng.duration(step * from / 2..step * (from + 1) / 2);
                self.run(next + delay);
                self.message(from as usize);
            }
            next += step;
        }
        self.run(end.max(self.now));
        [self.heartbeats[0] - before[0], self.heartbeats[1] - before[1]]
    }
}

fn node(at: usize) -> NodeId {
    NodeId::new(at as u64 + 1)
}

fn within() -> Config {
    Config::for_detection_within(ms(1_500)).every(ms(1_000))
}

#[test]
fn messages_suppress_heartbeats_without_causing_suspicion() {
    for config in [within(), Config::for_false_positives_per_hour(10.0)] {
        let mut pair = Pair::new(&config, [true; 2], 1);
        pair.run(Time::ZERO + ms(400_000));
        let sent = pair.chat(ms(200), ms(1_600_000));
        assert!(sent.iter().all(|sent| (200..=230).contains(sent)), "{sent:?} of 1,600 were sent");
        // Whenever the messages stop, heartbeats resume before the deadline.
        for _ in 0..50 {
            let lasting = pair.rng.duration(ms(20_000)..ms(30_000));
            pair.chat(ms(200), lasting);
            pair.run(pair.now + ms(20_000));
        }
        assert_eq!(pair.suspicions, 0, "{config:?}");
        // Silence is still detected.
        let sent = pair.heartbeats;
        pair.loss = 1_000_000;
        pair.run(pair.now + ms(60_000));
        assert_eq!(pair.suspicions, 2);
        assert!(pair.heartbeats[0] - sent[0] >= 59, "heartbeats go to the suspected as well");
    }
}

#[test]
fn infrequent_messages_cause_no_extra_heartbeats() {
    let mut pair = Pair::new(&within(), [true; 2], 2);
    let sent = pair.chat(ms(1_500), ms(1_500_000));
    assert!(sent.iter().all(|sent| *sent <= 1_501), "{sent:?}");
    assert_eq!(pair.suspicions, 0);
}

#[test]
fn no_heartbeat_is_suppressed_for_a_peer_that_does_not_count_messages() {
    let mut pair = Pair::new(&within(), [true, false], 3);
    let [one, two] = pair.chat(ms(100), ms(160_000));
    assert_eq!(one, 161, "the second doesn't count the first one's messages");
    assert!(two <= 40, "but the first counts those of the second, which sent {two}");
    // Once the nodes stop counting messages, all heartbeats are sent again within a few intervals.
    pair.listens = [false; 2];
    pair.chat(ms(100), ms(4_000));
    let sent = pair.chat(ms(100), ms(100_000));
    assert!(sent.iter().all(|sent| *sent >= 100), "{sent:?}");
    assert!(pair.watchers.iter().enumerate().all(|(at, watcher)| !watcher.is_suspected(node(1 - at))));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_peer_that_counts_only_some_messages_has_few_false_positives() {
    let mut pair = Pair::new(&within(), [true; 2], 5);
    // Ten messages per second that the peer does not count, and occasionally one that it does.
    for step in 0..200_000u64 {
        pair.run(pair.now + ms(100));
        let now = pair.now;
        pair.watchers[0].handle(now, Input::Sent { to: node(1), at: now });
        if step % 19 == 0 {
            pair.message(0);
        }
    }
    // Each false positive doubles the time to the next, from 64 intervals. The run has 20,000.
    assert!((1..=9).contains(&pair.suspicions), "{} suspicions", pair.suspicions);
}

#[test]
fn a_suspected_peer_is_trusted_at_its_next_message() {
    let mut pair = Pair::new(&within(), [true; 2], 4);
    pair.run(Time::ZERO + ms(10_000));
    pair.loss = 1_000_000;
    pair.run(Time::ZERO + ms(20_000));
    assert_eq!(pair.watchers[1].status(node(0)), Some(Status::Suspected));
    pair.loss = 0;
    pair.message(0);
    pair.loss = 1_000_000;
    pair.run(pair.now + ms(1));
    assert_eq!(pair.watchers[1].status(node(0)), Some(Status::Trusted));
    pair.run(pair.now + ms(1_600));
    assert_eq!(pair.watchers[1].status(node(0)), Some(Status::Suspected), "until it is silent again");
}

/// A watcher whose one peer has sent this many one-second heartbeats, and messages throughout.
fn heard(config: &Config, beats: u64, boot: BootId) -> Watcher {
    let mut watcher = Watcher::new(node(0), config.clone(), Time::ZERO).expect("the configuration is good");
    watcher.watch(Time::ZERO, node(1)).expect("there is room");
    hear(&mut watcher, 1..=beats, 0, boot);
    while watcher.poll().is_some() {}
    watcher
}

/// Feeds a heartbeat and a message each second, and returns the content of the last heartbeat sent.
fn hear(
    watcher: &mut Watcher,
    beats: std::ops::RangeInclusive<u64>,
    before: u64,
    boot: BootId,
) -> Option<Heartbeat> {
    let (from, mut said) = (node(1), None);
    for beat in beats {
        said = pass(watcher, beat * 1_000).or(said);
        let now = Time::from_millis(beat * 1_000);
        watcher.handle(now, Input::Heartbeat { from, boot, heartbeat: Heartbeat::new(beat - before) });
        watcher.handle(now, Input::Traffic { from, boot: Some(boot), at: now });
    }
    said
}

/// Advances time like a punctual driver, and returns the last heartbeat sent.
fn pass(watcher: &mut Watcher, until: u64) -> Option<Heartbeat> {
    let mut said = None;
    while let Some(due) = watcher.deadline().filter(|due| *due <= Time::from_millis(until)) {
        watcher.handle(due, Input::Deadline);
        while let Some(output) = watcher.poll() {
            if let Output::Send { heartbeat, .. } = output {
                said = Some(heartbeat);
            }
        }
    }
    said
}

#[test]
fn a_restarted_peers_messages_count_only_after_a_new_warm_up() {
    let (boot, next) = (BootId::new(7), BootId::new(8));
    let mut watcher = heard(&Config::for_false_positives_per_hour(10.0), 400, boot);
    let counts = |said: Option<Heartbeat>| said.map(|heartbeat| heartbeat.counts);
    assert_eq!(counts(hear(&mut watcher, 401..=401, 0, boot)), Some(true));
    assert_eq!(counts(hear(&mut watcher, 402..=690, 401, next)), Some(false), "its detector began anew");
    assert_eq!(counts(hear(&mut watcher, 691..=710, 401, next)), Some(true));
}

#[test]
fn a_message_counts_from_when_it_arrived_however_late_it_is_noticed() {
    let (from, boot) = (node(1), Some(BootId::new(7)));
    let mut watcher = heard(&within(), 10, BootId::new(7));
    pass(&mut watcher, 11_000);
    watcher.handle(Time::from_millis(11_000), Input::Traffic { from, boot, at: Time::from_millis(10_300) });
    let suspected = |watcher: &mut Watcher, at| {
        pass(watcher, at);
        watcher.is_suspected(node(1))
    };
    assert!(!suspected(&mut watcher, 11_790));
    assert!(suspected(&mut watcher, 11_800), "1.5 s after it arrived, not after it was noticed");
    // A message that arrived in time, but is noticed only after it has expired, changes nothing.
    assert!(suspected(&mut watcher, 12_100));
    watcher.handle(Time::from_millis(12_100), Input::Traffic { from, boot, at: Time::from_millis(10_500) });
    assert!(suspected(&mut watcher, 12_200));
    watcher.handle(Time::from_millis(12_200), Input::Traffic { from, boot, at: Time::from_millis(12_000) });
    assert!(!suspected(&mut watcher, 12_200) && suspected(&mut watcher, 13_500));
}

#[test]
fn first_contact_with_a_peer_is_reported_once() {
    let (from, boot) = (node(1), Some(BootId::new(7)));
    let mut watcher = heard(&within(), 1, BootId::new(7));
    pass(&mut watcher, 2_700);
    assert!(watcher.is_suspected(node(1)));
    let now = Time::from_millis(2_700);
    watcher.handle(now, Input::Traffic { from, boot, at: now });
    assert_eq!(watcher.poll(), Some(Output::Event(Event::Trusted { node: from, why: Trust::Again })));
}

#[test]
fn the_heartbeat_format_is_frozen() {
    let mut heartbeat = Heartbeat::new(0x0102_0304_0506_0708);
    assert_eq!(heartbeat.to_bytes(), [1, 0, 8, 7, 6, 5, 4, 3, 2, 1, 0, 0, 0, 0]);
    heartbeat.counts = true;
    heartbeat.place = Place::AfterSpared;
    heartbeat.early = Duration::from_micros(0x0a0b_0c0d);
    assert_eq!(heartbeat.to_bytes(), [1, 3, 8, 7, 6, 5, 4, 3, 2, 1, 13, 12, 11, 10]);
    heartbeat.place = Place::Between;
    heartbeat.early = Duration::MAX;
    assert_eq!(heartbeat.to_bytes(), [1, 5, 8, 7, 6, 5, 4, 3, 2, 1, 255, 255, 255, 255]);
    assert_eq!(
        Heartbeat::from_bytes(&[1, 0xf8, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]),
        Some(Heartbeat::new(1)),
        "flags to come"
    );
    assert_eq!(Heartbeat::from_bytes(&[2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]), None);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..18)) {
        if let Some(heartbeat) = Heartbeat::from_bytes(&bytes) {
            prop_assert_eq!(Heartbeat::from_bytes(&heartbeat.to_bytes()), Some(heartbeat));
        } else {
            prop_assert!(bytes.len() != 14 || bytes[0] != 1);
        }
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "slow")]
    fn no_suspicion_is_permanent_under_any_loss_or_traffic(
        seed: u64,
        steps in prop::collection::vec((50u64..3_000, any::<[bool; 2]>(), 0u64..500_000), 1..8),
    ) {
        let mut pair = Pair::new(&within(), [true; 2], seed);
        for (step, listens, loss) in steps {
            (pair.listens, pair.loss) = (listens, loss);
            pair.chat(ms(step), ms(20_000));
        }
        pair.loss = 0;
        pair.chat(ms(100), ms(5_000));
        for (at, watcher) in pair.watchers.iter().enumerate() {
            prop_assert_eq!(watcher.status(node(1 - at)), Some(Status::Trusted));
        }
    }
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
