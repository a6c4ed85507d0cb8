//! The version vector and its operations. `entries` stores it, and `compare` and `merge` have its fast paths.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};

use quorate_core::StoreId;

use super::compare::{Causality, compare, exceeds, join, meet};
use super::entries::{COUNT_MAX, Count, Entries, INLINE, RETIRED};
use super::merge::merge_same;
use crate::{Dot, Error};

/// A version vector: the number of known events per actor, which is the causal history of an event or
/// version.
///
/// An actor is a [`StoreId`], which identifies a node's durable state. A restarted node keeps its ID, and a
/// node with a wiped disk needs a new one. An actor must persist its count before using it, because a
/// rolled-back count reuses event IDs.
///
/// An absent actor equals one with zero events in comparisons and hashing.
///
/// ```
/// use quorate_clocks::{Causality, StoreId, VersionVector};
/// let (a, b) = (StoreId::new(0xa), StoreId::new(0xb));
/// let mut mine = VersionVector::new();
/// mine.increment(a)?;
/// let mut theirs = mine.clone();
/// theirs.increment(b)?;
/// assert_eq!(mine.compare(&theirs), Causality::Before);
/// mine.increment(a)?;
/// assert_eq!(mine.compare(&theirs), Causality::Concurrent);
/// mine.merge(&theirs)?;
/// assert_eq!((mine.get(a), mine.get(b)), (2, 1));
/// # Ok::<(), quorate_clocks::Error>(())
/// ```
///
/// # Cost
///
/// 208 bytes, with no allocation for up to eight ([`INLINE`](Self::INLINE)) actors. Larger vectors keep all
/// entries on the heap, at 24 bytes per actor plus up to as much spare capacity: nine actors use 384 heap
/// bytes. Comparing, merging and inserting a new actor take linear time.
#[doc(alias("causal context", "vector timestamp"))]
#[derive(Clone)]
pub struct VersionVector(pub(crate) Entries);

impl VersionVector {
    /// The number of actors stored without allocating.
    pub const INLINE: usize = INLINE;
    /// The maximum number of actors. It bounds the memory that a peer can consume by sending spurious IDs.
    pub const ACTORS_MAX: usize = 65_535;
    /// The maximum event count per actor: 2⁶² - 1.
    pub const COUNT_MAX: u64 = COUNT_MAX;

    /// Creates an empty vector.
    pub const fn new() -> Self {
        Self(Entries::new())
    }

    /// Creates a vector from `(actor, count)` pairs in any order, in O(n log n). Skips zero counts and keeps
    /// the largest count of a repeated actor.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyActors`], or [`Error::Exhausted`] for a count above [`COUNT_MAX`](Self::COUNT_MAX).
    pub fn from_counts(counts: impl IntoIterator<Item = (StoreId, u64)>) -> Result<Self, Error> {
        let mut vector = Self::new();
        let mut rest = Vec::new();
        for (actor, count) in counts {
            if count > COUNT_MAX {
                return Err(Error::Exhausted);
            }
            // The first few are inserted directly, which needs no allocation. Inserting many would take
            // quadratic time.
            if vector.len() < INLINE {
                vector.raise(actor, count)?;
            } else if count > 0 {
                rest.push((actor.get(), count));
            }
            // Deduplicate periodically to bound memory.
            if rest.len() > 2 * Self::ACTORS_MAX {
                sort(&mut rest)?;
            }
        }
        sort(&mut rest)?;
        let mut others = Entries::with_capacity(rest.len());
        for (actor, count) in rest {
            others.push(actor, count);
        }
        vector.merge(&Self(others))?;
        Ok(vector)
    }

    /// The event count of `actor`, or zero if it is absent.
    pub fn get(&self, actor: StoreId) -> u64 {
        self.0.count(actor.get()) & COUNT_MAX
    }

    /// Whether the vector covers the event `dot`.
    pub fn contains(&self, dot: Dot) -> bool {
        self.get(dot.actor()) >= dot.counter()
    }

    /// Detects rollback or ID reuse: checks that `seen` counts no more events from `actor` than its own
    /// vector, `self`.
    ///
    /// Vector clocks and causal buffers do this automatically. Call it yourself before
    /// [`DottedSet::sync`](crate::DottedSet::sync).
    ///
    /// # Errors
    ///
    /// [`Error::ActorReused`] if `seen` counts more. The actor's state was lost or rolled back, or two nodes
    /// share its `StoreId`.
    #[doc(alias("rollback detection"))]
    #[inline]
    pub fn vouch(&self, actor: StoreId, seen: &Self) -> Result<(), Error> {
        let known = self.get(actor);
        let claimed = seen.get(actor);
        if claimed > known { Err(Error::ActorReused { actor, known, claimed }) } else { Ok(()) }
    }

