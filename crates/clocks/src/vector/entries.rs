//! Actors and counts side by side, sorted by actor, inline while they are few.
//!
//! Two slices instead of one of pairs: equal actors are then found by comparing memory, and the counts of 128
//! actors are compared or merged a vector register at a time.

use alloc::vec::Vec;

/// A count: the number of an actor's events in the lower 62 bits, [`RETIRED`] above them. Never zero. The top
/// bit is free, so that the sign of a difference tells which of two counts is smaller.
pub(crate) type Count = u64;

#[derive(Clone)]
pub(crate) struct Entries(Repr);

#[derive(Clone)]
enum Repr {
    // Zero-padded, because a fixed-length loop is faster than one that stops at `len`.
    Inline { len: usize, actors: [u128; INLINE], counts: [Count; INLINE] },
    Heap { actors: Vec<u128>, counts: Vec<Count> },
}

impl Entries {
    pub(crate) const fn new() -> Self {
        Self(Repr::Inline { len: 0, actors: [0; INLINE], counts: [0; INLINE] })
    }

    pub(crate) fn with_capacity(capacity: usize) -> Self {
        if capacity <= INLINE {
            return Self::new();
        }
        Self(Repr::Heap { actors: Vec::with_capacity(capacity), counts: Vec::with_capacity(capacity) })
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.actors().len()
    }

    #[inline]
    pub(crate) fn actors(&self) -> &[u128] {
        match &self.0 {
            Repr::Inline { len, actors, .. } => &actors[..*len],
            Repr::Heap { actors, .. } => actors,
        }
    }

    #[inline]
    pub(crate) fn counts(&self) -> &[Count] {
        match &self.0 {
            Repr::Inline { len, counts, .. } => &counts[..*len],
            Repr::Heap { counts, .. } => counts,
        }
    }

    #[inline]
    pub(crate) fn counts_mut(&mut self) -> &mut [Count] {
        match &mut self.0 {
            Repr::Inline { len, counts, .. } => &mut counts[..*len],
            Repr::Heap { counts, .. } => counts,
        }
    }

    #[inline]
    pub(crate) fn both_mut(&mut self) -> (&mut [u128], &mut [Count]) {
        match &mut self.0 {
            Repr::Inline { len, actors, counts } => (&mut actors[..*len], &mut counts[..*len]),
            Repr::Heap { actors, counts } => (actors, counts),
        }
    }

    /// The padded arrays of both, if both are inline and have the same length.
    #[inline]
    pub(crate) fn inline<'a>(&'a self, other: &'a Self) -> Option<[Inline<'a>; 2]> {
        match (&self.0, &other.0) {
            (
                Repr::Inline { len, actors, counts },
                Repr::Inline { len: other_len, actors: other_actors, counts: other_counts },
            ) if len == other_len => Some([
                Inline { len: *len, actors, counts },
                Inline { len: *len, actors: other_actors, counts: other_counts },
            ]),
            _ => None,
        }
    }

    /// Like [`inline`](Entries::inline), with mutable access to the counts of `self`.
    #[inline]
    pub(crate) fn inline_mut<'a>(
        &'a mut self,
        other: &'a Self,
    ) -> Option<(&'a [u128; INLINE], &'a mut [Count; INLINE], Inline<'a>)> {
        match (&mut self.0, &other.0) {
            (
                Repr::Inline { len, actors, counts },
                Repr::Inline { len: other_len, actors: other_actors, counts: other_counts },
            ) if *len == *other_len => {
                Some((actors, counts, Inline { len: *other_len, actors: other_actors, counts: other_counts }))
            }
            _ => None,
        }
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (u128, Count)> + '_ {
        self.actors().iter().copied().zip(self.counts().iter().copied())
    }

    #[inline]
    pub(crate) fn find(&self, actor: u128) -> Result<usize, usize> {
        let actors = self.actors();
        if actors.len() > INLINE {
            return actors.binary_search(&actor);
        }
        // A linear search is faster for so few.
        for (index, other) in actors.iter().enumerate() {
            if *other >= actor {
                return if *other == actor { Ok(index) } else { Err(index) };
            }
        }
        Err(actors.len())
    }

    #[inline]
    pub(crate) fn count(&self, actor: u128) -> Count {
        self.find(actor).map_or(0, |index| self.counts()[index])
    }

    /// Adds an entry behind the last one.
    pub(crate) fn push(&mut self, actor: u128, count: Count) {
        let index = self.len();
        self.grow(index + 1);
        let (actors, counts) = self.both_mut();
        actors[index] = actor;
        counts[index] = count;
    }

    pub(crate) fn insert(&mut self, index: usize, actor: u128, count: Count) {
        let len = self.len();
        self.grow(len + 1);
        let (actors, counts) = self.both_mut();
        actors.copy_within(index..len, index + 1);
        counts.copy_within(index..len, index + 1);
        actors[index] = actor;
        counts[index] = count;
    }

    /// Extends the length to `len`. The caller must write the new entries.
    pub(crate) fn grow(&mut self, len: usize) {
        match &mut self.0 {
            Repr::Inline { len: inline, .. } if len <= INLINE => *inline = len,
            Repr::Inline { len: inline, actors, counts } => {
                // At least doubled, as a `Vec` would, so that adding actors one by one stays cheap.
                let capacity = len.max(2 * INLINE);
                let mut heap_actors = Vec::with_capacity(capacity);
                let mut heap_counts = Vec::with_capacity(capacity);
                heap_actors.extend_from_slice(&actors[..*inline]);
                heap_counts.extend_from_slice(&counts[..*inline]);
                heap_actors.resize(len, 0);
                heap_counts.resize(len, 0);
                self.0 = Repr::Heap { actors: heap_actors, counts: heap_counts };
            }
            Repr::Heap { actors, counts } => {
                actors.resize(len, 0);
                counts.resize(len, 0);
            }
        }
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(u128, Count) -> bool) {
        let (actors, counts) = self.both_mut();
        let mut kept = 0;
        for index in 0..actors.len() {
            let actor = actors[index];
            let count = counts[index];
            if keep(actor, count) {
                actors[kept] = actor;
                counts[kept] = count;
                kept += 1;
            }
        }
        match &mut self.0 {
            Repr::Inline { len, actors, counts } => {
                actors[kept..*len].fill(0);
                counts[kept..*len].fill(0);
                *len = kept;
            }
            Repr::Heap { actors, counts } => {
                actors.truncate(kept);
                counts.truncate(kept);
                if kept <= INLINE {
                    let mut inline = Self::new();
                    for (actor, count) in self.iter() {
                        inline.push(actor, count);
                    }
                    *self = inline;
                }
            }
        }
    }
}

/// Inline entries, including their zero padding.
#[derive(Clone, Copy)]
pub(crate) struct Inline<'a> {
    pub(crate) len: usize,
    pub(crate) actors: &'a [u128; INLINE],
    pub(crate) counts: &'a [Count; INLINE],
}

/// How many entries need no allocation.
pub(crate) const INLINE: usize = 8;
/// The flag of a retired actor.
pub(crate) const RETIRED: Count = 1 << 62;
/// The most events of one actor.
pub(crate) const COUNT_MAX: u64 = RETIRED - 1;
