//! Answers queries, a bounded page at a time.

use bytes::Bytes;

use super::history::{self, HistoryRow};
use super::rows::{self, HISTORY, Record, numbered_row};
use super::state::State;
use super::tables::View;
use crate::error::Refusal;
use crate::message::{Query, Reply};
use crate::{Keys, Revision};

impl State {
    pub(super) fn answer(&self, query: Query) -> Result<Reply, Refusal> {
        match query {
            Query::Get(key) => Ok(Reply::Entry(self.entry(&key)?)),
            Query::Range { keys, revision, limit } => {
                self.range(&keys, revision.unwrap_or(self.usage.revision), limit)
            }
            Query::History { keys, from } => self.history(&keys, from),
            Query::Usage => Ok(Reply::Usage(self.usage)),
        }
    }

    fn range(&self, keys: &Keys, revision: Revision, limit: u64) -> Result<Reply, Refusal> {
        self.check_retained(revision)?;
        if revision > self.usage.revision {
            return Err(Refusal::FutureRevision { requested: revision, current: self.usage.revision });
        }
        let ((start, end), mut page, mut entries) = (rows::bounds(keys), Page::default(), Vec::new());
        for row in self.tables.range(&start, &end)? {
            let (row, value) = row?;
            let key = row.slice(1..);
            if page.is_full() || entries.len() as u64 >= limit.max(1) {
                return Ok(Reply::Range { revision, entries, next: Some(key) });
            }
            let mut record = rows::decode::<Record>(value)?;
            // Each change holds the record that it replaced.
            while record.mod_revision > revision {
                record = history::replaced(&self.tables, record.mod_revision, &key)?;
                page.count(0);
            }
            page.count(record.cost(&key));
            entries.extend(record.entry(key));
        }
        Ok(Reply::Range { revision, entries, next: None })
    }

    fn history(&self, keys: &Keys, (from, key): (Revision, Bytes)) -> Result<Reply, Refusal> {
        self.check_retained(from)?;
        let (mut next, mut page, mut found) = (None, Page::default(), Vec::new());
        for row in self.tables.range(&numbered_row(HISTORY, from, &key), &[HISTORY + 1])? {
            let (row, value) = row?;
            let mut change = HistoryRow::decode(&row, value)?;
            if page.is_full() {
                next = Some((change.revision, change.key));
                break;
            }
            if keys.contains(&change.key) {
                page.count(rows::cost(&change.key, &[]) + change.record.put_bytes.unwrap_or(0));
                // A record from before this page is not needed, and may be large. The key shares its buffer.
                change
                    .record
                    .previous
                    .take_if(|previous| (previous.mod_revision, &change.key) < (from, &key));
                change.key = Bytes::copy_from_slice(&change.key);
                found.push(change);
            } else {
                // Skipping a large row takes as long as skipping many small ones.
                page.rows += 1 + change.record.full_bytes as usize / 1024;
            }
        }
        let records = history::written(&self.tables, &found)?;
        let changes = records.into_iter().zip(found).map(|(record, row)| record.change(row.key)).collect();
        Ok(Reply::History { revision: self.usage.revision, changes, next })
    }

    fn check_retained(&self, requested: Revision) -> Result<(), Refusal> {
        let oldest = self.usage.oldest_revision;
        if requested < oldest { Err(Refusal::Compacted { requested, oldest }) } else { Ok(()) }
    }
}

/// Limits a query's answer, and its time away from the applies.
#[derive(Default)]
struct Page {
    rows: usize,
    bytes: u64,
}

impl Page {
    fn count(&mut self, bytes: u64) {
        (self.rows, self.bytes) = (self.rows + 1, self.bytes + bytes);
    }

    /// With one more entry of any size, it fits the smallest message limit of a transport.
    fn is_full(&self) -> bool {
        self.rows >= 4096 || self.bytes >= 256 << 10
    }
}
