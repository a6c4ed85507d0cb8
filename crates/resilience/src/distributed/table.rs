//! A bounded map from keys to their state.

use std::collections::BTreeMap;

/// The key that stands for all keys which find the table full.
const OVERFLOW_KEY: u64 = 0;
/// How many entries a new key examines for eviction. With more than one, the table shrinks when the load falls.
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

    /// Returns the key under which `key` is tracked: itself, or the overflow key. It evicts some unused entries for a new key.
    pub(super) fn place(&mut self, key: u64, is_unused: impl Fn(&T) -> bool) -> u64 {
        if self.entries.contains_key(&key) {
            return key;
        }
        self.sweep(is_unused);
        let tracked = self.entries.len() - usize::from(self.entries.contains_key(&OVERFLOW_KEY));
        if tracked < self.capacity { key } else { OVERFLOW_KEY }
    }

    /// The entry of a key that [`place`](Self::place) has returned.
    pub(super) fn entry(&mut self, key: u64) -> &mut T {
        self.entries.entry(key).or_default()
    }

    pub(super) fn entries(&mut self) -> impl Iterator<Item = &mut T> {
        self.entries.values_mut()
    }

    fn sweep(&mut self, is_unused: impl Fn(&T) -> bool) {
        for _ in 0..SWEEP_LENGTH.min(self.entries.len()) {
            let next = self.entries.range(self.cursor..).next().or_else(|| self.entries.first_key_value());
            let Some((&key, entry)) = next else { return };
            if is_unused(entry) {
                self.entries.remove(&key);
            }
            self.cursor = key.wrapping_add(1);
        }
    }
}
