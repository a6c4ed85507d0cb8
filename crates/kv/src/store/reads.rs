//! Answers queries, a bounded page at a time.

use bytes::Bytes;

use super::history::{self, HistoryRow};
use super::rows::{self, HISTORY, Record, key_row, numbered_row};
use super::state::State;
use super::view::{Rows, View};
use crate::types::error::Refusal;
use crate::types::message::{BATCH_BYTES_MAX, BATCH_CALLS_MAX, HistoryPage, Query, Reply, ScanPage};
use crate::types::wire::Packed;
use crate::{Change, Keys, Revision, Usage};

impl State {
    pub(super) fn answer(&self, query: Query) -> Result<Reply, Refusal> {
        match query {
            Query::Get(key) => Ok(Reply::Entry(self.entry(&key)?)),
            Query::Batch(keys) => self.get_each(keys).map(Reply::Batch),
            Query::Range { keys, revision, limit } => {
                let ScanPage { current, entries, next } =
                    self.scan(&keys, revision, limit, true, Revision::MAX, PageSize::Small)?;
                Ok(Reply::Range { revision: revision.unwrap_or(current), entries, next })
            }
            Query::Scan { keys, revision, limit, has_values, put_by } => {
                self.scan(&keys, revision, limit, has_values, put_by, PageSize::Small).map(Reply::Scan)
            }
            Query::LargeScan { keys, revision, limit, has_values, put_by } => {
                self.scan(&keys, revision, limit, has_values, put_by, PageSize::Large).map(Reply::Scan)
            }
            Query::History { keys, from } => {
                let HistoryPage { current, changes, next } = self.history(&keys, from, false)?;
                Ok(Reply::History { revision: current, changes, next })
            }
            Query::Replacements { keys, from } => self.history(&keys, from, true).map(Reply::Replacements),
            Query::Originals { keys, from, revision, has_values } => {
                self.originals(&keys, from, revision, has_values).map(Reply::Replacements)
            }
            Query::Count { keys, earlier } => self.count(&keys, earlier).map(Reply::Count),
            Query::Txn(txn) => self.transact_read_only(txn).map(Reply::Txn),
            Query::Leases(first) => self.list_leases(first),
            Query::Clock => Ok(Reply::Clock(self.now)),
            Query::Usage => Ok(Reply::Usage(self.visible_usage())),
        }
    }

    pub(super) fn visible_usage(&self) -> Usage {
        Usage { oldest_revision: self.usage.oldest_revision.max(self.advanced.revision), ..self.usage }
    }

    fn get_each(&self, keys: Packed) -> Result<Packed, Refusal> {
        self.tables.prefetch(|| {
            keys.clone().values().take(BATCH_CALLS_MAX).map(|key: Bytes| key_row(&key)).collect()
        });
        let mut replies = Vec::with_capacity(BATCH_BYTES_MAX);
        for key in keys.values().take(BATCH_CALLS_MAX) {
            if replies.len() as u64 >= BYTES_MAX {
                break;
            }
            Packed::push(&Reply::Entry(self.entry(&key)?), &mut replies);
        }
        Ok(Packed(replies.into()))
    }

    /// One page of the entries at `revision`, without those that were put after `put_by`. Only a page of
    /// one entry can exceed its size.
    fn scan(
        &self,
        keys: &Keys,
        revision: Option<Revision>,
        limit: u64,
        has_values: bool,
        put_by: Revision,
        size: PageSize,
    ) -> Result<ScanPage, Refusal> {
        let current = self.usage.revision;
        let revision = revision.unwrap_or(current);
        self.check_retained(revision)?;
        if revision > current {
            return Err(Refusal::FutureRevision { requested: revision, current });
        }
        let mut budget = PageBudget::default();
        let mut entries = Vec::new();
        let mut records = if has_values {
            self.tombstones.records(&self.tables, keys, revision)?
        } else {
            self.tombstones.records_without_values(&self.tables, keys, revision)?
        };
        while let Some((row, mut record)) = records.next()? {
            let key = Bytes::copy_from_slice(&row[1..]);
            let (bytes_max, passed_bytes) = match size {
                PageSize::Small => (BYTES_MAX, records.omitted_bytes),
                PageSize::Large => (LARGE_SCAN_BYTES_MAX, records.discarded_bytes),
            };
            let passed = budget.rows + passed_bytes / 1024;
            if passed >= ROWS_MAX || entries.len() as u64 >= limit.max(1) {
                return Ok(ScanPage { current, entries, next: Some(key) });
            }
            // Each change holds the record that it replaced.
            while record.mod_revision > revision {
                record = history::replaced(&self.tables, record.mod_revision, &key)?;
                budget.count(0);
            }
            if !has_values || record.mod_revision > put_by {
                budget.rows += std::mem::take(&mut record.value).len() / 1024;
            }
            if record.mod_revision > put_by {
                record = Record::default();
            }
            budget.count(record.cost(&key));
            if budget.bytes > bytes_max && !entries.is_empty() {
                return Ok(ScanPage { current, entries, next: Some(key) });
            }
            entries.extend(record.entry(key));
        }
        Ok(ScanPage { current, entries, next: None })
    }

