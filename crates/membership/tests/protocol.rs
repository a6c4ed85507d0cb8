//! The wire format and the timing rules of one `Swim`, driven with raw packets.

use std::time::Duration;

use proptest::prelude::*;
use quorate_core::{Core, NodeId, Rng, Time};
use quorate_membership::swim::{DecodeError, Input, Output, Packet, Swim};
use quorate_membership::{Config, Event, Liveness, METADATA_MAX};

const PING: u8 = 0;
const PING_REQUEST: u8 = 1;
const ACK: u8 = 2;
const NACK: u8 = 3;
const GOSSIP: u8 = 4;
const SYNC_RESPONSE: u8 = 6;
const ALIVE: &[u8] = &[0, 1, b'a', 0];
const DEAD: &[u8] = &[3];
const LEFT: &[u8] = &[4];

/// A claim about generation 0 of process 7.
fn update(node: u8, incarnation: u8, claim: &[u8]) -> Vec<u8> {
    [&[node, 0, 7, 0, 0, 0, incarnation], claim].concat()
}

fn packet(header: &[u8], updates: &[Vec<u8>]) -> Vec<u8> {
    [&[1], header, &[updates.len() as u8], &updates.concat()].concat()
}

/// Node 1, and peers that ack its pings unless they are `silent`.
struct Bench {
    swim: Swim,
    now: Time,
    silent: Vec<u8>,
    events: Vec<(Time, Event)>,
    /// The time, receiver and kind of each message.
    sent: Vec<(Time, u64, u8)>,
}

impl Bench {
    fn new(config: Config, last_peer: u8) -> Self {
        let swim = Swim::new(1.into(), "one", config, Time::ZERO, Rng::from_seed(1)).expect("it is valid");
        let mut bench = Self { swim, now: Time::ZERO, silent: vec![], events: vec![], sent: vec![] };
        bench.gossip(&(2..=last_peer).map(|node| update(node, 0, ALIVE)).collect::<Vec<_>>());
        bench.events.clear();
        bench
    }

    fn gossip(&mut self, updates: &[Vec<u8>]) {
        self.receive(2, &packet(&[GOSSIP], updates));
    }

    fn receive(&mut self, from: u64, bytes: &[u8]) {
        self.handle(Input::Message {
            from: from.into(),
            packet: Packet::decode(bytes).expect("it is valid"),
        });
    }

    fn handle(&mut self, input: Input) {
        self.swim.handle(self.now, input);
        while let Some(output) = self.swim.poll() {
            match output {
                Output::Event(event) => self.events.push((self.now, event)),
                Output::Send { to, packet: sent, .. } => {
                    let bytes = sent.encode();
                    assert!(bytes.len() <= 2048);
                    self.sent.push((self.now, to.get(), bytes[1]));
                    if bytes[1] == PING && !self.silent.contains(&(to.get() as u8)) {
                        let sequence_len = 1 + bytes[2..].iter().take_while(|byte| **byte > 0x7f).count();
                        self.receive(to.get(), &[&[1, ACK], &bytes[2..2 + sequence_len], &[0]].concat());
                    }
                }
                _ => {}
            }
        }
    }

    fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while let Some(deadline) = self.swim.deadline().filter(|deadline| *deadline <= end) {
            self.now = self.now.max(deadline);
            self.handle(Input::Timer);
        }
        self.now = end;
    }

    fn failure(&self) -> Option<Time> {
        self.events.iter().find(|(_, event)| matches!(event, Event::Failed(_))).map(|(at, _)| *at)
    }
}

#[test]
fn suspicion_timeout_shrinks_with_distinct_accusers() {
    for (accusers, millis) in [
        (&[3][..], 24_000),
        (&[3, 3, 3], 24_000),
        (&[3, 4], 14_000),
        (&[3, 4, 5, 6], 4_000),
        (&[3, 4, 5, 6, 7], 4_000),
    ] {
        let mut bench = Bench::new(Config::default(), 10);
        bench.gossip(&accusers.iter().map(|accuser| update(9, 0, &[2, *accuser])).collect::<Vec<_>>());
        bench.run(30);
        assert_eq!(bench.failure(), Some(Time::from_millis(millis)), "{accusers:?}");
    }
}

