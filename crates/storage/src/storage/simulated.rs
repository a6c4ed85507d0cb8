use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_core::{Outcome, StoreId};

use crate::{Key, KeyspaceId, MemoryStorage, Recovered, Scanned, Storage, StorageError, Write};

/// In-memory storage with fault injection, for tests. A simulated crash loses unsynced writes.
///
/// Clones share the data, so a test can keep one while a node owns another.
///
/// ```
/// use quorate_storage::{Key, KeyspaceId, SimulatedStorage, Storage, StoreId, Write};
/// let key = |bytes: &'static str| Key::new(KeyspaceId::new(1), bytes);
/// let write = |bytes| [Write::Record { key: key(bytes), record: Some("value".into()) }];
/// let mut storage = SimulatedStorage::new(StoreId::new(1));
/// storage.write(&write("kept"))?;
/// storage.sync()?;
/// storage.write(&write("lost"))?;
/// storage.crash(0);
/// assert!(storage.get(&key("kept"))?.is_some());
/// assert!(storage.get(&key("lost"))?.is_none());
/// # Ok::<(), quorate_storage::StorageError>(())
/// ```
#[derive(Clone, Debug)]
pub struct SimulatedStorage(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    durable: MemoryStorage,
    current: MemoryStorage,
    unsynced: Vec<Vec<Write>>,
    fail_next_write: bool,
    fail_next_sync: bool,
    failed: bool,
    syncs: u64,
}

impl SimulatedStorage {
    /// Creates empty storage.
    pub fn new(store: StoreId) -> Self {
        let empty = MemoryStorage::new(store);
        Self(Arc::new(Mutex::new(State {
            durable: empty.clone(),
            current: empty,
            unsynced: Vec::new(),
            fail_next_write: false,
            fail_next_sync: false,
            failed: false,
            syncs: 0,
        })))
    }

    /// Simulates a power failure that only the first `kept` unsynced batches survive. Clears injected faults.
    pub fn crash(&self, kept: usize) {
        let state = &mut *self.state();
        for batch in state.unsynced.drain(..).take(kept) {
            // `MemoryStorage` cannot fail.
            let _ = state.durable.write(&batch);
        }
        state.current = state.durable.clone();
        state.failed = false;
        state.fail_next_write = false;
        state.fail_next_sync = false;
    }

    /// Simulates a disk replacement: erases all data and sets a new store ID.
    pub fn wipe(&self, store: StoreId) {
        let state = &mut *self.state();
        state.durable = MemoryStorage::new(store);
        state.current = state.durable.clone();
        state.unsynced.clear();
        state.failed = false;
    }

    /// The number of unsynced batches.
    pub fn unsynced(&self) -> usize {
        self.state().unsynced.len()
    }

    /// The number of syncs so far.
    pub fn syncs(&self) -> u64 {
        self.state().syncs
    }

    /// Makes the next write fail with [`StorageError::Full`] and no effect.
    pub fn fail_next_write(&self) {
        self.state().fail_next_write = true;
    }

    /// Makes the next sync and all later calls fail, until [`crash`](Self::crash).
    pub fn fail_next_sync(&self) {
        self.state().fail_next_sync = true;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Each change is a single call, so a poisoned lock still holds valid state.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn working(&self, doing: &'static str) -> Result<(), StorageError> {
        match self.failed {
            true => Err(failed(doing, Outcome::NotDone)),
            false => Ok(()),
        }
    }
}

fn failed(doing: &'static str, outcome: Outcome) -> StorageError {
    StorageError::Failed { doing, reason: "injected fault".to_owned(), outcome }
}

impl Storage for SimulatedStorage {
    fn recover(&self) -> Result<Recovered, StorageError> {
        let state = self.state();
        state.working("reading")?;
        state.current.recover()
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        let state = self.state();
        state.working("reading")?;
        state.current.get(key)
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        let state = self.state();
        state.working("reading")?;
        state.current.scan(keyspace, from, bytes_max)
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        let state = &mut *self.state();
        state.working("writing")?;
        if std::mem::take(&mut state.fail_next_write) {
            return Err(StorageError::Full);
        }
        state.unsynced.push(batch.to_vec());
        state.current.write(batch)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        let state = &mut *self.state();
        state.working("syncing")?;
        state.syncs += 1;
        if std::mem::take(&mut state.fail_next_sync) {
            state.failed = true;
            return Err(failed("syncing", Outcome::Unknown));
        }
        for batch in std::mem::take(&mut state.unsynced) {
            state.durable.write(&batch)?;
        }
        Ok(())
    }

    fn blocks(&self) -> bool {
        false
    }
}
