use std::collections::BTreeMap;

use super::format::{Progress, decode, encode};
use super::pending::Pending;
use super::store::{Reader, Store};
use crate::error::Result;

/// Stores a group's progress as changes, and now and then as a snapshot that replaces them.
pub(super) struct Journal {
    stream: u64,
    /// A measure of the stream's size: its records plus their entries.
    weight: usize,
    /// The stored count of dropped messages.
    dropped: u64,
    /// The first record of a snapshot that is not complete yet.
    snapshot: Option<u64>,
    /// Whether the cursor has passed messages that were never pending.
    pub(super) is_stale: bool,
}

/// A group's progress as it was stored.
#[derive(Default)]
pub(super) struct Saved {
    pub(super) time: u64,
    pub(super) cursor: u64,
    pub(super) dropped: u64,
    /// The attempts and earliest next delivery of each pending message.
    pub(super) pending: BTreeMap<u64, (u32, u64)>,
}

impl Journal {
    pub(super) fn load(store: &dyn Store, stream: u64) -> Result<(Self, Saved)> {
        let mut saved = Saved::default();
        let mut weight = 0;
        let mut reader = Reader::new(stream);
        for index in store.range(stream) {
            let (progress, _) = decode::<Progress>(&reader.get(store, index)?)?;
            weight += RECORD_WEIGHT + progress.pending.len();
            saved.time = progress.time;
            saved.dropped = progress.dropped;
            saved.cursor = saved.cursor.max(progress.cursor);
            for (sequence, slot) in progress.pending {
                match slot {
                    Some(slot) => saved.pending.insert(sequence, slot),
                    None => saved.pending.remove(&sequence),
                };
            }
        }
        Ok((Self { stream, weight, dropped: saved.dropped, snapshot: None, is_stale: false }, saved))
    }

    /// Stages the changes while there is room. The rest stays in `pending.changed`.
    pub(super) fn write(
        &mut self,
        store: &mut dyn Store,
        pending: &mut Pending,
        cursor: u64,
        dropped: u64,
        time: u64,
    ) -> Result<()> {
        if pending.changed.is_empty() && dropped == self.dropped && !self.is_stale || !store.has_room() {
            return Ok(());
        }
        if self.snapshot.is_none() && self.weight > 256 + 4 * pending.len() {
            pending.changed.extend(pending.sequences(0, usize::MAX));
            self.snapshot = Some(store.range(self.stream).end);
            self.weight = 0;
        }
        while store.has_room() {
            let next = || pending.changed.pop_first().map(|sequence| (sequence, pending.progress(sequence)));
            let entries: Vec<_> = std::iter::from_fn(next).take(ENTRIES_MAX).collect();
            self.weight += RECORD_WEIGHT + entries.len();
            // A crash can lose the later records, so this cursor must not pass their messages.
            let cursor = pending.changed.first().map_or(cursor, |next| cursor.min(*next));
            store.append(self.stream, &[&encode(&Progress { time, cursor, dropped, pending: entries })?])?;
            if pending.changed.is_empty() {
                self.dropped = dropped;
                self.is_stale = false;
                return store.remove_prefix(self.stream, self.snapshot.take().unwrap_or(0));
            }
        }
        Ok(())
    }
}

/// A record's fixed cost, in entries.
const RECORD_WEIGHT: usize = 8;
/// Keeps a record under 4 KiB.
pub(super) const ENTRIES_MAX: usize = 128;
