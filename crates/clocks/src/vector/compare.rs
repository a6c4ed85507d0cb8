//! Compares two vectors.
//!
//! `compare_entries` is the general algorithm. The rest are fast paths for vectors with the same actors,
//! which is the usual case.

use core::cmp::Ordering;

use super::entries::{COUNT_MAX, Count, Entries, INLINE, Inline, RETIRED};

/// The happened-before relation between two events or versions.
#[doc(alias("happened before", "happens before"))]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum Causality {
    /// Both have the same causal history.
    Equal,
    /// The first happened before the second and may have caused it.
    Before,
    /// The first happened after the second.
    After,
    /// Neither happened before the other.
    Concurrent,
}

impl Causality {
    /// Converts to an [`Ordering`], or `None` if concurrent.
    pub const fn ordering(self) -> Option<Ordering> {
        match self {
            Self::Before => Some(Ordering::Less),
            Self::After => Some(Ordering::Greater),
            Self::Equal => Some(Ordering::Equal),
            Self::Concurrent => None,
        }
    }

    /// Swaps `Before` and `After`.
    #[must_use]
    pub const fn reverse(self) -> Self {
        match self {
            Self::Before => Self::After,
            Self::After => Self::Before,
            same => same,
        }
    }

    /// Combines the relations of two disjoint parts of a vector.
    const fn and(self, other: Self) -> Self {
        let bits = self as u8;
        let other = other as u8;
        Self::of((bits | other) & 1 != 0, (bits | other) & 2 != 0)
    }

    /// The relation in which the first lacks something of the second (`less`), the second of the first
    /// (`greater`), both or neither. Its number has a bit for each.
    #[inline]
    pub(crate) const fn of(less: bool, greater: bool) -> Self {
        // Matching on the discriminant compiles without branches.
        match less as u8 | (greater as u8) << 1 {
            0 => Self::Equal,
            1 => Self::Before,
            2 => Self::After,
            _ => Self::Concurrent,
        }
    }
}

/// The causal order of `a` relative to `b`, in one pass over both.
#[inline]
pub(super) fn compare(a: &Entries, b: &Entries) -> Causality {
    match a.inline(b) {
        Some([a_inline, b_inline]) if a_inline.len <= LANES => {
            compare_inline::<LANES>(a_inline, b_inline).unwrap_or_else(|| compare_entries(a, b, 0))
        }
        Some([a_inline, b_inline]) => {
            compare_inline::<INLINE>(a_inline, b_inline).unwrap_or_else(|| compare_entries(a, b, 0))
        }
        None => compare_heap(a, b),
    }
}

#[inline]
fn same_actors<const N: usize>(a: Inline<'_>, b: Inline<'_>) -> bool {
    (0..N).fold(0, |bits, index| bits | (a.actors[index] ^ b.actors[index])) == 0
}

/// Compares four counts at a time. For a longer slice, the compiler would call `memcmp`.
#[inline]
fn same_counts<const N: usize>(a: Inline<'_>, b: Inline<'_>) -> bool {
    (0..N).step_by(LANES).all(|start| a.counts[start..start + LANES] == b.counts[start..start + LANES])
}

/// Returns `None` if the actors differ. Has no per-entry branch, so the compiler vectorises it.
#[inline]
fn compare_inline<const N: usize>(a: Inline<'_>, b: Inline<'_>) -> Option<Causality> {
    if !same_actors::<N>(a, b) {
        return None;
    }
    if same_counts::<N>(a, b) {
        return Some(Causality::Equal);
    }
    Some(compare_inline_counts::<N>(a.counts, b.counts))
}

/// Not inlined, so that the fast path for equal vectors saves no registers.
#[inline(never)]
fn compare_inline_counts<const N: usize>(a: &[Count; INLINE], b: &[Count; INLINE]) -> Causality {
    let mut below = 0u64;
    let mut above = 0u64;
    let mut bits = 0u64;
    for index in 0..N {
        let a = a[index];
        let b = b[index];
        below |= a.wrapping_sub(b);
        above |= b.wrapping_sub(a);
        bits |= a | b;
    }
    if bits & RETIRED != 0 {
        return compare_counts(a, b);
    }
    // The top bit of a difference is set if the first is the smaller.
    Causality::of(below >> 63 == 1, above >> 63 == 1)
}

