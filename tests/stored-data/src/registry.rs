//! A discovery registry with instances in its snapshot, and with puts and a revocation in its log.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_discovery::registry::{Log, Server};
use quorate_discovery::{Discovery, Health, Instance};
use quorate_transport::MemoryNetwork;

use crate::{Result, raft_state};

const INSTANCES: u16 = 25;
const TTL: Duration = Duration::from_secs(3600);

fn instance(n: u16) -> Instance {
    Instance::new(format!("orders-{n:02}"), format!("orders.invalid:{}", 8000 + n))
        .with_health([Health::Healthy, Health::Draining, Health::Unhealthy][usize::from(n % 3)])
        .with_weight(100 + u32::from(n))
        .with_priority(n)
        .with_zone("west")
        .with_metadata("build", n.to_string())
}

async fn start(data: &Path) -> Result<(Discovery, Server)> {
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let server = Server::start(raft_state::config(), Log::open(data.join("registry"))?, transport).await?;
    server.raft().wait(|status| status.leader.is_some()).await?;
    Ok((Discovery::new(server.client()), server))
}

#[tokio::test]
async fn a_released_registry_lists_its_instances_and_accepts_more() -> Result {
    crate::since("82db914", async |data| {
        raft_state::check_format(&data.join("registry"))?;
        let (discovery, server) = start(data).await?;
        let _registration = discovery.register("orders", instance(INSTANCES), TTL).await?;
        let listed = discovery.watch("orders")?.next().await.ok_or("the watch ended")?;
        assert_eq!(listed.instances(), Vec::from_iter((1..=INSTANCES).map(instance)));
        server.shutdown().await;
        Ok(())
    })
    .await
}
