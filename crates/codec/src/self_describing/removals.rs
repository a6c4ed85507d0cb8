//! Applies the removals that name their struct, such as `User.note`.
//!
//! The [field counts](super::field_counts) know no names of structs. So the declared fields are taken out of
//! the encodings before the count.

use std::collections::BTreeSet;

use quorate_core::schema::Dropped;

use super::differences::{self, Kind};
use super::encoder::{Noted, Skipped};
use super::error::Result;
use super::notes::Notes;
use super::tree::Node;

/// A stored value and its new encoding, without the declared fields that only one of them has.
pub(super) struct Undeclared {
    pub(super) stored: Vec<u8>,
    pub(super) kept: Vec<u8>,
    /// The fields that `skip_serializing_if` has left out of `kept`.
    pub(super) skipped: Skipped,
}

#[cold]
pub(super) fn take_out(stored: &[u8], kept: &Noted, dropped: &mut Dropped) -> Result<Undeclared> {
    let no_notes = Notes::new();
    let mut before = Node::parse(stored, &no_notes)?;
    let mut after = Node::parse(&kept.bytes, &kept.notes)?;
    let mut skipped = kept.skipped.clone();
    let mut removed = BTreeSet::new();
    let mut defaults = BTreeSet::new();
    for (difference, offsets) in differences::find(&before, &after) {
        // The count applies the names that stand for each struct.
        if !difference.is_declared(dropped.schema) || dropped.is_declared(difference.field) {
            continue;
        }
        match difference.kind {
            Kind::Missing | Kind::Dispensable => removed.extend(offsets),
            Kind::Added => defaults.extend(offsets),
            Kind::Skipped => {
                if let Some(count) = skipped.get_mut(difference.field) {
                    *count = count.saturating_sub(offsets.len() as u64);
                }
            }
            Kind::Changed | Kind::Unmatched | Kind::InKey => {}
        }
    }
    dropped.has_removed_data |= !removed.is_empty();
    before.edit_entries(&|value| !removed.contains(&value.at));
    after.edit_entries(&|value| !defaults.contains(&value.at));
    Ok(Undeclared { stored: before.to_bytes(), kept: after.to_bytes(), skipped })
}
