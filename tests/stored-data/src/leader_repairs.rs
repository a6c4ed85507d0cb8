//! Background work that was stored and not done yet, in a named cluster: the repair of a single-leader
//! replica's corrupt key, and the pruning of a multi-leader site's long record.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_multi_leader::{self as multi_leader, Site};
use quorate_single_leader::{self as single_leader, Replica};
use quorate_storage::{Key, KeyspaceId, Redb, Storage};
use quorate_transport::MemoryNetwork;
use tokio::time::sleep;

use crate::{CLUSTER_NAME, Result, named_network};

const RECORDS: KeyspaceId = KeyspaceId::new(0);
/// In single-leader storage, the keys that wait for repair. In multi-leader storage, the index of long
/// records.
const WAITING: KeyspaceId = KeyspaceId::new(4);
const KEY: &str = "balance";

fn stored(file: &Path, keyspace: KeyspaceId) -> Result<Option<Bytes>> {
    Ok(Redb::open(file)?.get(&Key::new(keyspace, KEY))?)
}

fn waiting(file: &Path) -> Result<usize> {
    Ok(Redb::open(file)?.scan(WAITING, b"", 1 << 20)?.records.len())
}

fn replica_file(data: &Path, id: u64) -> PathBuf {
    data.join(format!("corrupt-key-{id}.redb"))
}

async fn replica(data: &Path, network: &MemoryNetwork, mut config: single_leader::Config) -> Result<Replica> {
    // Without a log, an empty replica needs a state transfer.
    config.log_bytes_max = 0;
    let storage = Redb::open(replica_file(data, config.node.get()))?;
    Ok(Replica::start(Arc::new(network.join(config.node)), storage, config).await?)
}

fn member(id: u64) -> single_leader::Config {
    single_leader::Config::new(id, [1, 2])
}

#[tokio::test(start_paused = true)]
async fn a_released_replica_reports_its_marked_key_as_corrupt_and_refuses_another_cluster_name() -> Result {
    crate::since("045c3594", async |data| {
        let refusal =
            replica(data, &named_network("other")?, member(2)).await.err().ok_or("it has started")?;
        assert!(refusal.to_string().contains("another name"), "{refusal}");

        let two = replica(data, &named_network(CLUSTER_NAME)?, member(2)).await?;
        let local = two.fresh(single_leader::Freshness::ANY);
        assert_eq!(local.get(KEY).await, Err(single_leader::Error::Corrupt));
        assert_eq!(local.get("other").await?, Some("intact".into()));
        two.shutdown().await;
        Ok(())
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn a_released_replica_repairs_its_waiting_key_without_a_read() -> Result {
    crate::since("045c3594", async |data| {
        let network = named_network(CLUSTER_NAME)?;
        let one = replica(data, &network, member(1)).await?;
        let two = replica(data, &network, member(2)).await?;
        sleep(Duration::from_secs(30)).await;
        tokio::join!(one.shutdown(), two.shutdown());
        assert_eq!(stored(&replica_file(data, 2), RECORDS)?, Some("100".into()));
        assert_eq!(waiting(&replica_file(data, 2))?, 0);
        Ok(())
    })
    .await
}

fn site_file(data: &Path, id: u64) -> PathBuf {
    data.join(format!("long-record-{id}.redb"))
}

async fn site(data: &Path, network: &MemoryNetwork, id: u64) -> Result<Site> {
    let mut config =
        multi_leader::Config::new(id).conflicts(multi_leader::Conflicts::LastWriter).link(3 - id);
    // Sites read the system clock, which may be behind that of the machine that wrote the data.
    config.drift_max = Duration::from_secs(10 * 365 * 86_400);
    Ok(Site::start(Arc::new(network.join(id.into())), Redb::open(site_file(data, id))?, config).await?)
}

#[tokio::test(start_paused = true)]
async fn a_released_site_prunes_its_indexed_record_and_refuses_another_cluster_name() -> Result {
    crate::since("045c3594", async |data| {
        let file = site_file(data, 2);
        let long = stored(&file, RECORDS)?.ok_or("the record is missing")?;
        let refusal = site(data, &named_network("other")?, 2).await.err().ok_or("the site has started")?;
        assert!(refusal.to_string().contains("another name"), "{refusal}");

        let two = site(data, &named_network(CLUSTER_NAME)?, 2).await?;
        sleep(Duration::from_secs(30)).await;
        assert_eq!(two.get(KEY).await?, Some("new".into()));
        two.shutdown().await;
        let pruned = stored(&file, RECORDS)?.ok_or("the record is missing")?;
        assert!(pruned.len() < long.len() / 2, "{} of {} bytes are left", pruned.len(), long.len());
        assert_eq!(waiting(&file)?, 0);
        Ok(())
    })
    .await
}
