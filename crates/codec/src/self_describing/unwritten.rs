//! Finds the stored fields that a type reads but does not write.
//!
//! A program that is ahead of its cluster writes snapshots before its migration runs. Those would lack such a
//! field.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::schema::Dropped;

use super::differences::{self, Kind};
use super::edits::{EditedCopies, Reencode, Reference};
use super::encoder::Skipped;
use super::error::Result;
use super::field_counts::{Emptiness, FieldCounts, Sample};
use super::notes::Notes;
use super::tree::Node;

/// `kept` is a new encoding of what was decoded from `stored`. `skipped` has the fields that
/// `skip_serializing_if` has left out of it.
#[cold]
pub(super) fn find(
    stored: &[u8],
    kept: &[u8],
    skipped: &Skipped,
    reencode: Reencode<'_>,
    dropped: &mut Dropped,
) -> Result<()> {
    if !may_have_lost_field(stored, kept, skipped, dropped)? {
        return Ok(());
    }
    let Some(baseline) = reencode(stored) else { return Ok(()) };
    let no_notes = Notes::new();
    let before = Node::parse(stored, &no_notes)?;
    let after = Node::parse(&baseline.bytes, &baseline.notes)?;
    let reference = Reference { source: stored, value: &after, reencode };
    let mut copies = EditedCopies::new(&before, &reference);

    let mut differences = Vec::from_iter(differences::find(&before, &after));
    let rarer = rarer_entries(&before, &after);
    differences.retain(|(difference, offsets)| match difference.kind {
        Kind::Missing | Kind::Dispensable => true,
        // Each field inside an alias is unmatched, and most are written as they were.
        Kind::Unmatched => !offsets.is_disjoint(&rarer),
        Kind::Changed | Kind::InKey | Kind::Added | Kind::Skipped => false,
    });
    // The fields inside a lost one come after it, and need no report of their own.
    differences.sort_by_key(|(_, offsets)| offsets.first().copied());
    let mut inside_lost = BTreeSet::new();
    for (difference, mut offsets) in differences {
        offsets.retain(|at| !inside_lost.contains(at));
        // A map has a difference for each key, so these tests must not walk the value for each one.
        if offsets.is_empty() || !copies.is_unwritten(difference, &offsets)? {
            continue;
        }
        if !dropped.schema.is_exact() && !copies.any_value(&offsets, |value| !value.is_empty()) {
            continue;
        }
        dropped.note_in(difference.owner, difference.field);
        before.for_each_entry(&mut |entry| {
            if offsets.contains(&entry.value.at) {
                entry.value.for_each_entry(&mut |inner| _ = inside_lost.insert(inner.value.at));
            }
        });
    }
    Ok(())
}

/// The offsets of the stored fields that the baseline has less often with that value, at any place.
fn rarer_entries(stored: &Node<'_>, baseline: &Node<'_>) -> BTreeSet<usize> {
    let mut surplus = BTreeMap::<_, i64>::new();
    stored.for_each_entry(&mut |entry| *surplus.entry((entry.key.hash, entry.value.hash)).or_default() += 1);
    baseline
        .for_each_entry(&mut |entry| *surplus.entry((entry.key.hash, entry.value.hash)).or_default() -= 1);
    let mut offsets = BTreeSet::new();
    stored.for_each_entry(&mut |entry| {
        if surplus[&(entry.key.hash, entry.value.hash)] > 0 {
            offsets.insert(entry.value.at);
        }
    });
    offsets
}

/// Whether some struct of `kept` may lack a stored field, without a known reason. It spares most states the
/// memory of a tree.
fn may_have_lost_field(stored: &[u8], kept: &[u8], skipped: &Skipped, dropped: &Dropped) -> Result<bool> {
    let before = FieldCounts::of(stored, &BTreeSet::new(), Emptiness::IsData)?;
    let after = FieldCounts::of(kept, &BTreeSet::new(), Emptiness::IsData)?;
    Ok(before.sites.iter().any(|(&site @ (path, name), tally)| {
        let is_skipped = skipped
            .get(name)
            .is_some_and(|skips| after.occurrences(name) + skips == before.occurrences(name));
        let is_rarer = tally.count > after.count(site) && !is_skipped;
        // The variants of a tagged enum share a path, so one may have gained the field that another has lost.
        let has_changed = |sample: &Sample| {
            before.tagged_structs(path, sample.shape, sample.tag)
                > after.tagged_structs(path, sample.shape, sample.tag)
        };
        let may_have_moved = tally.samples.iter().any(has_changed) && tally.count < before.all_structs(path);
        (is_rarer || may_have_moved) && !dropped.fields.contains(name)
    }))
}
