//! Storages that block, panic or stall.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use quorate_raft::storage::{Entry, Index, Memory, Recovered, Snapshot, Storage, StorageError, Write};

/// A memory storage that asks for a thread of its own, and can be made to panic.
pub(crate) struct Blocking(pub(super) Memory, pub(super) Arc<AtomicBool>);

impl Storage for Blocking {
    fn recover(&mut self) -> Result<Recovered, StorageError> {
        self.0.recover()
    }

    fn write(&mut self, write: &Write) -> Result<(), StorageError> {
        assert!(!self.1.load(Ordering::Relaxed), "broken");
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
}

/// A memory storage whose syncs can be stalled.
pub(crate) struct Slow {
    disk: Memory,
    seen: Arc<Seen>,
    pub(crate) entry_bytes_max: usize,
}

/// What a slow storage saw.
#[derive(Default)]
pub(crate) struct Seen {
    shut: Mutex<bool>,
    opened: Condvar,
    pub(crate) largest: AtomicUsize,
}

impl Seen {
    /// Stalls syncs until the guard is dropped.
    pub(crate) fn shut(&self) -> Shut<'_> {
        *self.gate() = true;
        Shut(self)
    }

    fn gate(&self) -> MutexGuard<'_, bool> {
        self.shut.lock().expect("nobody panics with it")
    }
}

/// Resumes syncs on drop.
pub(crate) struct Shut<'a>(&'a Seen);

impl Drop for Shut<'_> {
    fn drop(&mut self) {
        *self.0.gate() = false;
        self.0.opened.notify_all();
    }
}

impl Slow {
    pub(crate) fn new(disk: Memory) -> (Self, Arc<Seen>) {
        let seen = Arc::new(Seen::default());
        (Self { disk, seen: Arc::clone(&seen), entry_bytes_max: usize::MAX }, seen)
    }
}

impl Storage for Slow {
    fn recover(&mut self) -> Result<Recovered, StorageError> {
        self.disk.recover()
    }

    fn write(&mut self, write: &Write) -> Result<(), StorageError> {
        let bytes = write.entries.iter().map(Entry::cost).sum();
        self.seen.largest.fetch_max(bytes, Ordering::Relaxed);
        self.disk.write(write)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        drop(self.seen.opened.wait_while(self.seen.gate(), |shut| *shut).expect("nobody panics with it"));
        self.disk.sync()
    }

    fn entries(&mut self, from: Index, to: Index, max_bytes: usize) -> Result<Vec<Entry>, StorageError> {
        self.disk.entries(from, to, max_bytes)
    }

    fn snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        self.disk.snapshot()
    }

    fn entry_bytes_max(&self) -> usize {
        self.entry_bytes_max
    }
}
