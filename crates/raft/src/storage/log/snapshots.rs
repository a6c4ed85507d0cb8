//! A group's snapshot, which is the file `snapshot-GROUP-TERM-INDEX` beside the WAL.

use quorate_wal::disk::Disk;

use super::Log;
use super::errors::{damaged, failed, reading};
use crate::storage::layout::{decode_snapshot, encode_snapshot};
use crate::storage::streams::{IN_FILES, Manifest, is_marker};
use crate::storage::{Snapshot, StorageError};
use crate::types::entry::EntryId;

impl<D: Disk> Log<D> {
    /// Writes the new snapshot's file before it removes the old one, so that a crash leaves at least one.
    pub(super) fn put_snapshot(
        &mut self,
        wal: &mut quorate_wal::Log<D>,
        snapshot: &Snapshot,
    ) -> Result<(), StorageError> {
        wal.write_sealed(&self.snapshot_name(snapshot.meta.last), &encode_snapshot(snapshot))
            .map_err(failed)?;
        let older =
            self.snapshot.replace(snapshot.meta.clone()).filter(|older| older.last != snapshot.meta.last);
        if let Some(older) = older {
            // If this fails, the next recovery removes the file.
            let _ = wal.remove_sealed(&self.snapshot_name(older.last));
        }
        self.cached_snapshot = None;
        Ok(())
    }

    /// The group's snapshots, the newest last.
    pub(super) fn snapshot_names(
        &self,
        wal: &quorate_wal::Log<D>,
    ) -> Result<Vec<(EntryId, String)>, StorageError> {
        let prefix = format!("snapshot-{}-", self.group);
        let parse = |name: String| {
            let (term, index) = name.strip_prefix(&prefix)?.split_once('-')?;
            let last = EntryId::new(term.parse().ok()?, index.parse().ok()?);
            (self.snapshot_name(last) == name).then_some((last, name))
        };
        let mut names: Vec<_> = wal.list_sealed().map_err(reading)?.into_iter().filter_map(parse).collect();
        names.sort_by_key(|(last, _)| (last.index, last.term));
        Ok(names)
    }

    pub(super) fn read_snapshot(
        &self,
        wal: &quorate_wal::Log<D>,
        last: EntryId,
        name: &str,
    ) -> Result<Snapshot, StorageError> {
        let missing = || StorageError::corruption(format!("the snapshot: {name} is missing"));
        let bytes = wal.read_sealed(name).map_err(reading)?.ok_or_else(missing)?;
        let snapshot = decode_snapshot(bytes).map_err(|error| damaged("the snapshot", error))?;
        if snapshot.meta.last != last {
            return Err(damaged("the snapshot", format!("{name} covers {}", snapshot.meta.last)));
        }
        Ok(snapshot)
    }

    /// The newest snapshot with all its data, even if that is stored in parts.
    pub(super) fn whole_snapshot(
        &mut self,
        wal: &quorate_wal::Log<D>,
    ) -> Result<Option<Snapshot>, StorageError> {
        if let (None, Some(meta)) = (&self.cached_snapshot, &self.snapshot) {
            self.cached_snapshot =
                Some(self.read_snapshot(wal, meta.last, &self.snapshot_name(meta.last))?);
        }
        let Some(Snapshot { meta, .. }) =
            self.cached_snapshot.clone().filter(|read| is_marker(read, &IN_FILES))
        else {
            return Ok(self.cached_snapshot.clone());
        };
        let files = self.files();
        let missing =
            || StorageError::corruption(format!("the snapshot: the manifest of {} is missing", meta.last));
        let data = Manifest::load(&files, meta.last)?.ok_or_else(missing)?.read_all(&files)?;
        Ok(Some(Snapshot { meta, data }))
    }

    fn snapshot_name(&self, last: EntryId) -> String {
        format!("snapshot-{}-{}-{}", self.group, last.term, last.index)
    }
}
