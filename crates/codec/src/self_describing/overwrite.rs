//! Checks a new value against a stored one that its type cannot decode.

use quorate_core::schema::Dropped;

use super::differences::{self, Kind};
use super::encoder::Noted;
use super::error::Result;
use super::notes::Notes;
use super::tree::Node;

/// Notes each stored field with a value that `new` does not have at the same place.
pub(super) fn find_erased(stored: &[u8], new: &Noted, dropped: &mut Dropped) -> Result<()> {
    let no_notes = Notes::new();
    let before = Node::parse(stored, &no_notes)?;
    let after = Node::parse(&new.bytes, &new.notes)?;
    for (difference, offsets) in differences::find(&before, &after) {
        if matches!(difference.kind, Kind::Changed | Kind::Added | Kind::Skipped) {
            continue;
        }
        let has_value =
            before.find(&mut |part| (offsets.contains(&part.at) && !part.is_none()).then_some(()));
        if has_value.is_some() || difference.kind == Kind::InKey {
            dropped.note_in(difference.owner, difference.field);
        }
        if dropped.fields.len() == Dropped::FIELDS_MAX {
            break;
        }
    }
    Ok(())
}
