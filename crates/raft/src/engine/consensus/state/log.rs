//! The engine's in-memory view of the log.

use std::collections::vec_deque::{Iter, VecDeque};
use std::hash::{Hash, Hasher};

use crate::storage::{Recovered, SnapshotMeta, StorageError, TermRun};
use crate::types::entry::{Entry, EntryId, Index, Term};
use crate::types::membership::Configuration;

/// The term boundaries and configurations of the whole log, and a bounded cache of its newest entries. Older
/// entries must be loaded from storage.
#[derive(Clone, Debug)]
pub(crate) struct LogView {
    /// The last discarded entry.
    before: EntryId,
    last: Index,
    /// The first index of each term in the log, in order.
    runs: VecDeque<TermRun>,
    /// The newest entries, without gaps, ending at `last`.
    tail: VecDeque<Entry>,
    tail_bytes: usize,
    tail_bytes_max: usize,
    /// The last durable index.
    stable: Index,
    /// The writes in flight, oldest first.
    writes: VecDeque<PendingWrite>,
    /// `commitIndex` in the paper. It is not durable: after a restart, a node learns it again from its
    /// leader.
    commit: Index,
    /// The last entry of the newest snapshot, written or being written.
    snapshot: EntryId,
    /// The snapshot's configuration, or an empty one, and then those in the log.
    configurations: Vec<(Index, Configuration)>,
}

#[derive(Clone, Copy, Debug)]
struct PendingWrite {
    sequence: u64,
    /// The last index that the write makes durable.
    last: Index,
}

impl LogView {
    pub(super) fn new(
        recovered: Recovered,
        snapshot: &SnapshotMeta,
        tail_bytes_max: usize,
    ) -> Result<Self, StorageError> {
        let covered = snapshot.last.index;
        if recovered.before_first.index > covered {
            let reason =
                "there is a gap between the snapshot and the log; replace the disk while a majority works";
            return Err(StorageError::Damaged(reason.to_owned()));
        }
        let later = recovered.memberships.into_iter().filter(|(index, _)| *index > covered);
        let configurations = std::iter::once((covered, snapshot.membership.clone()))
            .chain(later)
            .map(|(index, membership)| Some((index, Configuration::from_membership(&membership).ok()?)))
            .collect::<Option<_>>()
            .ok_or_else(|| {
                let reason =
                    "a configuration is damaged or newer; use the release that wrote it or replace the disk";
                StorageError::Damaged(reason.to_owned())
            })?;
        Ok(Self {
            before: recovered.before_first,
            last: recovered.last,
            runs: recovered.terms.into(),
            tail: VecDeque::new(),
            tail_bytes: 0,
            tail_bytes_max,
            stable: recovered.last,
            writes: VecDeque::new(),
            commit: covered,
            snapshot: snapshot.last,
            configurations,
        })
    }

    pub(crate) fn commit(&self) -> Index {
        self.commit
    }

    /// Sets the commit index without an event.
    pub(crate) fn set_commit(&mut self, index: Index) {
        assert!(index <= self.last, "the commit index is within the log");
        self.commit = index;
    }

    pub(crate) fn snapshot(&self) -> EntryId {
        self.snapshot
    }

    pub(super) fn set_snapshot(&mut self, last: EntryId) {
        self.snapshot = last;
    }

    /// The newest configuration, committed or not.
    pub(crate) fn configuration(&self) -> &Configuration {
        &self.configurations[self.configurations.len() - 1].1
    }

    /// The configuration that was in force when the log ended at `index`.
    pub(crate) fn configuration_at(&self, index: Index) -> &Configuration {
        let upto = self.configurations.partition_point(|(at, _)| *at <= index);
        &self.configurations[upto.saturating_sub(1)].1
    }

    pub(crate) fn committed_configuration(&self) -> &Configuration {
        self.configuration_at(self.commit)
    }