    /// One page of the changes of `keys`, from a revision and, within that revision, from a key.
    fn history(
        &self,
        keys: &Keys,
        (from, key): (Revision, Bytes),
        has_previous: bool,
    ) -> Result<HistoryPage, Refusal> {
        self.check_retained(from)?;
        let mut next = None;
        let mut budget = PageBudget::default();
        let mut found = Vec::new();
        for row in self.history_rows(keys, from, &key)? {
            let (row, value) = row?;
            let mut change = HistoryRow::decode(&row, value)?;
            // With both of its values, one change may need a page of its own.
            let is_large = has_previous && change.record.full_bytes > BYTES_MAX && keys.contains(&change.key);
            if budget.is_full() || (is_large && !found.is_empty()) {
                next = Some((change.revision, change.key));
                break;
            }
            if keys.contains(&change.key) {
                let bytes =
                    if has_previous { Some(change.record.full_bytes) } else { change.record.put_bytes };
                budget.count(rows::cost(&change.key, &[]) + bytes.unwrap_or(0));
                // A record from before this page is not needed, and may be large.
                change
                    .record
                    .previous
                    .take_if(|previous| !has_previous && (previous.mod_revision, &change.key) < (from, &key));
                found.push(change);
            } else {
                // Skipping a large row takes as long as skipping many small ones.
                budget.rows += 1 + change.record.full_bytes as usize / 1024;
            }
        }
        let records = history::written(&self.tables, &found)?;
        let changes = records.into_iter().zip(found).map(|(record, row)| Change {
            previous: match row.record.previous {
                Some(previous) if has_previous => previous.entry(row.key.clone()),
                _ => None,
            },
            ..record.change(row.key)
        });
        Ok(HistoryPage { current: self.usage.revision, changes: changes.collect(), next })
    }

    /// The history's rows from a revision and a key on. They may include those of other keys than `keys`.
    ///
    /// A watch of a few quiet keys finds its rows from those keys. It gives up once that costs as much as the
    /// scan. Later pages do not try again.
    fn history_rows(&self, keys: &Keys, from: Revision, key: &[u8]) -> Result<Rows<'_>, Refusal> {
        let revisions = self.usage.revision.saturating_sub(from);
        let lookups = (revisions / history::ROWS_PER_LOOKUP as u64).min(LOOKUPS_MAX) as usize;
        if key.is_empty() && lookups > 0 {
            if let Some(rows) = history::rows_of(&self.tables, keys, from, lookups)? {
                return Ok(Box::new(rows.into_iter().map(Ok)));
            }
        }
        Ok(self.tables.range(&numbered_row(HISTORY, from, key), &[HISTORY + 1])?)
    }

    /// One page of the entries that `keys` had at `revision` and that have been replaced since, for a scan's
    /// overlay.
    fn originals(
        &self,
        keys: &Keys,
        (from, key): (Revision, Bytes),
        revision: Revision,
        has_values: bool,
    ) -> Result<HistoryPage, Refusal> {
        self.check_retained(from)?;
        let current = self.usage.revision;
        let mut changes = Vec::new();
        let mut bytes = 0;
        let mut skipped = 0;
        for row in self.tables.range(&numbered_row(HISTORY, from, &key), &[HISTORY + 1])? {
            let (row, value) = row?;
            skipped += 1 + value.len() / 1024;
            let HistoryRow { revision: changed, key, record } = HistoryRow::decode(&row, value)?;
            if bytes >= BYTES_MAX || skipped > SKIPPED_MAX {
                return Ok(HistoryPage { current, changes, next: Some((changed, key)) });
            }
            let mut previous = record.previous.unwrap_or_default();
            if previous.mod_revision <= revision && keys.contains(&key) {
                if !has_values {
                    previous.value.clear();
                }
                bytes += rows::cost(&key, &previous.value) + key.len() as u64;
                changes.push(Change {
                    previous: previous.entry(key.clone()),
                    key,
                    revision: changed,
                    entry: None,
                });
            }
        }
        Ok(HistoryPage { current, changes, next: None })
    }

    pub(super) fn check_retained(&self, requested: Revision) -> Result<(), Refusal> {
        let oldest = self.visible_usage().oldest_revision;
        if requested < oldest { Err(Refusal::Compacted { requested, oldest }) } else { Ok(()) }
    }
}

