//! Prunes the entries of actors that have left, without changing how any two versions compare.

use core::fmt;

use alloc::vec::Vec;
use quorate_core::StoreId;

use super::compare::join;
use super::entries::{COUNT_MAX, Count, RETIRED};
use super::version::VersionVector;
use crate::Error;
use crate::wire::Reader;

/// A list of retired actors and their final counts, used to prune version vectors safely.
///
/// Pruning by age or size makes a version look older than, or concurrent with, an unpruned one, which loses
/// or resurrects data. Pruning preserves order only when all copies have the retirement mark and the same
/// count. [`settle`](Self::settle) finds such actors, [`compact`](Self::compact) prunes them, and
/// [`admit`](Self::admit) rejects stale vectors. [`DottedSet::compact`](crate::DottedSet::compact) and `CausalBuffer::compact` check and
/// prune their own vectors.
///
/// # Distribute the list first
///
/// A node without the list misorders pruned vectors, so prune in two phases. (Causal buffers
/// freeze instead.)
///
/// 1. Settle, and send the list to all nodes. A node that has it compares compacted copies of local and
///    incoming vectors, but still stores and sends the full vectors.
/// 2. After all nodes have persisted the list, each prunes the vectors that it stores and sends.
///
/// # After pruning
///
/// Only this list still records the retirement. Keep it as long as the data, check incoming vectors against
/// it, and do not record events for an actor that it [`contains`](Self::contains). A causal buffer makes
/// these checks itself.
///
/// A vector from before the actor's first event looks like a pruned one and cannot be rejected. A node that
/// missed the settlement or was restored from backup must therefore fetch fresh state.
///
/// # Limits
///
/// A list applies either to vectors that count the same events or to [sets](Self::settle_sets) and their
/// contexts. You must be able to collect all copies. If clients hold copies, keep the retired entries, at 24
/// bytes each. The list uses as much memory as a [`VersionVector`] and holds at most
/// [`ACTORS_MAX`](Self::ACTORS_MAX) actors.
///
/// # Example
///
/// ```
/// use quorate_clocks::vector::Retired;
/// use quorate_clocks::{StoreId, VersionVector};
///
/// let departed = StoreId::new(1);
/// let stale = VersionVector::from_counts([(departed, 3)])?;
/// let (mut a, mut b) = (stale.clone(), stale.clone());
/// a.retire(departed)?;
/// b.merge(&a)?;
///
/// let mut retired = Retired::new();
/// retired.settle([&a, &b])?;
/// // Once both nodes have persisted `retired`:
/// assert_eq!((retired.compact(&mut a)?, retired.compact(&mut b)?), (1, 1));
/// assert!(retired.admit(&stale).is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("pruning", "garbage collection"))]
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Retired {
    // Each entry has the retirement flag, and the final count or `ANY_COUNT`.
    actors: VersionVector,
}

impl Retired {
    /// The maximum number of actors in the list.
    pub const ACTORS_MAX: usize = VersionVector::ACTORS_MAX;

    /// Creates an empty list.
    pub const fn new() -> Self {
        Self { actors: VersionVector::new() }
    }

    /// Whether `actor` is in the list.
    pub fn contains(&self, actor: StoreId) -> bool {
        self.actors.is_retired(actor)
    }

    /// The number of actors in the list.
    pub fn len(&self) -> usize {
        self.actors.len()
    }

