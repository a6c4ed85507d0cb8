//! The in-memory map, with copy-on-write snapshots and an index of expiry times.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;
use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::cost;

/// Entries in the order of their keys' hashes, including expired ones that are not freed yet.
///
/// The top bits of a hash select a shard. A snapshot shares the shards, and a write copies only the handles
/// of the shard that it changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Keyspace {
    shards: Vec<Shard>,
    /// How many entries have each deadline and hash.
    deadlines: BTreeMap<(u64, u64), u32>,
    len: usize,
    pub(super) bytes: u64,
}

pub(super) type Shard = Arc<Vec<Entry>>;

impl Keyspace {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn expiring(&self) -> usize {
        self.deadlines.len()
    }

    pub(super) fn first_deadline(&self) -> u64 {
        self.deadlines.first_key_value().map_or(NEVER, |((deadline, _), _)| *deadline)
    }

    pub(super) fn shards(&self) -> Vec<Shard> {
        self.shards.clone()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Entry> {
        let (hash, position) = self.locate(key);
        position.ok().map(|position| &self.shards[shard_of(hash)][position])
    }

    /// The entries whose hash is at least `hash`, in order.
    pub(super) fn range_from(&self, hash: u64) -> impl Iterator<Item = &Entry> {
        let entries = self.shards[shard_of(hash)..].iter().flat_map(|shard| shard.iter());
        entries.skip_while(move |entry| entry.hash < hash)
    }

    /// Stores copies: a slice of a log entry would keep the whole entry in memory.
    pub(super) fn insert(&mut self, key: &[u8], value: &[u8], deadline: u64) {
        let (hash, position) = self.locate(key);
        let shard = Arc::make_mut(&mut self.shards[shard_of(hash)]);
        let join = || Arc::from([key, value].concat());
        self.bytes += cost(key.len(), value.len());
        let before = match position {
            Ok(position) => {
                let entry = &mut shard[position];
                self.bytes -= entry.cost();
                // Reusing the allocation keeps overwritten data from piling up in per-thread malloc arenas.
                match Arc::get_mut(&mut entry.data).filter(|data| data.len() == key.len() + value.len()) {
                    Some(data) => data[key.len()..].copy_from_slice(value),
                    None => entry.data = join(),
                }
                std::mem::replace(&mut entry.deadline, deadline)
            }
            Err(position) => {
                shard.insert(position, Entry { hash, deadline, key_len: key.len(), data: join() });
                self.len += 1;
                NEVER
            }
        };
        self.reindex(hash, before, deadline);
    }

    pub(super) fn set_deadline(&mut self, key: &[u8], deadline: u64) {
        if let (hash, Ok(position)) = self.locate(key) {
            let entry = &mut Arc::make_mut(&mut self.shards[shard_of(hash)])[position];
            let before = std::mem::replace(&mut entry.deadline, deadline);
            self.reindex(hash, before, deadline);
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let (hash, position) = self.locate(key);
        Some(self.remove_at(hash, position.ok()?))
    }

    /// Frees up to `count_max` entries that have expired at `now`, oldest first. Returns how many.
    pub(super) fn sweep(&mut self, now: u64, count_max: usize) -> usize {
        for count in 0..count_max {
            let first = self.deadlines.keys().next().filter(|(deadline, _)| *deadline < now);
            let Some(&(deadline, hash)) = first else { return count };
            let is_due = |entry: &Entry| (entry.deadline, entry.hash) == (deadline, hash);
            let position = self.shards[shard_of(hash)].iter().position(is_due);
            self.remove_at(hash, position.expect("the index lists only stored entries"));
        }
        count_max
    }

    fn locate(&self, key: &[u8]) -> (u64, Result<usize, usize>) {
        let hash = xxh3_64(key);
        let compare = |entry: &Entry| entry.hash.cmp(&hash).then_with(|| entry.key().cmp(key));
        (hash, self.shards[shard_of(hash)].binary_search_by(compare))
    }

    fn remove_at(&mut self, hash: u64, position: usize) -> Entry {
        let entry = Arc::make_mut(&mut self.shards[shard_of(hash)]).remove(position);
        self.len -= 1;
        self.bytes -= entry.cost();
        self.reindex(hash, entry.deadline, NEVER);
        entry
    }

    fn reindex(&mut self, hash: u64, before: u64, after: u64) {
        if before == after {
            return;
        }
        if let Slot::Occupied(mut count) = self.deadlines.entry((before, hash)) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        if after != NEVER {
            *self.deadlines.entry((after, hash)).or_default() += 1;
        }
    }
}

impl Default for Keyspace {
    fn default() -> Self {
        let empty = Shard::default();
        Self { shards: vec![empty; 1 << SHARD_BITS], deadlines: BTreeMap::new(), len: 0, bytes: 0 }
    }
}

/// A key and its value, in one allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) hash: u64,
    /// The last millisecond of Unix time in which the key exists, or [`NEVER`].
    pub(super) deadline: u64,
    key_len: usize,
    data: Arc<[u8]>,
}

impl Entry {
    pub(super) fn key(&self) -> &[u8] {
        &self.data[..self.key_len]
    }

    pub(super) fn value(&self) -> &[u8] {
        &self.data[self.key_len..]
    }

    /// A handle to the value, without a copy.
    pub(super) fn share(&self) -> Bytes {
        Bytes::from_owner(Arc::clone(&self.data)).slice(self.key_len..)
    }

    pub(super) fn cost(&self) -> u64 {
        cost(self.key_len, self.value().len())
    }
}

const fn shard_of(hash: u64) -> usize {
    (hash >> (u64::BITS - SHARD_BITS)) as usize
}

/// The deadline of a key that does not expire.
pub(super) const NEVER: u64 = u64::MAX;
/// A store that is full of the smallest entries has about 700 in each shard.
const SHARD_BITS: u32 = 14;
