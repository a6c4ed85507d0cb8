//! Reads the entries that the leader lacks, to report them and to find the keys that they changed.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::Scanned;
use quorate_storage::internal::outbox::number_key;
use quorate_storage::io::ReadId;

use crate::context::Ctx;
use crate::entry::{Mark, decode};
use crate::format::{LOG, read_segment};
use crate::io::Event;
use crate::log::Base;
use crate::outbox::Purpose;

#[derive(Clone, Debug)]
pub(super) struct Rollback {
    /// The last index that stays.
    pub(super) to: u64,
    /// The last entry that can have been acknowledged.
    pub(super) acknowledged: Mark,
    /// Whether the records of all other keys are correct.
    pub(super) is_usable: bool,
    /// The end of the source's log, if this pass only prepares a staged transfer and so reports no loss yet.
    pub(super) theirs: Option<Base>,
    pub(super) keys: BTreeSet<Bytes>,
    /// The entries that stay in the segment that is cut.
    pub(super) kept: Vec<Bytes>,
    /// The next index to read.
    next: u64,
    reading: Option<ReadId>,
}

impl Rollback {
    pub(super) fn new(to: u64, acknowledged: Mark, is_usable: bool, theirs: Option<Base>) -> Self {
        let keys = BTreeSet::new();
        let kept = Vec::new();
        Self { to, acknowledged, is_usable, theirs, keys, kept, next: to + 1, reading: None }
    }

    pub(super) fn is_read(&self, cx: &Ctx) -> bool {
        self.next > cx.log.last().index
    }

    /// Whether refetching the keys is enough. Otherwise the node needs a full state transfer.
    pub(super) fn can_refetch(&self, cx: &Ctx) -> bool {
        let bytes: usize = self.keys.iter().map(Bytes::len).sum();
        self.is_usable && self.keys.len() <= cx.config.mend_keys_max && bytes <= KEY_BYTES_MAX
    }

    pub(super) fn read(&mut self, cx: &mut Ctx) {
        self.reading.get_or_insert_with(|| cx.scan(Purpose::Rollback, LOG, number_key(self.next)));
    }

    pub(super) fn on_page(&mut self, cx: &mut Ctx, id: ReadId, page: &Scanned) {
        if self.reading.take_if(|reading| *reading == id).is_none() {
            return;
        }
        let first = self.next;
        for (index, entry) in
            page.records.iter().filter_map(|(key, segment)| read_segment(key, segment)).flatten()
        {
            if index <= self.to {
                self.kept.push(entry);
                continue;
            }
            let Ok((epoch, changes)) = decode(&entry) else { continue };
            if index != self.next {
                // The keys that the missing entries changed are unknown.
                self.is_usable = false;
                cx.event(Event::Damaged { index: self.next });
            }
            self.next = index.saturating_add(1);
            if self.keys.len() <= cx.config.mend_keys_max {
                self.keys.extend(changes.iter().map(|change| change.key.clone()));
            }
            if !changes.is_empty() && self.theirs.is_none() {
                cx.event(Event::Lost { mark: Mark { epoch, index }, changes });
            }
        }
        if self.next == first {
            self.next = u64::MAX;
            self.is_usable = false;
            cx.event(Event::Damaged { index: first });
        }
    }
}

/// The keys to refetch are stored in one metadata entry.
const KEY_BYTES_MAX: usize = 1 << 20;