#[test]
fn verdict_is_accepted_only_after_time_to_refute() {
    let mut bench = Bench::new(Config::default(), 10);
    bench.gossip(&[update(9, 0, DEAD), update(9, 0, DEAD)]);
    assert!(bench.swim.is_suspected(9.into()) && bench.failure().is_none());
    bench.run(2);
    bench.gossip(&[update(9, 0, DEAD)]);
    assert_eq!(bench.failure(), Some(bench.now));
}

#[test]
fn stale_gossip_revives_no_node() {
    let mut bench = Bench::new(Config::default(), 3);
    bench.gossip(&[update(3, 5, LEFT), update(3, 4, ALIVE), update(3, 5, ALIVE), update(3, 6, &[1])]);
    assert_eq!(bench.swim.members().len(), 2);
    bench.gossip(&[update(3, 6, ALIVE), update(3, 5, LEFT), update(3, 5, DEAD)]);
    assert!(bench.swim.members().len() == 3 && !bench.swim.is_suspected(3.into()));
}

#[test]
fn node_that_hears_nothing_slows_its_probes_and_recovers() {
    let mut bench = Bench::new(Config::default(), 100);
    let count = |bench: &mut Bench, kind| {
        bench.run(40);
        bench.sent.clear();
        bench.run(40);
        bench.sent.iter().filter(|sent| sent.2 == kind).count()
    };
    bench.silent = (2..=100).collect();
    assert_eq!(count(&mut bench, PING_REQUEST), 3 * 40 / 8);
    bench.silent.clear();
    bench.run(10);
    assert_eq!(count(&mut bench, PING), 40);
}

#[test]
fn helper_forwards_an_ack_or_sends_a_nack() {
    for (silent, reply, millis) in [(vec![], ACK, 0), (vec![3], NACK, 400)] {
        let mut bench = Bench::new(Config::default(), 3);
        bench.silent = silent;
        bench.receive(2, &packet(&[PING_REQUEST, 9, 3], &[]));
        bench.run(1);
        let replies = bench.sent.iter().filter(|sent| [ACK, NACK].contains(&sent.2));
        assert!(replies.eq(&[(Time::from_millis(millis), 2, reply)]), "{:?}", bench.sent);
    }
}

#[test]
fn paused_node_reads_its_messages_before_it_judges() {
    let mut bench = Bench::new(Config::default(), 10);
    bench.gossip(&[update(8, 0, &[1]), update(9, 0, &[1])]);
    bench.now += Duration::from_secs(60);
    bench.handle(Input::Timer);
    bench.gossip(&[update(9, 1, ALIVE)]);
    assert_eq!(bench.failure(), None);
    // A second pause gives no second delay.
    bench.now += Duration::from_secs(60);
    bench.handle(Input::Timer);
    let members = bench.swim.members();
    assert!(members.member(8.into()).is_none() && members.member(9.into()).is_some());
}

#[test]
fn node_yields_to_a_running_duplicate_until_it_leaves() {
    let mut bench = Bench::new(Config::default(), 3);
    let other = |generation: u8, claim: &[u8]| [&[1, generation, 7, 0, 0, 0, 0][..], claim].concat();
    let is_probing = |bench: &mut Bench| {
        bench.sent.clear();
        bench.run(20);
        !bench.sent.is_empty()
    };
    // The record of a previous process is superseded, however often it is repeated.
    bench.gossip(&[other(5, ALIVE), other(5, ALIVE)]);
    assert!(is_probing(&mut bench) && bench.events.is_empty());
    bench.gossip(&[other(7, ALIVE), other(7, ALIVE)]);
    assert!(!is_probing(&mut bench));
    assert!(matches!(&bench.events[..], [(_, Event::Conflict { address: Some(other), .. })] if other == "a"));
    bench.gossip(&[other(7, LEFT)]);
    assert!(is_probing(&mut bench));
}

#[test]
fn table_is_bounded_and_tombstones_give_way() {
    let mut config = Config::default();
    config.members_max = 3;
    let mut bench = Bench::new(config, 50);
    assert_eq!(bench.swim.members().ids(), [1, 2, 3, 4].map(Into::into));
    bench.gossip(&[update(3, 1, LEFT), update(60, 0, ALIVE), update(61, 0, ALIVE)]);
    assert_eq!(bench.swim.members().ids(), [1, 2, 4, 60].map(Into::into));
}

