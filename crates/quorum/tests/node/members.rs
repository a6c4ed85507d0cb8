//! Nodes that restart, lose their disk, join and leave.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_quorum::Level;
use quorate_quorum::config::Start;
use quorate_quorum::protocol::{Action, Change, Done, Input};
use quorate_quorum::status::Event;
use quorate_quorum::view::Member;

use super::{put, read, values};
use crate::cluster::{CAUSAL, CONSENSUS, LATEST, REGISTER, SansIoCluster, Steps, bytes, key, plain};

#[test]
fn a_restarted_node_keeps_what_it_has_acknowledged() {
    for seed in SansIoCluster::seeds(20) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let keys = [key(CAUSAL, "a"), key(LATEST, "b")];
        for key in &keys {
            cluster.call(1, key, put("kept", Level::ALL)).expect("up");
        }
        cluster
            .call(2, &key(REGISTER, "r"), Action::WriteRegister { value: Some(bytes("kept")) })
            .expect("up");
        cluster.call(2, &key(CONSENSUS, "c"), Action::Change(Change::Set(Some(bytes("kept"))))).expect("up");
        for node in 1..=3 {
            cluster.crash(node);
        }
        cluster.mail.clear();
        for node in 1..=3 {
            cluster.start(node, Start::Found);
        }
        for key in &keys {
            assert_eq!(values(cluster.call(3, key, read(Level::ONE))).0, [bytes("kept")]);
        }
        let done = cluster.call(3, &key(REGISTER, "r"), Action::ReadRegister).expect("up").done;
        assert_eq!(done, Done::Value(Some(bytes("kept"))));
        let done = cluster.call(3, &key(CONSENSUS, "c"), Action::Change(Change::Read)).expect("up").done;
        assert_eq!(done, Done::Value(Some(bytes("kept"))));
    }
}

#[test]
fn a_wiped_node_does_not_count_until_it_has_caught_up() {
    for seed in SansIoCluster::seeds(20) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let all = [key(CAUSAL, "a"), key(LATEST, "b")];
        cluster.run(100);
        cluster.crash(3);
        for key in &all {
            cluster.call(1, key, put("kept", Level::QUORUM)).expect("two are up");
        }
        cluster
            .call(2, &key(REGISTER, "r"), Action::WriteRegister { value: Some(bytes("kept")) })
            .expect("up");
        cluster.call(2, &key(CONSENSUS, "c"), Action::Change(Change::Set(Some(bytes("kept"))))).expect("up");
        cluster.start(3, Start::Found);
        cluster.wipe(2);
        // This holds even if the supervisor starts it in bootstrap mode.
        cluster.start(2, if seed % 2 == 0 { Start::Join } else { Start::Found });
        cluster.run(200);
        if !cluster.has_event(2, |event| matches!(event, Event::Filled { .. })) {
            // Node 1 is the only one with the value, and node 2 must not make a quorum without it.
            cluster.cut = vec![(1, 2), (1, 3)];
            let id = cluster.submit(3, &all[1], read(Level::QUORUM), None);
            let outcome = cluster.wait(id);
            let found = outcome.map(|success| success.done.single());
            assert!(found.is_err() || found == Ok(Ok(Some(bytes("kept")))), "{found:?}");
            cluster.cut.clear();
        }
        cluster.run_for(Duration::from_secs(5));
        assert!(cluster.has_event(2, |event| matches!(event, Event::Filled { .. })));
        cluster.crash(1);
        for key in &all {
            assert_eq!(values(cluster.call(3, key, read(Level::QUORUM))).0, [bytes("kept")]);
        }
        let done = cluster.call(3, &key(REGISTER, "r"), Action::ReadRegister).expect("up").done;
        assert_eq!(done, Done::Value(Some(bytes("kept"))));
        let done = cluster.call(3, &key(CONSENSUS, "c"), Action::Change(Change::Read)).expect("up").done;
        assert_eq!(done, Done::Value(Some(bytes("kept"))));
    }
}

