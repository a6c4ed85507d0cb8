//! Clocks that are wrong for a while.

use std::time::Duration;

use quorate_core::{BootId, NodeId, StoreId, Time};
use quorate_quorum::config::{AntiEntropy, AskFirst, Hedge, Repair, Start};
use quorate_quorum::keyspace::Context;
use quorate_quorum::protocol::{Action, Input, Node};
use quorate_quorum::session::Token;
use quorate_quorum::view::Member;
use quorate_quorum::{Config, Level, View};
use quorate_storage::Recovered;

use super::{owners_of, put, read, values};
use crate::cluster::{LATEST, SansIoCluster, bytes, key, plain};

fn skew(cluster: &mut SansIoCluster, node: u64, skew: Duration) {
    cluster.skew.insert(NodeId::new(node), skew);
    cluster.tell_wall(NodeId::new(node));
}

#[test]
fn timestamps_from_a_wrong_clock_hide_nothing_after_its_correction() {
    for seed in SansIoCluster::seeds(20) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let (k, other) = (key(LATEST, "k"), key(LATEST, "other"));
        cluster.call(2, &k, put("old", Level::QUORUM)).expect("up");
        skew(&mut cluster, 1, Duration::from_secs(3600));
        let refused = cluster.call(1, &k, put("from the future", Level::QUORUM));
        assert!(refused.is_err(), "{refused:?}");
        skew(&mut cluster, 1, Duration::ZERO);
        if seed % 2 == 0 {
            cluster.run_for(Duration::from_millis(100));
            cluster.crash(1);
            cluster.start(1, Start::Found);
        }
        cluster.call(2, &k, put("new", Level::QUORUM)).expect("two clocks have always been right");
        for node in 1..=3 {
            let (found, _) = values(cluster.call(node, &k, read(Level::QUORUM)));
            assert_eq!(found, [bytes("new")], "node {node}");
        }
        cluster.call(1, &other, put("value", Level::QUORUM)).expect("its clock is right again");
        cluster.run_for(Duration::from_secs(60));
        assert_eq!(cluster.record(1, &k), cluster.record(2, &k), "it takes what the others have");
    }
}

/// The restart forgets the refusal, and the node's reserved timestamps are an hour ahead.
#[test]
fn a_node_whose_clock_was_wrong_when_it_stopped_soon_writes_again() {
    for seed in SansIoCluster::seeds(20) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let (k, other) = (key(LATEST, "k"), key(LATEST, "other"));
        skew(&mut cluster, 1, Duration::from_secs(3600));
        cluster.call(1, &k, put("from the future", Level::QUORUM)).expect_err("it is refused");
        cluster.run_for(Duration::from_millis(100));
        cluster.crash(1);
        cluster.skew.clear();
        cluster.start(1, Start::Found);
        let _ = cluster.call(1, &other, put("first", Level::QUORUM));
        cluster.call(1, &other, put("second", Level::QUORUM)).expect("its clock is right again");
        for node in 1..=3 {
            let (found, _) = values(cluster.call(node, &other, read(Level::QUORUM)));
            assert_eq!(found, [bytes("second")], "node {node}");
        }
    }
}

#[test]
fn an_old_value_does_not_replace_a_corrupt_one_on_a_clock_that_was_set_back() {
    let (mut cluster, k) = (SansIoCluster::new(3, 1, plain), key(LATEST, "k"));
    (1..=3).for_each(|node| skew(&mut cluster, node, Duration::from_secs(3600)));
    cluster.call(1, &k, put("old", Level::ALL)).expect("up");
    cluster.sync_all();
    cluster.crash(1);
    cluster.call(2, &k, put("new", Level::QUORUM)).expect("two are up");
    cluster.crash(3);
    cluster.now += Duration::from_secs(60);
    cluster.damage(2, &k);
    skew(&mut cluster, 2, Duration::from_secs(3600 - 45));
    cluster.start(1, Start::Found);
    cluster.run_for(Duration::from_secs(1));
    let record = cluster.record(1, &k).expect("it was stored");
    let record = record.slice(..record.len() - 9);
    let id = quorate_quorum::protocol::HintId(1);
    cluster.input(NodeId::new(1), Input::Replay { id, owner: NodeId::new(2), key: k.clone(), record });
    cluster.run_for(Duration::from_secs(1));
    assert!(cluster.call(1, &k, read(Level::QUORUM)).is_err());
}

