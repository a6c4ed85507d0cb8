//! Background work that was stored and not done yet, in a named cluster: the repair of a single-leader
//! replica's corrupt key, and the pruning of a multi-leader site's long record.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_replication::multi_leader::{self, Site};
use quorate_replication::single_leader::{self, Replica};
use quorate_replication::storage::{Key, KeyspaceId, Redb, Storage, Write};
use quorate_transport::MemoryNetwork;
use tokio::time::sleep;

use crate::quorum_changes::check_cluster_name;
use crate::{CLUSTER_NAME, Result, named_network};

const RECORDS: KeyspaceId = KeyspaceId::new(0);
/// In single-leader storage.
const CHECKSUMS: KeyspaceId = KeyspaceId::new(2);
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

/// Replaces the record of [`KEY`], and leaves its checksum as it is.
fn overwrite(file: &Path, value: &'static str) -> Result {
    let mut storage = Redb::open(file)?;
    storage.write(&[Write::Record { key: Key::new(RECORDS, KEY), record: Some(value.into()) }])?;
    Ok(storage.sync()?)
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

/// Node 2 has got its data from node 1, whose record of one key was corrupt. That record is intact again.
pub(crate) async fn write_corrupt_key(data: &Path) -> Result {
    let network = named_network(CLUSTER_NAME)?;
    let one = replica(data, &network, member(1).founded_by(1)).await?;
    let two = replica(data, &network, member(2).founded_by(1)).await?;
    one.put(KEY, "100").await?;
    one.put("other", "intact").await?;
    tokio::join!(one.shutdown(), two.shutdown());

    let source = replica_file(data, 1);
    let receiver = replica_file(data, 2);
    overwrite(&source, "101")?;
    std::fs::remove_file(&receiver)?;
    let one = replica(data, &network, member(1)).await?;
    let two = replica(data, &network, member(2)).await?;
    two.until(|status| status.is_full).await?;
    sleep(Duration::from_secs(1)).await;
    tokio::join!(one.shutdown(), two.shutdown());
    overwrite(&source, "100")?;

    assert_eq!(stored(&receiver, CHECKSUMS)?, Some(vec![0; 6].into()));
    assert_eq!(stored(&receiver, WAITING)?, Some(Bytes::new()));
    check_cluster_name(&receiver)
}

fn site_file(data: &Path, id: u64) -> PathBuf {
    data.join(format!("long-record-{id}.redb"))
}

async fn site(data: &Path, network: &MemoryNetwork, id: u64) -> Result<Site> {
    let mut config = multi_leader::Config::new(id).link(3 - id);
    // Sites read the system clock, which may be behind that of the machine that wrote the data.
    config.drift_max = Duration::from_secs(10 * 365 * 86_400);
    Ok(Site::start(Arc::new(network.join(id.into())), Redb::open(site_file(data, id))?, config).await?)
}

/// Site 2 has missed many restarts of site 1, each with a write of the key. It has stopped right after it
/// caught up.
pub(crate) async fn write_long_record(data: &Path) -> Result {
    let network = named_network(CLUSTER_NAME)?;
    let one = site(data, &network, 1).await?;
    let two = site(data, &network, 2).await?;
    one.put(KEY, "old").await?;
    two.catch_up_with(1, Duration::from_secs(30)).await?;
    tokio::join!(one.shutdown(), two.shutdown());
    for _ in 0..40 {
        let one = site(data, &network, 1).await?;
        one.put(KEY, "new").await?;
        one.shutdown().await;
    }

    let one = site(data, &network, 1).await?;
    let two = site(data, &network, 2).await?;
    while two.get(KEY).await? != Some("new".into()) {}
    tokio::join!(one.shutdown(), two.shutdown());
    std::fs::remove_file(site_file(data, 1))?;
    assert_eq!(waiting(&site_file(data, 2))?, 1);
    check_cluster_name(&site_file(data, 2))
}