/// A vector of one block cannot gain from an early exit, so it skips the loop over blocks.
#[inline(never)]
fn compare_heap(a: &Entries, b: &Entries) -> Causality {
    if a.len() > BLOCK || a.actors() != b.actors() {
        return compare_blocks(a, b);
    }
    if a.counts() == b.counts() { Causality::Equal } else { compare_counts(a.counts(), b.counts()) }
}

/// Compares block by block while the actors are the same. An equal block costs two memory comparisons, and
/// the loop ends as soon as the vectors are known to be concurrent.
fn compare_blocks(a: &Entries, b: &Entries) -> Causality {
    let a_actors = a.actors();
    let b_actors = b.actors();
    let a_counts = a.counts();
    let b_counts = b.counts();
    if a_actors.len() != b_actors.len() {
        return compare_entries(a, b, 0);
    }
    let mut found = Causality::Equal;
    let mut start = 0;
    let mut block = BLOCK;
    while start < a_actors.len() {
        let end = a_actors.len().min(start + block);
        if a_actors[start..end] != b_actors[start..end] {
            return found.and(compare_entries(a, b, start));
        }
        if a_counts[start..end] != b_counts[start..end] {
            found = found.and(compare_counts(&a_counts[start..end], &b_counts[start..end]));
            if found == Causality::Concurrent {
                return found;
            }
        }
        start = end;
        block = 4 * BLOCK;
    }
    found
}

/// The larger count of the two, and retired if either is.
pub(super) fn join(a: Count, b: Count) -> Count {
    (a & COUNT_MAX).max(b & COUNT_MAX) | ((a | b) & RETIRED)
}

/// The smaller count of the two, and retired if both are.
pub(super) fn meet(a: Count, b: Count) -> Count {
    (a & COUNT_MAX).min(b & COUNT_MAX) | (a & b & RETIRED)
}

/// Whether anything of `a` is missing in `b`: events, or that the actor is retired.
pub(super) fn exceeds(a: Count, b: Count) -> bool {
    join(a, b) != b
}

#[inline(never)]
fn compare_counts(a: &[Count], b: &[Count]) -> Causality {
    let mut below = 0u64;
    let mut above = 0u64;
    let mut bits = 0u64;
    for (a, b) in a.iter().zip(b) {
        below |= a.wrapping_sub(*b);
        above |= b.wrapping_sub(*a);
        bits |= a | b;
    }
    if bits & RETIRED == 0 {
        return Causality::of(below >> 63 == 1, above >> 63 == 1);
    }
    let pairs = || a.iter().zip(b);
    Causality::of(pairs().any(|(a, b)| exceeds(*b, *a)), pairs().any(|(a, b)| exceeds(*a, *b)))
}

/// Compares the entries from `start` on, as in a merge join. The actors before `start` must be the same in
/// both.
#[inline(never)]
fn compare_entries(a: &Entries, b: &Entries, start: usize) -> Causality {
    let a_actors = a.actors();
    let b_actors = b.actors();
    let a_counts = a.counts();
    let b_counts = b.counts();
    let mut i = start;
    let mut j = start;
    // The longer vector has an actor that the other lacks.
    let mut less = a_actors.len() < b_actors.len();
    let mut greater = a_actors.len() > b_actors.len();
    while i < a_actors.len() && j < b_actors.len() && !(less && greater) {
        match a_actors[i].cmp(&b_actors[j]) {
            Ordering::Less => {
                greater = true;
                i += 1;
            }
            Ordering::Greater => {
                less = true;
                j += 1;
            }
            Ordering::Equal => {
                less |= exceeds(b_counts[j], a_counts[i]);
                greater |= exceeds(a_counts[i], b_counts[j]);
                i += 1;
                j += 1;
            }
        }
    }
    Causality::of(less || j < b_actors.len(), greater || i < a_actors.len())
}

/// The length of the shortest fast path. This many entries fit in a few SIMD registers.
pub(super) const LANES: usize = 4;
/// The length of the first block. Later blocks are four times as long.
const BLOCK: usize = 16;
