//! The engine's in-memory view of the log.

use std::collections::vec_deque::{Iter, VecDeque};
use std::hash::{Hash, Hasher};

use crate::entry::{Entry, EntryId, Index, Term};
use crate::storage::TermRun;

/// The term boundaries of the whole log, and a bounded cache of its newest entries. Older entries must be
/// loaded from storage.
#[derive(Clone, Debug)]
pub(super) struct LogView {
    /// The last discarded entry.
    before: EntryId,
    last: Index,
    runs: VecDeque<TermRun>,
    /// The newest entries, without gaps, ending at `last`.
    tail: VecDeque<Entry>,
    tail_bytes: usize,
    tail_bytes_max: usize,
    /// The last durable index.
    stable: Index,
    /// Writes in flight, as (sequence, last index that the write makes durable).
    marks: VecDeque<(u64, Index)>,
}

impl LogView {
    pub(super) fn new(before: EntryId, last: Index, runs: Vec<TermRun>, tail_bytes_max: usize) -> Self {
        Self {
            before,
            last,
            runs: runs.into(),
            tail: VecDeque::new(),
            tail_bytes: 0,
            tail_bytes_max,
            stable: last,
            marks: VecDeque::new(),
        }
    }

    /// The entry before the first one.
    pub(super) fn before(&self) -> EntryId {
        self.before
    }

    pub(super) fn first(&self) -> Index {
        self.before.index + 1
    }

    pub(super) fn last(&self) -> Index {
        self.last
    }

    pub(super) fn last_id(&self) -> EntryId {
        let term = self.runs.back().map_or(self.before.term, |run| run.term);
        EntryId::new(term, self.last)
    }

    /// The last durable index.
    pub(super) fn stable(&self) -> Index {
        self.stable
    }

    /// The term at `index`, if that lies between the entry before the first and the last.
    pub(super) fn term(&self, index: Index) -> Option<Term> {
        if index == self.before.index {
            return Some(self.before.term);
        }
        if index < self.before.index || index > self.last {
            return None;
        }
        if let Some(newest) = self.runs.back().filter(|run| run.first <= index) {
            return Some(newest.term);
        }
        let run = self.runs.partition_point(|run| run.first <= index).checked_sub(1)?;
        Some(self.runs[run].term)
    }

    pub(super) fn contains(&self, id: EntryId) -> bool {
        self.term(id.index) == Some(id.term)
    }

    /// The last entry at or before `index` whose term is not after `term`; the one before the first entry if
    /// there is none.
    ///
    /// When two logs differ at an index, all that they can share lies at or before this. Applied on both
    /// sides, it skips a whole term of conflicts in one exchange (Raft, end of section 5.3).
    pub(super) fn last_possible_match(&self, index: Index, term: Term) -> EntryId {
        let mut index = index.min(self.last);
        while index > self.before.index {
            let at = self.runs.partition_point(|run| run.first <= index);
            let Some(run) = at.checked_sub(1).map(|at| self.runs[at]) else { break };
            if run.term <= term {
                return EntryId::new(run.term, index);
            }
            index = run.first - 1;
        }
        self.before
    }

    /// Appends copies of consecutive entries, which must follow the last one.
    pub(super) fn extend(&mut self, entries: &[Entry]) {
        let mut term = self.runs.back().map(|run| run.term);
        for entry in entries {
            assert_eq!(entry.id.index, self.last + 1, "the log has no gaps");
            if term != Some(entry.id.term) {
                assert!(entry.id.term >= self.last_id().term, "terms never go back along the log");
                self.runs.push_back(TermRun { first: entry.id.index, term: entry.id.term });
                term = Some(entry.id.term);
            }
            self.last = entry.id.index;
            self.tail_bytes += entry.cost();
        }
        self.tail.extend(entries.iter().cloned());
    }

    /// Drops the entry at `from` and all after it.
    pub(super) fn truncate(&mut self, from: Index) {
        assert!(from > self.before.index, "what a snapshot covers is never truncated");
        while self.tail.back().is_some_and(|entry| entry.id.index >= from) {
            if let Some(entry) = self.tail.pop_back() {
                self.tail_bytes -= entry.cost();
            }
        }
        while self.runs.back().is_some_and(|run| run.first >= from) {
            self.runs.pop_back();
        }
        self.last = self.last.min(from - 1);
        self.stable = self.stable.min(self.last);
        for mark in &mut self.marks {
            mark.1 = mark.1.min(self.last);
        }
    }

    /// Drops everything; the next entry follows `after`.
    pub(super) fn restart(&mut self, after: EntryId) {
        let tail_bytes_max = self.tail_bytes_max;
        let marks = self.marks.iter().map(|(sequence, _)| (*sequence, after.index)).collect();
        *self = Self::new(after, after.index, Vec::new(), tail_bytes_max);
        self.marks = marks;
    }

    /// Drops the entries up to and including `through`, which a snapshot covers.
    pub(super) fn discard(&mut self, through: Index) {
        let Some(term) = self.term(through) else { return };
        if through <= self.before.index {
            return;
        }
        self.before = EntryId::new(term, through);
        let covered = self.tail.len().saturating_sub((self.last - through) as usize);
        self.tail_bytes -= self.tail.range(..covered).map(Entry::cost).sum::<usize>();
        self.tail.drain(..covered);
        while self.runs.get(1).is_some_and(|run| run.first <= through + 1) {
            self.runs.pop_front();
        }
        if through == self.last {
            self.runs.clear();
        } else if let Some(run) = self.runs.front_mut() {
            run.first = run.first.max(through + 1);
        }
        self.stable = self.stable.max(through);
    }

    /// Records that write `sequence` covers the current log.
    pub(super) fn mark(&mut self, sequence: u64) {
        self.marks.push_back((sequence, self.last));
    }

    /// Notes that this write and all before it are durable.
    pub(super) fn persisted(&mut self, sequence: u64) {
        while self.marks.front().is_some_and(|mark| mark.0 <= sequence) {
            if let Some((_, index)) = self.marks.pop_front() {
                self.stable = self.stable.max(index);
            }
        }
    }

    /// The entries in `from..to` that fit in `max_bytes`, but at least one. `None` if they are not cached.
    pub(super) fn slice(&self, from: Index, to: Index, max_bytes: usize) -> Option<Iter<'_, Entry>> {
        let start = self.last + 1 - self.tail.len() as u64;
        if from < start {
            return None;
        }
        let [first, end] = [from, to.max(from)].map(|index| (index.min(self.last + 1) - start) as usize);
        let mut bytes = 0usize;
        let too_many = self.tail.range(first..end).position(|entry| {
            bytes = bytes.saturating_add(entry.cost());
            bytes > max_bytes
        });
        let end = too_many.map_or(end, |fitting| first + fitting.max(1));
        Some(self.tail.range(first..end))
    }

    /// Shrinks the cache to its limit. Call it only after the entries were handed to the storage.
    pub(super) fn evict(&mut self) {
        while self.tail_bytes > self.tail_bytes_max {
            let Some(entry) = self.tail.pop_front() else { break };
            self.tail_bytes -= entry.cost();
        }
    }
}

/// Hashes the terms and the durable index. The cache does not affect the protocol.
impl Hash for LogView {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.before, self.last, self.stable).hash(state);
        self.runs.hash(state);
    }
}
