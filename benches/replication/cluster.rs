//! Three stores that replicate everything to each other, in one process: over the network in memory or over
//! TCP.

use std::sync::Arc;

use quorate_core::{ClusterId, NodeId, StoreId};
use quorate_net::Endpoint;
use quorate_quorum::Store;
use quorate_quorum::config::{AskFirst, Config, Start};
use quorate_quorum::keyspace::Keyspace;
use quorate_quorum::view::{Member, View};
use quorate_storage::{KeyspaceId, MemoryStorage};
use quorate_transport::{MemoryNetwork, Transport};

pub(crate) const CAUSAL: KeyspaceId = KeyspaceId::new(1);
pub(crate) const LATEST: KeyspaceId = KeyspaceId::new(2);
pub(crate) const REGISTERS: KeyspaceId = KeyspaceId::new(3);
pub(crate) const CONSENSUS: KeyspaceId = KeyspaceId::new(4);

const CLUSTER: ClusterId = ClusterId::new(1);
const NODES: [u64; 3] = [1, 2, 3];

/// Over a network in memory: the real encoding and the real queues, and no sockets.
pub(crate) async fn in_memory(ask: AskFirst) -> Vec<Store> {
    let network = MemoryNetwork::new(CLUSTER);
    start(ask, NODES.iter().map(|node| Arc::new(network.join(NodeId::new(*node))) as Arc<dyn Transport>))
        .await
}

/// Over TCP on loopback.
pub(crate) async fn over_tcp(ask: AskFirst) -> Vec<Store> {
    let mut endpoints = Vec::new();
    for node in NODES {
        let endpoint = Endpoint::builder(CLUSTER, NodeId::new(node))
            .bind("127.0.0.1:0")
            .await
            .expect("loopback is free");
        endpoints.push((NodeId::new(node), Arc::new(endpoint)));
    }
    for (_, endpoint) in &endpoints {
        for (other, there) in &endpoints {
            if endpoint.local().node != *other {
                endpoint.set_peer(*other, there.local_addr());
            }
        }
    }
    start(ask, endpoints.into_iter().map(|(_, endpoint)| endpoint as Arc<dyn Transport>)).await
}

async fn start(ask: AskFirst, transports: impl Iterator<Item = Arc<dyn Transport>>) -> Vec<Store> {
    let mut stores = Vec::new();
    for transport in transports {
        let node = transport.local().node;
        let mut config = Config::new(node, View::new(3, NODES.map(|node| Member::new(NodeId::new(node)))))
            .keyspace(CAUSAL, Keyspace::CAUSAL)
            .keyspace(LATEST, Keyspace::LAST_WRITER)
            .keyspace(REGISTERS, Keyspace::REGISTER)
            .keyspace(CONSENSUS, Keyspace::CONSENSUS);
        (config.start, config.ask) = (Start::Found, ask);
        let storage = MemoryStorage::new(StoreId::new(0x51ab_0000 + u128::from(node.get())));
        stores.push(Store::start(transport, storage, config).await.expect("the configuration is right"));
    }
    for store in &stores {
        store.filled().await.expect("the founders confirm each other");
    }
    stores
}
