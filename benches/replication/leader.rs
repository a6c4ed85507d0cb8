//! Writes at a leader with two replicas, by each rule of acknowledgement: how many a second on two threads,
//! and what CPU one takes on all three nodes and the client together.
//!
//! The storage is in memory, so what is measured is the protocol, its encoding, the transport and the driver.
//! Each turn ends when both replicas have everything, whatever the rule: what an asynchronous write leaves
//! for later is counted too.

use std::sync::Arc;

use bytes::Bytes;
use quorate_benches::{measure_throughput, selected};
use quorate_core::{ClusterId, NodeId, Rng, StoreId};
use quorate_single_leader::{Acknowledge, Config, Freshness, Replica};
use quorate_storage::MemoryStorage;
use quorate_transport::MemoryNetwork;
use tokio::runtime::Runtime;

const TURNS: usize = 5;
const WRITES: usize = 400 * IN_FLIGHT;
const IN_FLIGHT: usize = 256;
const KEYS: usize = 10_000;
const VALUE: usize = 100;
const NODES: [u64; 3] = [1, 2, 3];

pub(crate) fn rows(runtime: &Runtime) {
    let rules = [
        ("asynchronous", Acknowledge::Asynchronous),
        ("semi-synchronous", Acknowledge::SemiSynchronous(1)),
        ("synchronous", Acknowledge::Synchronous),
    ];
    for (rule, acknowledge) in rules {
        let name = format!("replication/memory/leader/{rule}/inflight={IN_FLIGHT}");
        if selected(&name) {
            let nodes = runtime.block_on(start(acknowledge));
            measure_throughput(&name, TURNS, WRITES, || runtime.block_on(write(&nodes)));
        }
    }
}

async fn start(acknowledge: Acknowledge) -> Vec<Replica> {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let mut nodes = Vec::new();
    for node in NODES {
        let config = Config::new(node, NODES).founded_by(1).acknowledge(acknowledge);
        let storage = MemoryStorage::new(StoreId::new(0x51ab_0000 + u128::from(node)));
        let transport = Arc::new(network.join(NodeId::new(node)));
        nodes.push(Replica::start(transport, storage, config).await.expect("the configuration is right"));
    }
    for node in &nodes {
        node.until(|status| status.is_full).await.expect("it runs");
    }
    nodes
}

async fn write(nodes: &[Replica]) {
    let clients: Vec<_> = (0..IN_FLIGHT)
        .map(|client| {
            let leader = nodes[0].clone();
            tokio::spawn(async move {
                let mut rng = Rng::from_seed(client as u64);
                let value = Bytes::from(vec![7; VALUE]);
                let mut last = None;
                for _ in 0..WRITES / IN_FLIGHT {
                    let key = Bytes::from(format!("key-{:08}", rng.index(KEYS)));
                    last = Some(leader.put(key, value.clone()).await.expect("no write fails"));
                }
                last
            })
        })
        .collect();
    let mut last = None;
    for client in clients {
        last = last.max(client.await.expect("no write fails"));
    }
    for node in nodes {
        let everything = Freshness { after: last, within: None };
        node.fresh(everything).get("key").await.expect("it catches up");
    }
}
