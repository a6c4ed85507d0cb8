//! Memory and CPU time per idle peer: 1,000 peers on the memory network and 200 on loopback TCP, each
//! connected to one hub. Everything runs in this process, so a TCP peer's figures include its endpoint and
//! both ends of its connection.

use std::sync::Arc;
use std::time::Duration;

use quorate_benches::{Micros, measure, medians, resident_kib, runtime};
use quorate_core::{ClusterId, NodeId};
use quorate_net::Endpoint;
use quorate_transport::{MemoryNetwork, Message, ProtocolId, StatusCode, Transport};

const CLUSTER: ClusterId = ClusterId::new(1);
const HUB: NodeId = NodeId::new(u64::MAX);
/// Long enough to include periodic work such as keep-alives.
const TURN: Duration = Duration::from_secs(10);

fn main() {
    measured("memory", 1_000, async |count| {
        let network = MemoryNetwork::new(CLUSTER);
        let hub = network.join(HUB);
        let peers: Vec<_> = (0..count).map(|node| network.join(NodeId::new(node))).collect();
        for node in 0..count {
            met(&hub, NodeId::new(node)).await;
        }
        (hub, peers)
    });
    measured("tcp", 200, async |count| {
        let hub = Endpoint::builder(CLUSTER, HUB).bind("127.0.0.1:0").await.expect("loopback is free");
        let mut peers = Vec::new();
        for node in (0..count).map(NodeId::new) {
            let peer = Endpoint::builder(CLUSTER, node).peer(HUB, hub.local_addr());
            let peer = peer.bind("127.0.0.1:0").await.expect("loopback is free");
            hub.set_peer(node, peer.local_addr());
            met(&hub, node).await;
            met(&peer, HUB).await;
            peers.push(Arc::new(peer));
        }
        (hub, peers)
    });
}

/// Prints the cost of keeping what `connect` returns.
fn measured<T>(network: &str, count: u64, connect: impl AsyncFnOnce(u64) -> T) {
    let (runtime, before) = (runtime(), resident_kib());
    let _connected = runtime.block_on(connect(count));
    let wait = || runtime.block_on(async { tokio::time::sleep(TURN).await });
    let [cpu] =
        medians(5, [&mut || Micros::per_operation(count as usize, wait).process / TURN.as_secs_f64()]);
    let name = format!("idle/{network}/peers={count}");
    measure(&format!("{name}/memory"), (resident_kib() - before) / count as f64, "KiB/peer");
    measure(&format!("{name}/cpu"), cpu, "us_cpu/peer/s");
}

/// Asks `node` for something that nobody handles: its answer shows that the connection stands.
async fn met(from: &impl Transport, node: NodeId) {
    let answer = from.call(node, Message::new(ProtocolId::USER, "").within(Duration::from_secs(10))).await;
    let unsupported = matches!(&answer, Err(quorate_transport::CallError::Remote(status))
        if status.code() == StatusCode::Unsupported);
    assert!(unsupported, "{node} answers that it has no such protocol: {answer:?}");
}
