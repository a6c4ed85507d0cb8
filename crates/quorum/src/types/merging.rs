//! Merges the siblings of a key. A value that the merge function declines stays a sibling, and does not hold
//! up the others.

use bytes::Bytes;
use quorate_storage::MergeFn;

use super::config::Config;
use super::keyspace::try_merge;
use super::record::Sibling;

/// Merges the values of a read. Returns one value unless the function has declined some.
pub(crate) fn merge_values(merge: MergeFn, values: Vec<Bytes>) -> Vec<Bytes> {
    let mut merged = Vec::<Bytes>::new();
    // The position in `merged` of the value that absorbs the others.
    let mut joined = 0;
    for value in values {
        let Some(known) = merged.get(joined) else {
            merged.push(value);
            continue;
        };
        if let Some(result) = try_merge(merge, known, &value) {
            merged[joined] = result;
        } else if !merged.contains(&value) {
            // The function declines a value that it cannot read even together with itself.
            if try_merge(merge, known, known).is_none() {
                joined = merged.len();
            }
            merged.push(value);
        }
    }
    merged
}

/// A write together with the siblings that its writer has not seen.
pub(crate) struct Absorbed {
    /// The write, with each value that the function has accepted.
    pub(crate) write: Sibling,
    /// The other values, each once. A context has no gaps, so they need new dots if the write is to replace
    /// the unseen siblings.
    pub(crate) declined: Vec<Sibling>,
}

pub(crate) fn absorb(merge: MergeFn, write: &Sibling, unseen: &[&Sibling]) -> Absorbed {
    let mut write = write.clone();
    let mut declined = Vec::new();
    for other in unseen {
        if let (Some(value), Some(unseen_value)) = (&write.value, &other.value) {
            let Some(joined) = try_merge(merge, value, unseen_value) else {
                keep(&mut declined, other);
                continue;
            };
            write.value = Some(joined);
        }
        write.dependencies.merge(&other.dependencies);
    }
    Absorbed { write, declined }
}

/// Whether the siblings would take half of what a key may hold.
///
/// A declined value gets a new dot only then, because a new dot outlives a concurrent write that replaces the
/// old one.
pub(crate) fn is_crowded(config: &Config, write: &Sibling, unseen: &[&Sibling]) -> bool {
    let values = unseen.iter().copied().chain([write]).filter_map(|sibling| sibling.value.as_ref());
    let bytes: usize = values.map(Bytes::len).sum();
    unseen.len() >= config.siblings_max / 2 || bytes >= config.record_bytes_max / 2
}

/// Two replicas may each have given the same value a new dot.
fn keep(declined: &mut Vec<Sibling>, sibling: &Sibling) {
    match declined.iter_mut().find(|known| known.value == sibling.value) {
        Some(known) => known.dependencies.merge(&sibling.dependencies),
        // The copy has no write ID, because the write lists that ID among those that it has replaced.
        None => declined.push(Sibling {
            value: sibling.value.clone(),
            dependencies: sibling.dependencies.clone(),
            ..Sibling::default()
        }),
    }
}
