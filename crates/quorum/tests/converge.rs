//! Convergence: anti-entropy, tombstones, shared read repair and the hint queue.

use std::time::Duration;

use crate::cluster::{CAUSAL, CONSENSUS, LATEST, MERGED, REGISTER, SansIoCluster, bytes, key, plain};
use bytes::Bytes;
use quorate_core::{BootId, NodeId, StoreId, Time};
use quorate_quorum::config::{AntiEntropy, HandOff, HintLimits, Repair, Start};
use quorate_quorum::hints::{Delivery, Due, HintQueue};
use quorate_quorum::keyspace::Context;
use quorate_quorum::protocol::{Action, Change, Done, Node};
use quorate_quorum::session::Token;
use quorate_quorum::status::Event;
use quorate_quorum::{Config, Level};
use quorate_storage::internal::checksum::Location;
use quorate_storage::{Key, KeyspaceId, Recovered, SimulatedStorage, Storage, Write};

const EVERY: Duration = Duration::from_millis(500);

fn comparing(config: &mut Config) {
    plain(config);
    config.anti_entropy = Some(AntiEntropy { every: EVERY, ..AntiEntropy::default() });
    (config.repair, config.hand_off) = (Repair::Off, HandOff::Never);
}

fn forgetting(config: &mut Config) {
    comparing(config);
    config.operation_max = Duration::from_secs(1);
    config.hints.life = Duration::from_secs(1);
    config.tombstones_after = Duration::from_secs(3);
}

fn write(keyspace: KeyspaceId, value: Option<&str>) -> Action {
    let value = value.map(bytes);
    match keyspace {
        REGISTER => Action::WriteRegister { value },
        CONSENSUS => Action::Change(Change::Set(value)),
        _ => Action::Put { level: Level::QUORUM, value, context: Context::default() },
    }
}

fn read(keyspace: KeyspaceId) -> Action {
    match keyspace {
        REGISTER => Action::ReadRegister,
        CONSENSUS => Action::Change(Change::Read),
        _ => Action::Read { level: Level::QUORUM },
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn anti_entropy_repairs_missed_writes_without_a_read() {
    for seed in SansIoCluster::seeds(10) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, comparing);
        cluster.crash(3);
        let all = [CAUSAL, LATEST, REGISTER, MERGED, CONSENSUS];
        for keyspace in all {
            for at in 0..40 {
                cluster
                    .call(1, &key(keyspace, &format!("k{at}")), write(keyspace, Some("v")))
                    .expect("two are up");
            }
        }
        cluster.run_for(Duration::from_secs(1));
        cluster.start(3, Start::Found);
        cluster.run_for(EVERY * 6);
        for keyspace in all {
            for at in 0..40 {
                let key = key(keyspace, &format!("k{at}"));
                assert!(cluster.record(3, &key).is_some(), "{key:?}");
            }
        }
        let differed =
            |event: &Event| matches!(event, Event::Compared { ours, theirs, .. } if ours + theirs > 0);
        assert!((1..=3).any(|node| cluster.has_event(node, differed)));
    }
}

#[test]
fn converged_replicas_exchange_few_messages() {
    let mut cluster = SansIoCluster::new(3, 1, comparing);
    for at in 0..500 {
        cluster.call(1, &key(LATEST, &at.to_string()), write(LATEST, Some("v"))).expect("up");
    }
    cluster.run_for(EVERY * 4);
    let (sent, sent_bytes) = (cluster.sent, cluster.sent_bytes);
    cluster.run_for(EVERY * 10);
    // Three pairs of nodes, each with a request and a response per round.
    assert!(cluster.sent - sent <= 66, "{}", cluster.sent - sent);
    assert!(cluster.sent_bytes - sent_bytes < 66 * 150);
}

#[test]
fn records_are_sent_at_a_bounded_rate() {
    let mut cluster = SansIoCluster::new(3, 1, |config| {
        comparing(config);
        config.anti_entropy =
            Some(AntiEntropy { every: EVERY, bytes_per_second: 20_000, ..AntiEntropy::default() });
    });
    cluster.crash(3);
    let value = "x".repeat(1000);
    for at in 0..100 {
        cluster.call(1, &key(LATEST, &at.to_string()), write(LATEST, Some(&value))).expect("two are up");
    }
    cluster.run_for(Duration::from_secs(1));
    cluster.start(3, Start::Found);
    let has = |cluster: &SansIoCluster| {
        (0..100).filter(|at| cluster.record(3, &key(LATEST, &at.to_string())).is_some()).count()
    };
    cluster.run_for(Duration::from_secs(2));
    // Two peers send to it, each at 20 KB/s.
    assert!((20..=90).contains(&has(&cluster)), "{}", has(&cluster));
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(has(&cluster), 100);
}

