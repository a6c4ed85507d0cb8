//! A source's answers to the pulls of a state transfer.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::Key;

use super::cluster::{CAUSAL, SansIoCluster, key, plain};
use super::{put, status};
use crate::types::io::{Event, Input};
use crate::types::level::Level;
use crate::types::message::exchange::{Exchange, Pull, Scope};
use crate::types::message::{Body, Message};

/// Passes node 1 a message from node 2.
pub(super) fn send(cluster: &mut SansIoCluster, body: Body) {
    let message = Message { store: status(cluster, 2).store, epoch: status(cluster, 1).epoch, body };
    cluster.input(NodeId::new(1), Input::Message { from: NodeId::new(2), message });
}

pub(super) fn in_flight(cluster: &SansIoCluster) -> impl Iterator<Item = Body> {
    cluster.mail.iter().map(|(_, _, bytes)| Message::decode(bytes.clone()).unwrap().body)
}

fn pull() -> Body {
    let scope = Scope::Range { is_change: false, holders: Vec::new() };
    Exchange::Pull(Pull { fill: 9, from: Key::new(CAUSAL, Bytes::new()), bytes_max: 4096, scope }).into()
}

fn is_sending_records(cluster: &SansIoCluster) -> bool {
    in_flight(cluster).any(|body| match body {
        Body::Exchange(exchange) => matches!(*exchange, Exchange::Page(page) if !page.records.is_empty()),
        _ => false,
    })
}

fn run_until_records_are_sent(cluster: &mut SansIoCluster) {
    for _ in 0..1000 {
        if is_sending_records(cluster) {
            return;
        }
        cluster.step();
    }
    panic!("no page was sent");
}

#[test]
fn state_transfer_sends_only_durable_records() {
    let mut cluster = SansIoCluster::new(3, 1, plain);
    cluster.run_for(Duration::from_secs(1));
    let key = key(CAUSAL, "k");
    cluster.submit(1, &key, put("v", Level::ONE), None);
    assert!(cluster.record(1, &key).is_some(), "written, and not durable");
    send(&mut cluster, pull());
    assert!(!is_sending_records(&cluster), "a dot that a crash would lose");
    run_until_records_are_sent(&mut cluster);
}

#[test]
fn a_plain_pull_of_the_previous_release_gets_a_hello_and_its_next_pull_a_page() {
    let mut cluster = SansIoCluster::new(3, 1, plain);
    cluster.call(1, &key(CAUSAL, "k"), put("v", Level::ALL)).expect("up");
    cluster.run_for(Duration::from_secs(1));
    cluster.mail.clear();

    // The kind 6: the transfer's ID, the keyspace, the size limit, and the length of the first key.
    let (store, epoch) = (status(&cluster, 2).store, status(&cluster, 1).epoch);
    let fields: [&[u8]; 8] = [
        &[1, 6],
        &store.get().to_le_bytes(),
        &epoch.view.to_le_bytes(),
        &epoch.roster.to_le_bytes(),
        &9_u64.to_le_bytes(),
        &CAUSAL.get().to_le_bytes(),
        &4096_u32.to_le_bytes(),
        &0_u32.to_le_bytes(),
    ];
    let message = Message::decode(fields.concat().into()).unwrap();
    assert!(matches!(message.body, Body::Pull { fill: 9, .. }));
    cluster.input(NodeId::new(1), Input::Message { from: NodeId::new(2), message });
    assert!(matches!(&Vec::from_iter(in_flight(&cluster))[..], [Body::Hello(hello)] if hello.asks));
    assert!(!cluster.has_event(1, |event| matches!(event, Event::Refused { .. })));

    send(&mut cluster, pull());
    run_until_records_are_sent(&mut cluster);
}
