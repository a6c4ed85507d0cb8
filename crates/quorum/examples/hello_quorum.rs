//! Leaderless replication with quorums of two out of three: `cargo run --example hello_quorum`

use quorate_quorum::keyspace::Context;
use quorate_quorum::{
    ClusterId, Config, Keyspace, KeyspaceId, Member, MemoryStorage, NodeId, Start, Store, View,
};
use quorate_transport::MemoryNetwork;
use std::sync::Arc;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (nodes, carts) = ([1, 2, 3].map(NodeId::new), KeyspaceId::new(1));
    let mut stores = Vec::new();
    for node in nodes {
        let config = Config::new(node, View::new(3, nodes.map(Member::new)));
        // Use `Start::Found` on a new cluster's first start only.
        let config = Config { start: Start::Found, ..config.keyspace(carts, Keyspace::CAUSAL) };
        stores.push(Store::start(Arc::new(network.join(node)), MemoryStorage::drawn()?, config).await?);
    }
    for store in &stores {
        store.filled().await?;
    }

    network.isolate(nodes[2]); // Nodes 1 and 2 form a quorum. Neither writer has seen the other's item.
    stores[0].causal(carts)?.put("alice", "a book", &Context::default()).await?;
    stores[1].causal(carts)?.put("alice", "a pen", &Context::default()).await?;
    network.mend_all();
    network.isolate(nodes[0]); // Nodes 2 and 3 form an overlapping quorum, which returns both siblings.
    println!("{:?}", stores[2].causal(carts)?.get("alice").await?.values);
    Ok(())
}
