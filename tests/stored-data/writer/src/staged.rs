//! A deposed single leader, stopped after it staged a rollback and before it installed the staged changes.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::Outcome;
use quorate_raft::Handle;
use quorate_replication::single_leader::{Acknowledge, Config, Freshness, Promotion, Replica};
use quorate_replication::storage::{
    Key, KeyspaceId, MemoryStorage, Recovered, Redb, Scanned, Storage, StorageError, Write,
};
use quorate_transport::MemoryNetwork;

const STAGED: KeyspaceId = KeyspaceId::new(3);

/// Fails the first batch that installs a staged change.
struct Interrupted(Redb);

impl Storage for Interrupted {
    fn recover(&self) -> Result<Recovered, StorageError> {
        self.0.recover()
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.0.get(key)
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        self.0.scan(keyspace, from, bytes_max)
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        if batch
            .iter()
            .any(|write| matches!(write, Write::Record { key, record: None } if key.keyspace == STAGED))
        {
            self.0.sync()?;
            return Err(StorageError::Failed {
                doing: "writing",
                reason: "injected".into(),
                outcome: Outcome::Unknown,
            });
        }
        self.0.write(batch)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.0.sync()
    }
}

pub(crate) async fn write(data: &Path) -> crate::Result {
    let (network, storage) =
        (MemoryNetwork::new(1.into()), Interrupted(Redb::open(data.join("staged.redb"))?));
    let config = |id: u64| Config::new(id, [1, 2]).founded_by(1).acknowledge(Acknowledge::Asynchronous);
    let (one, two) = tokio::try_join!(
        Replica::start(Arc::new(network.join(1.into())), storage, config(1)),
        Replica::start(Arc::new(network.join(2.into())), MemoryStorage::new(2.into()), config(2)),
    )?;
    one.put("untouched", "kept").await?;
    two.fresh(Freshness::after(one.put("changed", "kept").await?)).get("changed").await?;
    network.isolate(1.into());
    one.put("changed", "lost").await?;
    one.put("added", "lost").await?;
    two.promote(Promotion::Forced).await?;
    network.heal_all();
    Handle::stopped(&one).await;
    two.shutdown().await;
    Ok(())
}
