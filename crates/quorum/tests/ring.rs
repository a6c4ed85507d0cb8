//! Keys placed by a ring of `quorate-ring`.

use std::time::Duration;

use crate::cluster::{LATEST, SansIoCluster, Steps, bytes, key, plain};
use quorate_core::NodeId;
use quorate_quorum::config::Start;
use quorate_quorum::error::Error;
use quorate_quorum::keyspace::Context;
use quorate_quorum::protocol::{Action, Input};
use quorate_quorum::view::{Member, Placed};
use quorate_quorum::{Config, Level};
use quorate_ring::Ring;
use quorate_storage::Key;

fn on_ring(config: &mut Config) {
    plain(config);
    config.strategy = Box::new(Placed::by(|members: &[Member]| {
        Ring::new(members.iter().map(|member| member.node)).expect("each is named once")
    }));
}

#[test]
fn a_ring_places_keys_through_a_membership_change() {
    let mut cluster = SansIoCluster::new(4, 1, on_ring);
    let keys: Vec<Key> = (0..50).map(|at| key(LATEST, &at.to_string())).collect();
    let put = Action::Put { level: Level::ALL, value: Some(bytes("v")), context: Context::default() };
    for key in &keys {
        cluster.call(1, key, put.clone()).expect("up");
    }
    let joint = cluster.view.joint((1..=5).map(|node| Member::new(NodeId::new(node))));
    cluster.view = joint.clone();
    cluster.add(5, Start::Join);
    for view in [joint.clone(), joint.complete()] {
        cluster.input(NodeId::new(1), Input::View(view));
    }
    cluster.run_for(Duration::from_secs(10));
    let ring = Ring::new((1..=5).map(NodeId::new)).expect("each is named once");
    for key in &keys {
        let owners = ring.owners(&key.bytes, 3);
        for node in 1..=5 {
            let has_it = cluster.record(node, key).is_some();
            assert_eq!(has_it, owners.contains(&NodeId::new(node)), "{key:?} at node {node}");
        }
    }
}

#[test]
fn drained_nodes_do_not_shrink_a_quorum() {
    fn drained<const LIVE: u64>(config: &mut Config) {
        plain(config);
        config.strategy = Box::new(Placed::by(|members: &[Member]| {
            let nodes = members.iter().map(|member| member.node.get());
            Ring::new(nodes.map(|node| (node, u32::from(node <= LIVE)))).expect("each is named once")
        }));
    }
    let put = |configure: fn(&mut Config), level| {
        let put = Action::Put { level, value: Some(bytes("v")), context: Context::default() };
        SansIoCluster::new(4, 1, configure).call(1, &key(LATEST, "k"), put).err()
    };
    assert_eq!(put(drained::<1>, Level::QUORUM), Some(Error::Unavailable { alive: 1, needed: 2 }));
    assert_eq!(put(drained::<2>, Level::ALL), Some(Error::Unavailable { alive: 2, needed: 3 }));
    assert_eq!(put(drained::<2>, Level::QUORUM), None);
    assert_eq!(put(drained::<1>, Level::ONE), None);
}
