//! Dotted version vector sets (Almeida, Baquero, Gonçalves, Preguiça and Fonte 2014, "Scalable and Accurate
//! Causality Tracking for Eventually Consistent Stores").

use alloc::vec::Vec;
use core::fmt;

use quorate_core::StoreId;

use crate::vector::Retired;
use crate::wire::{Reader, put_varint};
use crate::{Causality, Dot, Error, VersionVector};

/// A dotted version vector set: the concurrent values (siblings) of one key, with their causal context.
///
/// A client reads the [`values`](Self::values) and the [`context`](Self::context), then passes that context
/// to [`put`](Self::put). The write replaces exactly the values that the client saw. Only concurrent writes
/// become siblings: two writes with the same context leave two values, while a read in between leaves one.
/// Replicas converge when they [`sync`](Self::sync), in any order and any number of times.
///
/// ```
/// use quorate_clocks::{DottedSet, StoreId, VersionVector};
/// let replica = StoreId::new(0xa);
/// let mut cart = DottedSet::new();
/// cart.put(&VersionVector::new(), replica, "milk")?;
/// let seen = cart.context().clone();
/// cart.put(&seen, replica, "milk and bread")?; // replaces what was seen
/// cart.put(&seen, replica, "milk and eggs")?; // saw only the milk: concurrent with the bread
/// assert_eq!(cart.values().collect::<Vec<_>>(), [&"milk and bread", &"milk and eggs"]);
/// # Ok::<(), quorate_clocks::Error>(())
/// ```
///
/// # Cost
///
/// 240 bytes, plus each value and 32 bytes for its dot on the heap. `put` is linear in values and actors.
/// `sync` is linear in those of both sets, times the logarithm of the actor count.
#[doc(alias("DVV", "DVVSet", "dotted version vector", "siblings", "multi-value register"))]
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct DottedSet<T> {
    // Everything that was ever put here, superseded or not.
    clock: VersionVector,
    // By dot. Each actor's are its latest ones without a gap, because contexts have no gaps.
    values: Vec<(Dot, T)>,
}

impl<T> DottedSet<T> {
    /// The maximum number of siblings.
    pub const SIBLINGS_MAX: usize = 65_535;

    /// Creates an empty set with an empty context.
    pub const fn new() -> Self {
        Self { clock: VersionVector::new(), values: Vec::new() }
    }