#[test]
fn a_change_of_all_members_loses_nothing() {
    for seed in SansIoCluster::seeds(10) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        for at in 0..20 {
            cluster.call(1, &key(LATEST, &format!("k{at}")), put("kept", Level::QUORUM)).expect("up");
            let set = Action::Change(Change::Set(Some(bytes("kept"))));
            cluster.call(2, &key(CONSENSUS, &format!("k{at}")), set).expect("up");
        }
        let joint = cluster.view.joint((4..=6).map(|node| Member::new(NodeId::new(node))));
        cluster.view = joint.clone();
        for node in 4..=6 {
            cluster.add(node, Start::Join);
        }
        cluster.input(NodeId::new(1), Input::View(joint.clone()));
        let during = key(LATEST, "during");
        cluster.call(2, &during, put("kept", Level::QUORUM)).expect("both majorities are up");
        cluster.run_for(Duration::from_secs(10));
        for node in 4..=6 {
            assert!(
                cluster.has_event(node, |event| matches!(event, Event::Filled { epoch: 2 })),
                "node {node}"
            );
        }
        cluster.view = joint.complete();
        for node in 4..=6 {
            cluster.input(NodeId::new(node), Input::View(joint.complete()));
        }
        // The old members must vote, or they could still abort the change.
        while !(4..=6).any(|node| cluster.has_event(node, |event| matches!(event, Event::View { epoch: 3 })))
        {
            cluster.step();
        }
        for node in 1..=3 {
            cluster.crash(node);
        }
        for at in 0..20 {
            let (found, _) = values(cluster.call(4, &key(LATEST, &format!("k{at}")), read(Level::QUORUM)));
            assert_eq!(found, [bytes("kept")]);
            let read = Action::Change(Change::Read);
            let done = cluster.call(5, &key(CONSENSUS, &format!("k{at}")), read).expect("up").done;
            assert_eq!(done, Done::Value(Some(bytes("kept"))));
        }
        assert_eq!(values(cluster.call(6, &during, read(Level::QUORUM))).0, [bytes("kept")]);
    }
}

#[test]
fn a_change_keeps_what_only_one_live_owner_has() {
    for seed in SansIoCluster::seeds(10) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let holder = seed % 3 + 1;
        cluster.cut = (1..=3).filter(|node| *node != holder).map(|node| (node, holder)).collect();
        let all = [key(CAUSAL, "a"), key(LATEST, "b")];
        for key in &all {
            cluster.call(holder, key, put("kept", Level::ONE)).expect("one is enough");
        }
        cluster.mail.clear();
        cluster.run_for(Duration::from_secs(6));
        cluster.cut.clear();
        let joint = cluster.view.joint((4..=6).map(|node| Member::new(NodeId::new(node))));
        cluster.view = joint.clone();
        for node in 4..=6 {
            cluster.add(node, Start::Join);
        }
        for node in 1..=3 {
            cluster.input(NodeId::new(node), Input::View(joint.clone()));
            cluster.input(NodeId::new(node), Input::View(joint.complete()));
        }
        cluster.run_for(Duration::from_secs(10));
        for key in &all {
            assert_eq!(values(cluster.call(4, key, read(Level::QUORUM))).0, [bytes("kept")]);
        }
    }
}

#[test]
fn an_outdated_coordinator_learns_the_new_view() {
    let mut cluster = SansIoCluster::new(4, 4, plain);
    cluster.run(200);
    let next = cluster.view.joint((1..=3).map(|node| Member::new(NodeId::new(node))));
    for node in 1..=3 {
        cluster.input(NodeId::new(node), Input::View(next.clone()));
    }
    cluster.call(4, &key(LATEST, "k"), put("v", Level::QUORUM)).expect("it learns the view on the way");
    let node = cluster.hosts[&NodeId::new(4)].node.as_ref().expect("it is up");
    assert_eq!(node.view().epoch, 2);
}

