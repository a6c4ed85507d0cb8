//! Single-leader replicas after a failover, and multi-leader sites after a conflict.

use std::path::Path;
use std::sync::Arc;

use quorate_replication::multi_leader::{self, Conflicts, Site};
use quorate_replication::single_leader::{self, Freshness, Promotion, Replica};
use quorate_replication::storage::Redb;
use quorate_transport::MemoryNetwork;

use crate::{Result, pairs};

async fn replica(data: &Path, network: &MemoryNetwork, config: single_leader::Config) -> Result<Replica> {
    let storage = Redb::open(data.join(format!("single-leader-{}.redb", config.node)))?;
    Ok(Replica::start(Arc::new(network.join(config.node)), storage, config).await?)
}

pub(crate) async fn write_single(data: &Path) -> Result {
    let network = MemoryNetwork::new(1.into());
    let node = |id: u64| replica(data, &network, single_leader::Config::new(id, [1, 2]).founded_by(1));
    let (one, two) = tokio::try_join!(node(1), node(2))?;
    one.put("deleted", "old").await?;
    for (key, value) in pairs() {
        one.put(key, value).await?;
    }
    two.promote(Promotion::Lossless).await?;
    let last = two.delete("deleted").await?;
    one.fresh(Freshness::after(last)).get("deleted").await?;
    two.backup(data.join("single-leader-2.backup")).await?;
    tokio::join!(one.shutdown(), two.shutdown());
    Ok(())
}

async fn site(data: &Path, network: &MemoryNetwork, id: u64) -> Result<Site> {
    let storage = Redb::open(data.join(format!("multi-leader-{id}.redb")))?;
    let mut config = multi_leader::Config::new(id).link(3 - id).conflicts(Conflicts::Keep);
    // Sites read the system clock, which may be behind that of the machine that wrote the data.
    config.drift_max = std::time::Duration::from_secs(10 * 365 * 86_400);
    Ok(Site::start(Arc::new(network.join(id.into())), storage, config).await?)
}

pub(crate) async fn write_multi(data: &Path) -> Result {
    let network = MemoryNetwork::new(1.into());
    let (one, two) = tokio::try_join!(site(data, &network, 1), site(data, &network, 2))?;
    network.isolate(2.into());
    one.put("deleted", "old").await?;
    for (key, value) in pairs() {
        one.put(key, value).await?;
    }
    one.put("conflict", "a").await?;
    two.put("conflict", "b").await?;
    network.heal_all();
    for site in [&one, &two] {
        while site.read("conflict").await?.values.len() < 2 {}
    }
    two.shutdown().await;
    // Site 2 must learn of this after the restart.
    one.delete("deleted").await?;
    one.backup(data.join("multi-leader-1.backup")).await?;
    one.shutdown().await;
    Ok(())
}