    /// Whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.actors.is_empty()
    }

    /// Iterates over the actors and their final counts, in actor order. Counts are `None` in a list built by
    /// [`settle_sets`](Self::settle_sets).
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (StoreId, Option<u64>)> + '_ {
        let final_count = |count| (count != ANY_COUNT).then_some(count & COUNT_MAX);
        self.actors.0.iter().map(move |(actor, count)| (StoreId::new(actor), final_count(count)))
    }

    /// Adds the actors that are safe to prune, and returns the number added.
    ///
    /// An actor is added (settled) if all `copies` mark it as retired with the same count. Pass all existing
    /// copies of the vector, including the local one. Passing none adds nothing. An actor at
    /// [`VersionVector::COUNT_MAX`], which implies corruption or forgery, is skipped.
    ///
    /// # Errors
    ///
    /// The errors of [`merge`](Self::merge).
    pub fn settle<'a>(
        &mut self,
        copies: impl IntoIterator<Item = &'a VersionVector>,
    ) -> Result<usize, Error> {
        self.merge(&Self::settled(copies))
    }

    /// Settles the contexts of a set's copies, without the actors of which a copy `holds` a value.
    pub(crate) fn settle_contexts<'a>(
        &mut self,
        contexts: impl IntoIterator<Item = &'a VersionVector>,
        holds: impl Fn(StoreId) -> bool,
    ) -> Result<usize, Error> {
        let mut settled = Self::settled(contexts);
        settled.actors.0.retain(|actor, _| !holds(StoreId::new(actor)));
        settled.actors.0.counts_mut().fill(ANY_COUNT);
        self.merge(&settled)
    }

    /// Adds the actors from another node's list and returns the number added.
    ///
    /// # Errors
    ///
    /// - [`Error::Retired`] if the lists disagree on a final count, which means that a settlement missed some
    ///   copies. Also if one list is for [sets](Self::settle_sets) and the other for vectors.
    /// - [`Error::TooManyActors`] if the result is too large.
    pub fn merge(&mut self, other: &Self) -> Result<usize, Error> {
        let mixed = !self.is_empty() && self.is_of_sets() != other.is_of_sets();
        for (actor, count) in other.actors.0.iter() {
            let settled = self.actors.0.count(actor);
            if mixed || (settled != 0 && settled != count) {
                return Err(Error::Retired { actor: StoreId::new(actor) });
            }
        }
        let before = self.len();
        self.actors.merge(&other.actors)?;
        Ok(self.len() - before)
    }

    /// Checks `vector` with [`admit`](Self::admit), prunes the listed actors from it and returns the number
    /// pruned.
    ///
    /// # Errors
    ///
    /// The errors of [`admit`](Self::admit).
    pub fn compact(&self, vector: &mut VersionVector) -> Result<usize, Error> {
        self.admit(vector)?;
        let before = vector.len();
        vector.0.retain(|actor, _| !self.contains(StoreId::new(actor)));
        Ok(before - vector.len())
    }

    /// Checks that an incoming vector does not predate the settlement. [`compact`](Self::compact) it before
    /// comparing or merging it.
    ///
    /// # Errors
    ///
    /// [`Error::Retired`] if the vector has a listed actor as active, or with a count other than its final
    /// one. The sender must fetch fresh state.
    pub fn admit(&self, vector: &VersionVector) -> Result<(), Error> {
        for (actor, count) in vector.0.iter() {
            let is_stale = match self.actors.0.count(actor) {
                0 => false,
                ANY_COUNT => count & RETIRED == 0,
                settled => settled != count,
            };
            if is_stale {
                return Err(Error::Retired { actor: StoreId::new(actor) });
            }
        }
        Ok(())
    }

    /// Raises the existing entries of listed actors to their final counts.
    pub(crate) fn complete(&self, vector: &mut VersionVector) {
        let (actors, counts) = vector.0.both_mut();
        for (actor, count) in actors.iter().zip(counts) {
            *count = join(*count, self.actors.0.count(*actor));
        }
    }

    /// Encodes the list as [`VersionVector::to_bytes`] does, with all actors retired. A list for sets stores
    /// the maximum count for each.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.actors.to_bytes()
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the encoding is invalid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new("a list of retired actors", bytes);
        let actors = VersionVector::read_from(&mut reader)?;
        if actors.0.counts().iter().any(|count| count & RETIRED == 0) {
            return Err(reader.malformed("an actor that is not retired"));
        }
        let list = Self { actors };
        if list.actors.0.counts().iter().any(|count| (*count == ANY_COUNT) != list.is_of_sets()) {
            return Err(reader.malformed("it mixes entries for sets and for vectors"));
        }
        reader.finish()?;
        Ok(list)
    }

    /// The actors that all copies have as retired with the same count.
    fn settled<'a>(copies: impl IntoIterator<Item = &'a VersionVector>) -> Self {
        let mut copies = copies.into_iter();
        let mut settled = copies.next().cloned().unwrap_or_default();
        // A count equal to `ANY_COUNT` is not settled: no node produces that many events.
        settled.0.retain(|_, count| count & RETIRED != 0 && count != ANY_COUNT);
        for copy in copies {
            settled.0.retain(|actor, count| copy.0.count(actor) == count);
        }
        Self { actors: settled }
    }

    /// Whether `settle_sets` has built the list. All entries are of one kind, so the first one tells.
    fn is_of_sets(&self) -> bool {
        self.actors.0.counts().first() == Some(&ANY_COUNT)
    }
}

impl fmt::Debug for Retired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Retired({})", self.actors)
    }
}

/// Stands for every final count, in a list of sets.
const ANY_COUNT: Count = COUNT_MAX | RETIRED;
