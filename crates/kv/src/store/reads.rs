//! Answers queries, a bounded page at a time.

use bytes::Bytes;

use super::rows::{self, HISTORY, Record, numbered_row};
use super::state::State;
use super::tables::invalid;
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
                let change =
                    self.get::<(Record, Option<Record>)>(&numbered_row(HISTORY, record.mod_revision, &key))?;
                record = change
                    .ok_or_else(|| invalid("a change is missing from the history"))?
                    .1
                    .unwrap_or_default();
                page.count(0);
            }
            page.count(record.cost(&key));
            entries.extend(record.entry(key));
        }
        Ok(Reply::Range { revision, entries, next: None })
    }

    fn history(&self, keys: &Keys, (from, key): (Revision, Bytes)) -> Result<Reply, Refusal> {
        self.check_retained(from)?;
        let (revision, mut page, mut changes) = (self.usage.revision, Page::default(), Vec::new());
        for row in self.tables.range(&numbered_row(HISTORY, from, &key), &[HISTORY + 1])? {
            let (row, value) = row?;
            let (changed, key) = rows::split_numbered(&row)?;
            if page.is_full() {
                return Ok(Reply::History { revision, changes, next: Some((changed, key)) });
            }
            if keys.contains(&key) {
                let (record, _) = rows::decode::<(Record, Option<Record>)>(value)?;
                page.count(rows::cost(&key, &record.value));
                changes.push(record.change(key));
            } else {
                // Skipping a large row takes as long as skipping many small ones.
                page.rows += 1 + value.len() / 1024;
            }
        }
        Ok(Reply::History { revision, changes, next: None })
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
