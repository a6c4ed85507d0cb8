//! A storage whose snapshot files need the runtime, as those in an object store would.

use std::sync::Arc;

use quorate_raft::config::Draws;
use quorate_raft::engine::BootId;
use quorate_raft::links::MemoryHub;
use quorate_raft::state_machine::Bytes;
use quorate_raft::storage::{Entry, Index, Recovered, Snapshot, SnapshotFiles, Storage, StorageError, Write};
use quorate_raft::{Log, Node};
use quorate_wal::SimulatedDisk;
use tokio::runtime::Handle;

use crate::driver::cluster::{Journal, config_alone, soon};
use crate::group::open;

struct Bridged<T>(T);

impl Storage for Bridged<Log<SimulatedDisk>> {
    fn recover(&mut self) -> Result<Recovered, StorageError> {
        self.0.recover()
    }

    fn write(&mut self, write: &Write) -> Result<(), StorageError> {
        self.0.write(write)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.0.sync()
    }

    fn entries(&mut self, from: Index, to: Index, max_bytes: usize) -> Result<Vec<Entry>, StorageError> {
        self.0.entries(from, to, max_bytes)
    }

    fn snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        self.0.snapshot()
    }

    fn entry_bytes_max(&self) -> usize {
        self.0.entry_bytes_max()
    }

    fn snapshot_files(&self) -> Option<Arc<dyn SnapshotFiles>> {
        Some(Arc::new(Bridged(self.0.snapshot_files()?)))
    }
}

impl SnapshotFiles for Bridged<Arc<dyn SnapshotFiles>> {
    fn write(&self, name: &str, contents: &[u8]) -> Result<(), StorageError> {
        Handle::try_current().map_err(|error| StorageError::Failed(error.to_string()))?;
        self.0.write(name, contents)
    }

    fn read(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.0.read(name)
    }

    fn remove(&self, name: &str) -> Result<(), StorageError> {
        self.0.remove(name)
    }

    fn list(&self) -> Result<Vec<String>, StorageError> {
        self.0.list()
    }
}

#[tokio::test(start_paused = true)]
async fn each_part_of_a_snapshot_is_stored_within_the_runtime() {
    let mut config = config_alone(1);
    config.snapshot_part_bytes = 2_000;
    let disk = SimulatedDisk::new(1);
    let links = Arc::new(MemoryHub::new().links(1));
    let draws = Draws { boot: BootId::new(1), seed: 1 };
    let node =
        Node::start_with(config, Bridged(open(&disk)), Journal::default(), links, draws).await.unwrap();
    soon(node.wait(|status| status.applied > 0)).await.unwrap();
    node.propose(vec![0; 10_000]).await.unwrap();
    node.snapshot().await.unwrap();
    assert!(super::parts(&disk).len() >= 5);
}
