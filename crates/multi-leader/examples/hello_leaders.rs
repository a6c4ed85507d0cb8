//! Multi-leader replication: two sites accept writes during a partition, then converge.
//!
//! `cargo run --example hello_leaders`

use std::sync::Arc;
use std::time::Duration;

use quorate_multi_leader::storage::MemoryStorage;
use quorate_multi_leader::{Config, Site};
use quorate_transport::MemoryNetwork;
use quorate_transport::{ClusterId, NodeId};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let join = |node| Arc::new(network.join(NodeId::new(node)));
    let vienna = Site::start(join(1), MemoryStorage::random()?, Config::new(1).link(2)).await?;
    let lima = Site::start(join(2), MemoryStorage::random()?, Config::new(2).link(1)).await?;

    network.cut(NodeId::new(1), NodeId::new(2));
    vienna.put("motto", "so many cakes").await?;
    lima.put("motto", "so many potatoes").await?;
    network.heal(NodeId::new(1), NodeId::new(2));

    // The later write wins at both sites.
    while vienna.get("motto").await? != lima.get("motto").await? {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    println!("{:?}", vienna.get("motto").await?);
    Ok(())
}
