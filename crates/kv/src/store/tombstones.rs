//! Lets a scan jump over deleted keys.
//!
//! A deleted key keeps its row, a tombstone, until the deletion leaves the history. A lock or a queue leaves
//! thousands of them side by side. So each member keeps an index of the spans of rows that hold no live key.
//! Deletions add to the index, and so do scans, which rebuild it after a restart. The index is not
//! replicated, and changes no answer. It holds two keys for each span, outside the cache's budget.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::row_key::RowKey;
use super::rows::{self, Record, ScannedHead};
use super::view::{Rows, View};
use crate::{Keys, Revision};

/// The rows in `start..end`, of which none is a live key.
#[derive(Clone)]
pub(super) struct Span {
    pub(super) start: RowKey,
    pub(super) end: RowKey,
    /// No key of the span was deleted after this revision. A read of an earlier revision cannot skip the
    /// span.
    pub(super) newest: Revision,
}

/// A scan has no exclusive access to the store, so the spans have a lock.
#[derive(Default)]
pub(super) struct Tombstones(Mutex<Spans>);

#[derive(Default)]
struct Spans {
    /// By their start. They neither overlap nor touch.
    by_start: BTreeMap<RowKey, Span>,
    /// How many were left after the last sweep.
    swept: usize,
}

impl Tombstones {
    /// Takes a key that is about to exist out of its span. That is harmless if the write is then undone.
    pub(super) fn note_creation(&mut self, row: &RowKey) {
        let spans = &mut self.spans_mut().by_start;
        let Some((_, span)) = spans.range_mut::<RowKey, _>((Unbounded, Included(row))).next_back() else {
            return;
        };
        if span.end <= *row {
            return;
        }
        let rest = Span { start: rows::successor(row), ..span.clone() };
        span.end = row.clone();
        if span.start == span.end {
            spans.remove(row);
        }
        if rest.start < rest.end {
            spans.insert(rest.start.clone(), rest);
        }
    }

    /// Adds the span of a final deletion, and joins it with each neighbour that no row separates from it.
    pub(super) fn note_deletion(&mut self, view: &dyn View, mut span: Span) -> io::Result<()> {
        let spans = self.spans_mut();
        let has_no_row = |start: &[u8], end: &[u8]| io::Result::Ok(view.range(start, end)?.next().is_none());
        let left = spans.by_start.range::<RowKey, _>((Unbounded, Excluded(&span.start))).next_back();
        if let Some((_, left)) = left {
            if left.end < span.start && has_no_row(&left.end, &span.start)? {
                span.start = left.end.clone();
            }
        }
        let right = spans.by_start.range::<RowKey, _>((Excluded(&span.end), Unbounded)).next();
        if let Some((start, _)) = right {
            if has_no_row(&span.end, start)? {
                span.end = start.clone();
            }
        }
        spans.insert(span);
        Ok(())
    }

    /// Forgets the spans whose tombstones have left the history, whenever their number has doubled.
    pub(super) fn sweep(&mut self, oldest_revision: Revision) {
        let spans = self.spans_mut();
        if spans.by_start.len() >= 2 * spans.swept + SWEEP_MIN {
            spans.by_start.retain(|_, span| span.newest >= oldest_revision);
            spans.swept = spans.by_start.len();
        }
    }

