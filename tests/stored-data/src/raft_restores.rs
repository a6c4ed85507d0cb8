//! Restores of `raft.backup`, finished and interrupted. `run_examples.py` makes the two that use
//! `quorate-admin`.

use std::path::Path;

use quorate_raft::storage::{StorageError, Write};
use quorate_raft::{Backup, Entry, Log, Recovered, Snapshot, Storage};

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

#[tokio::test]
async fn a_released_restore_flag_keeps_a_node_from_starting_empty() -> Result {
    use crate::ledger::Ledger;

    crate::since("045c3594", async |data| {
        let log = data.join("raft-half-restored");
        let started = crate::raft_state::start(log.clone(), Ledger::default()).await;
        let refusal = started.err().ok_or("the node has started")?;
        assert!(format!("{refusal:?}").contains("RestoreInterrupted"), "{refusal:?}");

        Backup::restore_file(data.join("raft.backup"), Log::open(&log)?, 1)?;
        crate::raft_state::check_history(data, log).await
    })
    .await
}

#[tokio::test]
async fn a_released_marker_of_an_unfinished_restore_keeps_the_log_closed() -> Result {
    crate::since("045c3594", async |data| {
        let refusal = Log::open(data.join("admin-interrupted/log")).err().ok_or("the log has opened")?;
        assert!(refusal.to_string().contains("raft-restoring-0"), "{refusal}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_released_marker_of_a_finished_restore_points_to_its_log() -> Result {
    crate::since("045c3594", async |data| {
        let refusal = Log::open(data.join("admin-restored")).err().ok_or("an empty log has opened")?;
        assert!(refusal.to_string().contains("a backup was restored into"), "{refusal}");

        let log = data.join("admin-restored/log");
        crate::raft_state::check_history(data, log.clone()).await?;
        assert!(!log.join("raft-restored").exists(), "the first start removes the marker");
        Ok(())
    })
    .await
}
