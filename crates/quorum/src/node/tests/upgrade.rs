//! Starts on metadata of storage format 1.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, NodeId, Time};
use quorate_storage::internal::checksum::Location;
use quorate_storage::{Recovered, StateName};

use super::cluster::{LATEST, SansIoCluster, bytes, key, plain};
use super::{put, status};
use crate::node::Node;
use crate::types::config::{Config, Start};
use crate::types::io::{STATE_DOTS, STATE_ENCODING, STATE_FEATURES, STATE_MARKS, STATE_ROSTER, STATE_VIEW};
use crate::types::level::Level;
use crate::types::operation::Action;
use crate::types::view::put_view;

const ONE: NodeId = NodeId::new(1);

/// Stops a cluster of one node that has a record, and gives that node's entries the layout of format 1.
fn stopped_in_format_1(seed: u64) -> SansIoCluster {
    let mut cluster = SansIoCluster::new(1, seed, plain);
    cluster.call(1, &key(LATEST, "k"), put("kept", Level::ONE)).expect("up");
    cluster.sync_all();
    cluster.crash(1);
    let mut view = bytes::BytesMut::new();
    put_view(&cluster.view, &mut view);
    let states = &mut cluster.hosts.get_mut(&ONE).unwrap().durable.states;
    states.retain(|name, _| name.0 < STATE_MARKS.0 && *name != STATE_ROSTER);
    for (name, value) in states.iter_mut() {
        *value = Location::from(*name).verify(value).unwrap();
    }
    states.get_mut(&STATE_DOTS).unwrap().truncate(4 + 8);
    states.insert(STATE_VIEW, view.freeze());
    cluster
}

fn states(cluster: &SansIoCluster) -> BTreeMap<StateName, Bytes> {
    cluster.hosts[&ONE].durable.states.clone()
}

fn is_in_format_2(cluster: &SansIoCluster) -> bool {
    let states = states(cluster);
    [STATE_MARKS, STATE_ENCODING, STATE_FEATURES].iter().all(|name| states.contains_key(name))
        && states.iter().all(|(name, value)| Location::from(*name).verify(value).is_some())
}

#[test]
fn a_crash_after_any_write_of_the_first_start_leaves_one_format() {
    let mut unconverted = 0;
    for seed in 0..30 {
        let mut cluster = stopped_in_format_1(seed);
        let old = states(&cluster);
        cluster.start(1, Start::Join);
        cluster.run(seed as usize % 3);
        cluster.crash(1);
        if states(&cluster) == old {
            unconverted += 1;
        } else {
            assert!(is_in_format_2(&cluster), "seed {seed}");
        }

        cluster.start(1, Start::Join);
        cluster.run_for(Duration::from_secs(1));
        let read = cluster.call(1, &key(LATEST, "k"), Action::Read { level: Level::ONE }).expect("up");
        assert_eq!(read.done.single(), Ok(Some(bytes("kept"))));
        assert!(status(&cluster, 1).is_full && is_in_format_2(&cluster), "seed {seed}");
    }
    assert!((1..30).contains(&unconverted), "the crashes come both before and after the first batch");
}

#[test]
fn the_storage_of_another_node_is_refused_without_a_roster() {
    let cluster = stopped_in_format_1(1);
    let recovered = Recovered { store: cluster.hosts[&ONE].store, states: Vec::from_iter(states(&cluster)) };
    let config = Config::new(NodeId::new(2), cluster.view.clone());
    let error = Node::new(config, recovered, BootId::new(1), 1, Time::ZERO).unwrap_err();
    assert_eq!(error.field(), "node");
}
