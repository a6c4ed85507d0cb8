//! One node, driven message by message.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use proptest::prelude::*;
use quorate_core::{BootId, Core, NodeId, StoreId, Time};
use quorate_storage::io::Finished;
use quorate_storage::{Key, KeyspaceId, MemoryStorage, StateName, Storage, Write};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::log::{Base, Run};
use crate::message::{Entries, Fetched, HandshakeId, Hello, Message, Payload, Position, Pull};
use crate::protocol::{Input, Node, Output, RECORDS, Recovered, Reply, Request, RequestId};
use crate::settings::Settings;
use crate::{Acknowledge, Change, Config, Epoch, Error, Event, Mark, Promotion};

/// A node whose storage requests complete at once.
struct Bench {
    node: Node,
    storage: MemoryStorage,
    now: Time,
    events: Vec<Event>,
    replies: Vec<Result<Reply, Error>>,
}

impl Bench {
    fn start(storage: MemoryStorage, config: Config) -> Self {
        let recovered = Recovered::read(&storage).expect("readable storage");
        let node = Node::new(config, &recovered, BootId::new(0), Time::ZERO).expect("a valid configuration");
        Self { node, storage, now: Time::ZERO, events: Vec::new(), replies: Vec::new() }
    }

    /// Handles an input and returns the messages sent.
    fn give(&mut self, input: Input) -> Vec<(u64, Payload)> {
        self.node.handle(self.now, input);
        let mut said = Vec::new();
        while let Some(output) = self.node.poll() {
            match output {
                Output::Work(work) => {
                    let finished: Finished =
                        work.carry_out(&mut self.storage).expect("memory storage does not fail");
                    self.node.handle(self.now, Input::Finished(finished));
                }
                Output::Send { to, message, .. } => said.push((to.get(), message.payload)),
                Output::Event(event) => self.events.push(event),
                Output::Reply { result, .. } => self.replies.push(result),
            }
        }
        said
    }

    fn ask(&mut self, request: Request) -> Vec<(u64, Payload)> {
        self.give(Input::Request { id: RequestId(self.replies.len() as u64), request, deadline: Time::MAX })
    }

    fn wait(&mut self, time: Duration) -> Vec<(u64, Payload)> {
        self.now += time;
        self.give(Input::Deadline)
    }
}

fn epoch(number: u64) -> Epoch {
    Epoch { number, store: StoreId::new(1) }
}

fn mark(number: u64, index: u64) -> Mark {
    Mark { epoch: epoch(number), index }
}

fn message(from: u64, store: u128, number: u64, payload: Payload) -> Input {
    let (history, store, boot) = (StoreId::new(1), StoreId::new(store), BootId::new(store as u64));
    Input::Message {
        from: NodeId::new(from),
        message: Message { history, store, boot, epoch: epoch(number), payload },
    }
}

/// Moves a message into the epoch that the tested node began.
fn own_epoch(mut input: Input) -> Input {
    if let Input::Message { message, .. } = &mut input {
        message.epoch.store = StoreId::new(2);
    }
    input
}

fn pull(call: u64, after: Mark, witness: Option<Mark>, heard: u64) -> Payload {
    let (durable, is_caught_up) = (after.index, witness.is_some());
    Payload::Pull(Pull { call, after, durable, is_caught_up, witness, hold: true, heard })
}

/// The encoding of an entry that sets a key.
fn entry(number: u64, key: &str) -> Bytes {
    let mut entry = BytesMut::new();
    entry.put_u64_le(number);
    entry.put_u128_le(1);
    entry.put_u32_le(1);
    entry.put_u32_le(key.len() as u32);
    entry.put_u32_le(0);
    entry.put_slice(key.as_bytes());
    entry.freeze()
}

/// The last pull: its ID, its position, and the last entry that it may have acknowledged.
fn asked(said: &[(u64, Payload)]) -> (u64, Mark, Option<Mark>) {
    let mut pulls = said.iter().filter_map(|(_, payload)| match payload {
        Payload::Pull(Pull { call, after, witness, .. }) => Some((*call, *after, *witness)),
        _ => None,
    });
    pulls.next_back().expect("it asks")
}

