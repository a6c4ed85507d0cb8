//! Storage that stops after a number of writes.

use bytes::Bytes;
use quorate_storage::{Key, KeyspaceId, Recovered, Scanned, SimulatedStorage, Storage, StorageError, Write};

/// Fails each write after the first `writes_left`. The earlier ones are durable at once, so each count gives
/// another prefix of the writes, as a crash would.
pub(crate) struct Crashing {
    pub(crate) disk: SimulatedStorage,
    pub(crate) writes_left: usize,
}

impl Storage for Crashing {
    fn recover(&self) -> Result<Recovered, StorageError> {
        self.disk.recover()
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.disk.get(key)
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        self.disk.scan(keyspace, from, bytes_max)
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        self.writes_left = self.writes_left.checked_sub(1).ok_or(StorageError::Full)?;
        self.disk.write(batch)?;
        self.disk.sync()
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        Ok(())
    }
}
