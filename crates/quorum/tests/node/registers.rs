//! Registers and consensus: rounds, compare-and-set, deletions.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Outcome};
use quorate_quorum::config::Start;
use quorate_quorum::protocol::{Action, Change, Done, Input, Success};
use quorate_quorum::view::Member;

use super::owners_of;
use crate::cluster::{CONSENSUS, REGISTER, SansIoCluster, Steps, bytes, key, plain};

#[test]
fn a_register_is_read_in_one_round_if_all_agree() {
    let mut cluster = SansIoCluster::new(3, 2, plain);
    cluster.run(100);
    let key = key(REGISTER, "r");
    cluster.call(1, &key, Action::WriteRegister { value: Some(bytes("x")) }).expect("up");
    cluster.run_for(Duration::from_millis(50));
    let sent = cluster.sent;
    let done = cluster.call(1, &key, Action::ReadRegister).expect("up").done;
    assert_eq!(done, Done::Value(Some(bytes("x"))));
    assert!(cluster.sent - sent <= 4, "two questions and two answers");
}

#[test]
fn one_proposer_needs_one_round_a_change() {
    let mut cluster = SansIoCluster::new(3, 2, plain);
    let key = key(CONSENSUS, "c");
    let set = |text: &str| Action::Change(Change::Set(Some(bytes(text))));
    cluster.call(1, &key, set("a")).expect("up");
    cluster.run_for(Duration::from_millis(50));
    let sent = cluster.sent;
    cluster.call(1, &key, set("b")).expect("up");
    cluster.run_for(Duration::from_millis(50));
    assert_eq!(cluster.sent - sent, 4, "accept, and its answers");
    let sent = cluster.sent;
    let done = cluster.call(2, &key, Action::Change(Change::Read)).expect("up").done;
    assert_eq!(done, Done::Value(Some(bytes("b"))));
    cluster.run_for(Duration::from_millis(50));
    assert_eq!(cluster.sent - sent, 4, "a read of what a quorum has accepted");
}

#[test]
fn compare_and_set_compares() {
    let mut cluster = SansIoCluster::new(3, 2, plain);
    let key = key(CONSENSUS, "c");
    let cas = |expected: Option<&str>, new: &str| {
        Action::Change(Change::CompareAndSet { expected: expected.map(bytes), new: Some(bytes(new)) })
    };
    let done = cluster.call(1, &key, cas(None, "a")).expect("up").done;
    assert_eq!(done, Done::Changed { applied: true, value: Some(bytes("a")) });
    let done = cluster.call(2, &key, cas(None, "b")).expect("up").done;
    assert_eq!(done, Done::Changed { applied: false, value: Some(bytes("a")) });
    let done = cluster.call(3, &key, cas(Some("a"), "c")).expect("up").done;
    assert_eq!(done, Done::Changed { applied: true, value: Some(bytes("c")) });
}

/// An increment reported as applied counts once. One with an unknown outcome counts at most once.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn increments_by_compare_and_set_are_exact_under_loss_and_contention() {
    for seed in SansIoCluster::seeds(40) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        (cluster.loss, cluster.double) = (50_000, 50_000);
        let key = key(CONSENSUS, "n");
        let number = |value: &Option<Bytes>| -> u64 {
            value.as_ref().map_or(0, |bytes| String::from_utf8_lossy(bytes).parse().expect("a number"))
        };
        let (mut applied, mut unknown) = (0, 0);
        let mut known: [Option<Bytes>; 3] = Default::default();
        let mut running: [Option<u64>; 3] = Default::default();
        for _ in 0..4000 {
            for client in 0..3 {
                match running[client] {
                    None => {
                        let new = number(&known[client]) + 1;
                        let change = Change::CompareAndSet {
                            expected: known[client].clone(),
                            new: Some(bytes(&new.to_string())),
                        };
                        running[client] =
                            Some(cluster.submit(client as u64 + 1, &key, Action::Change(change), None));
                    }
                    Some(id) => match cluster.replies.get(&id) {
                        None => {}
                        Some(Ok(Success { done: Done::Changed { applied: did, value }, .. })) => {
                            applied += u64::from(*did);
                            known[client] = value.clone();
                            running[client] = None;
                        }
                        Some(Ok(other)) => panic!("{other:?}"),
                        Some(Err(error)) => {
                            unknown += u64::from(error.outcome() != Outcome::NotDone);
                            running[client] = None;
                        }
                    },
                }
            }
            cluster.step();
        }
        (cluster.loss, cluster.double) = (0, 0);
        let unanswered =
            running.iter().flatten().filter(|id| !cluster.replies.contains_key(id)).count() as u64;
        for id in running.into_iter().flatten() {
            if let Ok(Success { done: Done::Changed { applied: true, .. }, .. }) = cluster.wait(id) {
                applied += 1;
            }
        }
        let done = cluster.call(1, &key, Action::Change(Change::Read)).expect("up").done;
        let Done::Value(value) = done else { panic!("{done:?}") };
        let total = number(&value);
        assert!(
            (applied..=applied + unknown + unanswered).contains(&total),
            "{applied} applied, {unknown} unknown, the value is {total}"
        );
        assert!(applied > 5, "contention must not stop all progress: {applied}");
    }
}

