use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use super::format::{Id, decode, encode};
use super::millis;
use super::store::{Reader, Store};
use crate::error::Result;
use crate::settings::TopicConfig;

/// The IDs that a topic has stored recently.
///
/// An ID that returns after it was forgotten early must not displace another. A run of repeats that is one
/// longer than the limit would then forget each ID just before its turn. Such IDs have a list of their own.
pub(super) struct Dedup {
    stream: u64,
    sequences: BTreeMap<Arc<str>, u64>,
    /// The new IDs and the returned ones, oldest first.
    lists: [VecDeque<Known>; 2],
    forgotten: Filter,
}

struct Known {
    id: Arc<str>,
    sequence: u64,
    time: u64,
    /// Its record.
    index: u64,
}

impl Dedup {
    pub(super) fn load(store: &dyn Store, stream: u64) -> Result<Self> {
        let (sequences, lists, forgotten) = Default::default();
        let mut dedup = Self { stream, sequences, lists, forgotten };
        let mut reader = Reader::new(stream);
        for index in store.range(stream) {
            dedup.remember(index, &decode(&reader.get(store, index)?)?.0);
        }
        Ok(dedup)
    }

    pub(super) fn sequence_of(&self, id: &str) -> Option<u64> {
        self.sequences.get(id).copied()
    }

    /// Whether the message is newer than every remembered ID.
    pub(super) fn is_behind(&self, sequence: u64) -> bool {
        self.lists.iter().filter_map(VecDeque::back).all(|last| last.sequence < sequence)
    }

    pub(super) fn insert(&mut self, store: &mut dyn Store, id: &Id) -> Result<()> {
        self.remember(store.append(self.stream, &[&encode(id)?])?, id);
        Ok(())
    }

    pub(super) fn expire(&mut self, config: &TopicConfig, now: u64) {
        let window = millis(config.effective_dedup_window());
        let max = config.dedup_ids_max;
        let Some(newest) = self.lists.iter().filter_map(VecDeque::back).map(|last| last.index).max() else {
            self.forgotten = Filter::default();
            return;
        };
        for list in &mut self.lists {
            while let Some(Known { id, sequence, time, index }) = list.front() {
                if time.saturating_add(window) > now {
                    // The second condition keeps one list from pinning the other's records without bound.
                    if list.len() as u64 <= max && (newest - index) / 16 <= max {
                        break;
                    }
                    self.forgotten.insert(id, max);
                }
                // After a restart, an ID that expired and was used again can be here twice.
                if self.sequences.get(id) == Some(sequence) {
                    self.sequences.remove(id);
                }
                list.pop_front();
            }
        }
    }

    /// When the oldest ID expires.
    pub(super) fn expiry(&self, config: &TopicConfig) -> Option<u64> {
        let oldest = self.lists.iter().filter_map(VecDeque::front).map(|first| first.time).min()?;
        Some(oldest.saturating_add(millis(config.effective_dedup_window())))
    }

    /// Removes the records of expired IDs.
    pub(super) fn trim(&self, store: &mut dyn Store) -> Result<()> {
        let first = self.lists.iter().filter_map(VecDeque::front).map(|first| first.index).min();
        store.remove_prefix(self.stream, first.unwrap_or_else(|| store.range(self.stream).end))
    }

    fn remember(&mut self, index: u64, &Id { id, sequence, time }: &Id) {
        let id: Arc<str> = id.into();
        self.sequences.insert(Arc::clone(&id), sequence);
        self.lists[usize::from(self.forgotten.contains(&id))].push_back(Known { id, sequence, time, index });
    }
}

/// Two generations of a Bloom filter, with at least the last `4 * dedup_ids_max` IDs that were forgotten
/// early. A false positive only puts an ID in the other list.
#[derive(Default)]
struct Filter {
    generations: [Vec<u64>; 2],
    /// The IDs in the first generation.
    count: usize,
}

impl Filter {
    fn insert(&mut self, id: &str, ids_max: u64) {
        if self.count >= 4 * self.generations[0].len() {
            self.generations.swap(0, 1);
            (self.generations[0], self.count) = (vec![0; ids_max.min(1 << 26) as usize], 0);
        }
        let words = &mut self.generations[0];
        let (word, bits) = Self::position(id);
        let word = word % words.len();
        words[word] |= bits;
        self.count += 1;
    }

    fn contains(&self, id: &str) -> bool {
        self.count > 0 && {
            let (word, bits) = Self::position(id);
            self.generations.iter().any(|words| !words.is_empty() && words[word % words.len()] & bits == bits)
        }
    }

    fn position(id: &str) -> (usize, u64) {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(id);
        ((hash >> 32) as usize, (0..4).fold(0, |bits, at| bits | (1 << ((hash >> (6 * at)) & 63))))
    }
}
