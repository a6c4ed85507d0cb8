//! The vector clock of one process.

use alloc::vec::Vec;

use quorate_core::StoreId;

use super::compare::Causality;
use super::retired::Retired;
use super::version::VersionVector;
use crate::wire::{Reader, put_store};
use crate::{Dot, Error};

/// A vector clock: one process's actor ID and its [`VersionVector`].
///
/// Call [`tick`](Self::tick) for a local or send event, attach [`stamp`](Self::stamp) to messages, and call
/// [`receive`](Self::receive) when one arrives. Comparing two timestamps shows whether one event happened
/// before the other or they are concurrent.
///
/// ```
/// use quorate_clocks::{Causality, StoreId, VectorClock};
/// let mut a = VectorClock::new(StoreId::new(0xa));
/// let mut b = VectorClock::new(StoreId::new(0xb));
/// a.tick()?;
/// let message = a.stamp().clone();
/// b.tick()?;
/// assert_eq!(b.stamp().compare(&message), Causality::Concurrent);
/// b.receive(&message)?;
/// assert_eq!(b.stamp().compare(&message), Causality::After);
/// # Ok::<(), quorate_clocks::Error>(())
/// ```
///
/// Uses 240 bytes, plus heap memory above eight actors.
#[derive(Clone, Debug)]
pub struct VectorClock {
    actor: StoreId,
    // The cached index of this actor's entry, so that a tick needs no search.
    index: usize,
    vector: VersionVector,
}

impl VectorClock {
    /// Creates the clock of a new actor. The [`StoreId`] must not have been used before.
    pub const fn new(actor: StoreId) -> Self {
        Self { actor, index: 0, vector: VersionVector::new() }
    }

    /// Restores a clock after a restart. `vector` must count all of this actor's events that a peer may have
    /// seen, so persist it before sending.
    pub const fn resume(actor: StoreId, vector: VersionVector) -> Self {
        Self { actor, index: 0, vector }
    }

    /// The actor that owns this clock.
    pub const fn actor(&self) -> StoreId {
        self.actor
    }

    /// The vector timestamp of the latest event.
    pub const fn stamp(&self) -> &VersionVector {
        &self.vector
    }

    /// Records a local or send event and returns its ID.
    ///
    /// # Errors
    ///
    /// [`Error::Retired`], [`Error::Exhausted`] or [`Error::TooManyActors`].
    #[inline]
    pub fn tick(&mut self) -> Result<Dot, Error> {
        if self.vector.0.actors().get(self.index) == Some(&self.actor.get()) {
            return self.vector.increment_at(self.index, self.actor);
        }
        self.seek_and_tick()
    }

    /// Merges a received timestamp, records the receive event and returns its ID.
    ///
    /// # Errors
    ///
    /// The clock is unchanged on error.
    ///
    /// - [`Error::ActorReused`] if `stamp` counts events that this actor has not recorded.
    /// - [`Error::Retired`] if either vector marks this actor as retired.
    /// - [`Error::Exhausted`] or [`Error::TooManyActors`].
    pub fn receive(&mut self, stamp: &VersionVector) -> Result<Dot, Error> {
        self.vector.vouch(self.actor, stamp)?;
        if stamp.is_retired(self.actor) || self.vector.is_retired(self.actor) {
            return Err(Error::Retired { actor: self.actor });
        }
        let known = self.vector.get(self.actor);
        if known == VersionVector::COUNT_MAX {
            return Err(Error::Exhausted);
        }
        // The own entry needs room too, if this is its first event.
        if known == 0 && self.vector.union_len(stamp) >= VersionVector::ACTORS_MAX {
            return Err(Error::TooManyActors { limit: VersionVector::ACTORS_MAX });
        }
        self.vector.merge(stamp)?;
        self.tick()
    }

    /// Returns the causal order of the latest local event relative to `stamp`.
    pub fn compare(&self, stamp: &VersionVector) -> Causality {
        self.vector.compare(stamp)
    }

    /// Marks `actor` as retired; see [`VersionVector::retire`]. A clock that retires its own actor cannot
    /// record more events.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyActors`] if the actor is unknown and the vector is full.
    pub fn retire(&mut self, actor: StoreId) -> Result<u64, Error> {
        self.vector.retire(actor)
    }

    /// Prunes the entries of settled actors and returns the number pruned.
    ///
    /// [Distribute the list](Retired#distribute-the-list-first) to all nodes first. Afterwards, pass incoming
    /// timestamps through [`Retired::compact`] before [`receive`](Self::receive).
    ///
    /// # Errors
    ///
    /// [`Error::Retired`] if this clock's own actor is listed, or the clock [predates](Retired::admit) the
    /// settlement.
    pub fn compact(&mut self, retired: &Retired) -> Result<usize, Error> {
        if retired.contains(self.actor) {
            return Err(Error::Retired { actor: self.actor });
        }
        retired.compact(&mut self.vector)
    }

    /// Encodes the actor (16 bytes) and the vector (as [`VersionVector::to_bytes`]). Persist this before
    /// sending the current timestamp.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_store(&mut out, self.actor);
        self.vector.write_to(&mut out);
        out
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the encoding is invalid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new("a vector clock", bytes);
        let actor = reader.store()?;
        let vector = VersionVector::read_from(&mut reader)?;
        reader.finish()?;
        Ok(Self::resume(actor, vector))
    }

    #[cold]
    fn seek_and_tick(&mut self) -> Result<Dot, Error> {
        let dot = self.vector.increment(self.actor)?;
        self.index = self.vector.0.find(self.actor.get()).unwrap_or_default();
        Ok(dot)
    }
}

impl PartialEq for VectorClock {
    fn eq(&self, other: &Self) -> bool {
        self.actor == other.actor && self.vector == other.vector
    }
}

impl Eq for VectorClock {}
