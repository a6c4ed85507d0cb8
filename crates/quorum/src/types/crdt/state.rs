//! The replicated state of one key.
//!
//! The entries form an optimized observed-remove set (Bieniusa and others 2012, "An optimized conflict-free
//! replicated set"): each has a dot, and a dot that the clock covers and no entry has was removed. A counter
//! keeps one sum for each writer of the same clock.
//!
//! A clock would grow with each actor that ever wrote the key, so writers belong to *generations*. A replica
//! writes only in its record's generation. Once all replicas have left a generation, their records together
//! hold all of its updates, and one number, the floor, can stand for its writers. A stale copy cannot bring
//! them back, however old it is.
//!
//! An update below the floor is lost. So the floor stays one generation behind, and a copy that has missed
//! one compaction can still be written and merged. Such a copy may come from a backup, or from a node that
//! was removed while it was away. A replica does not acknowledge the write of a copy that has missed two, and
//! the replicas of a restored cluster merge each other's records before they apply an update.

use std::collections::{BTreeMap, BTreeSet};

use quorate_clocks::{Dot, VersionVector};
use quorate_core::{StoreId, Time};
use xxhash_rust::xxh3::xxh3_64;

use super::Update;
use super::entries::{Entries, EntryRef};
use crate::types::error::Refusal;
use crate::types::keyspace::DataType;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct State {
    /// The generation of new updates. It is never below the floor.
    pub(super) generation: u32,
    pub(super) compacted: Compacted,
    /// The number of updates of each writer from the floor on. For a map, it is the time of the writer's last
    /// update in microseconds.
    pub(super) clock: VersionVector,
    /// The sum of each of those writers' increments, unless it is zero.
    pub(super) sums: BTreeMap<StoreId, i128>,
    /// Dots that were removed here before their additions arrived.
    pub(super) removed: BTreeSet<Dot>,
    pub(super) entries: Entries,
    /// The time of the latest update in seconds since the Unix epoch, or zero if unknown.
    pub(super) updated: u32,
}

/// What remains of the generations below the floor. The greater value wins a merge, by the order of the
/// fields.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Compacted {
    pub(super) floor: u32,
    /// Decides between two compactions to one floor, of which one saw more updates.
    pub(super) updates: u64,
    pub(super) sum: i128,
}

impl State {
    /// Applies an update on the replica `actor`. `random` names the writer, if this actor has none in this
    /// generation. `wall` is zero if the time is unknown.
    pub(crate) fn apply(
        &mut self,
        update: &Update,
        actor: StoreId,
        random: u32,
        wall: Time,
    ) -> Result<(), Refusal> {
        // No replica is more than one generation ahead of another.
        if update.removed.iter().any(|dot| generation_of(dot.actor()) > self.generation.saturating_add(1)) {
            return Err(Refusal::Context);
        }
        let removed = BTreeSet::from_iter(update.removed.iter().copied());
        self.removed.extend(&removed);
        let mut added = None;
        if update.added.is_some() || update.increment != 0 {
            let writer = self.writer_of(actor, random);
            if update.data_type == DataType::Map {
                // The dot carries the time of the write, by which readers choose among concurrent values. The
                // skipped dots never exist, because only this replica assigns the writer's dots.
                self.clock.raise(writer, wall.as_nanos() / 1000).map_err(|_| Refusal::TooLarge)?;
            }
            let dot = self.clock.increment(writer).map_err(|_| Refusal::TooLarge)?;
            assert_eq!(
                generation_of(writer),
                self.generation,
                "a replica writes only in its record's generation"
            );
            added =
                update.added.as_ref().map(|entry| EntryRef { dot, name: &entry.name, value: &entry.value });
            let sum = self.sums.entry(writer).or_default();
            *sum = sum.saturating_add(update.increment.into());
        }
        // Equal members need only their newest dot. A map keeps the values that the writer has not seen.
        let replaced = added.filter(|_| update.data_type == DataType::Set).map(|added| added.name);
        let stays = |entry: &EntryRef| Some(entry.name) != replaced && !removed.contains(&entry.dot);
        self.entries = self.entries.edited(stays, added);
        let seconds = u32::try_from(wall.as_nanos() / 1_000_000_000).unwrap_or(u32::MAX);
        self.updated = self.updated.max(seconds);
        self.normalize();
        Ok(())
    }

    /// Merges another replica's state. It is commutative, associative and idempotent.
    pub(crate) fn merge(&mut self, other: &Self) -> Result<(), Refusal> {
        let mut clock = self.clock.clone();
        clock.merge(&other.clock).map_err(|_| Refusal::TooLarge)?;
        // An entry that only one side has was removed by the other, if the other has seen it.
        self.entries =
            self.entries.merged(&other.entries, |dot| !other.has_seen(dot), |dot| !self.has_seen(dot));
        // Only its writer changes a sum, so the side that has more of the writer's updates has the newer sum.
        for (writer, count) in other.clock.iter() {
            if count > self.clock.get(writer) {
                self.sums.insert(writer, other.sum_of(writer));
            }
        }
        self.clock = clock;
        self.removed.extend(&other.removed);
        self.generation = self.generation.max(other.generation);
        self.compacted = self.compacted.max(other.compacted);
        self.updated = self.updated.max(other.updated);
        self.normalize();
        Ok(())
    }

