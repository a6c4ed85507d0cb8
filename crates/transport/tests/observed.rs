//! The metrics and tracing decorators change no behaviour and report accurately.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, SharedString, Unit,
};
use quorate_core::{ClusterId, NodeId};
use quorate_transport::faulty::Faulty;
use quorate_transport::memory::MemoryConfig;
use quorate_transport::telemetry::{Metered, Traced};
use quorate_transport::{
    Body, Handler, Incoming, Lane, MemoryNetwork, Message, NodeIdentity, ProtocolId, Status, Transport,
    conformance,
};

use crate::support::decorated::DecoratedCluster;

const ONE: NodeId = NodeId::new(1);
const TWO: NodeId = NodeId::new(2);
const PROTOCOL: ProtocolId = ProtocolId::USER;

struct Echo;

#[async_trait]
impl Handler for Echo {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        if call.body == "stick" {
            std::future::pending::<()>().await;
        }
        Ok(call.body.into())
    }
}

async fn cluster(count: usize) -> DecoratedCluster {
    DecoratedCluster::start(count, MemoryConfig::default(), |inner| {
        let traced = Traced::new(Arc::new(Faulty::new(inner, 1)));
        Arc::new(Metered::new(Arc::new(traced)))
    })
}

#[tokio::test(start_paused = true)]
async fn a_transport_in_all_decorators_keeps_the_contract() {
    conformance::run(cluster).await.assert_kept();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transport_in_all_decorators_keeps_the_contract_on_threads() {
    conformance::run(cluster).await.assert_kept();
}

/// Sums of what was recorded, by name and labels.
#[derive(Clone, Default)]
struct Sums(Arc<Mutex<BTreeMap<String, f64>>>);

struct Sum(Sums, String);

impl Sum {
    fn update(&self, change: impl FnOnce(f64) -> f64) {
        let mut sums = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        let sum = sums.entry(self.1.clone()).or_default();
        *sum = change(*sum);
    }
}

impl CounterFn for Sum {
    fn increment(&self, value: u64) {
        self.update(|sum| sum + value as f64);
    }
    fn absolute(&self, value: u64) {
        self.update(|_| value as f64);
    }
}

impl GaugeFn for Sum {
    fn increment(&self, value: f64) {
        self.update(|sum| sum + value);
    }
    fn decrement(&self, value: f64) {
        self.update(|sum| sum - value);
    }
    fn set(&self, value: f64) {
        self.update(|_| value);
    }
}

impl HistogramFn for Sum {
    fn record(&self, value: f64) {
        self.update(|sum| sum + value);
    }
}

impl Sums {
    fn sum(&self, key: &Key) -> Arc<Sum> {
        let labels: Vec<String> = key.labels().map(|label| label.value().to_owned()).collect();
        Arc::new(Sum(self.clone(), format!("{} {}", key.name(), labels.join(" "))))
    }

    fn get(&self, name: &str) -> f64 {
        let name = format!("quorate_transport_{name}");
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&name).copied().unwrap_or_default()
    }
}

impl metrics::Recorder for Sums {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.sum(key))
    }
    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.sum(key))
    }
    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.sum(key))
    }
}

#[test]
fn metrics_match_the_traffic() {
    let sums = Sums::default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    metrics::with_local_recorder(&sums, || runtime.expect("a runtime can be made").block_on(metered(&sums)));
}

#[test]
fn peers_that_are_already_connected_count_as_up() {
    let sums = Sums::default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    metrics::with_local_recorder(&sums, || {
        runtime.expect("a runtime can be made").block_on(async {
            let network = MemoryNetwork::new(ClusterId::new(1));
            let (one, _two, three) = (network.join(ONE), network.join(TWO), NodeId::new(3));
            let _three = network.join(three);
            let _metered = Metered::new(Arc::new(one));
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert_eq!((sums.get("peer_up 2"), sums.get("peer_up 3")), (1.0, 1.0));
            // More events follow the second node's loss than a slow subscriber can buffer.
            network.cut(ONE, TWO);
            for _ in 0..1000 {
                network.cut(ONE, three);
                network.heal(ONE, three);
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert_eq!((sums.get("peer_up 2"), sums.get("peer_up 3")), (0.0, 1.0));
        });
    });
}

async fn metered(sums: &Sums) {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let one = Metered::new(Arc::new(network.join(ONE)));
    let two = Metered::new(Arc::new(network.join(TWO)));
    two.register(PROTOCOL, Arc::new(Echo)).expect("it is the only handler").forever();
    let message = Message::new(PROTOCOL, "12345").on_lane(Lane::Control);
    one.try_send(TWO, message.clone()).expect("there is room");
    one.try_send(NodeId::new(99), message.clone()).expect_err("nobody is there");
    one.call(TWO, message).await.expect("it is answered");
    let stuck = Message::new(PROTOCOL, "stick").within(Duration::from_secs(2));
    let mut call = one.call(TWO, stuck);
    tokio::select! {
        biased;
        ended = &mut call => panic!("{ended:?}"),
        () = tokio::time::sleep(Duration::from_millis(500)) => {}
    }
    assert_eq!(sums.get("calls_in_flight 2"), 1.0);
    assert_eq!(sums.get("calls_answering 1"), 1.0);
    call.await.expect_err("nobody answers");
    tokio::task::yield_now().await;
    assert_eq!(sums.get("calls_in_flight 2"), 0.0);
    assert_eq!(sums.get("calls_answering 1"), 0.0);
    assert_eq!(sums.get("call_seconds 2 deadline"), 2.0);
    assert_eq!(sums.get("messages_sent_total 2 control"), 1.0);
    assert_eq!(sums.get("bytes_sent_total 2 control"), 10.0);
    assert_eq!(sums.get("messages_received_total 1 control"), 1.0);
    assert_eq!(sums.get("bytes_received_total 1 control"), 10.0);
    assert_eq!(sums.get("messages_refused_total unknown unknown_peer"), 1.0);
    assert_eq!(sums.get("peer_up 2"), 1.0);
    network.crash(TWO);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(sums.get("peer_up 2"), 0.0);
    assert_eq!(sums.get("peer_changes_total 2 down"), 1.0);
}
