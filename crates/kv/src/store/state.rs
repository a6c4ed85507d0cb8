//! Applies transactions to the keys and their history.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::internal::Scratch;

use super::history::HistoryRecord;
use super::row_key::RowKey;
use super::rows::{
    self, ADVANCED, Advance, HISTORY, LEASES, LeaseRecord, META, Meta, Record, RecordHead, key_row,
    numbered_row,
};
use super::tables::Tables;
use super::tombstones::{Span, Tombstones};
use super::view::View;
use crate::types::error::{Refusal, Size};
use crate::types::message::{BATCH_CALLS_MAX, Reply};
use crate::types::txn::{Kind, OpResult, ReadOnlyTxn, TxnResult};
use crate::types::wire::{self, Packed, Wire};
use crate::{Condition, Entry, Keys, LeaseId, Limits, Op, Revision, Txn, Usage};

pub(super) struct State {
    pub(super) tables: Tables,
    pub(super) usage: Usage,
    pub(super) last_lease: u64,
    pub(super) advanced: Advance,
    /// The replicated monotonic clock at the last command.
    pub(super) now: Duration,
    /// An index of the leases, which is rebuilt at a start.
    pub(super) deadlines: BTreeSet<(Duration, LeaseId)>,
    /// The changes of the current command.
    pub(super) changes: Vec<Written>,
    pub(super) tombstones: Tombstones,
    /// The rows that the open revision has left without a live key.
    cleared: Vec<Span>,
    /// Whether the current command may grow a full store.
    pub(super) is_exempt: bool,
}

/// A change, as the store holds it. It becomes an event only for a watch.
pub(super) struct Written {
    pub(super) row: RowKey,
    /// The encoded [`Record`], which shares its bytes with the row.
    pub(super) record: Bytes,
}

impl State {
    pub(super) fn new(tables: Tables) -> Self {
        let limits = Limits::default();
        let usage =
            Usage { revision: 1, oldest_revision: 1, keys: 0, leases: 0, bytes: 0, history_bytes: 0, limits };
        Self {
            tables,
            usage,
            last_lease: 0,
            advanced: Advance::default(),
            now: Duration::ZERO,
            deadlines: BTreeSet::new(),
            changes: Vec::new(),
            tombstones: Tombstones::default(),
            cleared: Vec::new(),
            is_exempt: false,
        }
    }

    /// Reads the counters and the leases from the tables.
    pub(super) fn load(&mut self) -> io::Result<()> {
        *self = Self::new(std::mem::take(&mut self.tables));
        if let Some(meta) = self.get::<Meta>(META)? {
            self.usage = meta.usage;
            self.last_lease = meta.last_lease;
            self.now = meta.now;
        }
        self.advanced = self.get(ADVANCED)?.unwrap_or_default();
        for row in self.tables.range(&[LEASES], &[LEASES + 1])? {
            let (key, value) = row?;
            let lease = rows::decode::<LeaseRecord>(value)?;
            let (id, _) = rows::split_numbered(&key)?;
            self.deadlines.insert((lease.deadline, id.into()));
        }
        Ok(())
    }

    pub(super) fn save(&mut self) -> io::Result<()> {
        let meta = wire::encode(&Meta { usage: self.usage, last_lease: self.last_lease, now: self.now });
        self.tables.set(META.into(), Some(meta))?;
        self.tables.keep();
        Ok(())
    }

    pub(super) fn get<T: Wire>(&self, row: &[u8]) -> io::Result<Option<T>> {
        self.tables.get(row)?.map(rows::decode).transpose()
    }

    pub(super) fn entry(&self, key: &Bytes) -> io::Result<Option<Entry>> {
        Ok(self.get::<Record>(&key_row(key))?.and_then(|record| record.entry(key.clone())))
    }