#[test]
fn a_tombstone_is_removed_only_when_all_owners_have_it() {
    for seed in SansIoCluster::seeds(10) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, forgetting);
        let all = [CAUSAL, LATEST, REGISTER, CONSENSUS];
        for keyspace in all {
            let key = key(keyspace, "k");
            cluster.call(1, &key, write(keyspace, Some("old"))).expect("up");
        }
        cluster.run_for(EVERY * 4);
        cluster.crash(3);
        for keyspace in all {
            let key = key(keyspace, "k");
            let context = match cluster.call(1, &key, read(keyspace)).expect("two are up").done {
                Done::Read { context, .. } => context,
                _ => Context::default(),
            };
            let delete = match keyspace {
                CAUSAL | LATEST => Action::Put { level: Level::QUORUM, value: None, context },
                _ => write(keyspace, None),
            };
            cluster.call(2, &key, delete).expect("two are up");
        }
        cluster.run_for(Duration::from_secs(10));
        for keyspace in all {
            assert!(cluster.record(1, &key(keyspace, "k")).is_some(), "node 3 has yet to hear of it");
        }
        cluster.start(3, Start::Found);
        cluster.run_for(Duration::from_secs(20));
        for keyspace in all {
            let key = key(keyspace, "k");
            for node in 1..=3 {
                assert_eq!(cluster.record(node, &key), None, "{key:?} at node {node}");
            }
            let done = cluster.call(3, &key, read(keyspace)).expect("up").done;
            assert_eq!(done.single(), Ok(None));
        }
    }
}

#[test]
fn many_tombstones_that_are_due_together_are_removed_together() {
    let mut cluster = SansIoCluster::new(3, 1, forgetting);
    let keys: Vec<Key> = (0..200).map(|at| key(LATEST, &at.to_string())).collect();
    for key in &keys {
        cluster.call(1, key, write(LATEST, None)).expect("up");
    }
    cluster.run_for(Duration::from_millis(4500));
    let left = keys.iter().filter(|key| cluster.record(1, key).is_some()).count();
    assert_eq!(left, 0, "the horizon is three seconds");
}

#[test]
fn the_age_of_a_tombstone_survives_a_restart() {
    let mut cluster = SansIoCluster::new(3, 1, forgetting);
    for keyspace in [CAUSAL, LATEST, REGISTER] {
        cluster.call(1, &key(keyspace, "k"), write(keyspace, None)).expect("up");
    }
    for _ in 0..2 {
        cluster.run_for(Duration::from_millis(1500));
        for node in 1..=3 {
            cluster.crash(node);
            cluster.start(node, Start::Found);
        }
    }
    cluster.run_for(Duration::from_millis(1800));
    for keyspace in [CAUSAL, LATEST, REGISTER] {
        assert_eq!(cluster.record(1, &key(keyspace, "k")), None, "{keyspace}");
    }
}

#[test]
fn a_damaged_record_is_taken_from_the_other_owners() {
    for seed in SansIoCluster::seeds(5) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, forgetting);
        for keyspace in [CAUSAL, LATEST, REGISTER] {
            let key = key(keyspace, "k");
            cluster.call(1, &key, write(keyspace, Some("v"))).expect("up");
            cluster.run_for(Duration::from_secs(1));
            cluster.damage(2, &key);
            cluster.call(2, &key, read(keyspace)).expect("a quorum can read it");
            cluster.run_for(Duration::from_secs(3));
            let version = |node| cluster.record(node, &key).map(quorate_quorum::protocol::record_version);
            assert_eq!(version(2), version(1), "{keyspace}");
        }
    }
}

