//! Membership changes, and the records of former replicas.

use std::time::Duration;

use crate::cluster::{CONSENSUS, LATEST, SansIoCluster, Steps, bytes, key, plain};
use quorate_core::NodeId;
use quorate_quorum::config::Start;
use quorate_quorum::keyspace::Context;
use quorate_quorum::protocol::{Action, Change, Done, Input};
use quorate_quorum::view::Member;
use quorate_quorum::{Level, View};

fn member(node: u64) -> Member {
    Member::new(NodeId::new(node))
}

/// Submits a view to all nodes, and waits for its effects.
fn pass(cluster: &mut SansIoCluster, view: View) {
    cluster.view = view.clone();
    for node in cluster.hosts.keys().copied().collect::<Vec<_>>() {
        cluster.input(node, Input::View(view.clone()));
    }
    cluster.run_for(Duration::from_secs(3));
}

/// Runs a complete membership change.
fn change(cluster: &mut SansIoCluster, members: &[u64]) {
    let joint = cluster.view.joint(members.iter().copied().map(member));
    pass(cluster, joint.clone());
    pass(cluster, joint.complete());
}

#[test]
fn a_returning_member_revives_no_deleted_key() {
    for seed in SansIoCluster::seeds(10) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let key = key(CONSENSUS, "c");
        let set = |value| Action::Change(Change::Set(value));
        cluster.call(1, &key, set(Some(bytes("old")))).expect("three are up");
        cluster.run_for(Duration::from_secs(1));
        assert!(cluster.record(3, &key).is_some());
        cluster.view = cluster.view.joint([1, 2, 4].map(member));
        cluster.add(4, Start::Join);
        let joint = cluster.view.clone();
        pass(&mut cluster, joint.clone());
        pass(&mut cluster, joint.complete());
        cluster.call(1, &key, set(None)).expect("three are up");
        cluster.run_for(Duration::from_secs(31));
        assert_eq!(cluster.record(1, &key), None, "all owners have accepted the deletion");
        change(&mut cluster, &[1, 2, 3]);
        let done = cluster.call(3, &key, Action::Change(Change::Read)).expect("three are up").done;
        assert_eq!(done, Done::Value(None));
    }
}

/// In a view whose joint step was skipped, no new member has any records yet.
#[test]
fn a_view_that_skips_the_joint_step_loses_no_data() {
    for seed in SansIoCluster::seeds(10) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let key = key(LATEST, "k");
        let put = Action::Put { level: Level::ALL, value: Some(bytes("kept")), context: Context::default() };
        cluster.call(1, &key, put).expect("up");
        let last = cluster.view.joint([4, 5, 6].map(member)).complete();
        cluster.view = last.clone();
        for node in 4..=6 {
            cluster.add(node, Start::Join);
        }
        for node in 1..=3 {
            cluster.input(NodeId::new(node), Input::View(last.clone()));
        }
        cluster.run_for(Duration::from_secs(5));
        let done = cluster.call(1, &key, Action::Read { level: Level::ALL }).expect("three are up").done;
        assert_eq!(done.single(), Ok(Some(bytes("kept"))));
    }
}

#[test]
fn a_node_that_missed_a_whole_change_adopts_it() {
    for seed in SansIoCluster::seeds(10) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(4, seed, plain);
        cluster.crash(4);
        change(&mut cluster, &[1, 2, 3]);
        let view = cluster.view.clone();
        cluster.view = View::new(3, (1..=4).map(member));
        cluster.start(4, Start::Join);
        cluster.input(NodeId::new(4), Input::View(view));
        cluster.run_for(Duration::from_secs(1));
        let status = cluster.hosts[&NodeId::new(4)].node.as_ref().expect("it is up").status();
        assert_eq!((status.epoch.view, status.is_full), (3, false));
    }
}

/// The old replicas delete their records when the change completes, so it waits until the new ones have
/// caught up.
#[test]
fn an_early_completion_waits_for_state_transfer() {
    for seed in SansIoCluster::seeds(10) {
        println!("seed {seed}");
        let mut cluster = SansIoCluster::new(3, seed, plain);
        let key = key(LATEST, "k");
        let put =
            Action::Put { level: Level::QUORUM, value: Some(bytes("kept")), context: Context::default() };
        cluster.call(1, &key, put).expect("up");
        let joint = cluster.view.joint([4, 5, 6].map(member));
        for view in [joint.clone(), joint.complete()] {
            cluster.input(NodeId::new(1), Input::View(view));
        }
        cluster.run_for(Duration::from_secs(3));
        assert!((1..=3).any(|node| cluster.record(node, &key).is_some()), "nobody else has it");
        cluster.view = joint;
        for node in 4..=6 {
            cluster.add(node, Start::Join);
        }
        cluster.run_for(Duration::from_secs(10));
        for node in 1..=6 {
            let status = cluster.hosts[&NodeId::new(node)].node.as_ref().expect("it is up").status();
            assert_eq!(status.epoch.view, 3, "node {node}");
        }
        for node in 1..=3 {
            cluster.crash(node);
        }
        let done = cluster.call(4, &key, Action::Read { level: Level::QUORUM }).expect("three are up").done;
        assert_eq!(done.single(), Ok(Some(bytes("kept"))));
    }
}
