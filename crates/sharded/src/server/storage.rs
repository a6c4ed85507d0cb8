//! A node's storage: a part of one write-ahead log, with a stream for each replica.

use std::sync::Arc;

use quorate_core::StoreId;
use quorate_raft::Log;
use quorate_raft::storage::{
    Entry, HealthCheck, Index, Recovered, SharedWriter, Snapshot, SnapshotFiles, Storage, StorageClaim,
    StorageError, Write,
};
use quorate_wal::disk::Disk;

use crate::Config;
use crate::types::config::GROUPS;

/// Hides the type of the log's disk.
pub(super) trait Store: Send + Sync {
    /// Opens or creates a replica's storage.
    fn open(&self, replica: u64) -> ReplicaStorage;

    /// The replicas that have stored data.
    fn stored(&self) -> Vec<u64>;

    /// Deletes a stopped replica's data.
    fn remove(&self, replica: u64) -> Result<(), StorageError>;

    /// Whether the calls need a thread of their own.
    fn blocks(&self) -> bool;
}

pub(super) struct Groups<D: Disk> {
    log: Log<D>,
    first: u64,
    blocks: bool,
}

impl<D: Disk> Groups<D> {
    pub(super) fn new(log: Log<D>, config: &Config) -> Self {
        let blocks = log.blocks() && config.simulation_seed.is_none();
        Self { log: log.group(config.first_group), first: config.first_group, blocks }
    }
}

impl<D: Disk> Store for Groups<D>
where
    Log<D>: Sync,
{
    fn open(&self, replica: u64) -> ReplicaStorage {
        ReplicaStorage {
            storage: Box::new(self.log.group(self.first + replica)),
            replica,
            blocks: self.blocks,
        }
    }

    fn stored(&self) -> Vec<u64> {
        self.log
            .groups()
            .into_iter()
            .filter_map(|group| group.checked_sub(self.first))
            .filter(|id| *id < GROUPS)
            .collect()
    }

    fn remove(&self, replica: u64) -> Result<(), StorageError> {
        self.log.remove_group(self.first + replica)
    }

    fn blocks(&self) -> bool {
        self.blocks
    }
}

/// Gives each replica its own store ID. Raft binds votes to that ID, so a replica that was deleted and added
/// again on the same disk cannot vote in the place of the old one.
pub(super) struct ReplicaStorage {
    storage: Box<dyn Storage>,
    replica: u64,
    blocks: bool,
}

impl Storage for ReplicaStorage {
    fn recover(&mut self) -> Result<Recovered, StorageError> {
        let recovered = self.storage.recover()?;
        let store = StoreId::new(recovered.store.get() ^ (u128::from(self.replica) << 64));
        Ok(Recovered { store, ..recovered })
    }

    fn write(&mut self, write: &Write) -> Result<(), StorageError> {
        self.storage.write(write)
    }

    fn stage(&mut self, write: &Write) -> Result<(), StorageError> {
        self.storage.stage(write)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.storage.sync()
    }

    fn entries(&mut self, from: Index, to: Index, max_bytes: usize) -> Result<Vec<Entry>, StorageError> {
        self.storage.entries(from, to, max_bytes)
    }

    fn snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        self.storage.snapshot()
    }

    fn snapshot_files(&self) -> Option<Arc<dyn SnapshotFiles>> {
        self.storage.snapshot_files()
    }

    fn blocks(&self) -> bool {
        self.blocks
    }

    fn entry_bytes_max(&self) -> usize {
        self.storage.entry_bytes_max()
    }

    fn claim(&mut self) -> Result<StorageClaim, StorageError> {
        self.storage.claim()
    }

    fn health_check(&self) -> Option<HealthCheck> {
        self.storage.health_check()
    }

    fn shared_writer(&self) -> Option<SharedWriter> {
        self.storage.shared_writer()
    }
}
