use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::format::{Id, decode, encode};
use super::millis;
use super::store::{Reader, Store};
use crate::TopicConfig;
use crate::error::Result;

/// The IDs that a topic has stored recently.
pub(super) struct Dedup {
    stream: u64,
    sequences: BTreeMap<Arc<str>, u64>,
    /// The ID, sequence number and time of the stream's last records, oldest first.
    recent: VecDeque<(Arc<str>, u64, u64)>,
}

impl Dedup {
    pub(super) fn load(store: &dyn Store, stream: u64) -> Result<Self> {
        let mut dedup = Self { stream, sequences: BTreeMap::new(), recent: VecDeque::new() };
        let mut reader = Reader::new(stream);
        for index in store.range(stream) {
            dedup.remember(&decode(&reader.get(store, index)?)?.0);
        }
        Ok(dedup)
    }

    pub(super) fn sequence_of(&self, id: &str) -> Option<u64> {
        self.sequences.get(id).copied()
    }

    /// Whether the message is newer than every remembered ID.
    pub(super) fn is_behind(&self, sequence: u64) -> bool {
        self.recent.back().is_none_or(|(_, last, _)| *last < sequence)
    }

    pub(super) fn insert(&mut self, store: &mut dyn Store, id: &Id) -> Result<()> {
        store.append(self.stream, &[&encode(id)?])?;
        self.remember(id);
        Ok(())
    }

    pub(super) fn expire(&mut self, config: &TopicConfig, now: u64) {
        let window = millis(config.effective_dedup_window());
        while let Some((id, sequence, time)) = self.recent.front() {
            if time.saturating_add(window) > now && self.recent.len() as u64 <= config.dedup_ids_max {
                break;
            }
            // After a restart, an ID that expired and was used again can be here twice.
            if self.sequences.get(id) == Some(sequence) {
                self.sequences.remove(id);
            }
            self.recent.pop_front();
        }
    }

    /// Removes the records of expired IDs.
    pub(super) fn trim(&self, store: &mut dyn Store) -> Result<()> {
        store.remove_prefix(self.stream, store.range(self.stream).end - self.recent.len() as u64)
    }

    fn remember(&mut self, id: &Id) {
        let text: Arc<str> = id.id.into();
        self.sequences.insert(Arc::clone(&text), id.sequence);
        self.recent.push_back((text, id.sequence, id.time));
    }
}
