//! More work than the queues in memory can hold.

use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_quorum::config::Start;
use quorate_quorum::keyspace::Context;
use quorate_quorum::protocol::{Action, Change, Input, Node};
use quorate_quorum::view::Member;
use quorate_quorum::{Config, Level};
use quorate_storage::Key;

use super::{put, read, values};
use crate::cluster::{CONSENSUS, LATEST, SansIoCluster, Steps, bytes, key, plain};

const GRACE: Duration = Duration::from_secs(60);
const CAP: usize = 4;

fn cluster() -> SansIoCluster {
    let mut cluster = SansIoCluster::new(3, 1, |config: &mut Config| {
        plain(config);
        (config.tombstones_after, config.hints.life, config.operation_max) = (GRACE, GRACE / 4, GRACE / 60);
        config.fill_bytes_max = 1024;
    });
    lower_caps(&mut cluster);
    cluster
}

fn lower_caps(cluster: &mut SansIoCluster) {
    cluster.hosts.values_mut().flat_map(|host| &mut host.node).for_each(|node| node.lower_caps(CAP));
}

fn keys(keyspace: quorate_storage::KeyspaceId) -> Vec<Key> {
    (0..60).map(|at| key(keyspace, &at.to_string())).collect()
}

#[test]
fn tombstones_beyond_the_cap_delay_no_change_and_are_purged_after_the_grace_period() {
    let mut cluster = cluster();
    for (latest, consensus) in keys(LATEST).iter().zip(&keys(CONSENSUS)) {
        let delete = Action::Put { level: Level::ALL, value: None, context: Context::default() };
        cluster.call(1, latest, delete).expect("all are up");
        cluster.call(1, consensus, Action::Change(Change::Set(None))).expect("all are up");
    }
    cluster.view = cluster.view.joint([1, 2, 4].map(Member::from));
    cluster.add(4, Start::Join);
    lower_caps(&mut cluster);
    cluster.input(NodeId::new(1), Input::View(cluster.view.clone()));
    cluster.input(NodeId::new(1), Input::View(cluster.view.complete()));
    let is_settled = |node: &Node| node.view().epoch == 3 && !node.progress().is_cleaning;
    while !cluster.hosts.values().flat_map(|host| &host.node).all(is_settled) {
        assert!(cluster.step() && cluster.now < Time::ZERO + GRACE / 2, "the change ends");
    }
    assert!(cluster.hosts.values().flat_map(|host| &host.node).all(|node| node.status().tombstones <= CAP));
    assert!(keys(LATEST).iter().all(|key| cluster.record(4, key).is_some()));
    cluster.run_for(GRACE * 2);
    assert_eq!(cluster.hosts.values().map(|host| host.durable.records.len()).sum::<usize>(), 0);
}

#[test]
fn corrupt_records_beyond_the_cap_are_all_refetched() {
    let mut cluster = cluster();
    for key in &keys(LATEST) {
        cluster.call(1, key, put("value", Level::ALL)).expect("all are up");
        cluster.damage(2, key);
        assert_eq!(values(cluster.call(2, key, read(Level::QUORUM))).0, [bytes("value")]);
    }
    cluster.run_for(GRACE);
    for key in &keys(LATEST) {
        assert_eq!(values(cluster.call(2, key, read(Level::ALL))).0, [bytes("value")]);
    }
}