/// A client may write with a context that it read before the key was deleted and purged.
#[test]
fn a_context_from_before_a_purge_replaces_nothing_new() {
    let mut cluster = SansIoCluster::new(3, 5, forgetting);
    let key = key(CAUSAL, "k");
    let mut session = Token::new();
    for text in ["a", "b", "c"] {
        cluster.call_in(1, &key, write(CAUSAL, Some(text)), &mut session).expect("up");
    }
    let Done::Read { context: old, .. } =
        cluster.call_in(1, &key, read(CAUSAL), &mut session).expect("up").done
    else {
        panic!("not a read")
    };
    let delete = Action::Put { level: Level::QUORUM, value: None, context: old.clone() };
    cluster.call_in(1, &key, delete, &mut session).expect("up");
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(cluster.record(1, &key), None);
    cluster.call(1, &key, write(CAUSAL, Some("new"))).expect("up");
    let late = Action::Put { level: Level::QUORUM, value: Some(bytes("late")), context: old };
    cluster.call(1, &key, late).expect("its context is no stranger's");
    let Done::Read { mut values, .. } =
        cluster.call_in(2, &key, read(CAUSAL), &mut session).expect("up").done
    else {
        panic!("not a read")
    };
    values.sort();
    assert_eq!(values, [bytes("late"), bytes("new")]);
}

#[test]
fn concurrent_reads_share_one_repair() {
    let mut cluster = SansIoCluster::new(3, 5, |config| {
        plain(config);
        config.repair = Repair::Blocking;
    });
    let key = key(LATEST, "k");
    cluster.crash(3);
    cluster.call(1, &key, write(LATEST, Some("new"))).expect("two are up");
    cluster.start(3, Start::Found);
    cluster.run_for(Duration::from_millis(50));
    cluster.mail.clear();
    let reads: Vec<u64> =
        (0..20).map(|_| cluster.submit(2, &key, Action::Read { level: Level::ALL }, None)).collect();
    let mut repairs = 0;
    let mut seen = 0;
    while !reads.iter().all(|read| cluster.replies.contains_key(read)) {
        cluster.step();
        // Inspect each message once, when it is new.
        let now = cluster.mail.iter().filter(|(_, _, bytes)| crate::cluster::is_write(bytes)).count();
        repairs += now.saturating_sub(seen);
        seen = now;
    }
    for read in reads {
        let done = cluster.replies[&read].clone().expect("all are up").done;
        assert_eq!(done.single(), Ok(Some(bytes("new"))));
    }
    assert!(repairs <= 3, "{repairs} writes for twenty reads");
}

#[test]
fn a_hint_that_outlives_deletions_is_refused() {
    let cluster = SansIoCluster::new(1, 1, plain);
    let mut config = Config::new(NodeId::new(1), cluster.view.clone());
    config.hand_off = HandOff::Never;
    config.tombstones_after = config.hints.life + config.operation_max;
    let start = |config: Config| Node::new(config, Recovered::default(), BootId::new(1), 1, Time::ZERO);
    assert_eq!(
        start(config.clone()).expect_err("a hint could bring back what was deleted").field(),
        "hints.life"
    );
    config.tombstones_after += Duration::from_secs(1);
    start(config).expect("now it is gone before");
}

fn hint(at: u64) -> (Key, Bytes) {
    (key(LATEST, &at.to_string()), Bytes::from(vec![7; 1000]))
}

/// A hint queue with its storage.
struct Hints {
    queue: HintQueue,
    storage: SimulatedStorage,
}

const HINTS: KeyspaceId = KeyspaceId::new(9);

impl Hints {
    fn new(limits: HintLimits) -> Self {
        Self::open(SimulatedStorage::new(StoreId::new(1)), limits)
    }

    fn open(mut storage: SimulatedStorage, limits: HintLimits) -> Self {
        Self { queue: HintQueue::open(&mut storage, HINTS, limits).expect("memory"), storage }
    }

    fn keep(&mut self, wall: Time, owner: NodeId, key: &Key, record: &Bytes) -> bool {
        self.queue.keep(&mut self.storage, wall, owner, key, record).expect("memory")
    }

    fn due(&mut self, now: Time, wall: Time) -> Vec<Due> {
        self.queue.due(&mut self.storage, now, wall).expect("memory")
    }

    fn sync(&mut self) {
        self.queue.sync(&mut self.storage).expect("memory");
    }
}

