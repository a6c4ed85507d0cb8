//! Writes the application's records. Also moves complete staged records into place, and removes abandoned
//! ones.
//!
//! That installation needs no peer and resumes after a crash. The node follows the log meanwhile, so that it
//! does not fall behind again.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::{KeyspaceId, Scanned};

use super::context::Ctx;
use super::entry::{Change, Epoch};
use super::format::{CHECKSUMS, RECORDS, STAGED, Unverified, read_staged, record_writes, staged_write};
use super::io::Event;
use super::outbox::Purpose;
use super::repair::Repairs;
use super::sync_state::SyncState;

#[derive(Clone, Debug, Default)]
pub(crate) struct Records {
    /// The corrupt records. Any write of such a key repairs it.
    pub(crate) repairs: Repairs,
    /// Whether [`STAGED`] is known to be empty.
    is_staging_empty: bool,
    is_reading: bool,
    /// The keys that entries have changed since the page was requested.
    touched: BTreeSet<Bytes>,
}

/// What a page did to the installation.
pub(crate) enum Installation {
    Unchanged,
    /// A keyspace is done.
    Advanced,
    /// A staged record is corrupt, and the node discards its data.
    Failed,
}

impl Records {
    /// Appends an entry to the log and makes its changes, in one atomic batch.
    pub(crate) fn apply(&mut self, cx: &mut Ctx, epoch: Epoch, entry: Bytes, changes: &[Change]) {
        cx.log.append(&mut cx.out, epoch, entry);
        changes.iter().for_each(|Change { key, value }| self.write(cx, key.clone(), value.clone()));
    }

    /// Sets or removes a record, wherever the current transfer needs it.
    pub(crate) fn write(&mut self, cx: &mut Ctx, key: Bytes, record: Option<Bytes>) {
        self.repairs.overwritten(cx, &key);
        let is_erasing = matches!(cx.sync, SyncState::Installing { keyspace } if keyspace != STAGED);
        if is_erasing || cx.is_staging {
            return cx.out.write(staged_write(key, record.as_deref()));
        }
        if cx.sync.is_installing() {
            cx.out.remove(STAGED, key.clone());
            self.touched.insert(key.clone());
        }
        cx.out.extend(record_writes(key, record));
    }

    /// Stores that the source of the current transfer could not read a key. Reads of it fail until it is
    /// repaired.
    pub(crate) fn write_corrupt(&mut self, cx: &mut Ctx, key: Bytes, unverified: Unverified) {
        if cx.is_staging {
            cx.out.write(unverified.staged_write(key.clone()));
        } else {
            cx.out.extend(unverified.writes(key.clone()));
        }
        self.repairs.mark(cx, key);
    }

    /// Reads the next page to erase or to move. Sets a transfer's `is_open` once the staging area is empty.
    pub(crate) fn install(&mut self, cx: &mut Ctx, is_open: Option<&mut bool>) {
        let keyspace = match (&cx.sync, is_open) {
            _ if self.is_reading => return,
            (SyncState::Installing { keyspace }, _) => *keyspace,
            (_, Some(is_open)) if *is_open || self.is_staging_empty => {
                *is_open = true;
                self.is_staging_empty = false;
                return;
            }
            _ if self.is_staging_empty => return,
            _ => STAGED,
        };
        self.is_reading = true;
        self.is_staging_empty = false;
        self.touched.clear();
        cx.scan(Purpose::Install(keyspace), keyspace, Bytes::new());
    }

    pub(crate) fn install_read(&mut self, cx: &mut Ctx, keyspace: KeyspaceId, page: Scanned) -> Installation {
        self.is_reading = false;
        self.is_staging_empty = page.ended && keyspace == STAGED;
        let touched = std::mem::take(&mut self.touched);
        let mut result = Installation::Unchanged;
        for (key, stored) in page.records {
            cx.out.remove(keyspace, key.clone());
            if keyspace == STAGED && cx.sync.is_installing() && !touched.contains(&key) {
                match (read_staged(&key, &stored), Unverified::read_staged(&key, &stored)) {
                    (Some(record), _) => cx.out.extend(record_writes(key, record)),
                    (None, Some(unverified)) => cx.out.extend(unverified.writes(key)),
                    (None, None) => result = fail_installation(cx, key),
                }
            }
        }
        if !page.ended || !cx.sync.is_installing() {
            return result;
        }
        cx.set_sync_state(match keyspace {
            RECORDS => SyncState::Installing { keyspace: CHECKSUMS },
            CHECKSUMS => SyncState::Installing { keyspace: STAGED },
            _ => SyncState::Replaying { through: 0 },
        });
        Installation::Advanced
    }
}

/// The key itself may be what is corrupt, so only another full transfer repairs the records.
fn fail_installation(cx: &mut Ctx, key: Bytes) -> Installation {
    cx.state.floor = cx.state.floor.max(cx.log.last());
    cx.write_epoch_state();
    cx.set_sync_state(SyncState::Clearing);
    cx.event(Event::Corrupt { key });
    cx.event(Event::Filling);
    Installation::Failed
}
