//! Hinted handoff for replicas that were down.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_quorum::Level;
use quorate_quorum::config::{HandOff, Start};
use quorate_quorum::error::Error;
use quorate_quorum::hints::Delivery;
use quorate_quorum::keyspace::Context;
use quorate_quorum::level::Sloppy;
use quorate_quorum::protocol::{Action, Done, Input};

use super::{owners_of, put, read, values};
use crate::cluster::{CAUSAL, LATEST, REGISTER, SansIoCluster, bytes, key, plain};

#[test]
fn a_hint_never_counts_to_a_strict_level() {
    let mut cluster = SansIoCluster::new(5, 6, |config| {
        plain(config);
        config.hand_off = HandOff::After(Duration::from_millis(200));
    });
    let key = key(LATEST, "k");
    let owners = owners_of(&cluster, &key);
    cluster.crash(owners[1]);
    cluster.crash(owners[2]);
    let error = cluster.call(owners[0], &key, put("v", Level::QUORUM)).expect_err("one owner of three is up");
    assert_eq!(error, Error::Indeterminate { acked: 1, needed: 2 });
    let sloppy = Action::PutSloppy {
        sloppy: Sloppy { nodes: 3 },
        value: Some(bytes("w")),
        context: Context::default(),
    };
    let done = cluster.call(owners[0], &key, sloppy).expect("others stand in").done;
    assert!(matches!(done, Done::WrittenSloppy { owners: 1, hinted: 2, .. }), "{done:?}");
    // Wait until the resent messages have been lost too.
    cluster.run_for(Duration::from_secs(1));
    // A quorum read of the replicas does not see the write before its hint is delivered.
    cluster.start(owners[1], Start::Found);
    cluster.start(owners[2], Start::Found);
    cluster.crash(owners[0]);
    let (found, _) = values(cluster.call(owners[1], &key, read(Level::QUORUM)));
    assert!(found.is_empty(), "a sloppy write is not seen at a strict level: {found:?}");
    cluster.replay_hints();
    cluster.run_for(Duration::from_millis(100));
    let (found, _) = values(cluster.call(owners[1], &key, read(Level::QUORUM)));
    assert_eq!(found, [bytes("w")]);
}

/// Each replica contributes one node: itself on its own host, or a fallback node.
#[test]
fn a_sloppy_write_that_too_few_nodes_can_take_is_refused_at_once() {
    let mut cluster = SansIoCluster::new(5, 6, plain);
    let put = |cluster: &mut SansIoCluster, keyspace, nodes, suspects: &[u64]| {
        for node in 2..=5 {
            let suspected = suspects.contains(&node);
            cluster.input(NodeId::new(1), Input::Suspicion { node: NodeId::new(node), suspected });
        }
        let (value, context) = (Some(bytes("v")), Context::default());
        let sent = cluster.sent;
        let action = Action::PutSloppy { sloppy: Sloppy { nodes }, value, context };
        let outcome = cluster.call(1, &key(keyspace, "k"), action).map(drop);
        assert_eq!(outcome.is_ok(), cluster.sent > sent);
        outcome
    };
    for keyspace in [LATEST, CAUSAL] {
        assert_eq!(put(&mut cluster, keyspace, 3, &[]), Ok(()));
        let too_many = put(&mut cluster, keyspace, 4, &[]);
        assert_eq!(too_many, Err(Error::Unavailable { alive: 3, needed: 4 }));
        let too_few = put(&mut cluster, keyspace, 2, &[2, 3, 4, 5]);
        assert!(matches!(too_few, Err(Error::Unavailable { .. })), "{too_few:?}");
    }
    assert_eq!(put(&mut cluster, LATEST, 3, &[2, 3]), Ok(()), "three are left");
    let too_few = put(&mut cluster, LATEST, 3, &[2, 3, 4]);
    assert_eq!(too_few, Err(Error::Unavailable { alive: 2, needed: 3 }));
}

#[test]
fn an_owner_that_was_down_gets_a_hint() {
    let mut cluster = SansIoCluster::new(3, 6, |config| {
        plain(config);
        config.hand_off = HandOff::After(Duration::from_millis(200));
    });
    for keyspace in [CAUSAL, LATEST, REGISTER] {
        let key = key(keyspace, "k");
        cluster.crash(3);
        let action = match keyspace {
            REGISTER => Action::WriteRegister { value: Some(bytes("v")) },
            _ => put("v", Level::QUORUM),
        };
        cluster.call(1, &key, action).expect("two are up");
        cluster.run_for(Duration::from_secs(1));
        assert_eq!(cluster.hints.len(), 1);
        cluster.start(3, Start::Found);
        cluster.replay_hints();
        cluster.run_for(Duration::from_secs(1));
        assert!(cluster.record(3, &key).is_some());
    }
}

#[test]
fn a_hint_for_a_removed_node_goes_to_the_current_replicas() {
    let mut cluster = SansIoCluster::new(3, 6, |config| {
        plain(config);
        config.hand_off = HandOff::After(Duration::from_millis(200));
    });
    let key = key(LATEST, "k");
    cluster.crash(3);
    cluster.call(1, &key, put("v", Level::QUORUM)).expect("two are up");
    cluster.run_for(Duration::from_secs(1));
    let (keeper, _, key, record) = cluster.hints.pop().expect("the owner that is down has missed it");
    let lost = quorate_storage::Key::new(LATEST, Bytes::from_static(b"other"));
    assert_ne!(lost, key);
    cluster.hints = vec![(keeper, NodeId::new(9), lost.clone(), record)];
    cluster.replay_hints();
    cluster.run_for(Duration::from_secs(1));
    assert!(cluster.record(2, &lost).is_some(), "it may be the only copy");
}

/// As in an upgrade, node by node, to a configuration with another keyspace.
#[test]
fn an_owner_that_does_not_know_a_keyspace_refuses_its_hints_and_takes_others() {
    let mut cluster = SansIoCluster::new(3, 6, |config| {
        plain(config);
        config.hand_off = HandOff::After(Duration::from_millis(200));
        if config.node == NodeId::new(3) {
            config.keyspaces.remove(&LATEST);
        }
    });
    for keyspace in [LATEST, CAUSAL] {
        cluster.call(1, &key(keyspace, "k"), put("v", Level::QUORUM)).expect("two take it");
        cluster.run_for(Duration::from_secs(1));
        if keyspace == LATEST {
            cluster.crash(3);
        }
    }
    let hints = cluster.hints.clone();
    assert_eq!(hints.len(), 2);
    cluster.replay_hints();
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.replayed, [Delivery::Unanswered; 2]);
    cluster.start(3, Start::Found);
    cluster.replayed.clear();
    cluster.hints = hints;
    cluster.replay_hints();
    cluster.run_for(Duration::from_secs(1));
    cluster.replayed.sort_unstable();
    assert_eq!(cluster.replayed, [Delivery::Done, Delivery::Refused]);
}