#[test]
fn the_hint_queue_enforces_its_size_and_age_limits() {
    let limits = HintLimits { bytes_max: 10_000, life: Duration::from_secs(60), bytes_per_second: 1 << 20 };
    let mut hints = Hints::new(limits);
    let (owner, other) = (NodeId::new(1), NodeId::new(2));
    let wall = Time::from_millis(1_000_000);
    let mut keep = |owner, at| {
        let (key, record) = hint(at);
        hints.keep(wall, owner, &key, &record)
    };
    let kept = (0..20).filter(|at| keep(owner, *at)).count();
    assert!((8..=9).contains(&kept), "{kept}");
    assert!(keep(other, 1), "each owner has a limit of its own");
    let late = wall + Duration::from_secs(61);
    assert!(hints.due(Time::ZERO, late).is_empty(), "too old");
    assert!(hints.queue.is_empty());
}

#[test]
fn the_hint_queue_probes_a_target_with_one_hint() {
    let limits = HintLimits { bytes_per_second: 100_000, ..HintLimits::default() };
    let mut hints = Hints::new(limits);
    let (owner, wall) = (NodeId::new(1), Time::from_millis(1_000_000));
    for at in 0..300 {
        let (key, record) = hint(at);
        assert!(hints.keep(wall, owner, &key, &record));
    }
    let mut now = Time::from_millis(1);
    let first = hints.due(now, wall);
    assert_eq!(first.len(), 1);
    hints.queue.replayed(now, first[0].id, Delivery::Unanswered);
    assert!(hints.due(now, wall).is_empty(), "it waits a while");
    let (start, mut delivered) = (now, 0);
    while !hints.queue.is_empty() {
        now += Duration::from_millis(100);
        for due in hints.due(now, wall) {
            delivered += 1;
            hints.queue.replayed(now, due.id, Delivery::Done);
        }
        assert!(now.since(start) < Duration::from_secs(10));
    }
    assert_eq!(delivered, 300);
    assert!(now.since(start) > Duration::from_secs(2), "300 KB at 100 KB a second");
}

#[test]
fn hints_that_fail_together_are_retried_within_a_second() {
    let mut hints = Hints::new(HintLimits::default());
    let (owner, wall, now) = (NodeId::new(1), Time::from_millis(1_000_000), Time::from_millis(1));
    for (key, record) in (0..20).map(hint) {
        assert!(hints.keep(wall, owner, &key, &record));
    }
    let first = hints.due(now, wall);
    hints.queue.replayed(now, first[0].id, Delivery::Done);
    let rest = hints.due(now, wall);
    assert_eq!(rest.len(), 19);
    rest.iter().for_each(|due| hints.queue.replayed(now, due.id, Delivery::Unanswered));
    assert_eq!(hints.due(now + Duration::from_secs(1), wall).len(), 1);
}

/// The other hints arrive within a minute, and refused hints are evicted first when the queue is full.
#[test]
fn a_refused_hint_blocks_no_others() {
    let limits = HintLimits { bytes_max: 20_000, ..HintLimits::default() };
    let mut hints = Hints::new(limits);
    let (owner, wall) = (NodeId::new(1), Time::from_millis(1_000_000));
    let keep = |hints: &mut Hints, at| {
        let (key, record) = hint(at);
        hints.keep(wall, owner, &key, &record)
    };
    let mut refused = 0;
    let mut hand_over = |hints: &mut Hints, now: Time| {
        for due in hints.due(now, wall) {
            let is_odd = due.key.bytes[0] % 2 == 1;
            refused += u64::from(is_odd);
            hints.queue.replayed(now, due.id, if is_odd { Delivery::Refused } else { Delivery::Done });
        }
    };
    let digits = |range: std::ops::Range<u64>| range.map(|at| 1 + at % 9);
    digits(0..18).for_each(|at| assert!(keep(&mut hints, at)));
    (1..600).for_each(|tick| hand_over(&mut hints, Time::from_millis(tick * 100)));
    assert_eq!(hints.queue.len(), 10, "1, 3, 5, 7 and 9, twice");
    digits(0..18).for_each(|at| assert!(keep(&mut hints, at)));
    (600..5_000).for_each(|tick| hand_over(&mut hints, Time::from_millis(tick * 100)));
    assert!((20..40).contains(&refused), "each is tried again, after a while: {refused}");
}

/// A hint may never be answered, for example because it is too large for the transport.
#[test]
fn a_hint_that_never_arrives_lets_others_pass() {
    let mut hints = Hints::new(HintLimits::default());
    let (owner, wall) = (NodeId::new(1), Time::from_millis(1_000_000));
    for at in 0..10 {
        let (key, record) = hint(at);
        assert!(hints.keep(wall, owner, &key, &record));
    }
    for tick in 0..100 {
        let now = Time::from_millis(tick * 100);
        for due in hints.due(now, wall) {
            let arrives = due.key.bytes[..] != *b"0";
            hints.queue.replayed(now, due.id, if arrives { Delivery::Done } else { Delivery::Unanswered });
        }
    }
    assert_eq!(hints.queue.len(), 1);
}

