//! The leaderless store's metadata from membership changes, in a named cluster: a lost key, and a join that
//! is pending.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::source::ManualSource;
use quorate_core::Time;
use quorate_replication::quorum::procedure::MemberChange;
use quorate_replication::quorum::{Config, Keyspace, Seed, Store};
use quorate_replication::storage::{Key, KeyspaceId, Redb, StateName, Storage, Write};
use quorate_transport::MemoryNetwork;

use crate::{CLUSTER_NAME, Result, named_network};

const LOCKS: KeyspaceId = KeyspaceId::new(1);
const STATE_LOST: StateName = StateName(17);
const STATE_JOINING: StateName = StateName(18);
const STATE_CLUSTER_NAME: StateName = StateName(0xff05);

/// The files of a store that forms with nodes 1 and 2.
struct Files<'a> {
    data: &'a Path,
    name: &'static str,
}

impl Files<'_> {
    fn path(&self, id: u64) -> PathBuf {
        self.data.join(format!("{}-{id}.redb", self.name))
    }

    async fn start(&self, network: &MemoryNetwork, id: u64) -> Result<Store> {
        let mut config = Config::for_node(id).keyspace(LOCKS, Keyspace::CONSENSUS);
        config.view.replicas = 2;
        let builder = Store::builder(Arc::new(network.join(id.into())), Redb::open(self.path(id))?, config);
        let wall = ManualSource::new(Time::from_millis(1_750_000_000_000));
        Ok(builder.wall(wall).seed(Seed::new("memory:1,memory:2", 2)).start().await?)
    }

    /// Starts nodes 1 and 2, and writes two keys to both.
    async fn bootstrap(&self, network: &MemoryNetwork) -> Result<[Store; 2]> {
        let (one, two) = tokio::try_join!(self.start(network, 1), self.start(network, 2))?;
        tokio::try_join!(one.ready(), two.ready())?;
        for key in ["intact", "corrupt"] {
            one.consensus(LOCKS)?.set(key, "held").await?;
        }
        Ok([one, two])
    }
}

pub(crate) fn state(file: &Path, name: StateName) -> Result<Bytes> {
    let states = Redb::open(file)?.recover()?.states;
    let entry = states.into_iter().find(|entry| entry.0 == name);
    Ok(entry.ok_or_else(|| format!("the storage has no {name:?}"))?.1)
}

/// Checks that replication's storage, of any style, is bound to [`CLUSTER_NAME`].
pub(crate) fn check_cluster_name(file: &Path) -> Result {
    let id = quorate_core::ClusterId::from_name(CLUSTER_NAME)?;
    assert!(state(file, STATE_CLUSTER_NAME)?.starts_with(&id.get().to_le_bytes()));
    Ok(())
}

/// Node 1 has removed the lost node 2, which had the only intact copy of a key.
pub(crate) async fn write_lost_key(data: &Path) -> Result {
    let files = Files { data, name: "lost-key" };
    for store in files.bootstrap(&named_network(CLUSTER_NAME)?).await? {
        store.shutdown().await;
    }
    std::fs::remove_file(files.path(2))?;

    let key = Key::new(LOCKS, "corrupt");
    let mut storage = Redb::open(files.path(1))?;
    let mut record = storage.get(&key)?.ok_or("the record is missing")?.to_vec();
    record[3] ^= 1;
    storage.write(&[Write::Record { key: key.clone(), record: Some(record.into()) }])?;
    storage.sync()?;
    drop(storage);

    let one = files.start(&named_network(CLUSTER_NAME)?, 1).await?;
    let completed = one.change_members(MemberChange::new().remove_lost_node(2)).await?;
    assert_eq!(completed.lost_keys, [key]);
    // From now on, only the metadata shows that the key was lost.
    one.consensus(LOCKS)?.set("corrupt", "rewritten").await?;
    one.shutdown().await;
    state(&files.path(1), STATE_LOST)?;
    check_cluster_name(&files.path(1))
}

/// Node 3 has found the store, but could not join it while node 2 was down.
pub(crate) async fn write_pending_join(data: &Path) -> Result {
    let files = Files { data, name: "pending-join" };
    let network = named_network(CLUSTER_NAME)?;
    let [one, two] = files.bootstrap(&network).await?;
    two.shutdown().await;
    let three = files.start(&network, 3).await?;
    assert!(tokio::time::timeout(Duration::from_secs(1), three.ready()).await.is_err());
    three.shutdown().await;
    one.shutdown().await;
    assert_eq!(state(&files.path(3), STATE_JOINING)?[0], 1);
    Ok(())
}
