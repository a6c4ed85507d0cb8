//! The entries that a watch has last seen, which are the previous entries of their keys' next changes.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{Change, Entry};

/// It must be told each change of the watch's keys, in order.
#[derive(Default)]
pub(super) struct Latest {
    entries: BTreeMap<Bytes, Entry>,
    bytes: usize,
}

impl Latest {
    /// Sets the change's previous entry. Returns false if only the history has that.
    pub(super) fn complete(&self, change: &mut Change) -> bool {
        if change.entry.as_ref().is_some_and(|entry| entry.version == 1) {
            return true;
        }
        change.previous = self.entries.get(&change.key).cloned();
        change.previous.is_some()
    }

    pub(super) fn note(&mut self, change: &Change) {
        if let Some(replaced) = self.entries.remove(&change.key) {
            self.bytes -= cost(&replaced);
        }
        let Some(entry) = change.entry.as_ref().filter(|entry| cost(entry) <= BYTES_MAX) else { return };
        if self.bytes + cost(entry) > BYTES_MAX {
            *self = Self::default();
        }
        self.bytes += cost(entry);
        // Copies, so that the buffer of the change's message is freed.
        let key = Bytes::copy_from_slice(&entry.key);
        let value = Bytes::copy_from_slice(&entry.value);
        self.entries.insert(key.clone(), Entry { key, value, ..*entry });
    }
}

fn cost(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.key.len() + entry.value.len()
}

const BYTES_MAX: usize = 1 << 20;
