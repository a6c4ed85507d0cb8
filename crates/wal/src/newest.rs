//! Empty files whose names say how far the log reaches. Without them, a log that has lost its newest segment,
//! or the block with its last groups and their marker, would look like a shorter log.
//!
//! Each name is a lower bound: it changes after a sync, and is neither synced nor required.

use quorate_core::StoreId;

use crate::Log;
use crate::disk::{Disk, Open};

/// The newest segment that the file names record, or zero.
pub(crate) fn newest_segment(names: &[String], store: StoreId) -> u32 {
    highest(names, store, SEGMENT).try_into().unwrap_or(0)
}

/// The last durable group that they record, or zero.
pub(crate) fn last_group(names: &[String], store: StoreId) -> u64 {
    highest(names, store, GROUP)
}

/// Whether this is such a file, of any store.
pub(crate) fn is_record(file: &str) -> bool {
    parse(file, SEGMENT).or(parse(file, GROUP)).is_some()
}

fn highest(names: &[String], store: StoreId, suffix: &str) -> u64 {
    let own = names.iter().filter_map(|file| parse(file, suffix)).filter(|(owner, _)| *owner == store);
    own.map(|(_, number)| number).max().unwrap_or(0)
}

fn parse(file: &str, suffix: &str) -> Option<(StoreId, u64)> {
    let (owner, number) = file.strip_suffix(suffix)?.split_once('-')?;
    let owner = StoreId::new(u128::from_str_radix(owner, 16).ok()?);
    let number = u64::from_str_radix(number, 16).ok()?;
    (name(owner, number, suffix) == file).then_some((owner, number))
}

fn name(store: StoreId, number: u64, suffix: &str) -> String {
    format!("{:032x}-{number:08x}{suffix}", store.get())
}

impl<D: Disk> Log<D> {
    /// Records the current segment, whose header must be durable. A failure is left to the next segment or
    /// opening.
    ///
    /// The first segment needs no record. A disk that is not concurrent keeps the operations that its seeds
    /// replay.
    pub(crate) fn record_newest(&mut self) {
        if self.head > self.newest.max(1) && self.disk.concurrent() {
            self.record(self.newest.into(), self.head.into(), SEGMENT);
            self.newest = self.head;
        }
    }

    /// Records the last durable group that has records, on any disk. For `quorate-raft`.
    #[doc(hidden)]
    pub fn record_end(&mut self) {
        if self.recorded_end < self.last_with_records
            && self.last_with_records <= self.durable
            && !self.ended.get()
        {
            self.record(self.recorded_end, self.last_with_records, GROUP);
            self.recorded_end = self.last_with_records;
        }
    }

    pub(crate) fn record_end_if_concurrent(&mut self) {
        if self.disk.concurrent() {
            self.record_end();
        }
    }

    fn record(&self, old: u64, new: u64, suffix: &str) {
        let new = name(self.store, new, suffix);
        if self.disk.rename(&name(self.store, old, suffix), &new).is_err() {
            let _ = self.disk.open(&new, Open::Empty);
        }
    }
}

const SEGMENT: &str = ".newest";
const GROUP: &str = ".durable";
