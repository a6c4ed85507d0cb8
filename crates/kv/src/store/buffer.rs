//! Sorted rows in memory, which replace or hide those of a database.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Included};

use bytes::Bytes;

use super::row_key::RowKey;
use super::rows::HISTORY;

/// The history gains rows only at its end and loses them only at its start, so it is a queue, which needs no
/// search for either.
#[derive(Clone, Default)]
pub(super) struct Buffer {
    /// The rows of the other tables. `None` hides a row of the database.
    others: BTreeMap<RowKey, Option<Bytes>>,
    history: VecDeque<(RowKey, Option<Bytes>)>,
    /// The database's history is hidden up to and including this row.
    pub(super) last_dropped: Option<RowKey>,
}

impl Buffer {
    /// `Some(None)` if the buffer hides the row, and `None` if it knows nothing about the row.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&Bytes>> {
        let value = if !is_history(key) {
            // Two short keys compare faster than two slices.
            match RowKey::short(&[], key) {
                Some(short) => self.others.get(&short),
                None => self.others.get(key),
            }
        } else if self.has_dropped(key) {
            Some(&None)
        } else {
            self.history.get(self.position(key)).filter(|(found, _)| **found == *key).map(|(_, value)| value)
        };
        value.map(Option::as_ref)
    }

    pub(super) fn has_dropped(&self, key: &[u8]) -> bool {
        is_history(key) && self.last_dropped.as_deref().is_some_and(|last| key <= last)
    }

    /// The rows in `start..end`, which must not be reversed.
    pub(super) fn range(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = (&RowKey, &Option<Bytes>)> + use<'_> {
        let middle = [HISTORY].as_slice().clamp(start, end);
        let others = |start, end| self.others.range::<[u8], _>((Included(start), Excluded(end)));
        let history = self.history.range(self.position(start)..self.position(end));
        others(start, middle).chain(history.map(|(key, value)| (key, value))).chain(others(middle, end))
    }

    /// Returns what it has replaced. A row of the history must have a value, and follow the others.
    pub(super) fn insert(&mut self, key: RowKey, value: Option<Bytes>) -> Option<Option<Bytes>> {
        if !is_history(&key) {
            return self.others.insert(key, value);
        }
        debug_assert!(value.is_some() && self.history.back().is_none_or(|(last, _)| *last < key));
        self.history.push_back((key, value));
        None
    }

    /// The place of a row that is not of the history.
    pub(super) fn entry(&mut self, key: RowKey) -> Entry<'_, RowKey, Option<Bytes>> {
        self.others.entry(key)
    }

    /// Forgets a row that is not of the history, and hides nothing.
    pub(super) fn remove(&mut self, key: &RowKey) -> Option<Option<Bytes>> {
        self.others.remove(key)
    }

    /// Drops the history up to and including `last`.
    pub(super) fn drop_history(&mut self, last: RowKey) {
        self.history.drain(..self.history.partition_point(|(key, _)| *key <= last));
        if self.history.len() < self.history.capacity() / 4 {
            self.history.shrink_to(2 * self.history.len().max(2));
        }
        self.last_dropped = Some(last);
    }

    /// The number of the history's rows that precede `key`.
    fn position(&self, key: &[u8]) -> usize {
        if key.first() > Some(&HISTORY) {
            self.history.len()
        } else {
            self.history.partition_point(|(other, _)| **other < *key)
        }
    }
}

/// The rows must ascend.
impl FromIterator<(RowKey, Option<Bytes>)> for Buffer {
    fn from_iter<I: IntoIterator<Item = (RowKey, Option<Bytes>)>>(rows: I) -> Self {
        let (history, others): (Vec<_>, Vec<_>) = rows.into_iter().partition(|(key, _)| is_history(key));
        Self { others: BTreeMap::from_iter(others), history: history.into(), last_dropped: None }
    }
}

fn is_history(key: &[u8]) -> bool {
    key.first() == Some(&HISTORY)
}
