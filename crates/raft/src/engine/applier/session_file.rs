//! Keeps idle sessions out of an on-disk state machine's checkpoint, which is stored at each commit.
//!
//! When repeating them has cost as much as storing all sessions once, the ledger is written to a file that is
//! named after its index. Later checkpoints hold only the changes.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::BytesMut;

use crate::storage::streams::SESSIONS_PREFIX;
use crate::storage::{SnapshotFiles, StorageError};
use crate::types::entry::Index;
use crate::types::state_machine::ledger::Ledger;
use crate::types::wire::reader::Reader;

#[derive(Default)]
pub(super) struct SessionFile {
    pub(super) files: Option<AssertUnwindSafe<Arc<dyn SnapshotFiles>>>,
    /// The session requests since the last commit.
    pub(super) requests: usize,
    /// The bytes that checkpoints have spent on unchanged sessions since the file was written.
    repeated: usize,
    file_bytes: usize,
    /// Whether the file may be corrupt.
    pub(super) is_suspect: bool,
}

impl SessionFile {
    /// Completes a ledger that was decoded from a checkpoint.
    pub(super) fn load(&mut self, ledger: &mut Ledger) -> Result<(), StorageError> {
        let Some(delta) = ledger.delta.as_ref().filter(|delta| delta.is_partial) else { return Ok(()) };
        let name = name(delta.base);
        let table = format!("the session table {name} of the state machine's database");
        let bytes = match &self.files {
            Some(files) => files.read(&name)?,
            None => None,
        };
        let bytes = bytes.ok_or_else(|| {
            StorageError::corruption(format!("{table} is missing; is the database an old copy?"))
        })?;
        self.file_bytes = bytes.len();
        let base = Ledger::decode(&mut Reader::new(bytes));
        ledger.complete(base.map_err(|error| StorageError::Damaged(format!("{table} is invalid: {error}")))?);
        Ok(())
    }

    /// Accounts for a commit, and writes a new file if that pays. If so, the commit must be durable before
    /// [`remove_others`](Self::remove_others).
    pub(super) fn store_if_due(&mut self, ledger: &mut Ledger, index: Index) -> Result<bool, StorageError> {
        let Some(files) = &self.files else { return Ok(false) };
        // The file exists from format 2.1 on.
        if ledger.application.is_none() {
            return Ok(false);
        }
        let (count, bytes) = ledger.checkpoint_size();
        let unchanged = count.saturating_sub(std::mem::take(&mut self.requests));
        if bytes > FREE_BYTES {
            self.repeated += bytes / count * unchanged;
        }
        if !std::mem::take(&mut self.is_suspect) && self.repeated < self.file_bytes.max(REPEATED_BYTES_MIN) {
            return Ok(false);
        }
        let mut encoded = BytesMut::new();
        ledger.encode(&mut encoded);
        files.write(&name(index), &encoded)?;
        self.repeated = 0;
        self.file_bytes = encoded.len();
        ledger.rebase(index);
        Ok(true)
    }

    pub(super) fn remove_others(&self, index: Index) -> Result<(), StorageError> {
        let Some(files) = &self.files else { return Ok(()) };
        let is_old = |other: &&String| other.starts_with(SESSIONS_PREFIX) && **other != name(index);
        files.list()?.iter().filter(is_old).try_for_each(|old| files.remove(old))
    }
}

fn name(index: Index) -> String {
    format!("{SESSIONS_PREFIX}{index:x}")
}

/// A database stores this much in the page that the checkpoint takes anyway.
const FREE_BYTES: usize = 256;
/// A new file costs four syncs.
const REPEATED_BYTES_MIN: usize = 128 << 10;
