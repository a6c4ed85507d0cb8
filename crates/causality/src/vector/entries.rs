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

    /// Both in full if they are inline and have as many actors.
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

    /// As [`inline`](Entries::inline), with this one's counts to be changed.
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
        // Few enough to look at one after the other.
        for (place, other) in actors.iter().enumerate() {
            if *other >= actor {
                return if *other == actor { Ok(place) } else { Err(place) };
            }
        }
        Err(actors.len())
    }

    #[inline]
    pub(crate) fn count(&self, actor: u128) -> Count {
        self.find(actor).map_or(0, |place| self.counts()[place])
    }

    /// Adds an entry behind the last one.
    pub(crate) fn push(&mut self, actor: u128, count: Count) {
        let place = self.len();
        self.grow(place + 1);
        let (actors, counts) = self.both_mut();
        (actors[place], counts[place]) = (actor, count);
    }

    pub(crate) fn insert(&mut self, place: usize, actor: u128, count: Count) {
        let len = self.len();
        self.grow(len + 1);
        let (actors, counts) = self.both_mut();
        actors.copy_within(place..len, place + 1);
        counts.copy_within(place..len, place + 1);
        (actors[place], counts[place]) = (actor, count);
    }

    /// Makes room up to `len` entries; what the new ones hold is for the caller to write.
    pub(crate) fn grow(&mut self, len: usize) {
        match &mut self.0 {
            Repr::Inline { len: inline, .. } if len <= INLINE => *inline = len,
            Repr::Inline { len: inline, actors, counts } => {
                // At least doubled, as a `Vec` would, so that adding actors one by one stays cheap.
                let mut wide =
                    (Vec::with_capacity(len.max(2 * INLINE)), Vec::with_capacity(len.max(2 * INLINE)));
                wide.0.extend_from_slice(&actors[..*inline]);
                wide.1.extend_from_slice(&counts[..*inline]);
                wide.0.resize(len, 0);
                wide.1.resize(len, 0);
                self.0 = Repr::Heap { actors: wide.0, counts: wide.1 };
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
        for place in 0..actors.len() {
            let actor = actors[place];
            let count = counts[place];
            if keep(actor, count) {
                (actors[kept], counts[kept]) = (actor, count);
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
                    let mut few = Self::new();
                    self.iter().for_each(|(actor, count)| few.push(actor, count));
                    *self = few;
                }
            }
        }
    }
}

/// Entries with the zeros behind them.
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
