//! Reads a group's state at a start, and finishes what a crash has interrupted.

use quorate_wal::disk::Disk;

use super::Log;
use super::errors::{damaged, failed, reading};
use crate::storage::layout::{decode_entry, decode_state};
use crate::storage::outline::Outline;
use crate::storage::{Recovered, StorageError};
use crate::types::entry::EntryId;

impl<D: Disk> Log<D> {
    pub(super) fn recover_from(&mut self, wal: &mut quorate_wal::Log<D>) -> Result<Recovered, StorageError> {
        let names = self.snapshot_names(wal)?;
        self.cached_snapshot = match names.last() {
            Some((last, name)) => Some(self.read_snapshot(wal, *last, name)?),
            None => None,
        };
        self.snapshot = self.cached_snapshot.as_ref().map(|snapshot| snapshot.meta.clone());
        let mut floor = EntryId::ZERO;
        if let Some(state) = wal.state(self.stream()) {
            (self.hard, floor) = decode_state(state).map_err(|error| damaged("the hard state", error))?;
        }
        let covered = self.snapshot.as_ref().map_or(EntryId::ZERO, |snapshot| snapshot.last);
        self.scan(wal, floor, covered)?;
        let before_first = self.outline.before_first();
        if covered.index < before_first.index {
            return Err(StorageError::corruption(format!(
                "the log: no snapshot covers the discarded entries up to {before_first}"
            )));
        }
        // Before any write, because the disk may be full.
        for (_, name) in names.iter().rev().skip(1) {
            wal.remove_sealed(name).map_err(failed)?;
        }
        if self.outline.term(covered.index) != Some(covered.term) {
            // The snapshot was installed over a log that it does not continue, and a crash came before the
            // log was dropped.
            self.restart(wal, covered)?;
        } else if self.outline.before_first() != floor {
            self.put_state(wal)?;
        }
        if wal.range(self.stream()).end > 0 {
            self.drop_discarded(wal)?;
        }
        wal.commit().map_err(failed)?;
        self.record_voters()?;
        Ok(self.outline.recovered(wal.store_id(), self.hard.clone(), self.snapshot.clone()))
    }

    /// Rebuilds the outline by reading all entries.
    fn scan(
        &mut self,
        wal: &quorate_wal::Log<D>,
        floor: EntryId,
        covered: EntryId,
    ) -> Result<(), StorageError> {
        let range = wal.range(self.stream());
        let is_known = range.end > 0;
        let next = floor.index + 1;
        self.outline = Outline::new(floor);
        if !is_known && floor == EntryId::ZERO {
            return Ok(());
        }
        if range.start > next && range.start == covered.index + 1 {
            // The log was dropped for the snapshot, and a crash came before the state said so.
            self.outline = Outline::new(covered);
        } else if range.start > next || range.end < next {
            let text = format!("entries {}..{} do not continue from {floor}", range.start, range.end);
            return Err(damaged("the log", text));
        }
        let mut at = self.outline.last().index + 1;
        while at < range.end {
            let records = wal.read(self.stream(), at, range.end, SCAN_BYTES).map_err(reading)?;
            if records.is_empty() {
                return Err(damaged("the log", format!("entry {at} is missing")));
            }
            for (index, record) in records {
                let entry = decode_entry(index, record).map_err(|error| damaged("an entry", error))?;
                if !self.outline.accepts(entry.id) {
                    let last = self.outline.last();
                    return Err(damaged("the log", format!("entry {} does not follow {last}", entry.id)));
                }
                self.outline.append(&entry);
                at = index + 1;
            }
        }
        Ok(())
    }
}

/// The read size during recovery.
const SCAN_BYTES: usize = 1 << 20;
