//! Metrics use the names in the repository's `docs/metrics.md`.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{Answers, PROTOCOL, Wires, config};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use quorate_core::NodeId;
use quorate_transport::error::Reason;
use quorate_transport::{CallError, Lane, Message, Transport};
use tokio::time::sleep;

/// Notes which names and labels are used.
#[derive(Clone, Default)]
struct NameRecorder(Arc<Mutex<BTreeSet<String>>>);

impl NameRecorder {
    fn note(&self, key: &Key) {
        let labels: Vec<String> =
            key.labels().map(|label| format!("{}={}", label.key(), label.value())).collect();
        self.0.lock().expect("no panic").insert(format!("{}{{{}}}", key.name(), labels.join(",")));
    }
}

impl Recorder for NameRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        self.note(key);
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        self.note(key);
        Gauge::noop()
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        self.note(key);
        Histogram::noop()
    }
}

async fn some_traffic() {
    let wires = Wires::default();
    let (one, two) = (wires.start(1, 1, config()), wires.start(2, 2, config()));
    let _answers = Answers::register(&two);
    let node_two = NodeId::new(2);
    one.set_peer(node_two, "2");
    one.set_peer(NodeId::new(3), "2");
    one.set_peer(NodeId::new(4), "nowhere");
    for lane in Lane::ALL {
        one.call(node_two, Message::new(PROTOCOL, "x").on_lane(lane)).await.expect("two answers");
    }
    one.call(node_two, Message::new(quorate_transport::ProtocolId::new(1), ""))
        .await
        .expect_err("nobody is there");
    let mut narrow = config();
    narrow.calls_out_max = 1;
    let five = wires.start(5, 5, narrow);
    five.set_peer(node_two, "2");
    let call = || five.call(node_two, Message::new(PROTOCOL, "stick").within(Duration::from_secs(1)));
    assert!(matches!(tokio::join!(call(), call()).1, Err(CallError::NotSent(Reason::Full))));
    sleep(Duration::from_secs(10)).await;
    one.try_send(NodeId::new(4), Message::new(PROTOCOL, "")).expect_err("it can't be reached");
    two.shutdown().await;
    sleep(Duration::from_secs(1)).await;
}

#[test]
fn the_documented_names_are_used() {
    let noting = NameRecorder::default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("a runtime can be made");
    metrics::with_local_recorder(&noting, || runtime.block_on(some_traffic()));
    let seen = noting.0.lock().expect("no panic").clone();
    for expected in [
        "quorate_net_connections{direction=in,class=main}",
        "quorate_net_connections{direction=out,class=bulk}",
        "quorate_net_bytes_total{direction=sent,class=main}",
        "quorate_net_bytes_total{direction=received,class=bulk}",
        "quorate_net_messages_total{direction=sent,lane=control}",
        "quorate_net_messages_total{direction=received,lane=normal}",
        "quorate_net_queue_messages{class=main}",
        "quorate_net_ping_seconds{class=main}",
        "quorate_net_calls_refused_total{status=unsupported}",
        "quorate_net_refused_total{reason=disconnected}",
        "quorate_net_refused_total{reason=full}",
        "quorate_net_connects_total{class=main}",
        "quorate_net_disconnects_total{class=main,reason=disconnected}",
        "quorate_net_handshake_failures_total{reason=wrong_node}",
        "quorate_net_handshake_failures_total{reason=unreachable}",
    ] {
        assert!(seen.contains(expected), "{expected} is missing in {seen:#?}");
    }
    let page = include_str!("../../../docs/metrics.md");
    for name in seen.iter().filter_map(|key| key.split('{').next()) {
        assert!(page.contains(name), "{name} is not documented");
    }
}