#[test]
fn a_write_beside_a_corrupt_record_is_not_lost_when_all_clocks_were_set_back() {
    for (restarts, is_upgraded) in [(false, false), (true, false), (false, true), (true, true)] {
        let (mut cluster, k) = (SansIoCluster::new(3, 1, plain), key(LATEST, "k"));
        (1..=3).for_each(|node| skew(&mut cluster, node, Duration::from_secs(3600)));
        cluster.crash(1);
        cluster.call(2, &k, put("first", Level::QUORUM)).expect("two are up");
        cluster.sync_all();
        if is_upgraded {
            // The previous release stores no bound of the timestamps.
            cluster.crash(2);
            let states = &mut cluster.hosts.get_mut(&NodeId::new(2)).unwrap().durable.states;
            states.remove(&quorate_storage::StateName(23)).unwrap();
            cluster.start(2, Start::Found);
            cluster.run_for(Duration::from_secs(2));
            cluster.sync_all();
        }
        cluster.crash(3);
        cluster.run_for(Duration::from_secs(2));
        (1..=3).for_each(|node| skew(&mut cluster, node, Duration::from_secs(3600 - 40)));
        if restarts {
            cluster.crash(2);
            cluster.start(2, Start::Found);
        }
        cluster.start(1, Start::Found);
        cluster.run_for(Duration::from_secs(2));
        cluster.damage(2, &k);
        cluster.call(1, &k, put("second", Level::QUORUM)).expect_err("node 3 may have a later timestamp");

        cluster.run_for(Duration::from_secs(45));
        cluster.call(1, &k, put("third", Level::QUORUM)).expect("the clocks have caught up");
        cluster.start(3, Start::Found);
        cluster.run_for(Duration::from_secs(2));
        assert_eq!(values(cluster.call(3, &k, read(Level::ALL))).0, [bytes("third")]);
    }
}

#[test]
fn a_lost_quorum_is_not_blamed_on_the_clock() {
    let (mut cluster, k) = (SansIoCluster::new(5, 1, plain), key(LATEST, "k"));
    let owners = owners_of(&cluster, &k);
    (1..=5).for_each(|node| cluster.crash(node));
    cluster.start(owners[0], Start::Found);
    cluster.start(owners[1], Start::Found);
    cluster.run_for(Duration::from_secs(3));
    cluster.crash(owners[1]);
    cluster.run_for(Duration::from_secs(60));
    let error = cluster.call(owners[0], &k, put("x", Level::QUORUM)).unwrap_err().to_string();
    assert!(!error.contains("clock"), "{error}");
}

type Change = fn(&mut Config);

/// Unusable durations are rejected at construction instead of overflowing later.
#[test]
fn no_configured_duration_panics_a_node() {
    let refused: [(&str, Change); 2] = [
        ("drift_max", |config| config.drift_max = Duration::MAX),
        ("anti_entropy.every", |config| {
            config.anti_entropy = Some(AntiEntropy { every: Duration::MAX, ..AntiEntropy::default() });
        }),
    ];
    for (field, change) in refused {
        let id = NodeId::new(1);
        let mut config = Config::new(id, View::new(3, [Member::new(id)]));
        change(&mut config);
        let recovered = Recovered { store: StoreId::new(1), ..Recovered::default() };
        let error = Node::new(config, recovered, BootId::new(1), 1, Time::ZERO).expect_err("it overflows");
        assert_eq!(error.field(), field);
    }
    let taken: [Change; 5] = [
        |config| config.drift_max = Duration::from_secs(3600),
        |config| {
            let every = Duration::from_secs(365 * 24 * 3600);
            config.anti_entropy = Some(AntiEntropy { every, ..AntiEntropy::default() });
        },
        |config| config.tombstones_after = Duration::MAX,
        |config| config.resend_after = Duration::MAX,
        |config| config.ask = AskFirst::Enough { hedge: Hedge::After(Duration::MAX) },
    ];
    for change in taken {
        let mut cluster = SansIoCluster::new(3, 1, |config| {
            plain(config);
            config.repair = Repair::Blocking;
        });
        cluster.run_for(Duration::from_secs(1));
        let id = NodeId::new(2);
        let mut config = Config::new(id, cluster.view.clone());
        plain(&mut config);
        change(&mut config);
        cluster.crash(2);
        cluster.start_with(config);
        let key = key(LATEST, "k");
        for value in [Some(bytes("v")), None] {
            let put = Action::Put { level: Level::ALL, value, context: Context::default() };
            cluster.call(2, &key, put).expect("all are up");
        }
        assert!(values(cluster.call(2, &key, read(Level::ALL))).0.is_empty());
        cluster.run_for(Duration::from_secs(60));
    }
}

/// The first write is on all replicas or on a quorum, and has the later timestamp.
#[test]
fn a_write_by_a_clock_that_is_behind_is_not_lost_to_an_earlier_one() {
    for seed in SansIoCluster::seeds(20) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(5, seed, plain);
        (1..=4).for_each(|node| skew(&mut cluster, node, Duration::from_millis(300)));
        // A coordinator that is a replica would have seen the first write.
        let keys: Vec<_> = (0..100).map(|at| key(LATEST, &format!("k{at}"))).collect();
        let others = keys.into_iter().filter(|key| !owners_of(&cluster, key).contains(&5));
        let others: Vec<_> = others.take(2).collect();
        for (k, level) in others.into_iter().zip([Level::ALL, Level::QUORUM]) {
            cluster.call(4, &k, put("first", level)).expect("up");
            cluster.run_for(Duration::from_millis(20));
            cluster.call(5, &k, put("second", level)).expect("up");
            for node in 1..=5 {
                let (found, _) = values(cluster.call(node, &k, read(Level::QUORUM)));
                assert_eq!(found, [bytes("second")], "{level:?}, node {node}");
            }
        }
    }
}