#[derive(Clone, Copy)]
enum PageSize {
    /// A page without values also ends at about 4 MiB of the values that it leaves out, because
    /// `delete_in_parts` deletes its keys in one revision.
    Small,
    /// Of the values that a page leaves out, only those count that it had to read.
    Large,
}

/// Limits a query's answer, and its time away from the applies.
#[derive(Default)]
struct PageBudget {
    rows: usize,
    bytes: u64,
}

impl PageBudget {
    fn count(&mut self, bytes: u64) {
        self.rows += 1;
        self.bytes += bytes;
    }

    /// With one more entry of any size, it fits the smallest message limit of a transport.
    fn is_full(&self) -> bool {
        self.rows >= ROWS_MAX || self.bytes >= BYTES_MAX
    }
}

const ROWS_MAX: usize = 4096;
/// The most keys and changes that a watch looks up before it scans the history instead.
const LOOKUPS_MAX: u64 = 1024;
const BYTES_MAX: u64 = 256 << 10;
/// A page of a scan never exceeds it, and so fits the smallest message limit of a transport.
const LARGE_SCAN_BYTES_MAX: u64 = 768 << 10;
/// A scan follows all writes to the store with `originals`, so one query must pass many rows.
const SKIPPED_MAX: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use quorate_core::Rng;
    use quorate_raft::StateMachine;
    use quorate_sim::Seeds;

    use super::*;
    use crate::types::message::{Command, StoreCommand};
    use crate::{Limits, Op, Store, Txn};

    fn run(store: &mut Store, op: Op) {
        store.apply(vec![StoreCommand(Command::Txn(Txn::new().then(op)))]);
    }

    #[test]
    fn a_small_page_of_keys_lists_no_more_than_one_revision_can_delete() {
        let mut store = Store::in_memory();
        for key in 0..10_u8 {
            run(&mut store, Op::put([key], vec![0; 512 << 10]));
        }
        let state = &store.machine.state;
        for (size, expected) in [(PageSize::Small, 7), (PageSize::Large, 10)] {
            let page = state.scan(&Keys::all(), None, u64::MAX, false, Revision::MAX, size).unwrap();
            assert_eq!(page.entries.len(), expected);
        }
    }

    #[test]
    fn a_quiet_watch_resumes_in_one_page() {
        let mut store = Store::in_memory();
        run(&mut store, Op::put("quiet/a", "old"));
        for number in 0..10_000_u32 {
            run(&mut store, Op::put(number.to_be_bytes(), ""));
        }
        run(&mut store, Op::delete("quiet/a"));
        let page = |keys: Keys| store.machine.state.history(&keys, (3, Bytes::new()), false).unwrap();
        for (keys, changes) in
            [(Keys::one("absent"), 0), (Keys::one("quiet/a"), 1), (Keys::prefix("quiet/"), 1)]
        {
            let page = page(keys);
            assert_eq!((page.changes.len(), page.next), (changes, None));
        }
        assert!(page(Keys::all()).next.is_some());
    }

    #[test]
    fn the_changes_of_some_keys_are_those_that_a_scan_finds() {
        for seed in Seeds::from_env(0..4, "").unwrap().range() {
            let mut store = Store::in_memory();
            let mut rng = Rng::from_seed(seed);
            let limits = Limits::default().with_history_bytes_max(100_000);
            store.apply(vec![StoreCommand(Command::SetLimits(limits))]);
            for step in 0..1500 {
                let key = rng.index(200) as u8;
                let keys = Keys::range([key], [key + 1 + rng.index(4) as u8]);
                let op =
                    if rng.index(4) == 0 { Op::delete(keys.clone()) } else { Op::put([key], [step as u8]) };
                run(&mut store, op);
                if step % 50 == 0 {
                    let state = &store.machine.state;
                    let from =
                        (rng.range(state.usage.oldest_revision..state.usage.revision + 1), Bytes::new());
                    let has_previous = rng.index(2) == 0;
                    let mut expected =
                        state.history(&Keys::all(), from.clone(), has_previous).unwrap().changes;
                    expected.retain(|change| keys.contains(&change.key));
                    assert_eq!(
                        state.history(&keys, from, has_previous).unwrap().changes,
                        expected,
                        "seed {seed}"
                    );
                }
            }
        }
    }
}
