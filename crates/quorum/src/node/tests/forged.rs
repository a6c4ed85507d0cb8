//! Messages that a test has made up or changed: implausible numbers, repeats, and those of another cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{BootId, NodeId, StoreId};

use super::cluster::{CONSENSUS, LATEST, REGISTER, SansIoCluster, bytes, key, plain};
use super::put;
use crate::types::config::Start;
use crate::types::io::{Event, Input};
use crate::types::keyspace::Manner;
use crate::types::level::Level;
use crate::types::message::{Answer, Ask, Body, CallId, Epoch, Message};
use crate::types::operation::{Action, Change};
use crate::types::roster::Roster;
use crate::types::version::Ordinal;
use crate::types::view::{Member, View};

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
        let read = cluster.call(2, &k, Action::Read { level: Level::ALL }).expect("up");
        assert_eq!(read.done.single(), Ok(Some(bytes("v"))));
    }
}

/// Anti-entropy delivers the accepted value without the ballot that was promised with it.
#[test]
fn a_repeated_accept_still_promises_the_next_ballot() {
    let mut cluster = SansIoCluster::new(3, 2, plain);
    cluster.run_for(Duration::from_secs(1));
    let key = key(CONSENSUS, "c");
    cluster.submit(1, &key, Action::Change(Change::Set(Some(bytes("a")))), None);
    let (one, three) = (NodeId::new(1), NodeId::new(3));
    let accept = loop {
        let found = cluster.mail.iter().find_map(|(_, to, bytes)| {
            let message = Message::decode(bytes.clone()).expect("what was sent");
            let is_accept = matches!(&message.body, Body::Request { ask: Ask::Accept { .. }, .. });
            (*to == three && is_accept).then_some(message)
        });
        match found {
            Some(found) => break found,
            None => assert!(cluster.step()),
        }
    };
    cluster.cut = vec![(2, 3)];
    cluster.mail.clear();
    let Body::Request { call, manner, ask: Ask::Accept { proposal, promise }, .. } = accept.body.clone()
    else {
        panic!("it was found by that")
    };
    let promise = promise.expect("a proposer wants the next ballot with it");
    let mut ask = |ask| {
        let body = Body::Request { call, key: key.clone(), manner, ask };
        cluster.input(three, Input::Message { from: one, message: Message { body, ..accept.clone() } });
        cluster.run_for(Duration::from_millis(20));
        let answers = cluster.hosts[&three].sent.clone();
        answers.into_iter().rev().find_map(|message| match message.body {
            Body::Reply { answer, .. } => Some(answer),
            _ => None,
        })
    };
    assert_eq!(ask(Ask::Accept { proposal: proposal.clone(), promise: None }), Some(Answer::Done));
    assert_eq!(ask(Ask::Accept { proposal, promise: Some(promise) }), Some(Answer::Done));
    let between = Ordinal { counter: promise.counter - 1, store: StoreId::new(u128::MAX) };
    assert_eq!(ask(Ask::Prepare { ballot: between }), Some(Answer::Outbid(promise)));
}

/// A node that bootstrapped alone is given this cluster's addresses, and claims to have caught up.
#[test]
fn a_view_of_another_cluster_costs_no_record() {
    for seed in SansIoCluster::seeds(10) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let key = key(LATEST, "k");
        cluster.call(1, &key, put("kept", Level::ALL)).expect("up");
        let ours = cluster.view.clone();
        let theirs = View { epoch: 7, ..View::new(3, [Member::from(9)]) };
        cluster.view = theirs.clone();
        cluster.add(9, Start::Found);
        if seed % 2 == 0 {
            // A member that has lost its disk is started with their configuration, and tells the others.
            cluster.wipe(3);
            cluster.start(3, Start::Join);
        }
        cluster.run_for(Duration::from_secs(1));
        cluster.view = ours.clone();
        for node in 1..=2 {
            cluster.input(NodeId::new(node), Input::View(theirs.clone()));
            let (from, epoch) = (NodeId::new(9), Epoch { view: 7, roster: 0 });
            for body in [Body::View(theirs.clone()), Body::Standing { filled: 7, asks: false }] {
                let message = Message { store: StoreId::new(9), epoch, body };
                cluster.input(NodeId::new(node), Input::Message { from, message });
            }
        }
        cluster.run_for(Duration::from_secs(5));
        for node in 1..=2 {
            assert!(cluster.record(node, &key).is_some(), "node {node}");
            assert!(
                cluster.has_event(node, |event| matches!(event, Event::Mismatch { field: "cluster", .. }))
            );
        }
        // It does not block a membership change either.
        cluster.view = ours.joint([1, 2, 4].map(Member::from));
        cluster.add(4, Start::Join);
        let joint = cluster.view.clone();
        for view in [joint.clone(), joint.complete()] {
            cluster.input(NodeId::new(1), Input::View(view));
        }
        cluster.run_for(Duration::from_secs(5));
        for node in [1, 2, 4] {
            let status = cluster.hosts[&NodeId::new(node)].node.as_ref().expect("it is up").status();
            assert_eq!((status.epoch.view, status.is_full), (3, true), "node {node}");
            assert!(cluster.record(node, &key).is_some(), "node {node}");
        }
    }
}