/// A follower with three entries of the first epoch.
fn replica(config: impl FnOnce(&mut Config)) -> Bench {
    replica_with(&["a", "b", "c"], config)
}

fn replica_with(keys: &[&str], config: impl FnOnce(&mut Config)) -> Bench {
    let mut own = Config::new(2, 1..=3).founded_by(1);
    config(&mut own);
    let mut bench = Bench::start(MemoryStorage::new(StoreId::new(2)), own);
    let said = bench.give(message(1, 1, 1, Payload::Claim { by: NodeId::new(1) }));
    let (call, after, _) = asked(&said);
    let entries = keys.iter().map(|key| entry(1, key)).collect();
    let last = mark(1, keys.len() as u64);
    let payload = Payload::Entries(Entries {
        call,
        after,
        entries,
        last: last.index,
        offset: 33 * last.index,
        age: 0,
        confirmed_call: None,
    });
    let (_, after, witness) = asked(&bench.give(message(1, 1, 1, payload)));
    assert_eq!((after, witness), (last, Some(last)));
    bench
}

/// Another node becomes the leader of the second epoch with only two of those entries.
fn take_over(bench: &mut Bench) -> Vec<(u64, Payload)> {
    let said = bench.give(message(3, 3, 2, Payload::Claim { by: NodeId::new(3) }));
    let runs = vec![Run { epoch: epoch(1), first: 1 }, Run { epoch: epoch(2), first: 3 }];
    let base = Base { mark: mark(2, 3), offset: 99, runs };
    bench.give(message(3, 3, 2, Payload::NoMatch { call: asked(&said).0, first: 0, base }))
}

/// The ID of the request for records.
fn fetch_call(said: &[(u64, Payload)]) -> Option<u64> {
    said.iter()
        .find_map(|(_, payload)| if let Payload::Fetch { call, .. } = payload { Some(*call) } else { None })
}

fn keys(bench: &Bench) -> Vec<Bytes> {
    let records = bench.storage.scan(RECORDS, &[], usize::MAX).expect("readable storage").records;
    records.into_iter().map(|(key, _)| key).collect()
}

/// Whether the node sends `count` entries to a candidate that has only the first.
fn serves(bench: &mut Bench, count: usize) -> bool {
    let said = bench.give(message(1, 1, 3, pull(1, mark(1, 1), Some(mark(1, 1)), 0)));
    said.iter().any(
        |(_, payload)| matches!(payload, Payload::Entries(Entries { entries, .. }) if entries.len() == count),
    )
}

#[test]
fn an_unfinished_rollback_or_state_transfer_changes_nothing() {
    for (mend, position) in [(1, mark(1, 2)), (0, mark(2, 3))] {
        let mut bench = replica(|config| config.mend_keys_max = mend);
        let said = take_over(&mut bench);
        assert_eq!((asked(&said).1, asked(&said).2), (position, Some(mark(1, 3))));
        assert!(said.iter().any(|(_, payload)| matches!(
            payload,
            Payload::Pull(Pull { durable: 0, is_caught_up: false, .. })
        )));
        assert!(fetch_call(&said).is_some());
        let said = bench.give(message(1, 1, 3, Payload::Claim { by: NodeId::new(1) }));
        assert_eq!((asked(&said).1, fetch_call(&said)), (mark(1, 3), None));
        assert!(serves(&mut bench, 2));
        assert_eq!(keys(&bench), ["a", "b", "c"]);
        assert!(!bench.events.iter().any(|event| matches!(event, Event::Lost { .. })));
    }
}

#[test]
fn a_rollback_keeps_the_entries_before_it() {
    let mut bench = replica(|_| {});
    let call = fetch_call(&take_over(&mut bench)).expect("it asks for the key");
    let records = vec![("c".into(), None)];
    bench.give(message(
        3,
        3,
        2,
        Payload::Fetched(Fetched { call, through: 2, records, corrupt: Vec::new(), next: None }),
    ));
    assert_eq!(keys(&bench), ["a", "b"]);
    let said = bench.give(message(1, 1, 3, Payload::Claim { by: NodeId::new(1) }));
    assert_eq!((asked(&said).1, asked(&said).2), (mark(1, 2), Some(mark(1, 2))));
    assert!(serves(&mut bench, 1));
}

