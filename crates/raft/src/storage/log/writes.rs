//! Applies a [`Write`] to a group's stream of the WAL.

use quorate_wal::disk::Disk;

use super::errors::failed;
use super::limits::RECORD_OVERHEAD_BYTES;
use super::mutex::lock;
use super::{Log, identities};
use crate::storage::layout::{encode_entry, encode_state};
use crate::storage::outline::Outline;
use crate::storage::{StorageError, Write};
use crate::types::entry::{EntryId, EntryPayload};
use crate::types::membership::Configuration;

impl<D: Disk> Log<D> {
    /// Puts a write into the WAL's buffer, field by field in the order that [`Write`] declares them.
    pub(super) fn apply_write(
        &mut self,
        wal: &mut quorate_wal::Log<D>,
        write: &Write,
    ) -> Result<(), StorageError> {
        let stream = self.stream();
        if let Some(hard) = &write.hard_state {
            self.shared.device.record(self.group, identities::recorded(hard))?;
            self.hard = hard.clone();
            self.put_state(wal)?;
        }
        if let Some(snapshot) = &write.snapshot {
            // The file is durable at once, so what was written before it must be, too.
            wal.commit().map_err(failed)?;
            self.put_snapshot(wal, snapshot)?;
        }
        if let Some(after) = write.restart_after {
            self.restart(wal, after)?;
        }
        if let Some(first) = write.discard_before {
            self.outline.discard(first);
            self.put_state(wal)?;
            self.drop_discarded(wal)?;
        }
        if let Some(from) = write.truncate_from {
            if from <= self.outline.before_first().index {
                return Err(StorageError::Failed(format!(
                    "cannot truncate from entry {from}: entries up to {} are discarded",
                    self.outline.before_first().index
                )));
            }
            if from <= self.outline.last().index {
                wal.truncate(stream, from).map_err(failed)?;
                self.outline.truncate(from);
            }
        }
        let mut may_change_voters = write.snapshot.is_some() || write.truncate_from.is_some();
        for entry in &write.entries {
            if !self.outline.accepts(entry.id) {
                let last = self.outline.last();
                return Err(StorageError::Failed(format!("entry {} does not follow {last}", entry.id)));
            }
            let (head, payload) = encode_entry(entry);
            // Flush the buffer when a large write would overflow it.
            let staged = wal.staged_bytes();
            if staged > 0 && staged + payload.len() + RECORD_OVERHEAD_BYTES > self.limits.stage_bytes_max {
                wal.write().map_err(failed)?;
            }
            wal.append_parts(stream, entry.id.index, &[&head, &payload]).map_err(failed)?;
            self.outline.append(entry);
            may_change_voters |= matches!(entry.payload, EntryPayload::Membership(_));
        }
        if may_change_voters {
            self.record_voters()?;
        }
        Ok(())
    }

    /// In a log that heals, copies the voters to the file `raft-identity`, which outlasts a corrupt WAL.
    pub(super) fn record_voters(&self) -> Result<(), StorageError> {
        let Some(healer) = &self.shared.device.healer else { return Ok(()) };
        let membership = self.outline.membership().or(self.snapshot.as_ref().map(|meta| &meta.membership));
        let configuration = membership.and_then(|membership| Configuration::from_membership(membership).ok());
        lock(healer).record_voters(self.group, configuration.unwrap_or_default().voter_addresses())
    }

    pub(super) fn put_state(&self, wal: &mut quorate_wal::Log<D>) -> Result<(), StorageError> {
        let state = encode_state(&self.hard, self.outline.before_first());
        wal.set_state(self.stream(), &state).map_err(failed)
    }

    /// Resets the log, and then writes the state, so that the state is never ahead of the log. After a crash
    /// between the two, recovery takes the position from the snapshot.
    pub(super) fn restart(
        &mut self,
        wal: &mut quorate_wal::Log<D>,
        after: EntryId,
    ) -> Result<(), StorageError> {
        wal.reset(self.stream(), after.index + 1).map_err(failed)?;
        self.outline = Outline::new(after);
        self.put_state(wal)
    }

    /// Removes the records that the state marks as discarded.
    pub(super) fn drop_discarded(&self, wal: &mut quorate_wal::Log<D>) -> Result<(), StorageError> {
        let first = self.outline.before_first().index + 1;
        if wal.range(self.stream()).start < first {
            wal.remove_prefix(self.stream(), first).map_err(failed)?;
        }
        Ok(())
    }
}