#[test]
fn a_deleted_consensus_register_leaves_no_record_and_does_not_come_back() {
    for seed in SansIoCluster::seeds(20) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let key = key(CONSENSUS, "c");
        let change = |change| Action::Change(change);
        cluster.call(1, &key, change(Change::Set(Some(bytes("a"))))).expect("up");
        let old = cluster.mail.clone();
        cluster.call(2, &key, change(Change::Set(None))).expect("up");
        cluster.run_for(Duration::from_secs(31));
        for node in 1..=3 {
            assert_eq!(cluster.record(node, &key), None, "node {node}");
        }
        cluster.mail = old;
        cluster.run_for(Duration::from_secs(1));
        let done = cluster.call(3, &key, change(Change::Read)).expect("up").done;
        assert_eq!(done, Done::Value(None));
        let done = cluster.call(3, &key, change(Change::Set(Some(bytes("b"))))).expect("up").done;
        assert_eq!(done, Done::Changed { applied: true, value: Some(bytes("b")) });
        let done = cluster.call(1, &key, change(Change::Read)).expect("up").done;
        assert_eq!(done, Done::Value(Some(bytes("b"))));
    }
}

#[test]
fn a_deleted_consensus_register_leaves_no_record_with_one_or_two_owners() {
    for nodes in 1..=2 {
        let mut cluster = SansIoCluster::new(nodes, 1, plain);
        let key = key(CONSENSUS, "c");
        for value in [Some(bytes("a")), None] {
            cluster.call(1, &key, Action::Change(Change::Set(value))).expect("up");
        }
        cluster.run_for(Duration::from_secs(31));
        for node in 1..=nodes {
            assert_eq!(cluster.record(node, &key), None, "node {node} of {nodes}");
        }
    }
}

/// The proposer learns the outcome only after the register was deleted and has moved to other replicas.
#[test]
fn a_compare_and_set_takes_effect_once_despite_later_changes() {
    for seed in SansIoCluster::seeds(10) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(4, seed, plain);
        cluster.run(200);
        let mut keys = (0..).map(|at| key(CONSENSUS, &format!("c{at}")));
        let key = keys.find(|key| !owners_of(&cluster, key).contains(&4)).expect("one in four");
        let change = |expected: Option<&str>, new: Option<&str>| {
            let (expected, new) = (expected.map(bytes), new.map(bytes));
            Action::Change(Change::CompareAndSet { expected, new })
        };
        let id = cluster.submit_within(4, &key, change(None, Some("x")), None, Duration::from_secs(25));
        let has_x = |cluster: &SansIoCluster, node| {
            cluster.record(node, &key).is_some_and(|record| record.windows(2).any(|part| part == [1, b'x']))
        };
        while (1..=3).filter(|node| has_x(&cluster, *node)).count() < 2 {
            cluster.step();
        }
        cluster.cut = (1..=7).map(|node| (node, 4)).collect();
        let done = cluster.call(1, &key, change(Some("x"), None)).expect("three are up").done;
        assert_eq!(done, Done::Changed { applied: true, value: None });
        cluster.run_for(Duration::from_millis(300));
        let joint = cluster.view.joint((5..=7).map(|node| Member::new(NodeId::new(node))));
        cluster.view = joint.clone();
        for node in 5..=7 {
            cluster.add(node, Start::Join);
        }
        for node in 1..=3 {
            cluster.input(NodeId::new(node), Input::View(joint.clone()));
            cluster.input(NodeId::new(node), Input::View(joint.complete()));
        }
        cluster.run_for(Duration::from_secs(10));
        cluster.cut.clear();
        let done = cluster.wait(id).expect("it was chosen").done;
        assert_eq!(done, Done::Changed { applied: true, value: Some(bytes("x")) });
        let done = cluster.call(5, &key, Action::Change(Change::Read)).expect("up").done;
        assert_eq!(done, Done::Value(None), "it was deleted since");
    }
}

#[test]
fn a_change_after_a_deletion_by_the_same_node_is_done() {
    for seed in SansIoCluster::seeds(20) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let key = key(CONSENSUS, "c");
        for text in ["a", "b"] {
            let set = |value| Action::Change(Change::Set(value));
            let done = cluster.call(1, &key, set(Some(bytes(text)))).expect("up").done;
            assert_eq!(done, Done::Changed { applied: true, value: Some(bytes(text)) });
            cluster.call(1, &key, set(None)).expect("up");
            cluster.run_for(Duration::from_secs(31));
            assert_eq!(cluster.record(1, &key), None);
        }
    }
}