    /// The latest records of `keys`, without most of those that were deleted at or before `revision`.
    pub(super) fn records<'a>(
        &'a self,
        view: &'a dyn View,
        keys: &Keys,
        revision: Revision,
    ) -> io::Result<Records<'a>> {
        let (start, end) = rows::bounds(keys);
        let rows = Source::Records(view.range(&start, &end)?);
        Ok(Records { jumps: self.jumps(revision), view, rows, end, discarded_bytes: 0, omitted_bytes: 0 })
    }

    /// Like [`records`](Self::records), but each record has an empty value.
    pub(super) fn records_without_values<'a>(
        &'a self,
        view: &'a dyn View,
        keys: &Keys,
        revision: Revision,
    ) -> io::Result<Records<'a>> {
        let (start, end) = rows::bounds(keys);
        let rows = Source::Heads(view.heads(&start, &end)?);
        Ok(Records { jumps: self.jumps(revision), view, rows, end, discarded_bytes: 0, omitted_bytes: 0 })
    }

    /// For one pass over adjacent rows, which reads `revision`.
    pub(super) fn jumps(&self, revision: Revision) -> Jumps<'_> {
        Jumps { tombstones: self, revision, run: None }
    }

    fn spans(&self) -> MutexGuard<'_, Spans> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn spans_mut(&mut self) -> &mut Spans {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Spans {
    /// Merges a span with those that it overlaps or touches, and returns the result.
    fn insert(&mut self, mut span: Span) -> Span {
        while let Some((_, other)) =
            self.by_start.range::<RowKey, _>((Unbounded, Included(&span.end))).next_back()
        {
            if other.end < span.start {
                break;
            }
            let other = other.clone();
            self.by_start.remove(&other.start);
            span.start = span.start.min(other.start);
            span.end = span.end.max(other.end);
            span.newest = span.newest.max(other.newest);
        }
        self.by_start.insert(span.start.clone(), span.clone());
        span
    }
}

/// An iterator from [`Tombstones::records`].
pub(super) struct Records<'a> {
    jumps: Jumps<'a>,
    view: &'a dyn View,
    rows: Source<'a>,
    end: RowKey,
    /// How much it has read from a file only to find the heads of records.
    pub(super) discarded_bytes: usize,
    /// The length of the values that it has left out, whether it has read them or not.
    pub(super) omitted_bytes: usize,
}

enum Source<'a> {
    Records(Rows<'a>),
    Heads(Rows<'a, ScannedHead>),
}

/// Adds the tombstones that a scan passes to the index, and tells the scan where it may jump.
pub(super) struct Jumps<'a> {
    tombstones: &'a Tombstones,
    revision: Revision,
    run: Option<Run>,
}

/// The tombstones that a scan has just passed.
struct Run {
    start: RowKey,
    newest: Revision,
    count: usize,
}

impl Records<'_> {
    pub(super) fn next(&mut self) -> io::Result<Option<(RowKey, Record)>> {
        let (row, record) = match &mut self.rows {
            Source::Records(records) => {
                let Some((row, value)) = records.next().transpose()? else { return Ok(None) };
                (row, rows::decode::<Record>(value)?)
            }
            Source::Heads(heads) => {
                let Some((row, scanned)) = heads.next().transpose()? else { return Ok(None) };
                self.discarded_bytes += scanned.read_bytes;
                self.omitted_bytes += scanned.head.value_bytes as usize;
                (row, scanned.head.with_empty_value())
            }
        };
        if let Some(target) = self.jumps.pass(&row, (!record.exists()).then_some(record.mod_revision)) {
            self.rows = match self.rows {
                Source::Records(_) => Source::Records(self.view.range(&target, &self.end)?),
                Source::Heads(_) => Source::Heads(self.view.heads(&target, &self.end)?),
            };
        }
        Ok(Some((row, record)))
    }
}

impl Jumps<'_> {
    /// Notes the next row, and for a tombstone its revision. Returns a later row at which to go on, if any.
    pub(super) fn pass(&mut self, row: &RowKey, deleted: Option<Revision>) -> Option<RowKey> {
        // The deletions of an open transaction have a later revision too, so they do not enter the index.
        let Some(deleted) = deleted.filter(|deleted| *deleted <= self.revision) else {
            self.run = None;
            return None;
        };
        let run = self.run.get_or_insert_with(|| Run { start: row.clone(), newest: deleted, count: 0 });
        run.newest = run.newest.max(deleted);
        run.count += 1;
        if run.count % STEPS_PER_JUMP != 0 {
            return None;
        }
        let next = rows::successor(row);
        let passed = Span { start: run.start.clone(), end: next.clone(), newest: run.newest };
        let known = self.tombstones.spans().insert(passed);
        (known.newest <= self.revision && known.end > next).then_some(known.end)
    }
}