#[test]
fn cluster_larger_than_one_packet_is_learned_in_several_syncs() {
    let node = |id: u64, config| Swim::new(id.into(), "a", config, Time::ZERO, Rng::from_seed(id)).unwrap();
    let (mut seed, mut joiner) = (node(1, Config::default()), node(2, Config::default()));
    let claim = [&[0, 1, b'a', 0x80, 8][..], &[0; METADATA_MAX]].concat();
    for id in 128..1628_u16 {
        let record = [&[id as u8 | 0x80][..], &update((id >> 7) as u8, 0, &claim)].concat();
        let packet = Packet::decode(&packet(&[GOSSIP], &[record])).unwrap();
        seed.handle(Time::ZERO, Input::Message { from: 3.into(), packet });
    }
    while seed.poll().is_some() {}
    let mut sizes = Vec::new();
    for second in 0..30 {
        // A ping from an unknown version starts a sync.
        let now = Time::from_millis(second * 1000);
        let ping = Packet::decode(&packet(&[PING, 1, 9, 7, 0, 0, 0, 0, 1, b'a'], &[])).unwrap();
        joiner.handle(now, Input::Message { from: 1.into(), packet: ping });
        while let Some(output) = joiner.poll() {
            let Output::Request { address, packet, .. } = output else { continue };
            seed.handle(now, Input::Request { from: 2.into(), packet });
            let Some(Output::Response { packet }) = seed.poll() else { panic!("no response") };
            while seed.poll().is_some() {}
            let packet = Packet::decode(&packet.encode()).unwrap();
            joiner.handle(now, Input::Response { from: 1.into(), address, packet });
            sizes.push(joiner.members().len());
        }
    }
    assert!(sizes[0] < 1100 && joiner.members() == seed.members(), "{sizes:?}");
}

#[test]
fn format_version_1_is_frozen() {
    let config = Config::default().with_seeds(["s"]).with_metadata("m");
    let mut swim = Swim::new(300.into(), "a", config, Time::ZERO, Rng::from_seed(1)).unwrap();
    swim.handle(Time::ZERO, Input::Timer);
    let Some(Output::Request { packet, .. }) = swim.poll() else { panic!("no request") };
    let bytes = packet.encode();
    let digest: Vec<_> = bytes[2..130].iter().enumerate().filter(|(_, byte)| **byte != 0).collect();
    assert_eq!(
        format!("{:?} {digest:?} {:?}", &bytes[..2], &bytes[130..]),
        "[1, 5] [(8, 113), (9, 5), (10, 199), (11, 55)] [1, 172, 2, 0, 155, 194, 3, 111, 0, 0, 1, 97, 1, 109]"
    );
}

#[test]
fn the_other_kinds_and_claims_are_frozen() {
    let version = "version: Version { generation: 0, process: 7, incarnation: 9 }";
    let claim = |claim| packet(&[GOSSIP], &[update(2, 9, claim)]);
    for (bytes, meaning) in [
        (
            packet(&[PING, 5, 0, 7, 0, 0, 0, 9, 1, b'a'], &[]),
            format!("Ping {{ sequence: 5, {version}, address: \"a\""),
        ),
        (
            packet(&[PING_REQUEST, 5, 3], &[]),
            format!("PingRequest {{ sequence: 5, target: {:?}", NodeId::new(3)),
        ),
        (packet(&[ACK, 5], &[]), "Ack { sequence: 5 }".into()),
        (packet(&[NACK, 5], &[]), "Nack { sequence: 5 }".into()),
        (packet(&[SYNC_RESPONSE, 1, 2, 0, 0], &[]), "SyncResponse { buckets: 513 }".into()),
        (claim(&[1]), format!("{version}, claim: Suspect {{ accuser: None }}")),
        (claim(&[2, 3]), format!("claim: Suspect {{ accuser: Some({:?})", NodeId::new(3))),
        (claim(DEAD), "claim: Dead".into()),
        (claim(LEFT), "claim: Left".into()),
    ] {
        let packet = Packet::decode(&bytes).unwrap();
        assert!(format!("{packet:?}").contains(&meaning), "{packet:?}");
        assert_eq!(packet.encode(), bytes);
    }
}