/// Earlier releases repaired the keys in place.
#[test]
fn a_rollback_that_an_earlier_release_began_is_finished() {
    let (mut storage, name) = (replica(|_| {}).storage, StateName(0x102));
    let standing = [5, 1, 0, 0, 0, b'c'];
    let checksum = xxh3_64_with_seed(&standing, name.0.into()).to_le_bytes();
    let value = [&standing[..], &[2], &checksum[..4]].concat().into();
    storage.write(&[Write::State { name, value }]).expect("memory storage does not fail");
    let mut bench = Bench::start(storage, Config::new(2, 1..=3));
    let call = fetch_call(&bench.wait(Duration::ZERO)).expect("it asks for the key");
    let records = vec![("c".into(), None)];
    bench.give(message(
        1,
        1,
        1,
        Payload::Fetched(Fetched { call, through: 3, records, corrupt: Vec::new(), next: None }),
    ));
    assert_eq!(keys(&bench), ["a", "b"]);
    assert!(bench.events.contains(&Event::Full));
}

#[test]
fn a_corrupt_staged_record_restarts_the_state_transfer() {
    let mut bench = replica(|config| config.mend_keys_max = 0);
    let call = fetch_call(&take_over(&mut bench)).expect("it asks for the records");
    let key = Key::new(KeyspaceId::new(3), "moved");
    bench
        .storage
        .write(&[Write::Record { key, record: Some("garbage".into()) }])
        .expect("memory storage does not fail");
    let records = vec![("a".into(), Some("1".into()))];
    let said = bench.give(message(
        3,
        3,
        2,
        Payload::Fetched(Fetched { call, through: 3, records, corrupt: Vec::new(), next: None }),
    ));
    assert_eq!((asked(&said).1, asked(&said).2), (Mark::ZERO, Some(mark(2, 3))));
    assert!(keys(&bench).is_empty() && !bench.node.status().is_full);
}

#[test]
fn a_corrupt_entry_in_a_rollback_causes_a_state_transfer() {
    let mut bench = replica(|_| {});
    let key = Key::new(KeyspaceId::new(1), Bytes::copy_from_slice(&3u64.to_be_bytes()));
    let record = Some(entry(1, "c").slice(..28));
    bench.storage.write(&[Write::Record { key, record }]).expect("memory storage does not fail");
    let said = take_over(&mut bench);
    assert_eq!(asked(&said).1, mark(2, 3));
    assert!(bench.events.contains(&Event::Filling));
}

#[test]
fn lag_ignores_entries_that_were_rolled_back() {
    let mut bench = replica(|_| {});
    take_over(&mut bench);
    let said = bench.wait(Duration::from_secs(100));
    let payload = |call, records| {
        Payload::Fetched(Fetched { call, through: 2, records, corrupt: Vec::new(), next: None })
    };
    let call = fetch_call(&said);
    bench.give(message(3, 3, 2, payload(call.expect("it asks for the key"), vec![("c".into(), None)])));
    bench.ask(Request::Promote(Promotion::Forced));
    bench.give(own_epoch(message(1, 1, 3, pull(1, mark(1, 2), Some(mark(1, 2)), 0))));
    let status = bench.node.status();
    let (_, lag) = status.replicas[0];
    assert_eq!((status.leads, lag.entries, lag.time), (true, 1, Duration::ZERO));
}

/// A restarted leader hears from a node with a new disk, and then gets a delayed message from its old disk.
#[test]
fn a_late_message_from_a_lost_disk_does_not_lock_out_its_replacement() {
    let config = Config::new(1, 1..=3).founded_by(1);
    let mut bench = Bench::start(MemoryStorage::new(StoreId::new(1)), config);
    let is_answered = |said: Vec<(u64, Payload)>| {
        said.iter().any(|(_, payload)| matches!(payload, Payload::Entries(Entries { .. })))
    };
    assert!(is_answered(bench.give(message(2, 20, 1, pull(1, Mark::ZERO, None, 0)))));
    bench.give(message(2, 2, 1, pull(9, mark(1, 1), Some(mark(1, 1)), 0)));
    assert!(is_answered(bench.give(message(2, 20, 1, pull(2, Mark::ZERO, None, 1)))));
}

