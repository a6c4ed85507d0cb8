//! A bounded queue of keys that are due for background work.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Time;
use quorate_storage::Key;

/// Keys that do not fit are not remembered. The [sweep](crate::maintenance::sweep) finds them in the storage
/// when they are due.
#[derive(Clone, Debug, Default)]
pub(crate) struct Schedule {
    keys: BTreeMap<Key, Time>,
    due: BTreeSet<(Time, Key)>,
    paused_until: Time,
    /// When the next sweep is needed.
    pub(crate) sweep_at: Option<Time>,
}

impl Schedule {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.first().map(|(time, _)| (*time).max(self.paused_until))
    }

    pub(crate) fn first(&self) -> Option<&(Time, Key)> {
        self.due.first()
    }

    /// The first entry, if it is due.
    pub(crate) fn next(&self, now: Time) -> Option<(Time, Key)> {
        if self.deadline()? > now {
            return None;
        }
        self.first().cloned()
    }

    /// Waits for the coordinator to have room for another background operation.
    pub(crate) fn pause(&mut self, now: Time) {
        self.paused_until = now + PAUSE;
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.keys.contains_key(key)
    }

    pub(crate) fn time_of(&self, key: &Key) -> Option<Time> {
        self.keys.get(key).copied()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.keys()
    }

    /// Sets a key's time, unless there are `limit` others. Returns whether it did.
    pub(crate) fn insert(&mut self, key: &Key, time: Time, limit: usize) -> bool {
        self.remove(key);
        let has_room = self.keys.len() < limit;
        if has_room {
            // Copy, so that the key does not pin a network buffer or a scanned page.
            let key = Key::new(key.keyspace, Bytes::copy_from_slice(&key.bytes));
            self.keys.insert(key.clone(), time);
            self.due.insert((time, key));
        }
        has_room
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        if let Some((key, time)) = self.keys.remove_entry(key) {
            self.due.remove(&(time, key));
        }
    }

    /// Asks for a sweep at this time or earlier.
    pub(crate) fn sweep_by(&mut self, time: Time) {
        self.sweep_at = Some(self.sweep_at.map_or(time, |known| known.min(time)));
    }
}

const PAUSE: Duration = Duration::from_millis(50);