    /// The number of actors, including retired ones.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the vector has no events and no retirement marks.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates over `(actor, count)` pairs in actor order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (StoreId, u64)> + '_ {
        self.0.iter().map(|(actor, count)| (StoreId::new(actor), count & COUNT_MAX))
    }

    /// Records one event of `actor` and returns its ID.
    ///
    /// # Errors
    ///
    /// [`Error::Retired`], [`Error::Exhausted`] or [`Error::TooManyActors`].
    #[inline]
    pub fn increment(&mut self, actor: StoreId) -> Result<Dot, Error> {
        match self.0.find(actor.get()) {
            Ok(index) => self.increment_at(index, actor),
            Err(index) => self.insert_first_event(index, actor),
        }
    }

    /// Raises the count of `actor` to at least `count`.
    ///
    /// # Errors
    ///
    /// [`Error::Exhausted`] if `count` exceeds [`COUNT_MAX`](Self::COUNT_MAX), or [`Error::TooManyActors`].
    pub fn raise(&mut self, actor: StoreId, count: u64) -> Result<(), Error> {
        if count > COUNT_MAX {
            return Err(Error::Exhausted);
        }
        if count > 0 { self.join_entry(actor, count) } else { Ok(()) }
    }

    /// Returns the causal order of `self` relative to `other`, in linear time.
    #[inline]
    pub fn compare(&self, other: &Self) -> Causality {
        compare(&self.0, &other.0)
    }

    /// Whether `self` includes all of `other` ([`Causality::After`] or [`Causality::Equal`]).
    #[doc(alias("dominates"))]
    pub fn descends(&self, other: &Self) -> bool {
        matches!(self.compare(other), Causality::After | Causality::Equal)
    }

    /// Sets `self` to the pointwise maximum (least upper bound) of both vectors, in linear time.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyActors`] if the result would exceed [`ACTORS_MAX`](Self::ACTORS_MAX).
    #[inline]
    pub fn merge(&mut self, other: &Self) -> Result<(), Error> {
        if merge_same(&mut self.0, &other.0) { Ok(()) } else { self.merge_entries(other) }
    }

    /// Returns the pointwise minimum (greatest lower bound) of both vectors.
    #[must_use]
    pub fn meet(&self, other: &Self) -> Self {
        let mut both = Entries::new();
        let mut index = 0;
        let theirs = other.0.actors();
        for (actor, count) in self.0.iter() {
            while index < theirs.len() && theirs[index] < actor {
                index += 1;
            }
            if index < theirs.len() && theirs[index] == actor {
                let count = meet(count, other.0.counts()[index]);
                if count != 0 {
                    both.push(actor, count);
                }
            }
        }
        Self(both)
    }

    /// Returns the entries that are ahead of `base`. Merging them into `base` equals merging all of `self`,
    /// so a peer that has `base` needs only this delta.
    #[must_use]
    pub fn delta_since(&self, base: &Self) -> Self {
        let mut delta = Entries::new();
        let mut index = 0;
        let theirs = base.0.actors();
        for (actor, count) in self.0.iter() {
            while index < theirs.len() && theirs[index] < actor {
                index += 1;
            }
            let known = if theirs.get(index) == Some(&actor) { base.0.counts()[index] } else { 0 };
            if exceeds(count, known) {
                delta.push(actor, count);
            }
        }
        Self(delta)
    }

    /// Marks `actor` as retired, so that it cannot record more events, and returns its event count.
    ///
    /// Merging spreads the mark, and an old vector cannot clear it. The entry stays, because removing it
    /// would misorder versions. Use [`Retired`](crate::vector::Retired) to prune it safely.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyActors`] if the actor is unknown and the vector is full.
    pub fn retire(&mut self, actor: StoreId) -> Result<u64, Error> {
        self.join_entry(actor, RETIRED)?;
        Ok(self.get(actor))
    }

    /// Whether `actor` is known to be retired.
    pub fn is_retired(&self, actor: StoreId) -> bool {
        self.0.count(actor.get()) & RETIRED != 0
    }

    #[inline]
    pub(super) fn increment_at(&mut self, index: usize, actor: StoreId) -> Result<Dot, Error> {
        let count = &mut self.0.counts_mut()[index];
        // One comparison finds both errors, because the retirement flag is above the largest count.
        if *count >= COUNT_MAX {
            let retired = *count & RETIRED != 0;
            return Err(if retired { Error::Retired { actor } } else { Error::Exhausted });
        }
        *count += 1;
        Ok(Dot::of(actor, *count))
    }

    fn insert_first_event(&mut self, index: usize, actor: StoreId) -> Result<Dot, Error> {
        self.room_for(1)?;
        self.0.insert(index, actor.get(), 1);
        Ok(Dot::of(actor, 1))
    }

    fn join_entry(&mut self, actor: StoreId, count: u64) -> Result<(), Error> {
        match self.0.find(actor.get()) {
            Ok(index) => {
                let mine = &mut self.0.counts_mut()[index];
                *mine = join(*mine, count);
            }
            Err(index) => {
                self.room_for(1)?;
                self.0.insert(index, actor.get(), count);
            }
        }
        Ok(())
    }

    fn room_for(&self, more: usize) -> Result<(), Error> {
        let fits = self.len() + more <= Self::ACTORS_MAX;
        if fits { Ok(()) } else { Err(Error::TooManyActors { limit: Self::ACTORS_MAX }) }
    }

    /// Merges vectors of different actors: counts the new ones, makes room once, and fills it from the back.
    fn merge_entries(&mut self, other: &Self) -> Result<(), Error> {
        let theirs = other.0.actors();
        let their_counts = other.0.counts();
        let more = self.count_absent(theirs);
        self.room_for(more)?;
        let mut mine_left = self.len();
        let mut index = mine_left + more;
        self.0.grow(index);
        let (actors, counts) = self.0.both_mut();
        let mut theirs_left = theirs.len();
        while theirs_left > 0 {
            index -= 1;
            let actor = theirs[theirs_left - 1];
            let order = if mine_left == 0 { Ordering::Less } else { actors[mine_left - 1].cmp(&actor) };
            match order {
                Ordering::Greater => {
                    mine_left -= 1;
                    actors[index] = actors[mine_left];
                    counts[index] = counts[mine_left];
                }
                Ordering::Less => {
                    theirs_left -= 1;
                    actors[index] = actor;
                    counts[index] = their_counts[theirs_left];
                }
                Ordering::Equal => {
                    mine_left -= 1;
                    theirs_left -= 1;
                    actors[index] = actor;
                    counts[index] = join(counts[mine_left], their_counts[theirs_left]);
                }
            }
        }
        Ok(())
    }

    /// Whether the actor has an entry, which may be only a retirement mark.
    #[inline]
    pub(crate) fn has_entry(&self, actor: StoreId) -> bool {
        self.0.find(actor.get()).is_ok()
    }

    /// The entries from `start` on that count more events than `known` does, in one pass over both vectors.
    /// Each item has the entry's index, its last event, and the count in `known`.
    #[inline]
    pub(crate) fn beyond<'a>(
        &'a self,
        known: &'a Self,
        start: usize,
    ) -> impl Iterator<Item = (usize, Dot, u64)> + 'a {
        let actors = self.0.actors();
        let counts = self.0.counts();
        let theirs = known.0.actors();
        let their_counts = known.0.counts();
        // The common case, which needs no search.
        let same = start == 0 && actors == theirs;
        let mut cursor =
            actors.get(start).map_or(0, |actor| known.0.find(*actor).unwrap_or_else(|index| index));
        let mut known_at = move |index: usize| {
            if same {
                return their_counts[index];
            }
            while cursor < theirs.len() && theirs[cursor] < actors[index] {
                cursor += 1;
            }
            if theirs.get(cursor) == Some(&actors[index]) { their_counts[cursor] } else { 0 }
        };
        (start..actors.len()).filter_map(move |index| {
            let count = counts[index] & COUNT_MAX;
            let known = known_at(index) & COUNT_MAX;
            (count > known).then(|| (index, Dot::of(StoreId::new(actors[index]), count), known))
        })
    }

    /// The number of actors in `theirs` that are absent here.
    pub(super) fn count_absent(&self, theirs: &[u128]) -> usize {
        let mine = self.0.actors();
        let mut i = 0;
        let mut shared = 0;
        for actor in theirs {
            while i < mine.len() && mine[i] < *actor {
                i += 1;
            }
            shared += usize::from(mine.get(i) == Some(actor));
        }
        theirs.len() - shared
    }
}

