//! Finds the fields that a type has and a stored value lacks. After a rollback, those are what the newer
//! program has removed.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::schema::Dropped;

use super::encoder::Skipped;
use super::error::Result;
use super::field_counts::{Emptiness, FieldCounts};

/// `kept` is a new encoding of what was decoded from `stored`. `skipped` has the fields that
/// `skip_serializing_if` has left out of it.
#[cold]
pub(super) fn find(stored: &[u8], kept: &[u8], skipped: &Skipped, dropped: &mut Dropped) -> Result<()> {
    let before = FieldCounts::of(stored, &BTreeSet::new(), Emptiness::IsData)?;
    let after = FieldCounts::of(kept, &BTreeSet::new(), Emptiness::IsData)?;

    // A field occurs in a value whether it is written or skipped. The author's type has it wherever this type
    // does if it occurs as often.
    let author_skipped = dropped.author.as_ref().map(|author| author.skipped.clone());
    let missing_occurrences = |name: &str| {
        let author_skips =
            author_skipped.as_ref().and_then(|skipped| skipped.get(name)).copied().unwrap_or(0);
        let own_skips = skipped.get(name).copied().unwrap_or(0);
        let stored = before.occurrences(name).saturating_add(author_skips);
        (after.occurrences(name) + own_skips).saturating_sub(stored)
    };
    let is_skipped_by_author = |name: &str| {
        author_skipped.as_ref().is_some_and(|skipped| skipped.contains_key(name))
            && missing_occurrences(name) == 0
    };

    let mut gained = BTreeMap::<u64, Vec<&str>>::new();
    for (&(path, name), tally) in &after.sites {
        // The fields inside an absent field need no report of their own.
        if before.all_structs(path) > 0
            && tally.count > before.count((path, name))
            && !is_skipped_by_author(name)
        {
            gained.entry(path).or_default().push(name);
        }
    }
    for (path, names) in gained {
        // The type has read these fields, and writes them under other names.
        let aliases = before.at(path).filter(|&(&(_, name), tally)| {
            let is_read = !dropped.fields.contains(name) && !dropped.is_declared(name);
            is_read && !skipped.contains_key(name) && tally.count > after.count((path, name))
        });
        if names.len() > aliases.count() {
            for name in names {
                dropped.note_absent(name);
            }
        }
    }

    // Only a recorded author says which fields it has skipped too.
    let Some(author) = dropped.author.clone() else { return Ok(()) };
    // An absent field may have a struct as its default, and that struct's skipped fields need no report of
    // their own.
    let default_structs = after.structs_missing_from(&before);
    for &name in skipped.keys() {
        let is_known_gone = dropped.may_be_renamed || author.has_removed(name);
        let excused = if is_known_gone { 0 } else { default_structs };
        if missing_occurrences(name) > excused {
            dropped.note_absent(name);
        }
    }
    Ok(())
}