/// A reader may have overwritten the write since, so it must not be repeated.
#[test]
fn a_delayed_write_of_a_session_loses_to_its_successor() {
    for seed in SansIoCluster::seeds(20) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let k = key(LATEST, "k");
        let first = cluster.submit(1, &k, put("first", Level::ALL), Some(Token::new()));
        cluster.round_trip(1);
        cluster.cut = vec![(1, 3)];
        cluster.run_for(Duration::from_millis(20));
        let (found, _) = values(cluster.call(2, &k, read(Level::QUORUM)));
        assert_eq!(found, [bytes("first")]);
        cluster.call(2, &k, put("second", Level::ALL)).expect("node 2 reaches all");
        cluster.cut.clear();
        cluster.wait(first).expect("all are reached");
        let (found, _) = values(cluster.call(3, &k, read(Level::ALL)));
        assert_eq!(found, [bytes("second")]);
    }
}

#[test]
fn a_write_takes_one_round_trip_unless_it_meets_a_later_timestamp() {
    let mut cluster = SansIoCluster::new(5, 1, plain);
    let mut keys = (0..100).map(|at| key(LATEST, &format!("k{at}")));
    // A coordinator that is a replica would have seen the later timestamp.
    let k = keys.find(|key| !owners_of(&cluster, key).contains(&5)).unwrap();
    let round_trips = |cluster: &mut SansIoCluster| {
        let id = cluster.submit(5, &k, put("value", Level::QUORUM), None);
        let count = (1..=3).find(|_| {
            cluster.round_trip(5);
            cluster.replies.contains_key(&id)
        });
        assert!(cluster.wait(id).is_ok());
        count
    };
    cluster.call(5, &k, put("first", Level::ALL)).unwrap();
    assert_eq!(round_trips(&mut cluster), Some(1));
    skew(&mut cluster, 4, Duration::from_millis(50));
    cluster.call(4, &k, put("ahead", Level::ALL)).unwrap();
    assert_eq!(round_trips(&mut cluster), Some(2));
    assert_eq!(values(cluster.call(1, &k, read(Level::QUORUM))).0, [bytes("value")]);
}

#[test]
fn a_quorum_read_does_not_go_back_behind_a_write_that_one_replica_has_shown() {
    let (mut cluster, k) = (SansIoCluster::new(3, 1, plain), key(LATEST, "k"));
    cluster.call(1, &k, put("old", Level::ALL)).unwrap();
    cluster.cut = vec![(1, 2), (1, 3)];
    cluster.call(1, &k, put("new", Level::QUORUM)).unwrap_err();
    cluster.mail.clear();
    cluster.cut = vec![(1, 3)];
    assert_eq!(values(cluster.call(1, &k, read(Level::QUORUM))).0, [bytes("new")]);
    cluster.cut = vec![(1, 2), (1, 3)];
    assert_eq!(values(cluster.call(3, &k, read(Level::QUORUM))).0, [bytes("new")]);
}

/// Nodes 1 and 2 hold a value with a fast timestamp. Node 2 is then cut off, and node 1 loses its disk.
fn with_a_replaced_holder(seed: u64) -> SansIoCluster {
    let mut cluster = SansIoCluster::new(3, seed, plain);
    (1..=3).for_each(|node| skew(&mut cluster, node, Duration::from_millis(450)));
    cluster.crash(3);
    cluster.call(1, &key(LATEST, "k"), put("earlier", Level::QUORUM)).expect("two are up");
    cluster.wipe(1);
    (1..=3).for_each(|node| skew(&mut cluster, node, Duration::ZERO));
    cluster.cut = vec![(1, 2), (2, 3)];
    cluster.start(3, Start::Join);
    cluster.start(1, Start::Join);
    cluster
}

#[test]
fn a_replica_on_a_new_disk_completes_no_quorum_that_may_miss_an_earlier_write() {
    for seed in SansIoCluster::seeds(10) {
        for session in [None, Some(Token::new())] {
            let mut cluster = with_a_replaced_holder(seed);
            let id = cluster.submit(3, &key(LATEST, "k"), put("later", Level::QUORUM), session);
            let error = cluster.wait(id).expect_err("only node 2 knows the earlier timestamp");
            assert!(error.to_string().contains("1 of 2"), "seed {seed}: {error}");
        }
    }
}

#[test]
fn a_replica_on_a_new_disk_counts_once_all_replicas_answer() {
    for seed in SansIoCluster::seeds(10) {
        for level in [Level::QUORUM, Level::ALL] {
            let (mut cluster, k) = (with_a_replaced_holder(seed), key(LATEST, "k"));
            // Node 1 still cannot catch up.
            cluster.cut = vec![(1, 2)];
            cluster.call(3, &k, put("later", level)).expect("node 3 reaches all");
            let (found, _) = values(cluster.call(3, &k, read(Level::QUORUM)));
            assert_eq!(found, [bytes("later")], "seed {seed}, {level:?}");
        }
    }
}
