//! Lets a running node share its storage with an online backup.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;

use crate::{Key, KeyspaceId, Recovered, Scanned, Storage, StorageError, Write};

/// A storage behind a lock. It is released with the last clone.
#[derive(Clone)]
pub struct SharedStorage(Arc<Mutex<Inner>>);

/// Refers to a [`SharedStorage`] without keeping it open.
#[derive(Clone)]
pub struct WeakStorage(Weak<Mutex<Inner>>);

pub struct Inner {
    pub storage: Box<dyn Storage>,
    /// Present during a backup.
    pub journal: Option<Journal>,
}

/// The writes that a backup has not copied yet.
#[derive(Default)]
pub struct Journal {
    writes: Vec<Write>,
    bytes: usize,
}

impl Journal {
    /// Takes the writes, or returns `None` if some were dropped.
    pub fn take(&mut self) -> Option<Vec<Write>> {
        (self.bytes <= JOURNAL_BYTES_MAX).then(|| std::mem::take(self).writes)
    }

    fn append(&mut self, batch: &[Write]) {
        self.bytes = batch.iter().map(write_bytes).fold(self.bytes, usize::saturating_add);
        if self.bytes <= JOURNAL_BYTES_MAX {
            self.writes.extend_from_slice(batch);
        }
    }
}

impl SharedStorage {
    pub fn new(storage: Box<dyn Storage>) -> Self {
        Self(Arc::new(Mutex::new(Inner { storage, journal: None })))
    }

    pub fn downgrade(&self) -> WeakStorage {
        WeakStorage(Arc::downgrade(&self.0))
    }

    pub fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl WeakStorage {
    pub fn upgrade(&self) -> Option<SharedStorage> {
        self.0.upgrade().map(SharedStorage)
    }
}

impl Storage for SharedStorage {
    fn recover(&self) -> Result<Recovered, StorageError> {
        self.lock().storage.recover()
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.lock().storage.get(key)
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        self.lock().storage.scan(keyspace, from, bytes_max)
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        let mut inner = self.lock();
        inner.storage.write(batch)?;
        if let Some(journal) = &mut inner.journal {
            journal.append(batch);
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.lock().storage.sync()
    }

    fn blocks(&self) -> bool {
        self.lock().storage.blocks()
    }

    fn check_health(&self) -> Result<(), StorageError> {
        self.lock().storage.check_health()
    }
}

/// The memory that a write takes.
pub fn write_bytes(write: &Write) -> usize {
    size_of::<Write>()
        + match write {
            Write::Record { key, record } => key.bytes.len() + record.as_ref().map_or(0, Bytes::len),
            Write::State { value, .. } => value.len(),
        }
}

const JOURNAL_BYTES_MAX: usize = 256 << 20;