#[test]
fn a_returning_former_member_catches_up_first() {
    for seed in SansIoCluster::seeds(10) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let member = |node| Member::new(NodeId::new(node));
        let pass = |cluster: &mut SansIoCluster, view: quorate_quorum::View| {
            cluster.view = view.clone();
            for node in 1..=3 {
                cluster.input(NodeId::new(node), Input::View(view.clone()));
            }
            cluster.run_for(Duration::from_secs(3));
        };
        let joint = cluster.view.joint([member(1), member(2)]);
        pass(&mut cluster, joint.clone());
        pass(&mut cluster, joint.complete());
        let key = key(LATEST, "k");
        cluster.call(1, &key, put("new", Level::QUORUM)).expect("two are up");
        assert_eq!(cluster.record(3, &key), None, "it owns nothing");
        let joint = cluster.view.joint((1..=3).map(member));
        pass(&mut cluster, joint.clone());
        assert!(cluster.has_event(3, |event| matches!(event, Event::Filled { epoch: 4 })));
        pass(&mut cluster, joint.complete());
        assert!(cluster.record(3, &key).is_some(), "it has what was written without it");
        cluster.crash(1);
        assert_eq!(values(cluster.call(3, &key, read(Level::QUORUM))).0, [bytes("new")]);
    }
}

#[test]
fn a_write_that_waits_for_the_disk_while_its_key_goes_to_others_leaves_no_copy() {
    let mut cluster = SansIoCluster::new(3, 1, plain);
    let key = key(LATEST, "k");
    cluster.stalled = Some((NodeId::new(3), Vec::new()));
    cluster.call(1, &key, put("v", Level::QUORUM)).expect("two answer");
    cluster.deliver(1, 3);
    let joint = cluster.view.joint([1, 2].map(|node| Member::new(NodeId::new(node))));
    for view in [joint.clone(), joint.complete()] {
        (1..=3).for_each(|node| cluster.input(NodeId::new(node), Input::View(view.clone())));
        cluster.run_for(Duration::from_secs(3));
    }
    assert!(cluster.has_event(3, |event| matches!(event, Event::View { epoch: 3 })));
    cluster.end_stall();
    cluster.run_for(Duration::from_secs(3));
    assert_eq!(cluster.record(3, &key), None);
}

#[test]
fn a_view_that_shares_no_owners_with_the_last_one_is_refused() {
    let mut cluster = SansIoCluster::new(3, 1, plain);
    let refused =
        |cluster: &SansIoCluster| cluster.has_event(1, |event| matches!(event, Event::Refused { .. }));
    let mut wrong = cluster.view.complete();
    wrong.members = (2..=5).map(|node| Member::new(NodeId::new(node))).collect();
    cluster.input(NodeId::new(1), Input::View(wrong));
    assert!(refused(&cluster));
    let node = cluster.hosts[&NodeId::new(1)].node.as_ref().expect("it is up");
    assert_eq!(node.view().epoch, 1);
    cluster.call(1, &key(LATEST, "k"), put("v", Level::ALL)).expect("the cluster works on");
}

#[test]
fn two_nodes_that_have_lost_their_storage_wait_until_the_loss_is_accepted() {
    let mut cluster = SansIoCluster::new(3, 4, plain);
    let key = key(LATEST, "k");
    cluster.call(1, &key, put("kept", Level::ALL)).expect("up");
    for node in [2, 3] {
        cluster.wipe(node);
        cluster.start(node, Start::Join);
    }
    cluster.run_for(Duration::from_secs(5));
    let status =
        |cluster: &SansIoCluster, node| cluster.hosts[&NodeId::new(node)].node.as_ref().expect("up").status();
    assert!(!status(&cluster, 2).is_full && !status(&cluster, 3).is_full);
    assert_eq!(status(&cluster, 2).lacks, [NodeId::new(3)]);
    cluster.input(NodeId::new(2), Input::Forsake(NodeId::new(3)));
    cluster.run_for(Duration::from_secs(5));
    assert!(status(&cluster, 2).is_full && status(&cluster, 3).is_full);
    cluster.crash(1);
    assert_eq!(values(cluster.call(3, &key, read(Level::QUORUM))).0, [bytes("kept")]);
}