/// A jump takes about as long as passing this many rows.
const STEPS_PER_JUMP: usize = 8;
const SWEEP_MIN: usize = 1024;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_core::Rng;
    use quorate_raft::StateMachine;
    use quorate_raft::client::Queryable;
    use quorate_sim::Seeds;

    use crate::types::message::{Command, Query, Reply, StoreCommand, StoreQuery};
    use crate::{Keys, Limits, Op, Revision, Store, Txn};

    fn run(store: &mut Store, txn: Txn) -> Reply {
        store.apply(vec![StoreCommand(Command::Txn(txn))]).remove(0).0
    }

    /// The keys at a revision, and the number of pages.
    fn scan(store: &Store, revision: Option<Revision>) -> (BTreeSet<Vec<u8>>, usize) {
        let mut found = BTreeSet::new();
        let mut pages = 0;
        let mut rest = Some(Keys::all());
        while let Some(keys) = rest {
            let reply = store.query(StoreQuery(Query::Range { keys, revision, limit: u64::MAX })).0;
            let Reply::Range { entries, next, .. } = reply else { panic!("{reply:?}") };
            found.extend(entries.iter().map(|entry| entry.key.to_vec()));
            rest = next.map(Keys::starting_at);
            pages += 1;
        }
        (found, pages)
    }

    #[test]
    fn a_drained_queue_takes_one_page_and_after_a_restart_from_the_second_scan_on() {
        let mut store = Store::in_memory();
        for number in 0..5000_u32 {
            run(&mut store, Txn::new().then(Op::put(number.to_be_bytes(), "")));
        }
        // The odd keys go first, so that spans must join on both sides.
        for number in (1..4999_u32).step_by(2).chain((0..4999).step_by(2)) {
            run(&mut store, Txn::new().then(Op::delete(Keys::one(number.to_be_bytes()))));
        }
        let last = BTreeSet::from([4999_u32.to_be_bytes().to_vec()]);
        assert_eq!(scan(&store, None), (last.clone(), 1));
        store.restore(store.snapshot()).unwrap();
        assert_eq!(scan(&store, None), (last.clone(), 2));
        assert_eq!(scan(&store, None), (last, 1));
    }

    #[test]
    fn the_index_hides_no_key_at_any_revision() {
        for seed in Seeds::from_env(0..4, "").unwrap().range() {
            let mut store = Store::in_memory();
            let mut rng = Rng::from_seed(seed);
            let limits = Limits::default().with_history_bytes_max(60_000);
            store.apply(vec![StoreCommand(Command::SetLimits(limits))]);
            // The keys of each revision, from 0 on.
            let mut history = vec![BTreeSet::new(); 2];
            for _ in 0..300 {
                let first = rng.index(100) as u8;
                let range = first..first + 1 + rng.index(30) as u8;
                let mut keys = history.last().unwrap().clone();
                let mut txn = Txn::new();
                if rng.index(2) == 0 {
                    keys.retain(|key: &Vec<u8>| !range.contains(&key[0]));
                    txn = txn.then(Op::delete(Keys::range([range.start], [range.end])));
                } else {
                    for key in range.step_by(1 + 9 * rng.index(2)) {
                        keys.insert(vec![key]);
                        txn = txn.then(Op::put([key], ""));
                    }
                }
                txn = txn.then(Op::get(Keys::all()));
                if rng.index(5) == 0 {
                    txn = txn.then(Op::put_with_lease([255], "", 9.into()));
                }
                if let Reply::Txn(result) = run(&mut store, txn) {
                    let read = result.results.last().unwrap().entries.iter().map(|entry| entry.key.to_vec());
                    assert_eq!(BTreeSet::from_iter(read), keys, "seed {seed}");
                    history.resize(result.revision as usize + 1, keys);
                }
                let usage = store.usage();
                let revision = rng.range(usage.oldest_revision..usage.revision + 1);
                assert_eq!(scan(&store, Some(revision)).0, history[revision as usize], "seed {seed}");
                assert_eq!(scan(&store, None).0, history[usage.revision as usize], "seed {seed}");
            }
        }
    }
}