    pub(crate) fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        self.configurations.iter().map(|(_, configuration)| configuration)
    }

    /// Records the decoded form of the configuration entry at `index`.
    pub(crate) fn push_configuration(&mut self, index: Index, configuration: Configuration) {
        debug_assert!(
            self.configurations.iter().all(|(at, _)| *at < index),
            "configurations are in log order"
        );
        self.configurations.push((index, configuration));
    }

    /// The entry before the first one.
    pub(crate) fn before(&self) -> EntryId {
        self.before
    }

    pub(crate) fn first(&self) -> Index {
        self.before.index + 1
    }

    pub(crate) fn last(&self) -> Index {
        self.last
    }

    pub(crate) fn last_id(&self) -> EntryId {
        let term = self.runs.back().map_or(self.before.term, |run| run.term);
        EntryId::new(term, self.last)
    }

    /// The last durable index.
    pub(crate) fn stable(&self) -> Index {
        self.stable
    }

    /// The term at `index`, if that lies between the entry before the first and the last.
    #[inline]
    pub(crate) fn term(&self, index: Index) -> Option<Term> {
        match self.runs.back() {
            Some(newest) if index > self.before.index && (newest.first..=self.last).contains(&index) => {
                Some(newest.term)
            }
            _ => self.older_term(index),
        }
    }

    fn older_term(&self, index: Index) -> Option<Term> {
        if index == self.before.index {
            return Some(self.before.term);
        }
        if index < self.before.index || index > self.last {
            return None;
        }
        let run = self.runs.partition_point(|run| run.first <= index).checked_sub(1)?;
        Some(self.runs[run].term)
    }

    #[inline]
    pub(crate) fn entry_id(&self, index: Index) -> Option<EntryId> {
        self.term(index).map(|term| EntryId::new(term, index))
    }

    /// Whether the log has this entry. If so, it also equals the sender's log up to there (Log Matching).
    #[inline]
    pub(crate) fn contains(&self, id: EntryId) -> bool {
        self.term(id.index) == Some(id.term)
    }

    /// The last entry at or before `index` whose term is not after `term`; the one before the first entry if
    /// there is none.
    ///
    /// When two logs differ at an index, all that they can share lies at or before this. Applied on both
    /// sides, it skips a whole term of conflicts in one exchange (Raft, end of section 5.3).
    pub(crate) fn last_possible_match(&self, index: Index, term: Term) -> EntryId {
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

    /// Drops the entry at `from` and all after it. Returns whether that changes the configuration.
    pub(super) fn truncate(&mut self, from: Index) -> bool {
        assert!(from > self.commit, "a committed entry is never dropped");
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
        // A write in flight must not make the entries that replace its own look durable.
        for write in &mut self.writes {
            write.last = write.last.min(self.last);
        }
        // A configuration is in force only while its entry is in the log (Ongaro's thesis, section 4.1).
        let changes_configuration = self.configurations.last().is_some_and(|(index, _)| *index >= from);
        self.configurations.retain(|(index, _)| *index < from);
        changes_configuration
    }

    /// Drops all entries. The next one follows the snapshot.
    pub(super) fn restart_at_snapshot(&mut self) {
        let index = self.snapshot.index;
        self.before = self.snapshot;
        self.last = index;
        self.stable = index;
        self.tail_bytes = 0;
        self.runs = VecDeque::new();
        self.tail = VecDeque::new();
        for write in &mut self.writes {
            write.last = index;
        }
        self.configurations.truncate(1);
    }

    /// Starts the log after a leader's snapshot.
    pub(super) fn install(&mut self, last: EntryId, configuration: Configuration) {
        self.snapshot = last;
        self.commit = self.commit.max(last.index);
        if self.contains(last) {
            self.compact(last.index);
        } else {
            self.restart_at_snapshot();
        }
        self.configurations[0] = (last.index, configuration);
    }

    /// Drops the entries up to and including `through`, which a snapshot covers.
    pub(super) fn compact(&mut self, through: Index) {
        debug_assert!(through <= self.snapshot.index, "only entries that a snapshot covers are discarded");
        let replaced = self.configurations.partition_point(|(at, _)| *at <= through).saturating_sub(1);
        self.configurations.drain(..replaced);
        let Some(term) = self.term(through) else { return };
        if through <= self.before.index {
            return;
        }
        self.before = EntryId::new(term, through);
        self.release(through);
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
        self.writes.push_back(PendingWrite { sequence, last: self.last });
    }

    /// Notes that this write and all before it are durable.
    pub(super) fn persisted(&mut self, sequence: u64) {
        while let Some(write) = self.writes.front().filter(|write| write.sequence <= sequence) {
            self.stable = self.stable.max(write.last);
            self.writes.pop_front();
        }
        debug_assert!(self.stable <= self.last, "only entries of the log are durable");
    }

    /// The entries in `from..to` that fit in `max_bytes`, but at least one. `None` if they are not cached.
    pub(crate) fn slice(&self, from: Index, to: Index, max_bytes: usize) -> Option<Iter<'_, Entry>> {
        let start = self.last + 1 - self.tail.len() as u64;
        if from < start {
            return None;
        }
        let position = |index: Index| (index.min(self.last + 1) - start) as usize;
        let first = position(from);
        let end = position(to.max(from));
        let mut bytes = 0usize;
        let too_many = self.tail.range(first..end).position(|entry| {
            bytes = bytes.saturating_add(entry.cost());
            bytes > max_bytes
        });
        let end = too_many.map_or(end, |fitting| first + fitting.max(1));
        Some(self.tail.range(first..end))
    }

    /// Drops the entries up to and including `through` from the cache.
    #[inline]
    pub(crate) fn release(&mut self, through: Index) {
        let count = self.tail.len().saturating_sub(self.last.saturating_sub(through) as usize);
        if count > 0 {
            self.tail_bytes -= self.tail.drain(..count).map(|entry| entry.cost()).sum::<usize>();
        }
    }

    #[cfg(feature = "driver")]
    pub(crate) fn free_buffers(&mut self) {
        self.tail.shrink_to_fit();
        self.writes.shrink_to_fit();
        self.configurations.shrink_to_fit();
    }

    /// Shrinks the cache to its limit. Call it only after the entries were handed to the storage.
    #[inline]
    pub(crate) fn evict(&mut self) {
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