/// Sorts by actor and keeps the largest count of each.
fn sort(entries: &mut Vec<(u128, Count)>) -> Result<(), Error> {
    entries.sort_unstable_by(|a, b| a.0.cmp(&b.0).then(b.1.cmp(&a.1)));
    entries.dedup_by_key(|(actor, _)| *actor);
    let limit = VersionVector::ACTORS_MAX;
    if entries.len() > limit { Err(Error::TooManyActors { limit }) } else { Ok(()) }
}

impl Default for VersionVector {
    fn default() -> Self {
        Self::new()
    }
}

impl PartialEq for VersionVector {
    fn eq(&self, other: &Self) -> bool {
        self.compare(other) == Causality::Equal
    }
}

impl Eq for VersionVector {}

impl Hash for VersionVector {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.len());
        for (actor, count) in self.0.iter() {
            state.write_u128(actor);
            state.write_u64(count);
        }
    }
}

/// The causal order, or `None` if concurrent. See also [`VersionVector::compare`].
impl PartialOrd for VersionVector {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.compare(other).ordering()
    }
}

/// Formats as `{actor:count, ...}`. A dagger (†) marks a retired actor.
impl fmt::Display for VersionVector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (index, (actor, count)) in self.0.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            let dagger = if count & RETIRED == 0 { "" } else { "†" };
            write!(f, "{comma}{}:{}{dagger}", StoreId::new(actor), count & COUNT_MAX)?;
        }
        f.write_str("}")
    }
}

impl fmt::Debug for VersionVector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VersionVector({self})")
    }
}
