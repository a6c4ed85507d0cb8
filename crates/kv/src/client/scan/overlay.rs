//! Lets a scan outlast the history of its revision.
//!
//! The scan reads its pages at a later revision, the base, which moves forward with the store. For each
//! unread key that has changed up to the base, the overlay keeps the entry that the key had at the scan's
//! revision, and puts it back into the page.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_raft::client::Consistency;

use crate::types::message::{Query, Reply, ScanPage, unexpected};
use crate::{Entry, Error, Keys, Kv, Revision};

#[derive(Clone, Debug)]
pub(super) struct Overlay {
    /// The scan's revision.
    revision: Revision,
    /// The revision that the base moves up to.
    target: Revision,
    /// The store's revision at the last page.
    current: Revision,
    /// The revision and the key of the first change that the overlay has not seen.
    from: (Revision, Bytes),
    /// What the unread keys that have changed had at the scan's revision.
    entries: BTreeMap<Bytes, Option<Entry>>,
    bytes: usize,
}

impl Overlay {
    pub(super) fn new(revision: Revision, current: Revision) -> Self {
        Self {
            revision,
            target: revision,
            current,
            from: (revision + 1, Bytes::new()),
            entries: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// The revision to read.
    pub(super) fn base(&self) -> Revision {
        self.from.0 - 1
    }

    /// Moves the base up to the target, while there is room for the changes of the unread `keys`. It is
    /// cancel safe.
    pub(super) async fn follow(
        &mut self,
        kv: &Kv,
        consistency: Consistency,
        keys: &Keys,
        has_values: bool,
    ) -> Result<(), Error> {
        while self.base() < self.target && self.bytes < BYTES_MAX {
            let query = Query::Originals {
                keys: keys.clone(),
                from: self.from.clone(),
                revision: self.revision,
                has_values,
            };
            let page = match kv.query(consistency, query).await? {
                Reply::Replacements(page) => page,
                other => return Err(unexpected(&other)),
            };
            self.from = page.end();
            for change in page.changes {
                // Copies, so that the page's buffer is freed.
                self.entries.entry(Bytes::copy_from_slice(&change.key)).or_insert_with_key(|key| {
                    self.bytes += cost(key, change.previous.as_ref());
                    change.previous.map(|it| Entry {
                        key: key.clone(),
                        value: Bytes::copy_from_slice(&it.value),
                        ..it
                    })
                });
            }
        }
        Ok(())
    }

    /// Turns a page of the base into one of the scan's revision, with at most `limit` entries.
    pub(super) fn apply(&mut self, page: &mut ScanPage, limit: u64) {
        // The base only has to outrun the writes, so a scan of the past catches up by about one query for
        // each page.
        let written = page.current.saturating_sub(std::mem::replace(&mut self.current, page.current));
        self.target = page.current.min(self.target.max(self.base()) + (2 * written).max(1));
        if self.entries.is_empty() {
            return;
        }
        page.entries.retain(|entry| !self.entries.contains_key(&entry.key));
        let mut added = 0;
        let mut bytes = 0;
        for (key, entry) in &self.entries {
            if page.next.as_ref().is_some_and(|next| key >= next) {
                break;
            }
            if added >= limit.max(1) || bytes >= PAGE_BYTES {
                page.entries.retain(|entry| entry.key < key);
                page.next = Some(key.clone());
                break;
            }
            added += u64::from(entry.is_some());
            bytes += cost(key, entry.as_ref());
            page.entries.extend(entry.clone());
        }
        page.entries.sort_by(|a, b| a.key.cmp(&b.key));
        let limit = page.entries.len().min(limit.max(1).try_into().unwrap_or(usize::MAX));
        if let Some(first_cut) = page.entries.drain(limit..).next() {
            page.next = Some(first_cut.key);
        }

        // The scan does not return to the keys that it has passed.
        let unread = page.next.as_ref().map(|next| self.entries.split_off(next)).unwrap_or_default();
        let read = std::mem::replace(&mut self.entries, unread);
        self.bytes -= read.iter().map(|(key, entry)| cost(key, entry.as_ref())).sum::<usize>();
    }
}

fn cost(key: &[u8], entry: Option<&Entry>) -> usize {
    key.len() + entry.map_or(0, |entry| entry.value.len()) + 128
}

const BYTES_MAX: usize = 16 << 20;
const PAGE_BYTES: usize = 256 << 10;