#[test]
fn fields_over_their_limits_are_refused() {
    let long = |len: usize| [vec![len as u8 | 0x80, (len >> 7) as u8], vec![b'a'; len]].concat();
    for (claim, field) in [
        ([&[0][..], &long(256), &[0]].concat(), "address"),
        (vec![0, 0, 0], "address"),
        (vec![0, 1, b'\n', 0], "address"),
        (vec![0, 1, 0xff, 0], "address"),
        ([&[0, 1, b'a'][..], &long(METADATA_MAX + 1)].concat(), "metadata"),
        (vec![5], "claim"),
    ] {
        let error = Packet::decode(&packet(&[GOSSIP], &[update(2, 0, &claim)])).unwrap_err();
        assert!(matches!(error, DecodeError::Malformed(_)) && error.to_string().contains(field), "{error}");
    }
}

#[test]
fn largest_record_is_gossiped() {
    let config = Config::default().with_metadata(vec![0; METADATA_MAX]);
    let swim = Swim::new(u64::MAX.into(), &"a".repeat(255), config, Time::ZERO, Rng::from_seed(1)).unwrap();
    let mut bench = Bench { swim, ..Bench::new(Config::default(), 2) };
    bench.gossip(&[update(2, 0, ALIVE)]);
    bench.run(10);
    // Gossip stops only when all updates have been sent.
    assert_eq!(bench.sent.last().map(|sent| sent.2), Some(PING));
    assert!(bench.sent.iter().filter(|sent| sent.2 == GOSSIP).count() < 10);
}

fn valid_packet() -> impl Strategy<Value = Vec<u8>> {
    let number = || prop_oneof![(0..5_u8).prop_map(|n| vec![n]), Just([&[0xff; 9][..], &[1]].concat())];
    let version = || (number(), 0..2_u8, number()).prop_map(|(a, b, c)| [a, vec![b, 0, 0, 0], c].concat());
    let claim = prop::sample::select(vec![ALIVE, &[1], &[2, 3], DEAD, LEFT]);
    let update = (number(), version(), claim).prop_map(|(a, b, c)| [&a, &b, c].concat());
    let header = (0..7_u8, number(), number(), version()).prop_map(|(kind, a, b, version)| match kind {
        PING => [vec![kind], a, version, vec![1, b'a']].concat(),
        PING_REQUEST => [vec![kind], a, b].concat(),
        ACK | NACK => [vec![kind], a].concat(),
        GOSSIP => vec![kind],
        SYNC_RESPONSE => vec![kind, 0xff, 0xff, 0xff, 0xff],
        _ => vec![kind; 129],
    });
    (header, prop::collection::vec(update, 0..4)).prop_map(|(header, updates)| packet(&header, &updates))
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn damaged_packets_are_refused_or_round_trip(mut bytes in valid_packet(), at: usize, byte: u8) {
        prop_assert_eq!(Packet::decode(&bytes).unwrap().encode(), &bytes);
        let at = at % bytes.len();
        prop_assert!(Packet::decode(&bytes[..at]).is_err());
        bytes[at] = byte;
        if let Ok(packet) = Packet::decode(&bytes) {
            prop_assert_eq!(packet.encode(), &bytes);
        }
    }

    #[test]
    fn no_packet_panics_or_removes_the_local_node(
        inputs in prop::collection::vec((valid_packet(), 0..5_u64, 0..3_u8, 0..3_u64), 1..12),
    ) {
        let mut bench = Bench::new(Config::default(), 3);
        for (bytes, from, way, seconds) in inputs {
            let (from, packet) = (from.into(), Packet::decode(&bytes).unwrap());
            bench.handle(match way {
                0 => Input::Message { from, packet },
                1 => Input::Request { from, packet },
                _ => Input::Response { from, address: "a".into(), packet },
            });
            bench.run(seconds);
            prop_assert_eq!(bench.swim.members().member(1.into()).unwrap().address().to_owned(), "one");
        }
    }
}
