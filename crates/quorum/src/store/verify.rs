//! Checks the records that a node has stored.

use bytes::Bytes;
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::keys::after;
use quorate_storage::internal::keyspace_names;
use quorate_storage::internal::shared::WeakStorage;
use quorate_storage::{KeyspaceId, Storage, StorageError};

use super::Store;
use crate::types::record::{Record, Stored};

/// # Checksums
impl Store {
    /// Reads all records of this node, checks their checksums, and returns their number. It changes nothing,
    /// and asks no peer.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future ends the check after the current page.
    ///
    /// # Errors
    ///
    /// [`StorageError::Damaged`] names the first corrupt record, which [`repair`](Self::repair) refetches.
    /// Also fails if the storage cannot be read, or the node has stopped.
    #[doc(alias("scrub", "fsck"))]
    pub async fn verify(&self) -> Result<u64, StorageError> {
        let mut records = 0;
        for &keyspace in self.0.keyspaces.keys() {
            let mut next = Some(Bytes::new());
            while let Some(from) = next {
                let storage = self.0.source.storage.clone();
                let checked = tokio::task::spawn_blocking(move || check_page(&storage, keyspace, &from));
                let page = checked.await.map_err(|_| stopped())??;
                records += page.records;
                next = page.next;
            }
        }
        Ok(records)
    }
}

struct CheckedPage {
    records: u64,
    next: Option<Bytes>,
}

fn check_page(storage: &WeakStorage, keyspace: KeyspaceId, from: &[u8]) -> Result<CheckedPage, StorageError> {
    let page = storage.upgrade().ok_or_else(stopped)?.scan(keyspace, from, PAGE_BYTES)?;
    for (key, bytes) in &page.records {
        let stored = Stored::decode(Location::record(keyspace, key), bytes.clone());
        Record::decode(&stored.record).map_err(|error| StorageError::Damaged {
            what: format!("the record of the key {key:?} in {}", keyspace_names::describe(keyspace)),
            reason: error.to_string(),
        })?;
    }
    let last = page.records.last().filter(|_| !page.ended);
    Ok(CheckedPage { records: page.records.len() as u64, next: last.map(|(key, _)| after(key)) })
}

fn stopped() -> StorageError {
    let reason = "the node has stopped".to_owned();
    StorageError::Failed { doing: "verifying", reason, outcome: quorate_core::Outcome::NotDone }
}

/// The node's own reads and writes wait while a page is read.
const PAGE_BYTES: usize = 256 << 10;
