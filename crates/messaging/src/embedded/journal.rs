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
    snapshot_due: bool,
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
        let (mut saved, mut weight, mut reader) = (Saved::default(), 0, Reader::new(stream));
        for index in store.range(stream) {
            let (progress, _) = decode::<Progress>(&reader.get(store, index)?)?;
            weight += RECORD_WEIGHT + progress.pending.len();
            (saved.time, saved.dropped) = (progress.time, progress.dropped);
            saved.cursor = saved.cursor.max(progress.cursor);
            for (sequence, slot) in progress.pending {
                match slot {
                    Some(slot) => saved.pending.insert(sequence, slot),
                    None => saved.pending.remove(&sequence),
                };
            }
        }
        Ok((Self { stream, weight, dropped: saved.dropped, snapshot_due: false }, saved))
    }

    /// Skips the changes, so that they take no room on a full disk. The next write is a snapshot.
    pub(super) fn defer(&mut self, pending: &mut Pending) {
        self.snapshot_due |= !std::mem::take(&mut pending.changed).is_empty();
    }

    pub(super) fn write(
        &mut self,
        store: &mut dyn Store,
        pending: &mut Pending,
        cursor: u64,
        dropped: u64,
        time: u64,
    ) -> Result<()> {
        if pending.changed.is_empty() && dropped == self.dropped && !self.snapshot_due {
            return Ok(());
        }
        let mut changed = std::mem::take(&mut pending.changed);
        let mut keep_from = 0;
        if self.snapshot_due || self.weight > 256 + 4 * pending.slots().len() {
            changed.extend(pending.slots().keys());
            (keep_from, self.weight) = (store.range(self.stream).end, 0);
        }
        let mut rest = changed.into_iter().peekable();
        loop {
            let entries = rest.by_ref().take(ENTRIES_MAX).map(|sequence| {
                let slot = pending.slots().get(&sequence);
                (sequence, slot.map(|slot| (slot.attempts, if slot.token.is_some() { 0 } else { slot.due })))
            });
            let pending: Vec<_> = entries.collect();
            self.weight += RECORD_WEIGHT + pending.len();
            // A crash can lose the later records, so this cursor must not pass their messages.
            let cursor = rest.peek().map_or(cursor, |next| cursor.min(*next));
            store.append(self.stream, &[&encode(&Progress { time, cursor, dropped, pending })?])?;
            if rest.peek().is_none() {
                break;
            }
        }
        (self.dropped, self.snapshot_due) = (dropped, false);
        store.remove_prefix(self.stream, keep_from)
    }
}

/// A record's fixed cost, in entries.
const RECORD_WEIGHT: usize = 8;
/// Keeps a record under 4 KiB.
const ENTRIES_MAX: usize = 128;
