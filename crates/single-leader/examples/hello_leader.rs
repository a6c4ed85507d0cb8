//! Single-leader replication: read-your-writes on a follower, then a lossless switchover.
//!
//! `cargo run --example hello_leader`

use std::sync::Arc;

use quorate_single_leader::storage::MemoryStorage;
use quorate_single_leader::{Config, Freshness, Promotion, Replica};
use quorate_transport::MemoryNetwork;
use quorate_transport::{ClusterId, NodeId};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let join = |node| Arc::new(network.join(NodeId::new(node)));
    // Use `founded_by` on the first start only: after a disk loss it would create a second log.
    let config = |node: u64| Config::new(node, [1, 2]).founded_by(1);
    let leader = Replica::start(join(1), MemoryStorage::random()?, config(1)).await?;
    let replica = Replica::start(join(2), MemoryStorage::random()?, config(2)).await?;

    let written = leader.put("greeting", "hello").await?;
    println!("follower read: {:?}", replica.fresh(Freshness::after(written)).get("greeting").await?);

    println!("new leader epoch: {:?}", replica.promote(Promotion::Lossless).await?);
    replica.put("greeting", "hello again").await?;
    println!("write on the old leader: {:?}", leader.put("greeting", "me too").await);
    Ok(())
}
