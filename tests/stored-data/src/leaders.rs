//! Single-leader replicas after a failover, and multi-leader sites after a conflict.

use std::path::Path;
use std::sync::Arc;

use quorate_multi_leader::{self as multi_leader, Conflicts, Site};
use quorate_single_leader::{self as single_leader, Freshness, Promotion, Replica};
use quorate_storage::Redb;
use quorate_transport::MemoryNetwork;

use crate::{Result, pairs};

/// The files of release 0.1.0, whose conversion a later release has begun. Replica 1 has stopped in its log.
/// Replica 2 and both sites have stopped in their records.
const HALF_CONVERTED: &str = "half-converted";

async fn replica(data: &Path, network: &MemoryNetwork, config: single_leader::Config) -> Result<Replica> {
    let storage = Redb::open(data.join(format!("single-leader-{}.redb", config.node)))?;
    Ok(Replica::start(Arc::new(network.join(config.node)), storage, config).await?)
}

async fn check_replicas(data: &Path) -> Result {
    let network = MemoryNetwork::new(1.into());
    let node = |id: u64| replica(data, &network, single_leader::Config::new(id, [1, 2]));
    let (one, two) = tokio::try_join!(node(1), node(2))?;
    let written = two.put("new", "value").await?;
    for replica in [&one, &two].map(|replica| replica.fresh(Freshness::after(written))) {
        assert_eq!(replica.get("new").await?, Some("value".into()));
        assert_eq!(replica.get("deleted").await?, None);
        for (key, value) in pairs() {
            assert_eq!(replica.get(key).await?, Some(value));
        }
    }
    tokio::join!(one.shutdown(), two.shutdown());
    Ok(())
}

#[tokio::test]
async fn released_replicas_keep_their_records_and_their_leader() -> Result {
    crate::for_each_release(check_replicas).await
}

#[tokio::test]
async fn released_replicas_finish_their_conversion_from_format_1() -> Result {
    crate::since("f2b00856", async |data| check_replicas(&data.join(HALF_CONVERTED)).await).await
}

#[tokio::test]
async fn a_released_backup_of_a_replica_restores_a_lost_group() -> Result {
    crate::since("82db914", async |data| {
        crate::replication::restore(&data.join("single-leader-2"))?;
        let two = replica(data, &MemoryNetwork::new(1.into()), single_leader::Config::new(2, [1, 2])).await?;
        two.promote(Promotion::Forced).await?;
        let local = two.fresh(Freshness::ANY);
        assert_eq!(local.get("deleted").await?, None);
        for (key, value) in pairs() {
            assert_eq!(local.get(key).await?, Some(value));
        }
        two.shutdown().await;
        Ok(())
    })
    .await
}

async fn site(data: &Path, network: &MemoryNetwork, id: u64) -> Result<Site> {
    let storage = Redb::open(data.join(format!("multi-leader-{id}.redb")))?;
    let mut config = multi_leader::Config::new(id).link(3 - id).conflicts(Conflicts::Keep);
    // Sites read the system clock, which may be behind that of the machine that wrote the data.
    config.drift_max = std::time::Duration::from_secs(10 * 365 * 86_400);
    Ok(Site::start(Arc::new(network.join(id.into())), storage, config).await?)
}

async fn check_sites(data: &Path) -> Result {
    let network = MemoryNetwork::new(1.into());
    let two = site(data, &network, 2).await?;
    assert_eq!(two.get("deleted").await?, Some("old".into()));
    let one = site(data, &network, 1).await?;
    for site in [&one, &two] {
        assert_eq!(site.read("conflict").await?.values, ["a", "b"]);
        for (key, value) in pairs() {
            assert_eq!(site.get(key).await?, Some(value));
        }
        while site.get("deleted").await?.is_some() {}
    }
    tokio::join!(one.shutdown(), two.shutdown());
    Ok(())
}

#[tokio::test]
async fn released_sites_keep_their_records_and_resume_replication() -> Result {
    crate::for_each_release(check_sites).await
}

#[tokio::test]
async fn released_sites_finish_their_conversion_from_format_1() -> Result {
    crate::since("f2b00856", async |data| check_sites(&data.join(HALF_CONVERTED)).await).await
}

#[tokio::test]
async fn a_released_backup_of_a_site_keeps_its_records_and_conflicts() -> Result {
    crate::since("82db914", async |data| {
        crate::replication::restore(&data.join("multi-leader-1"))?;
        let one = site(data, &MemoryNetwork::new(1.into()), 1).await?;
        assert_eq!(one.read("conflict").await?.values, ["a", "b"]);
        assert_eq!(one.get("deleted").await?, None);
        for (key, value) in pairs() {
            assert_eq!(one.get(key).await?, Some(value));
        }
        one.put("new", "value").await?;
        one.shutdown().await;
        Ok(())
    })
    .await
}