    /// Runs `work` as at most one revision. If it fails or overfills the store, nothing changes.
    pub(super) fn atomically<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let before = self.usage;
        let first = self.changes.len();
        let mut result = work(self);
        let bytes = self.usage.bytes;
        let max = self.usage.limits.bytes_max;
        // A store that is over its limit still takes the writes that do not grow it, so that keys can be
        // deleted.
        if result.is_ok() && bytes > max && bytes > before.bytes && !self.is_exempt {
            result = Err(Refusal::Full { bytes, max });
        }
        if result.is_err() {
            self.tables.undo();
            self.changes.truncate(first);
            self.cleared.clear();
            self.usage = before;
        } else if self.changes.len() > first {
            self.changes[first..].sort_by(|a, b| a.row.cmp(&b.row));
            self.usage.revision += 1;
            for span in self.cleared.drain(..) {
                self.tombstones.note_deletion(&self.tables, span)?;
            }
            self.tombstones.sweep(self.usage.oldest_revision);
            self.compact(self.usage.history_bytes - before.history_bytes)?;
        }
        self.tables.keep();
        result
    }

    pub(super) fn transact(&mut self, txn: Txn) -> Result<TxnResult, Refusal> {
        let (succeeded, branch) = self.choose_branch(txn)?;
        let results = self.atomically(|state| state.run_branch(branch))?;
        Ok(TxnResult { succeeded, revision: self.usage.revision, results })
    }

    pub(super) fn transact_read_only(&self, ReadOnlyTxn(txn): ReadOnlyTxn) -> Result<TxnResult, Refusal> {
        let (succeeded, branch) = self.choose_branch(txn)?;
        let mut read_bytes = 0;
        let mut results = Vec::with_capacity(branch.len());
        for op in branch {
            let Kind::Get(keys) = op.kind else { unreachable!("the transaction only reads") };
            results.push(self.run_get(&keys, &mut read_bytes)?);
        }
        Ok(TxnResult { succeeded, revision: self.usage.revision, results })
    }

    /// Returns whether all conditions hold, and the operations to run.
    fn choose_branch(&self, txn: Txn) -> Result<(bool, Vec<Op>), Refusal> {
        txn.check()?;
        for condition in &txn.conditions {
            if !self.holds(condition)? {
                return Ok((false, txn.otherwise));
            }
        }
        Ok((true, txn.then))
    }

    fn run_get(&self, keys: &Keys, read_bytes: &mut u64) -> Result<OpResult, Refusal> {
        let entries = self.entries(keys, Size::Reads, read_bytes)?;
        Ok(OpResult { count: entries.len() as u64, entries })
    }

    /// Runs the operations in order. The caller undoes them after an error.
    fn run_branch(&mut self, branch: Vec<Op>) -> Result<Vec<OpResult>, Refusal> {
        let mut read_bytes = 0;
        let mut deleted_bytes = 0;
        let mut results = Vec::with_capacity(branch.len());
        for op in branch {
            let result = match op.kind {
                Kind::Get(keys) => self.run_get(&keys, &mut read_bytes)?,
                Kind::Put { key, value, lease } => {
                    self.write(&key, Some((value, lease)))?;
                    OpResult { entries: Vec::new(), count: 1 }
                }
                Kind::Delete(keys) => {
                    let entries = self.entries(&keys, Size::Deletions, &mut deleted_bytes)?;
                    let count = entries.len() as u64;
                    if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
                        // The rest of the branch cannot put a key between the two.
                        self.note_cleared(&first.key, &last.key);
                    }
                    for entry in entries {
                        self.write(&entry.key, None)?;
                    }
                    OpResult { entries: Vec::new(), count }
                }
            };
            results.push(result);
        }
        Ok(results)
    }

    /// Runs a batch, each transaction in a revision of its own.
    ///
    /// It stops before a transaction that no client puts in a batch, which keeps the replies small.
    pub(super) fn transact_each(&mut self, txns: Packed) -> Result<Packed, Refusal> {
        let txns = txns.values().take(BATCH_CALLS_MAX).take_while(Txn::is_small_put);
        reply_to_each(txns, |txn| self.transact(txn).map(Reply::Txn))
    }

    fn holds(&self, condition: &Condition) -> io::Result<bool> {
        let key = &condition.key;
        let entry = if condition.compares_value() {
            self.entry(key)?
        } else {
            self.tables.head(&key_row(key))?.and_then(|head| head.with_empty_value().entry(key.clone()))
        };
        let is_restored =
            entry.as_ref().and_then(|entry| entry.lease).is_some_and(|lease| self.advanced.follows(lease));
        Ok(condition.holds(entry.as_ref(), is_restored))
    }

    /// All current entries of `keys`. Their cost is added to `total`, which must stay within `limit`.
    fn entries(&self, keys: &Keys, limit: Size, total: &mut u64) -> Result<Vec<Entry>, Refusal> {
        let mut entries = Vec::new();
        let mut records = self.tombstones.records(&self.tables, keys, self.usage.revision)?;
        while let Some((row, record)) = records.next()? {
            let key = Bytes::copy_from_slice(&row[1..]);
            *total += record.cost(&key);
            limit.check(*total)?;
            entries.extend(record.entry(key));
        }
        Ok(entries)
    }

    /// Notes that the open revision deletes all keys from `first` to `last`.
    pub(super) fn note_cleared(&mut self, first: &[u8], last: &[u8]) {
        // Without a history, the next revision removes the tombstones.
        if self.usage.limits.history_bytes_max > 0 {
            let end = rows::successor(&key_row(last));
            self.cleared.push(Span { start: key_row(first), end, newest: self.usage.revision + 1 });
        }
    }

    /// Puts a key or deletes an existing one, in the next revision.
    pub(super) fn write(&mut self, key: &[u8], put: Option<(Bytes, Option<LeaseId>)>) -> Result<(), Refusal> {
        let revision = self.usage.revision + 1;
        let row = key_row(key);
        let (old, new, change, replaced, record) = self.tables.update(row.clone(), |stored| {
            let old = stored.map(RecordHead::decode).transpose()?.unwrap_or_default();
            let new = match put {
                Some((value, lease)) => {
                    let create_revision = if old.version > 0 { old.create_revision } else { revision };
                    Record { mod_revision: revision, create_revision, version: old.version + 1, lease, value }
                }
                None => Record { mod_revision: revision, ..Record::default() },
            };
            let encoded = wire::encode(&new);
            // In a snapshot, the option's flag takes the place of the second record's version byte.
            let change = HistoryRecord::new(encoded.len() + stored.map_or(1, <[u8]>::len), &new, None);
            let replaced = change.encode_replacing(stored);
            Ok((encoded.clone(), (old, new, change, replaced, encoded)))
        })?;
        if old.version == 0 {
            self.tombstones.note_creation(&row);
        }
        let change_row = numbered_row(HISTORY, revision, key);
        self.detach(key, &old)?;
        self.attach(key, &new)?;
        let usage = &mut self.usage;
        usage.keys = usage.keys + u64::from(new.exists()) - u64::from(old.version > 0);
        usage.bytes = usage.bytes + new.cost(key) - old.cost(key);
        usage.history_bytes += change.cost(&change_row);
        self.tables.append_history(change_row, replaced);
        self.changes.push(Written { row, record });
        Ok(())
    }

    /// Drops the oldest revisions once the history exceeds its limit. It drops a little more, so that most
    /// writes drop none, but not much more than `added`, so that lowering the limit stalls nothing.
    fn compact(&mut self, added: u64) -> io::Result<()> {
        let Usage { revision, history_bytes, limits, .. } = self.usage;
        let max = limits.history_bytes_max;
        if history_bytes <= max {
            return Ok(());
        }
        let wanted = (history_bytes - max + max / 64).min(added + COMPACTED_BYTES);
        self.drop_history(revision, wanted)?;
        Ok(())
    }

    /// Takes one step towards a history that is within its limit and starts at `before`.
    pub(super) fn compact_before(&mut self, before: Revision) -> io::Result<()> {
        let before = before.min(self.usage.revision);
        self.compact(STEP_BYTES)?;
        if self.drop_history(before, STEP_BYTES)? < STEP_BYTES {
            self.usage.oldest_revision = self.usage.oldest_revision.max(before);
        }
        self.tables.keep();
        Ok(())
    }

    /// Sets the revision to the wall clock in microseconds, which grows faster than a store can write. So it
    /// also passes the revisions that followed an earlier restore of the same backup.
    pub(super) fn advance_revision(
        &mut self,
        recovery: u64,
        keeps_leases: bool,
        micros: u64,
    ) -> io::Result<()> {
        if self.advanced.recovery == recovery {
            return Ok(());
        }
        let revision = &mut self.usage.revision;
        *revision = if micros > *revision { micros } else { *revision + JUMP_WITHOUT_CLOCK };
        let last_lease = if keeps_leases { self.advanced.last_lease } else { self.last_lease };
        self.advanced = Advance { recovery, revision: *revision, last_lease };
        self.tables.set(ADVANCED.into(), Some(wire::encode(&self.advanced)))?;
        self.tables.keep();
        Ok(())
    }

    /// Drops whole revisions that precede `before`, until it has freed `wanted` bytes. Returns how many it
    /// has freed.
    fn drop_history(&mut self, before: Revision, wanted: u64) -> io::Result<u64> {
        let Usage { oldest_revision, history_bytes, .. } = self.usage;
        let start = numbered_row(HISTORY, oldest_revision, &[]);
        let end = numbered_row(HISTORY, before, &[]);
        let mut dropped = Vec::new();
        let mut deletions = Vec::new();
        let mut freed = 0;
        let mut oldest = oldest_revision;
        self.tables.visit_history(&start, &end, |row, value| {
            let (changed, key) = rows::split_numbered(row)?;
            // Stop only at the start of a revision, so that a watch never sees a part of one.
            if freed >= wanted && changed >= oldest {
                return Ok(false);
            }
            let change = HistoryRecord::decode_head(value)?;
            freed += change.cost(row);
            oldest = changed + 1;
            // A tombstone goes with the change that wrote it, unless the key has changed again.
            if change.put_bytes.is_none() {
                let latest = key_row(key);
                if let Some(head) = self.tables.head(&latest)? {
                    if head.mod_revision == changed {
                        let tombstone = wire::encode(&head.with_empty_value());
                        deletions.push((rows::hash(&latest, &tombstone), latest));
                    }
                }
            }
            dropped.push((row.clone(), rows::hash(row, value)));
            Ok(true)
        })?;
        self.tables.drop_history(dropped);
        for (hash, row) in deletions {
            self.tables.replace(row, Some(hash), None);
        }
        self.usage.history_bytes = history_bytes - freed;
        self.usage.oldest_revision = oldest;
        Ok(freed)
    }
}

/// Runs the calls of a batch. One call's refusal is only that call's reply.
pub(super) fn reply_to_each<T>(
    calls: impl Iterator<Item = T>,
    mut run: impl FnMut(T) -> Result<Reply, Refusal>,
) -> Result<Packed, Refusal> {
    let mut replies = Scratch::default();
    for call in calls {
        match run(call) {
            Err(failure @ Refusal::Storage(_)) => return Err(failure),
            result => Packed::push(&result.unwrap_or_else(Reply::Refused), &mut replies),
        }
    }
    Ok(Packed(replies.into_bytes()))
}

/// The most history that a write drops beyond what it has added.
const COMPACTED_BYTES: u64 = 128 << 10;
/// About how much history one `Command::Compact` drops.
const STEP_BYTES: u64 = 1 << 20;
/// How far the revision moves after a restore if the wall clock is behind it.
const JUMP_WITHOUT_CLOCK: u64 = 1_000_000_000;
