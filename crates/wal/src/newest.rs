//! An empty file whose name says which segment is the newest. Without it, a log that has lost that segment would look
//! like a shorter log.
//!
//! The name is a lower bound: it changes after the segment's first sync, and is neither synced nor required.

use quorate_core::StoreId;

use crate::{Disk, Log, Open};

/// The segment that a file name records, for this store or for any.
pub(crate) fn recorded(file: &str, store: Option<StoreId>) -> Option<u32> {
    let (owner, sequence) = file.strip_suffix(".newest")?.split_once('-')?;
    let owner = store.or(u128::from_str_radix(owner, 16).ok().map(StoreId::new))?;
    u32::from_str_radix(sequence, 16).ok().filter(|sequence| name(owner, *sequence) == file)
}

fn name(store: StoreId, sequence: u32) -> String {
    format!("{:032x}-{sequence:08x}.newest", store.get())
}

impl<D: Disk> Log<D> {
    /// Records the current segment, whose header must be durable. A failure is left to the next segment or opening.
    ///
    /// The first segment needs no record. A disk that is not concurrent keeps the operations that its seeds replay.
    pub(crate) fn record_newest(&mut self) {
        if self.head <= self.newest.max(1) || !self.disk.concurrent() {
            return;
        }
        let (old, new) = (name(self.store, self.newest), name(self.store, self.head));
        if self.disk.rename(&old, &new).is_err() {
            let _ = self.disk.open(&new, Open::Empty);
        }
        self.newest = self.head;
    }
}