#[test]
fn a_corrupt_hint_does_not_affect_other_hints() {
    let (owner, wall) = (NodeId::new(1), Time::from_millis(1_000_000));
    let mut storage = SimulatedStorage::new(StoreId::new(1));
    let whole = |at: u64| {
        let (key, record) = hint(at);
        let mut bytes = vec![1];
        bytes.extend_from_slice(&wall.as_nanos().to_le_bytes());
        bytes.extend_from_slice(&key.keyspace.get().to_le_bytes());
        bytes.extend_from_slice(&(key.bytes.len() as u32).to_le_bytes());
        bytes.extend_from_slice(&key.bytes);
        bytes.extend_from_slice(&record);
        bytes
    };
    // The second hint cannot be decoded, and the third has a wrong checksum.
    for (index, bytes) in (0_u64..).zip([whole(0), b"?".to_vec(), whole(1), whole(2)]) {
        let key = Key::new(HINTS, [owner.get().to_be_bytes(), index.to_be_bytes()].concat());
        let record = if index == 2 { bytes.into() } else { Location::from(&key).protect(&bytes) };
        storage.write(&[Write::Record { key, record: Some(record) }]).expect("memory");
    }
    let mut hints = Hints::open(storage, HintLimits::default());
    let mut keys = Vec::new();
    for tick in 1..10 {
        let now = Time::from_millis(tick * 100);
        for due in hints.due(now, wall) {
            keys.push(due.key);
            hints.queue.replayed(now, due.id, Delivery::Done);
        }
    }
    assert_eq!(keys, [hint(0).0, hint(2).0]);
    assert!(hints.queue.is_empty());
}

/// Otherwise they could outlive tombstones.
#[test]
fn hints_stored_under_a_fast_clock_are_not_younger_than_later_ones() {
    let limits = HintLimits { life: Duration::from_secs(60), ..HintLimits::default() };
    let mut hints = Hints::new(limits);
    let wall = Time::from_millis(1_000_000);
    for (at, ahead) in [3600, 0, 30].into_iter().enumerate() {
        let (key, record) = hint(at as u64);
        let wall = wall + Duration::from_secs(ahead);
        assert!(hints.keep(wall, NodeId::new(1), &key, &record));
    }
    hints.due(Time::ZERO, wall + Duration::from_secs(61));
    assert_eq!(hints.queue.len(), 1);
}

/// A driver polls after each stored hint. If that scanned all hints, this test would take minutes.
#[test]
fn polling_skips_hints_that_are_not_due() {
    let mut hints = Hints::new(HintLimits { bytes_max: u64::MAX, ..HintLimits::default() });
    let (owner, wall, record) = (NodeId::new(1), Time::from_millis(1_000_000), Bytes::from_static(b"record"));
    let mut due = 0;
    for at in 0..200_000 {
        let key = key(LATEST, &at.to_string());
        assert!(hints.keep(wall, owner, &key, &record));
        due += hints.due(Time::from_millis(1), wall).len();
    }
    assert_eq!((due, hints.queue.len()), (1, 200_000));
}

#[test]
fn synced_hints_survive_a_crash() {
    let disk = SimulatedStorage::new(StoreId::new(1));
    let open = || Hints::open(disk.clone(), HintLimits::default());
    let (owner, wall) = (NodeId::new(1), Time::from_millis(1_000_000));
    for round in 0..3 {
        let mut hints = open();
        assert_eq!(hints.queue.len(), 10 * round);
        for at in 0..10 {
            let (key, record) = hint(at);
            assert!(hints.keep(wall, owner, &key, &record));
        }
        hints.sync();
        drop(hints);
        disk.crash(0);
    }
    let mut hints = open();
    let mut now = Time::ZERO;
    while !hints.queue.is_empty() {
        now += Duration::from_millis(100);
        for due in hints.due(now, wall) {
            assert_eq!(due.record.len(), 1000);
            hints.queue.replayed(now, due.id, Delivery::Done);
        }
    }
    let (key, record) = hint(1);
    assert!(hints.keep(wall, owner, &key, &record));
    hints.sync();
}
