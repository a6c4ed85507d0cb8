//! A bounded map from keys to their state.

use std::collections::BTreeMap;

/// How many entries a new key examines for eviction. With more than one, the table shrinks when the load
/// falls.
const SWEEP_LENGTH: usize = 8;

pub(super) struct Table<T> {
    entries: BTreeMap<u64, T>,
    capacity: usize,
    /// The key at which the next sweep begins.
    cursor: u64,
}

impl<T: Default> Table<T> {
    pub(super) fn new(capacity: usize) -> Self {
        Self { entries: BTreeMap::new(), capacity, cursor: 0 }
    }

    /// Returns the entry of `key`, or `None` if the key is new and the table is full. A new key evicts some
    /// unused entries.
    pub(super) fn find_or_add(&mut self, key: u64, is_unused: impl Fn(u64, &T) -> bool) -> Option<&mut T> {
        self.find_or_add_within(self.capacity, key, is_unused)
    }

    /// Like [`find_or_add`](Self::find_or_add) with twice the capacity, so that a full table has room for
    /// another's entries.
    pub(super) fn find_or_adopt(&mut self, key: u64, is_unused: impl Fn(u64, &T) -> bool) -> Option<&mut T> {
        self.find_or_add_within(2 * self.capacity, key, is_unused)
    }

    pub(super) fn has_room_for(&self, key: u64) -> bool {
        self.entries.len() < self.capacity || self.entries.contains_key(&key)
    }

    /// The entry of a key that [`find_or_add`](Self::find_or_add) has accepted, and that is still in use.
    pub(super) fn entry(&mut self, key: u64) -> &mut T {
        self.entries.entry(key).or_default()
    }

    pub(super) fn find(&mut self, key: u64) -> Option<&mut T> {
        self.entries.get_mut(&key)
    }

    pub(super) fn entries(&mut self) -> impl Iterator<Item = &mut T> {
        self.entries.values_mut()
    }

    /// The entries in the order of their keys, beginning at `first`.
    pub(super) fn entries_from(&self, first: u64) -> impl Iterator<Item = (u64, &T)> {
        self.entries.range(first..).map(|(key, entry)| (*key, entry))
    }

    /// Examines the next few entries, and evicts the unused ones.
    pub(super) fn sweep(&mut self, is_unused: impl Fn(u64, &T) -> bool) {
        for _ in 0..SWEEP_LENGTH.min(self.entries.len()) {
            let next = self.entries.range(self.cursor..).next().or_else(|| self.entries.first_key_value());
            let Some((&key, entry)) = next else { return };
            if is_unused(key, entry) {
                self.entries.remove(&key);
            }
            self.cursor = key.wrapping_add(1);
        }
    }

    fn find_or_add_within(
        &mut self,
        capacity: usize,
        key: u64,
        is_unused: impl Fn(u64, &T) -> bool,
    ) -> Option<&mut T> {
        if !self.entries.contains_key(&key) {
            self.sweep(is_unused);
            if self.entries.len() >= capacity {
                return None;
            }
        }
        Some(self.entry(key))
    }
}
