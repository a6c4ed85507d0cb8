//! Replicas and sites that have stopped in the middle of their conversion from storage format 1. `generate`
//! supplies the files that release 0.1.0 wrote.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::Outcome;
use quorate_raft::Handle;
use quorate_replication::multi_leader::{self, Conflicts, Site};
use quorate_replication::single_leader::{self, Replica};
use quorate_replication::storage::{
    Key, KeyspaceId, Recovered, Redb, Scanned, StateName, Storage, StorageError, Write,
};
use quorate_transport::MemoryNetwork;

use crate::quorum_changes::state;

/// A single-leader replica's position: whether it is in the log, and the next key.
const STATE_FORMAT: StateName = StateName(0x103);
/// A site's identity, which ends with a flag and the next key during the conversion.
const STATE_IDENTITY: StateName = StateName(0x202);
/// Small enough to divide the files into several pages.
const PAGE_BYTES: usize = 400;

/// Reads short pages, and fails after it has stored a metadata entry that contains `position`.
struct Interrupted {
    file: Redb,
    entry: StateName,
    position: &'static [u8],
    has_failed: bool,
}

fn contains(value: &[u8], part: &[u8]) -> bool {
    value.windows(part.len()).any(|window| window == part)
}

impl Storage for Interrupted {
    fn recover(&self) -> Result<Recovered, StorageError> {
        self.file.recover()
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.file.get(key)
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        self.file.scan(keyspace, from, bytes_max.min(PAGE_BYTES))
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        if !self.has_failed {
            self.file.write(batch)?;
            self.file.sync()?;
            self.has_failed = batch.iter().any(|write| match write {
                Write::State { name, value } => *name == self.entry && contains(value, self.position),
                _ => false,
            });
        }
        if self.has_failed {
            return Err(StorageError::Failed {
                doing: "writing",
                reason: "injected".into(),
                outcome: Outcome::Unknown,
            });
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.file.sync()
    }
}

/// Replica 1 stops in its log. Replica 2 and both sites stop in their records.
pub(crate) async fn write(data: &Path) -> crate::Result {
    let directory = data.join("half-converted");
    let in_log: &[u8] = &[1, 0, 0, 0, 0, 0, 0, 0];
    for (id, position) in [(1_u64, in_log), (2, b"\x00key-")] {
        let path = directory.join(format!("single-leader-{id}.redb"));
        let storage =
            Interrupted { file: Redb::open(&path)?, entry: STATE_FORMAT, position, has_failed: false };
        let transport = Arc::new(MemoryNetwork::new(1.into()).join(id.into()));
        if let Ok(replica) = Replica::start(transport, storage, single_leader::Config::new(id, [1, 2])).await
        {
            Handle::stopped(&replica).await;
        }
        assert!(state(&path, STATE_FORMAT)?.starts_with(position));
    }
    for id in [1_u64, 2] {
        let path = directory.join(format!("multi-leader-{id}.redb"));
        let position = b"\x01key-";
        let storage =
            Interrupted { file: Redb::open(&path)?, entry: STATE_IDENTITY, position, has_failed: false };
        let transport = Arc::new(MemoryNetwork::new(1.into()).join(id.into()));
        let config = multi_leader::Config::new(id).link(3 - id).conflicts(Conflicts::Keep);
        if let Ok(site) = Site::start(transport, storage, config).await {
            Handle::stopped(&site).await;
        }
        assert!(contains(&state(&path, STATE_IDENTITY)?, position));
    }
    Ok(())
}