    pub(crate) fn generation(&self) -> u32 {
        self.generation
    }

    /// Whether a merge drops what `other` has last added, because its generation is below this state's floor.
    pub(crate) fn has_compacted(&self, other: &Self) -> bool {
        other.generation < self.compacted.floor
    }

    /// Makes the replicas that merge this state continue as new writers.
    pub(crate) fn start_generation(&mut self) {
        self.generation = self.generation.saturating_add(1);
    }

    /// Drops the writers below `floor`. This state must include the records of all replicas, each at that
    /// generation or later.
    pub(crate) fn compact(&mut self, floor: u32) {
        assert!(floor <= self.generation, "a replica's generation is part of the merged state");
        if floor <= self.compacted.floor {
            return;
        }
        for (writer, count) in self.clock.iter().filter(|(writer, _)| generation_of(*writer) < floor) {
            self.compacted.updates = self.compacted.updates.saturating_add(count);
            self.compacted.sum = self.compacted.sum.saturating_add(self.sum_of(writer));
        }
        self.compacted.floor = floor;
        self.normalize();
    }

    /// The number of writers and removed dots that the current generation has added.
    pub(crate) fn metadata_len(&self) -> usize {
        let writers = self.clock.iter().map(|(writer, _)| writer);
        let removed = self.removed.iter().map(|dot| dot.actor());
        writers.chain(removed).filter(|writer| generation_of(*writer) >= self.generation).count()
    }

    /// The time of the last update, if the record can be purged like a tombstone.
    ///
    /// A record that has left generation zero stays. A replica without it would write below the floor of a
    /// replica that has missed the purge.
    pub(crate) fn tombstone(&self) -> Option<u32> {
        let is_empty = self.entries.is_empty() && self.count() == 0;
        (is_empty && self.generation == 0).then_some(self.updated)
    }

    /// Whether it has no entry and no sum. A count of zero is not enough: two counters at zero can merge to
    /// another count.
    pub(crate) fn holds_nothing(&self) -> bool {
        self.entries.is_empty() && self.sums.is_empty() && self.compacted.sum == 0
    }

    pub(super) fn count(&self) -> i128 {
        self.sums.values().fold(self.compacted.sum, |total, sum| total.saturating_add(*sum))
    }

    pub(super) fn sum_of(&self, writer: StoreId) -> i128 {
        self.sums.get(&writer).copied().unwrap_or(0)
    }

    /// Whether this state has the update with this dot, or has removed it.
    pub(super) fn has_seen(&self, dot: Dot) -> bool {
        dot.counter() <= self.seen_through(dot.actor()) || self.removed.contains(&dot)
    }

    /// The counter up to which this state has all of a writer's updates.
    pub(super) fn seen_through(&self, writer: StoreId) -> u64 {
        if generation_of(writer) < self.compacted.floor { u64::MAX } else { self.clock.get(writer) }
    }

    /// A writer ID is the generation (32 bits), a hash of the actor (64 bits) and a random part (32 bits).
    /// The random part keeps a key that was purged from using a dot again, which an old snapshot may still
    /// name.
    fn writer_of(&self, actor: StoreId, random: u32) -> StoreId {
        let prefix = u128::from(self.generation) << 64 | u128::from(xxh3_64(&actor.get().to_le_bytes()));
        let known = self.clock.iter().map(|(writer, _)| writer).find(|writer| writer.get() >> 32 == prefix);
        known.unwrap_or(StoreId::new(prefix << 32 | u128::from(random)))
    }

    /// Drops what other fields imply, so that equal states have equal bytes.
    fn normalize(&mut self) {
        let floor = self.compacted.floor;
        let is_current = |writer: StoreId| generation_of(writer) >= floor;
        if !self.clock.iter().all(|(writer, _)| is_current(writer)) {
            let current = self.clock.iter().filter(|(writer, _)| is_current(*writer));
            self.clock = VersionVector::from_counts(current).expect("a part of a valid clock is valid");
        }
        self.sums.retain(|writer, sum| is_current(*writer) && *sum != 0);
        self.removed.retain(|dot| is_current(dot.actor()) && !self.clock.contains(*dot));
        assert!(floor <= self.generation, "new updates are above the floor");
        debug_assert!(
            self.entries.iter().all(|entry| self.has_seen(entry.dot)),
            "the clock covers each entry"
        );
    }
}

pub(super) fn generation_of(writer: StoreId) -> u32 {
    (writer.get() >> 96) as u32
}
