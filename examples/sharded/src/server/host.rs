//! A node's storage: one write-ahead log, with a stream for each replica.

use std::sync::Arc;

use quorate_core::StoreId;
use quorate_raft::storage::{HealthCheck, SharedWriter, StorageClaim};
use quorate_raft::{Entry, Index, Log, Recovered, Snapshot, SnapshotFiles, Storage, StorageError, Write};
use quorate_wal::Disk;

use crate::metadata::Metadata;
use crate::range::{Command, Range};

/// What a node runs on. [`Log`] implements it, and the simulation wraps that.
pub trait Host: Send + Sync + 'static {
    /// Opens or creates a replica's storage.
    fn storage(&self, replica: u64) -> Box<dyn Storage>;

    /// The replicas that have stored data.
    fn stored(&self) -> Vec<u64>;

    /// Deletes a stopped replica's data.
    fn remove(&self, replica: u64) -> Result<(), StorageError>;

    /// Whether storage calls need a thread of their own.
    fn blocks(&self) -> bool {
        true
    }

    /// Applies a command to a replica of a range. The simulation watches ownership and injects its bugs here.
    fn apply(&self, _partition: u64, range: &mut Range, command: Command) -> usize {
        range.apply(command)
    }

    /// Called when the node has acted on new metadata. The simulation times its faults by it.
    fn observe(&self, _metadata: &Arc<Metadata>) {}
}

impl<D: Disk> Host for Log<D>
where
    Self: Storage + Sync,
{
    fn storage(&self, replica: u64) -> Box<dyn Storage> {
        Box::new(self.group(replica))
    }

    fn stored(&self) -> Vec<u64> {
        self.groups()
    }

    fn remove(&self, replica: u64) -> Result<(), StorageError> {
        self.remove_group(replica)
    }
}

/// Gives each replica its own store ID. Raft binds votes to that ID, so a replica that was deleted and added again on
/// the same disk cannot vote in the place of the old one.
pub(super) struct ReplicaStorage {
    storage: Box<dyn Storage>,
    replica: u64,
    blocks: bool,
}

impl ReplicaStorage {
    pub(super) fn new(host: &dyn Host, replica: u64) -> Self {
        Self { storage: host.storage(replica), replica, blocks: host.blocks() }
    }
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
