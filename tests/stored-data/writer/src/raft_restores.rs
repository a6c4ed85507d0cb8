//! Restores of `raft.backup`, finished and interrupted. `run_examples.py` makes the two that use
//! `quorate-admin`.

use std::path::Path;

use quorate_raft::Log;
use quorate_raft::recovery::Backup;
use quorate_raft::storage::{Entry, Recovered, Snapshot, Storage, StorageError, Write};

use crate::Result;
use crate::ledger::Identity;

/// Fails to write a snapshot.
struct Interrupted(Log);

type Stored<T> = std::result::Result<T, StorageError>;

impl Storage for Interrupted {
    fn recover(&mut self) -> Stored<Recovered> {
        self.0.recover()
    }

    fn write(&mut self, write: &Write) -> Stored<()> {
        if write.snapshot.is_some() {
            return Err(StorageError::Unavailable("injected".to_owned()));
        }
        self.0.write(write)
    }

    fn sync(&mut self) -> Stored<()> {
        self.0.sync()
    }

    fn entries(&mut self, from: u64, to: u64, max_bytes: usize) -> Stored<Vec<Entry>> {
        self.0.entries(from, to, max_bytes)
    }

    fn snapshot(&mut self) -> Stored<Option<Snapshot>> {
        self.0.snapshot()
    }
}

/// The log has the restore flag in its identity, and no data.
pub(crate) fn write(data: &Path) -> Result {
    let log = data.join("raft-half-restored");
    let backup = Backup::load(data.join("raft.backup"))?;
    assert!(backup.restore(Interrupted(Log::open(&log)?), 1).is_err());
    assert!(Identity::read(Log::open(&log)?)?.is_restored);
    Ok(())
}