/// Writes need two of three followers. The lost disk may have confirmed a later leader, which needs only one
/// more.
#[test]
fn a_new_disk_counts_once_all_others_have_confirmed_the_leader() {
    let config = Config::new(1, 1..=4).founded_by(1).acknowledge(Acknowledge::SemiSynchronous(2));
    let mut bench = Bench::start(MemoryStorage::new(StoreId::new(1)), config);
    let age = |said: Vec<(u64, Payload)>| {
        said.into_iter().rev().find_map(|answer| match answer {
            (2, Payload::Entries(Entries { age, .. })) => Some(age),
            _ => None,
        })
    };
    let first = mark(1, 1);
    let confirm = |bench: &mut Bench, node: u64| {
        bench.give(message(node, node.into(), 1, pull(1, Mark::ZERO, Some(Mark::ZERO), 0)));
        bench.give(message(node, node.into(), 1, pull(2, first, Some(first), 1)));
    };
    confirm(&mut bench, 3);
    assert_eq!(age(bench.give(message(2, 2, 1, pull(1, Mark::ZERO, None, 0)))), Some(u64::MAX));
    confirm(&mut bench, 4);
    bench.give(message(2, 2, 1, pull(2, first, None, 1)));
    // The confirmations have the pull's clock reading, but came before it.
    assert_eq!(age(bench.wait(Duration::from_millis(100))), Some(1));
}

/// A candidate rolls back its own tail and adopts a peer's. Another peer still holds the old tail.
#[test]
fn a_peer_with_rolled_back_entries_does_not_acknowledge_their_replacements() {
    let mut bench = replica_with(&["a", "b", "c", "d", "e", "f"], |config| {
        config.members = (1..=5).map(NodeId::new).collect();
        config.acknowledge = Acknowledge::SemiSynchronous(2);
    });
    let said = bench.ask(Request::Promote(Promotion::Lossless));
    let call = said.iter().find_map(|(_, payload)| match payload {
        Payload::Probe { call } => Some(*call),
        _ => None,
    });
    for node in [3, 4] {
        let (call, last) = (call.expect("the candidate sends a pre-vote"), mark(1, 1));
        let payload =
            Payload::Position { call, position: Position { last, witness: Some(last), is_led: true } };
        bench.give(message(node, node.into(), 1, payload));
    }
    let of = |from: u64, payload| own_epoch(message(from, from.into(), 2, payload));
    // Node 4 has followed a later leader, which had only one entry of the first epoch.
    let later = Epoch { number: 1, store: StoreId::new(9) };
    let end = Mark { epoch: later, index: 2 };
    bench.give(of(3, pull(1, mark(1, 6), Some(mark(1, 6)), 0)));
    let said = bench.give(of(4, pull(1, end, Some(end), 0)));
    let runs = vec![Run { epoch: epoch(1), first: 1 }, Run { epoch: later, first: 2 }];
    let base = Base { mark: end, offset: 66, runs };
    let said = bench.give(of(4, Payload::NoMatch { call: asked(&said).0, first: 0, base }));
    let fetch = said.iter().find_map(|(_, payload)| match payload {
        Payload::Fetch { call, .. } => Some(*call),
        _ => None,
    });
    let records = ["b", "c", "d", "e", "f"].map(|key| (key.into(), None)).into();
    let fetched = Payload::Fetched(Fetched {
        call: fetch.expect("it asks for records"),
        through: 2,
        records,
        corrupt: Vec::new(),
        next: None,
    });
    bench.give(of(4, fetched));
    let (call, after, _) = asked(&said);
    let mut entry = BytesMut::from(entry(1, "b"));
    entry[8] = 9;
    let entries = vec![entry.freeze()];
    bench.give(of(
        4,
        Payload::Entries(Entries { call, after, entries, last: 2, offset: 66, age: 0, confirmed_call: None }),
    ));
    assert!(matches!(bench.replies[..], [Ok(Reply::Leads(_))]), "{:?}", bench.node.status());
    let acknowledge = Some(Acknowledge::SemiSynchronous(1));
    bench.ask(Request::Write { changes: vec![Change::put("g", "")], acknowledge });
    let status = bench.node.status();
    assert_eq!((status.last.index, status.exposed, bench.replies.len()), (4, 4, 1));
}