    /// Iterates over the siblings in dot order.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &T> + '_ {
        self.values.iter().map(|(_, value)| value)
    }

    /// Iterates over the siblings and their dots in dot order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (Dot, &T)> + '_ {
        self.values.iter().map(|(dot, value)| (*dot, value))
    }

    /// Iterates mutably over the siblings, to update metadata stored with a value. Use [`put`](Self::put) for
    /// a new value.
    ///
    /// [`sync`](Self::sync) does not compare values that have the same dot. After each sync, the caller must
    /// merge such metadata with an idempotent, commutative and associative operation.
    pub fn iter_mut(&mut self) -> impl ExactSizeIterator<Item = (Dot, &mut T)> + '_ {
        self.values.iter_mut().map(|(dot, value)| (*dot, value))
    }

    /// The number of siblings.
    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// Whether the set has no values. An emptied set is a tombstone and must be kept; see
    /// [`remove`](Self::remove).
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The causal context. Pass it to [`put`](Self::put) to replace all current values.
    pub const fn context(&self) -> &VersionVector {
        &self.clock
    }

    /// Writes `value` on the replica `actor`, replacing the values that `context` covers, and returns its
    /// dot.
    ///
    /// An empty context makes a blind write, which becomes a sibling of all existing values. Persist the set
    /// before a client or another replica learns of the dot.
    ///
    /// The context may be ahead of this replica, because the client may have read another one. A forged
    /// context is therefore undetectable, and can hide another replica's future writes. With untrusted
    /// clients, sign the contexts or accept only those that this replica already covers:
    ///
    /// ```
    /// # use quorate_clocks::{DottedSet, StoreId, VersionVector};
    /// # let (set, other) = (DottedSet::<u8>::new(), StoreId::new(0xb));
    /// let forged = VersionVector::from_counts([(other, 10)])?;
    /// assert!(!set.context().descends(&forged)); // refuse it, or sync with other replicas first
    /// # Ok::<(), quorate_clocks::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// - [`Error::ActorReused`] if `context` counts more writes by `actor` than this set does. Either the
    ///   context is forged, or the write would reuse a dot and other replicas would discard it.
    /// - [`Error::Retired`], [`Error::Exhausted`], [`Error::TooManyActors`] or [`Error::TooManySiblings`].
    pub fn put(&mut self, context: &VersionVector, actor: StoreId, value: T) -> Result<Dot, Error> {
        self.clock.vouch(actor, context)?;
        let staying = self.values.iter().filter(|(dot, _)| !context.contains(*dot)).count();
        if staying >= Self::SIBLINGS_MAX {
            return Err(Error::TooManySiblings { limit: Self::SIBLINGS_MAX });
        }
        let mut clock = self.clock.clone();
        clock.merge(context)?;
        let dot = clock.increment(actor)?;
        self.clock = clock;
        self.values.retain(|(dot, _)| !context.contains(*dot));
        let index = self.values.partition_point(|(other, _)| *other < dot);
        self.values.insert(index, (dot, value));
        Ok(dot)
    }

    /// Removes the values that `context` covers. The clock remains, so a stale replica cannot resurrect them.
    ///
    /// Keep an emptied set as a tombstone while any replica may have the key. A new set in its place would
    /// reuse dots, and the next sync would silently discard the new values. [`VersionVector::vouch`] can
    /// detect this before the sync.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyActors`] if the merged context is too large.
    pub fn remove(&mut self, context: &VersionVector) -> Result<(), Error> {
        self.clock.merge(context)?;
        self.values.retain(|(dot, _)| !context.contains(*dot));
        Ok(())
    }

    /// Merges another replica's set: adds its new values and removes those it has superseded. Idempotent,
    /// commutative and associative.
    ///
    /// A set does not know its own actor, so it cannot detect that the local disk was rolled back. Such a
    /// replica would reuse dots and lose writes. Check with [`VersionVector::vouch`] before `sync` and
    /// [`remove`](Self::remove):
    ///
    /// ```
    /// # use quorate_clocks::{DottedSet, Error, StoreId, VersionVector};
    /// # let (mut mine, mut theirs, me) = (DottedSet::new(), DottedSet::new(), StoreId::new(0xa));
    /// # mine.put(&VersionVector::new(), me, 1)?;
    /// # theirs.sync(&mine)?;
    /// mine.context().vouch(me, theirs.context())?;
    /// mine.sync(&theirs)?;
    /// # mine = DottedSet::new();
    /// # assert!(matches!(mine.context().vouch(me, theirs.context()), Err(Error::ActorReused { .. })));
    /// # Ok::<(), quorate_clocks::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::TooManyActors`] or [`Error::TooManySiblings`] if the result is too large.
    #[doc(alias("merge"))]
    pub fn sync(&mut self, other: &Self) -> Result<(), Error>
    where
        T: Clone,
    {
        let stays = |(dot, _): &(Dot, T)| !other.supersedes(*dot);
        let comes = |(dot, _): &&(Dot, T)| !self.clock.contains(*dot);
        let staying = self.values.iter().filter(|value| stays(value)).count();
        let coming: Vec<_> = other.values.iter().filter(comes).cloned().collect();
        if staying + coming.len() > Self::SIBLINGS_MAX {
            return Err(Error::TooManySiblings { limit: Self::SIBLINGS_MAX });
        }
        self.clock.merge(&other.clock)?;
        self.values.retain(stays);
        if !coming.is_empty() {
            self.values.extend(coming);
            self.values.sort_unstable_by_key(|(dot, _)| *dot);
        }
        Ok(())
    }

    /// Marks `actor` as retired and returns its known number of writes.
    ///
    /// The actor can no longer write to this set or to any set that syncs with it. Its entry stays until
    /// [`compact`](Self::compact). One of its values on another replica still arrives with the next sync and
    /// can be replaced as usual.
    ///
    /// # Errors
    ///
    /// - [`Error::ActorInUse`] if the set holds a value from `actor`. Overwrite it from another actor with
    ///   the full [`context`](Self::context), or [`remove`](Self::remove) it.
    /// - [`Error::TooManyActors`] if the actor is unknown and the context is full.
    pub fn retire(&mut self, actor: StoreId) -> Result<u64, Error> {
        if self.holds(actor) {
            return Err(Error::ActorInUse { actor });
        }
        self.clock.retire(actor)
    }

    /// Prunes the entries of [settled](Retired::settle_sets) actors and returns the number pruned.
    /// [Distribute the list](Retired#distribute-the-list-first) to all nodes first.
    ///
    /// Keep the list as long as the data. Compact incoming sets before syncing them, and pass client contexts
    /// through [`Retired::compact`]. This rejects stale copies that could resurrect removed values. Do not
    /// [`put`](Self::put) as a listed actor.
    ///
    /// # Errors
    ///
    /// [`Error::Retired`] if this set [predates](Retired::admit) the settlement, or [`Error::ActorInUse`] if
    /// it holds a value from a listed actor.
    pub fn compact(&mut self, retired: &Retired) -> Result<usize, Error> {
        retired.admit(&self.clock)?;
        if let Some((dot, _)) = self.values.iter().find(|(dot, _)| retired.contains(dot.actor())) {
            return Err(Error::ActorInUse { actor: dot.actor() });
        }
        retired.compact(&mut self.clock)
    }

    /// Compares two sets: [`Causality::Before`] if a [`sync`](Self::sync) would change only `self`, and
    /// [`Causality::After`] if it would change only `other`. A removal counts as a write.
    pub fn compare(&self, other: &Self) -> Causality {
        let news = |of: &Self, to: &Self| to.values.iter().any(|(dot, _)| of.supersedes(*dot));
        match self.clock.compare(&other.clock) {
            Causality::Concurrent => Causality::Concurrent,
            clocks => Causality::of(
                clocks == Causality::Before || news(other, self),
                clocks == Causality::After || news(self, other),
            ),
        }
    }

    /// Whether the value with this dot was replaced or removed here.
    fn supersedes(&self, dot: Dot) -> bool {
        self.clock.contains(dot) && self.values.binary_search_by_key(&dot, |(dot, _)| *dot).is_err()
    }

    /// Whether there is a value that `actor` has put.
    pub(crate) fn holds(&self, actor: StoreId) -> bool {
        let first = self.values.partition_point(|(dot, _)| dot.actor() < actor);
        self.values.get(first).is_some_and(|(dot, _)| dot.actor() == actor)
    }

    /// Encodes the clock (as [`VersionVector::to_bytes`]), the number of values per actor, then the
    /// length-prefixed values.
    ///
    /// Dots are implied, because an actor's values are its latest writes. Numbers are varints, so a short
    /// value has one byte of overhead. `encode` writes a value. For raw bytes, use
    /// `|value, out| out.extend_from_slice(value)`.
    pub fn to_bytes(&self, mut encode: impl FnMut(&T, &mut Vec<u8>)) -> Vec<u8> {
        let mut out = Vec::new();
        self.clock.write_to(&mut out);
        self.held().for_each(|held| put_varint(&mut out, held));
        let mut bytes = Vec::new();
        for value in self.values() {
            bytes.clear();
            encode(value, &mut bytes);
            put_varint(&mut out, bytes.len() as u64);
            out.extend_from_slice(&bytes);
        }
        out
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes). `decode` parses one value.
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the encoding is invalid or `decode` returns `None`.
    pub fn from_bytes(bytes: &[u8], mut decode: impl FnMut(&[u8]) -> Option<T>) -> Result<Self, Error> {
        let mut reader = Reader::new("a dotted version vector set", bytes);
        let clock = VersionVector::read_from(&mut reader)?;
        let mut held = Vec::with_capacity(clock.len());
        for _ in 0..clock.len() {
            held.push(reader.varint()?);
        }
        Self::total(&clock, &held).map_err(|reason| reader.malformed(reason))?;
        let mut values = Vec::new();
        for dot in Self::dots(&clock, &held) {
            let len = reader.count(1, usize::MAX)?;
            let value = decode(reader.take(len)?).ok_or(reader.malformed("the value decoder failed"))?;
            values.push((dot, value));
        }
        reader.finish()?;
        Ok(Self { clock, values })
    }

    /// How many values each actor of the clock has.
    pub(crate) fn held(&self) -> impl Iterator<Item = u64> + '_ {
        let mut rest = self.values.as_slice();
        self.clock.iter().map(move |(actor, _)| {
            let held = rest.iter().take_while(|(dot, _)| dot.actor() == actor).count();
            rest = &rest[held..];
            held as u64
        })
    }

    /// How many values there are, if each actor of the clock has that many.
    fn total(clock: &VersionVector, held: &[u64]) -> Result<usize, &'static str> {
        let mut total = 0;
        for ((_, count), held) in clock.iter().zip(held) {
            if *held > count {
                return Err("more values than events");
            }
            if *held > (Self::SIBLINGS_MAX - total) as u64 {
                return Err("too many values");
            }
            total += *held as usize;
        }
        Ok(total)
    }

    /// Yields the dots lazily, so that a claimed count allocates nothing before its values are read.
    fn dots(clock: &VersionVector, held: &[u64]) -> impl Iterator<Item = Dot> {
        let latest = |((actor, count), held): ((StoreId, u64), &u64)| {
            (count - held + 1..=count).filter_map(move |counter| Dot::new(actor, counter))
        };
        clock.iter().zip(held).flat_map(latest)
    }

    #[cfg(feature = "serde")]
    pub(crate) fn from_parts(
        clock: VersionVector,
        held: &[u64],
        values: Vec<T>,
    ) -> Result<Self, &'static str> {
        if held.len() != clock.len() {
            return Err("`held` must have one count per actor in `clock`");
        }
        if Self::total(&clock, held)? != values.len() {
            return Err("the length of `values` must equal the sum of `held`");
        }
        let values = Self::dots(&clock, held).zip(values).collect();
        Ok(Self { clock, values })
    }
}

impl<T> Default for DottedSet<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: fmt::Debug> fmt::Debug for DottedSet<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DottedSet").field("clock", &self.clock).field("values", &self.values).finish()
    }
}

impl Retired {
    /// Like [`settle`](Self::settle), for all copies of a [`DottedSet`].
    ///
    /// An actor is skipped if any copy holds one of its values, which would look new to a pruned copy. Final
    /// counts are not recorded: a set checks each value by its dot, so a lower count is harmless if the
    /// retirement mark is present. The list cannot be merged with a list for vectors.
    ///
    /// # Errors
    ///
    /// The errors of [`merge`](Self::merge).
    pub fn settle_sets<'a, T: 'a>(
        &mut self,
        copies: impl IntoIterator<Item = &'a DottedSet<T>>,
    ) -> Result<usize, Error> {
        let copies: Vec<_> = copies.into_iter().collect();
        let holds = |actor| copies.iter().any(|copy| copy.holds(actor));
        self.settle_contexts(copies.iter().map(|copy| copy.context()), holds)
    }
}
