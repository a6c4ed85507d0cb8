//! Deduplicates causal writes that got two dots.
//!
//! A coordinator that is not a replica asks one to assign the dot, and a second if the first is silent. Both
//! may do so. A write ID identifies the duplicates, and a replacing write remembers that ID so that a late
//! duplicate does not reappear.

use quorate_clocks::{Dot, DottedSet};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::sibling::Sibling;
use crate::types::message::CallId;

/// Set in a write ID if a second replica was asked.
const SENT_TWICE: u64 = 1;
/// The maximum number of remembered writes for which a second replica was asked.
const SENT_TWICE_MAX: usize = 64;
/// The maximum number of other remembered writes. Such a write has a duplicate only if it was replaced before
/// the second request became known.
const OTHERS_MAX: usize = 16;
/// The maximum number of replaced writes in a record.
pub(crate) const REPLACED_MAX: usize = SENT_TWICE_MAX + OTHERS_MAX;

/// Derives a write ID from a hash of the operation. It is nonzero, because zero means no ID.
pub(crate) fn id_from_hash(hash: u64, is_doubled: bool) -> u64 {
    (hash & !SENT_TWICE).max(2) | if is_doubled { SENT_TWICE } else { 0 }
}

/// The ID of an operation's write, which is the same on each replica.
pub(crate) fn write_id(call: CallId, is_doubled: bool) -> u64 {
    id_from_hash(xxh3_64_with_seed(&call.operation.to_le_bytes(), call.boot.get()), is_doubled)
}

/// Whether two IDs identify the same write.
fn is_same(one: u64, other: u64) -> bool {
    one | SENT_TWICE == other | SENT_TWICE
}

/// Finds the dot of a write, and records whether a second replica was asked. Also returns whether that
/// changed the set.
pub(crate) fn find_write(set: &mut DottedSet<Sibling>, id: u64) -> Option<(Dot, bool)> {
    let (dot, sibling) = set.iter_mut().find(|(_, sibling)| is_same(sibling.write, id))?;
    let known = sibling.write;
    sibling.write |= id;
    Some((dot, known != sibling.write))
}

/// Copies the [`SENT_TWICE`] flags from another replica's siblings.
pub(super) fn copy_flags(set: &mut DottedSet<Sibling>, other: &DottedSet<Sibling>) {
    for (dot, sibling) in set.iter_mut().filter(|(_, sibling)| sibling.write & SENT_TWICE == 0) {
        let copy = other.iter().find(|(other, _)| *other == dot);
        sibling.write |= copy.map_or(0, |(_, copy)| copy.write & SENT_TWICE);
    }
}

/// The visible siblings: each write once, without late duplicates of replaced writes.
pub(crate) fn visible_siblings(set: &DottedSet<Sibling>) -> Vec<&Sibling> {
    let all: Vec<&Sibling> = set.values().collect();
    let is_visible = |at: usize| {
        let is_duplicate = |other: u64| is_same(other, all[at].write);
        all[at].write == 0
            || !(all[..at].iter().any(|other| is_duplicate(other.write))
                || all.iter().any(|other| other.replaced.iter().any(|replaced| is_duplicate(*replaced))))
    };
    (0..all.len()).filter(|at| is_visible(*at)).map(|at| all[at]).collect()
}

/// The write IDs of some siblings, and of the writes that they have replaced, newest first.
pub(crate) fn write_ids(siblings: &[&Sibling]) -> Vec<u64> {
    // Each with the number of writes that have replaced it since.
    let own = siblings.iter().filter(|sibling| sibling.write != 0).map(|sibling| (0, sibling.write));
    let replaced = siblings.iter().flat_map(|sibling| (1..).zip(sibling.replaced.iter().copied()));
    let mut all: Vec<(u32, u64)> = own.chain(replaced).collect();
    all.sort_by_key(|(since, _)| *since);
    let mut writes: Vec<u64> = Vec::with_capacity(all.len());
    for (_, write) in all {
        match writes.iter_mut().find(|known| is_same(**known, write)) {
            Some(known) => *known |= write,
            None => writes.push(write),
        }
    }
    let mut sent_twice = 0;
    let mut others = 0;
    writes.retain(|write| {
        let (count, limit) = match write & SENT_TWICE {
            0 => (&mut others, OTHERS_MAX),
            _ => (&mut sent_twice, SENT_TWICE_MAX),
        };
        *count += 1;
        *count <= limit
    });
    writes
}
