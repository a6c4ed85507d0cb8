//! Implausible numbers in a peer's messages, from corruption or forgery.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{BootId, NodeId, StoreId};
use quorate_quorum::keyspace::Manner;
use quorate_quorum::protocol::{Action, Ask, Body, CallId, Change, Input, Message, Ordinal, Roster};
use quorate_quorum::{Level, View};

use super::{put, read, values};
use crate::cluster::{CONSENSUS, LATEST, REGISTER, SansIoCluster, Steps, bytes, key, plain};

/// Sends a message from node 3 to node 1.
fn say(cluster: &mut SansIoCluster, body: Body) {
    let last = cluster.hosts[&NodeId::new(3)].sent.back().expect("it has said something").clone();
    let message = Message { body, ..last };
    cluster.input(NodeId::new(1), Input::Message { from: NodeId::new(3), message });
}

fn prepare(counter: u64) -> Body {
    let ask = Ask::Prepare { ballot: Ordinal { counter, store: StoreId::new(7) } };
    let call = CallId { boot: BootId::new(9), operation: 1, attempt: 1 };
    Body::Request { call, key: key(CONSENSUS, "bad"), manner: Manner::Consensus, ask }
}

#[test]
fn a_huge_ballot_does_not_exhaust_the_counters() {
    for seed in SansIoCluster::seeds(10) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        cluster.call(1, &key(LATEST, "k"), put("v", Level::ALL)).expect("up");
        // The highest plausible counter is the Unix time in nanoseconds.
        let newest = 1_700_000_000_000_000_000;
        for counter in [1 << 56, newest, newest + (1 << 40), 1 << 61, 1 << 62, u64::MAX] {
            say(&mut cluster, prepare(counter));
            cluster.run_for(Duration::from_millis(100));
            for node in 1..=3 {
                for name in ["a", "b", "bad"] {
                    let set = Action::Change(Change::Set(Some(bytes("v"))));
                    cluster.call(node, &key(CONSENSUS, name), set).expect("ballots go on");
                    let write = Action::WriteRegister { value: Some(bytes("v")) };
                    cluster.call(node, &key(REGISTER, name), write).expect("tags go on");
                }
            }
        }
    }
}

#[test]
fn a_view_of_an_impossible_epoch_is_refused() {
    let mut cluster = SansIoCluster::new(3, 5, plain);
    cluster.call(1, &key(LATEST, "k"), put("v", Level::ALL)).expect("up");
    for epoch in [1 << 30, View::EPOCH_MAX, u64::MAX] {
        let view = View { epoch, ..cluster.view.clone() };
        say(&mut cluster, Body::View(view));
    }
    let next = cluster.view.complete();
    cluster.input(NodeId::new(1), Input::View(next));
    cluster.run_for(Duration::from_secs(1));
    let node = cluster.hosts[&NodeId::new(1)].node.as_ref().expect("it is up");
    assert_eq!(node.view().epoch, 2);
}

#[test]
fn a_wrong_store_id_causes_no_message_storm() {
    for generation in [1, 60_000, 1 << 20, 1 << 31, u32::MAX] {
        println!("generation {generation}");
        let mut cluster = SansIoCluster::new(3, 5, plain);
        let k = key(LATEST, "k");
        cluster.call(1, &k, put("v", Level::ALL)).expect("up");
        let stores = BTreeMap::from([(NodeId::new(2), (generation, StoreId::new(u128::MAX)))]);
        say(&mut cluster, Body::Roster(Roster { stores }));
        cluster.run_for(Duration::from_secs(10));
        let sent = cluster.sent;
        cluster.run_for(Duration::from_secs(10));
        assert!(cluster.sent - sent < 100, "{} messages, and nothing was asked", cluster.sent - sent);
        assert_eq!(values(cluster.call(2, &k, read(Level::ALL))).0, [bytes("v")]);
    }
}
