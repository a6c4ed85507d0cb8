//! Lets the unknown fields go that are `None` wherever they occur, because `None` is no value.

use std::collections::BTreeSet;

use super::differences::{self, Kind};
use super::encoder::Noted;
use super::error::Result;
use super::notes::Notes;
use super::tree::Node;

/// A copy of `stored` without the fields that are `None` and that the `baseline` lacks. `None` if there is no
/// such field.
#[cold]
pub(super) fn take_out(stored: &[u8], baseline: &Noted) -> Result<Option<Vec<u8>>> {
    let no_notes = Notes::new();
    let mut before = Node::parse(stored, &no_notes)?;
    let after = Node::parse(&baseline.bytes, &baseline.notes)?;
    let mut lacking = BTreeSet::new();
    for (difference, offsets) in differences::find(&before, &after) {
        if matches!(difference.kind, Kind::Dispensable | Kind::Unmatched) {
            lacking.extend(offsets);
        }
    }
    let mut unset = BTreeSet::new();
    before.for_each_entry(&mut |entry| {
        // A key that is no text may have unknown fields of its own.
        if entry.value.is_none() && entry.key.text().is_some() && lacking.contains(&entry.value.at) {
            unset.insert(entry.value.at);
        }
    });
    if unset.is_empty() {
        return Ok(None);
    }
    before.edit_entries(&|value| !unset.contains(&value.at));
    Ok(Some(before.to_bytes()))
}
