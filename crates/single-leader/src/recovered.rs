//! Reads the stored state from which a node starts.

use bytes::Bytes;
use quorate_core::StoreId;
use quorate_storage::internal::outbox::next_page;
use quorate_storage::internal::restored;
use quorate_storage::{StateName, Storage, StorageError, Tenant};

use super::entry::{Epoch, epoch};
use super::format::{LOG, read_segment};
use super::metadata::Metadata;

/// The stored state from which a node starts.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The store ID.
    pub store: StoreId,
    /// All metadata entries.
    pub states: Vec<(StateName, Bytes)>,
    /// Index, epoch and length of each entry of the log.
    pub log: Vec<(u64, Epoch, usize)>,
}

impl Recovered {
    /// Reads the startup state, scanning the whole log.
    ///
    /// # Errors
    ///
    /// Fails if the storage cannot be read, belongs to another replication style, is an unfinished restore or
    /// needs an [`upgrade`](crate::protocol::upgrade), or if its metadata or log is corrupt.
    pub fn read(storage: &dyn Storage) -> Result<Self, StorageError> {
        let quorate_storage::Recovered { store, states } = storage.recover()?;
        Tenant::SingleLeader.check(&states)?;
        restored::source(&states)?;
        Metadata::read(&states)?;
        let mut log = Vec::new();
        let mut from = Bytes::new();
        loop {
            let scanned = storage.scan(LOG, &from, SCAN_BYTES)?;
            for (key, stored) in &scanned.records {
                let damaged = |reason: &str| StorageError::Damaged {
                    what: format!("log entry {}", key.escape_ascii()),
                    reason: format!("{reason}; rejoin with empty storage or restore a backup"),
                };
                let entries =
                    read_segment(key, stored).ok_or_else(|| damaged("its key or checksum is wrong"))?;
                for (index, entry) in entries {
                    let epoch = epoch(&entry).map_err(|error| damaged(&error.to_string()))?;
                    log.push((index, epoch, entry.len()));
                }
            }
            let Some(next) = next_page(&scanned) else { return Ok(Self { store, states, log }) };
            from = next;
        }
    }
}

const SCAN_BYTES: usize = 1 << 20;
