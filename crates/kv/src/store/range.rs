//! The state machine as one range of a sharded store.

use std::io;
use std::time::SystemTime;

use bytes::{Buf, Bytes};
use quorate_sharded::{Context, Shard};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use super::row_key::RowKey;
use super::rows::{self, KEYS, Record};
use super::snapshot::{self, History};
use super::state::State;
use super::tables::Tables;
use super::view::View;
use crate::types::error::Refusal;
use crate::types::message::{Command, Query, Reply, StoreCommand, StoreQuery, StoreReply};
use crate::{Keys, Txn};

/// The [`Shard`] of a sharded store, for `quorate_sharded::Server`. It keeps its keys in memory.
pub struct Range(State);

/// The row of a key that exists. It shares its record with the range, so a split or a merge copies no value.
struct LiveRow {
    row: RowKey,
    /// The encoded [`Record`].
    record: Bytes,
    /// See [`Record::cost`].
    cost: u64,
}

impl LiveRow {
    fn key(&self) -> &[u8] {
        &self.row[1..]
    }
}

impl Range {
    fn transact(&mut self, txn: Txn, context: &Context<'_>) -> Result<Reply, Refusal> {
        // The transaction was routed by its lowest key.
        if let Some(end) = context.end() {
            if txn.keys().any(|keys| keys.end().is_none_or(|own| own > end)) {
                return Err(Refusal::CrossRange(Bytes::copy_from_slice(end)));
            }
        }
        // A restore or a forced recovery loses the count, but not the time.
        if context.application_version() >= VERSION_TIMED_REVISIONS {
            let time = context.time().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            let usage = &mut self.0.usage;
            usage.revision = usage.revision.max(time.as_micros() as u64);
        }
        let result = self.0.transact(txn);
        self.0.changes.clear();
        self.0.save()?;
        result.map(Reply::Txn)
    }

    /// The rows of the keys that exist, in order.
    fn live_rows(&self) -> impl Iterator<Item = LiveRow> {
        let rows = self.0.tables.range(&[KEYS], &[KEYS + 1]).expect(INTACT);
        rows.filter_map(|row| {
            let (row, record) = row.expect(INTACT);
            let decoded = rows::decode::<Record>(record.clone()).expect(INTACT);
            let cost = decoded.cost(&row[1..]);
            decoded.exists().then_some(LiveRow { row, record, cost })
        })
    }

    /// The range's writes wait for it, so it reads the rows in place and allocates its buffer once.
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        let State { tables, usage, .. } = &self.0;
        // A row's cost is more than it takes in a snapshot.
        let mut out = Vec::with_capacity((usage.bytes + usage.history_bytes) as usize + SNAPSHOT_HEAD_BYTES);
        snapshot::write(tables, tables.digest(), History::Whole, u64::MAX, &mut out)?;
        Ok(out)
    }

    /// A range without history. Its revision is at least that of each range that its keys have been in, so a
    /// key's revisions only grow.
    fn of(rows: impl IntoIterator<Item = LiveRow>, revision: u64) -> Self {
        let mut state = State::new(Tables::default());
        let usage = &mut state.usage;
        usage.revision = revision;
        usage.oldest_revision = revision;
        usage.limits.history_bytes_max = 0;
        for LiveRow { row, record, cost } in rows {
            state.usage.keys += 1;
            state.usage.bytes += cost;
            state.tables.replace(row, None, Some(record));
            // Otherwise the undo log would grow to the size of the range.
            state.tables.keep();
        }
        state.save().expect(INTACT);
        Self(state)
    }
}

impl Default for Range {
    fn default() -> Self {
        Self::of([], 1)
    }
}

impl Shard for Range {
    type Command = StoreCommand;
    type Response = StoreReply;
    type Query = StoreQuery;
    type Answer = StoreReply;

    const APPLICATION_VERSION: u32 = VERSION_TIMED_REVISIONS;

