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

pub(crate) async fn write(data: &Path) -> Result {
    let (discovery, server) = start(data).await?;
    let mut registrations = Vec::new();
    for n in 0..INSTANCES {
        registrations.push(discovery.register("orders", instance(n), TTL).await?);
    }
    server.raft().wait(|status| status.snapshot.index > 0).await?;
    registrations.remove(0).deregister().await?;
    server.shutdown().await;
    Ok(())
}