#[test]
fn a_corrupt_entry_compacts_the_log_up_to_it() {
    let mut config = Config::new(1, 1..=3).founded_by(1).acknowledge(Acknowledge::Asynchronous);
    config.tail_bytes_max = 0;
    let mut bench = Bench::start(MemoryStorage::new(StoreId::new(1)), config);
    for key in ["a", "b", "c"] {
        bench.ask(Request::Write { changes: vec![Change::put(key, "")], acknowledge: None });
    }
    let key = Key::new(KeyspaceId::new(1), Bytes::copy_from_slice(&3u64.to_be_bytes()));
    let record = Some(entry(1, "b").slice(..28));
    bench.storage.write(&[Write::Record { key, record }]).expect("memory storage does not fail");
    let said = bench.give(message(2, 2, 1, pull(1, Mark::ZERO, Some(Mark::ZERO), 0)));
    let entries = said.iter().find_map(|(_, payload)| match payload {
        Payload::Entries(Entries { entries, .. }) => Some(entries.len()),
        _ => None,
    });
    assert_eq!(entries, Some(2));
    let said = bench.give(message(2, 2, 1, pull(2, mark(1, 2), Some(mark(1, 2)), 1)));
    assert!(said.iter().any(|(_, payload)| matches!(payload, Payload::NoMatch { first: 3, .. })), "{said:?}");
    assert!(bench.events.contains(&Event::Damaged { index: 3 }));
}

#[test]
fn an_outdated_peer_is_refused_until_it_restarts() {
    let config = Config::new(1, 1..=3).founded_by(1);
    let mut bench = Bench::start(MemoryStorage::new(StoreId::new(1)), config);
    let is_answered =
        |said: Vec<(u64, Payload)>| said.iter().any(|(_, sent)| matches!(sent, Payload::Entries(_)));
    bench.give(message(2, 2, 1, Payload::OutdatedHello(HandshakeId::of(BootId::new(0)))));
    assert!(!is_answered(bench.give(message(2, 2, 1, pull(1, Mark::ZERO, None, 0)))));
    let refusal = bench.events.last();
    assert!(
        matches!(refusal, Some(Event::Refused { reason, .. }) if reason.contains("to 0.1.5")),
        "{refusal:?}"
    );

    let mut restarted = message(2, 2, 1, pull(1, Mark::ZERO, None, 0));
    if let Input::Message { message, .. } = &mut restarted {
        message.boot = BootId::new(9);
    }
    assert!(is_answered(bench.give(restarted)));
}

proptest! {
    #[test]
    fn a_hello_for_another_incarnation_is_ignored(bit in 0..63_u32) {
        let mut bench = replica(|_| {});
        let settings = Settings::of(&Config::new(1, 1..=3).acknowledge(Acknowledge::Asynchronous));
        let hello = Hello { last: mark(1, 3), acknowledged: Mark::ZERO, leader: None, settings };
        let other = HandshakeId::of(BootId::new(1 << bit));
        bench.events.clear();
        bench.give(message(1, 1, 1, Payload::OutdatedHello(other)));
        bench.give(message(1, 1, 1, Payload::Hello(other, hello.clone())));
        prop_assert_eq!(&bench.events, &[]);
        bench.give(message(1, 1, 1, Payload::Hello(HandshakeId::of(BootId::new(0)), hello)));
        prop_assert_eq!(bench.events, [Event::Mismatch { node: NodeId::new(1), field: "acknowledge" }]);
    }

    #[test]
    fn a_follower_rejects_malformed_entries(entry in prop::collection::vec(any::<u8>(), 0..80)) {
        let mut bench = Bench::start(MemoryStorage::new(StoreId::new(7)), Config::new(2, [1, 2]));
        let (call, after, _) = asked(&bench.give(message(1, 1, 1, Payload::Claim { by: NodeId::new(1) })));
        let entries = vec![Bytes::from(entry)];
        let batch = Entries { call, after, entries, last: 1, offset: 80, age: 0, confirmed_call: None };
        bench.give(message(1, 1, 1, Payload::Entries(batch)));
        let is_refused = bench.events.iter().any(|event| matches!(event, Event::Refused { .. }));
        prop_assert!(is_refused);
    }
}
