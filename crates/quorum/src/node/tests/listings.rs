//! The records that come with a key listing.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::Key;

use super::cluster::{CAUSAL, SansIoCluster, key, plain};
use super::pulls::{in_flight, send};
use super::put;
use crate::node::Node;
use crate::replication::scan::listing::Wanted;
use crate::types::config::Start;
use crate::types::io::Input;
use crate::types::level::Level;
use crate::types::message::{Body, List};

/// Returns a cluster with one key on all of its replicas, and no message in flight.
fn with_one_key() -> SansIoCluster {
    let mut cluster = SansIoCluster::new(3, 1, plain);
    cluster.call(1, &key(CAUSAL, "k"), put("v", Level::ALL)).expect("up");
    cluster.run_for(Duration::from_secs(1));
    cluster.sync_all();
    cluster.mail.clear();
    cluster
}

fn first_node(cluster: &mut SansIoCluster) -> &mut Node {
    cluster.hosts.get_mut(&NodeId::new(1)).and_then(|host| host.node.as_mut()).expect("it is up")
}

fn start_listing(cluster: &mut SansIoCluster, level: Level) {
    let wanted = Wanted { from: Key::new(CAUSAL, Bytes::new()), limit: 10, reads_end: None, level };
    let deadline = cluster.now + Duration::from_secs(5);
    first_node(cluster).list(wanted, deadline);
    cluster.input(NodeId::new(1), Input::Deadline);
}

/// For each key of node 1's finished listing, whether the replicas have agreed on its record.
fn agreed(cluster: &mut SansIoCluster) -> Vec<bool> {
    let (_, result) = first_node(cluster).finished_lists().pop().expect("the listing has finished");
    let (keys, _) = result.expect("enough members have answered");
    keys.iter().map(|(_, agreed)| agreed.is_some()).collect()
}

/// The number of records in each answer in flight.
fn records_in_flight(cluster: &SansIoCluster) -> Vec<usize> {
    let count = |body: Body| match body {
        Body::Listed(listed) => Some(listed.records.iter().filter(|record| !record.is_empty()).count()),
        _ => None,
    };
    in_flight(cluster).filter_map(count).collect()
}

#[test]
fn a_listing_has_only_durable_records() {
    let mut cluster = with_one_key();
    let new = key(CAUSAL, "new");
    cluster.submit(1, &new, put("v", Level::ONE), None);
    assert!(cluster.record(1, &new).is_some(), "written, and not durable");
    let list =
        List { id: 1, from: Key::new(CAUSAL, Bytes::new()), limit: 10, records: 10, records_end: None };
    send(&mut cluster, Body::List(list.clone()));
    cluster.sync_all();
    send(&mut cluster, Body::List(list));
    assert_eq!(records_in_flight(&cluster), [1, 2]);
}

#[test]
fn a_node_takes_no_record_from_a_listing_before_its_first_handshakes() {
    let mut cluster = with_one_key();
    cluster.crash(1);
    cluster.start(1, Start::Join);
    cluster.sync_all();
    assert!(first_node(&mut cluster).peers.is_starting());
    start_listing(&mut cluster, Level::ONE);
    assert_eq!(agreed(&mut cluster), [false]);

    cluster.run_for(Duration::from_secs(1));
    cluster.sync_all();
    start_listing(&mut cluster, Level::ONE);
    assert_eq!(agreed(&mut cluster), [true]);
}

#[test]
fn a_slow_member_sends_the_records_of_a_listing_once() {
    let mut cluster = with_one_key();
    start_listing(&mut cluster, Level::ALL);
    cluster.now += Duration::from_millis(150);
    cluster.input(NodeId::new(1), Input::Deadline);
    for peer in [2, 3] {
        cluster.deliver(1, peer);
        assert_eq!(records_in_flight(&cluster), [1, 0]);
        cluster.deliver(peer, 1);
    }
    assert_eq!(agreed(&mut cluster), [true]);
}
