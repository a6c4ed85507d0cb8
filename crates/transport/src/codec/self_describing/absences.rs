//! Finds the fields that a type has and a stored value lacks. After a rollback, those are what the newer program has removed.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::schema::Dropped;

use super::census::{Census, Emptiness};
use super::error::Result;

/// `kept` is a new encoding of what was decoded from `stored`. `skipped` has the fields that `skip_serializing_if` has left out of it.
#[cold]
pub(super) fn find(
    stored: &[u8],
    kept: &[u8],
    skipped: &BTreeSet<&'static str>,
    dropped: &mut Dropped,
) -> Result<()> {
    let before = Census::of(stored, &BTreeSet::new(), Emptiness::IsData)?;
    let after = Census::of(kept, &BTreeSet::new(), Emptiness::IsData)?;

    let mut gained = BTreeMap::<u64, Vec<&str>>::new();
    for (&(path, name), tally) in &after.sites {
        // The fields inside an absent field need no report of their own.
        if before.all_structs(path) > 0 && tally.count > before.counts((path, name)).0 {
            gained.entry(path).or_default().push(name);
        }
    }
    for (path, names) in gained {
        // The type has read these fields, and writes them under other names.
        let aliases = before.at(path).filter(|&(&site, tally)| {
            let is_read = !dropped.fields.contains(site.1) && !dropped.is_declared(site.1);
            is_read && !skipped.contains(site.1) && tally.count > after.counts(site).0
        });
        if names.len() > aliases.count() {
            for name in names {
                dropped.note_absent(name);
            }
        }
    }

    // Only a recorded author says which fields it has skipped too.
    if dropped.author.is_some() {
        for name in skipped.iter().filter(|name| !before.names.contains_key(**name)) {
            dropped.note_absent(name);
        }
    }
    Ok(())
}