    fn apply(&mut self, _: &[u8], StoreCommand(command): StoreCommand, context: &Context<'_>) -> StoreReply {
        let Command::Txn(txn) = command else { return StoreReply(Reply::Done) };
        StoreReply(self.transact(txn, context).unwrap_or_else(Reply::Refused))
    }

    fn query(&self, _: &[u8], StoreQuery(query): StoreQuery, context: &Context<'_>) -> StoreReply {
        let end = |keys: &Keys| context.end().filter(|end| keys.contains(end)).map(Bytes::copy_from_slice);
        let next_range = if let Query::Range { keys, .. } = &query { end(keys) } else { None };
        let mut reply = self.0.answer(query).unwrap_or_else(Reply::Refused);
        if let Reply::Range { next: next @ None, .. } = &mut reply {
            *next = next_range;
        }
        StoreReply(reply)
    }

    fn split(&mut self, at: &[u8]) -> Self {
        let whole = std::mem::take(self);
        let revision = whole.0.usage.revision;
        let mut rows = whole.live_rows().peekable();
        let left = std::iter::from_fn(|| rows.next_if(|row| row.key() < at));
        *self = Self::of(left, revision);
        Self::of(rows, revision)
    }

    fn merge(&mut self, right: Self) {
        *self = Self::of(
            self.live_rows().chain(right.live_rows()),
            self.0.usage.revision.max(right.0.usage.revision),
        );
    }

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        self.live_rows().map(|row| (row.key().to_vec(), row.cost))
    }

    fn bytes(&self) -> u64 {
        self.0.usage.bytes
    }
}

/// Serializes as the store's snapshot.
impl Serialize for Range {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.snapshot().map_err(ser::Error::custom)?)
    }
}

impl<'de> Deserialize<'de> for Range {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut state = State::new(Tables::default());
        let snapshot = Bytes::deserialize(deserializer)?;
        state.tables.restore(&mut snapshot.reader()).map_err(de::Error::custom)?;
        state.load().map_err(de::Error::custom)?;
        Ok(Self(state))
    }
}

impl std::fmt::Debug for Range {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Range").field(&self.0.usage).finish()
    }
}

/// From this application version on, a revision is at least the time in microseconds.
const VERSION_TIMED_REVISIONS: u32 = 1;
/// Room for the parts of a snapshot that are neither keys nor history.
const SNAPSHOT_HEAD_BYTES: usize = 256;
const INTACT: &str = "the rows in memory are intact";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Op;

    /// A range with the keys `a`, `b` and `d`, and the tombstone of `c`.
    fn range() -> Range {
        let mut range = Range::default();
        let context = Context::new(b"", None, SystemTime::UNIX_EPOCH);
        let puts = ["a", "b", "c", "d"].map(|key| Op::put(key, [7; 100]));
        for op in puts.into_iter().chain([Op::delete("c")]) {
            assert!(range.transact(Txn::new().then(op), &context).is_ok());
        }
        range
    }

    /// Each key, with the address of its record.
    fn addresses(range: &Range) -> Vec<(Vec<u8>, *const u8)> {
        range.live_rows().map(|row| (row.key().to_vec(), row.record.as_ptr())).collect()
    }

    #[test]
    fn a_split_and_a_merge_copy_no_value() {
        let mut left = range();
        let before = addresses(&left);
        let bytes = left.bytes();
        let right = left.split(b"b");
        assert_eq!(addresses(&left), before[..1]);
        assert_eq!(addresses(&right), before[1..]);
        assert_eq!((left.0.usage.keys, right.0.usage.keys), (1, 2));
        left.merge(right);
        assert_eq!(addresses(&left), before);
        assert_eq!(left.bytes(), bytes);
    }

    #[test]
    fn a_range_writes_the_snapshot_of_the_store() {
        let range = range();
        assert_eq!(range.0.tables.snapshot().into_bytes().unwrap(), range.snapshot().unwrap());
    }
}
