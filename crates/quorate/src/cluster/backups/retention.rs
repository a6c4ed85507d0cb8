//! Chooses the backups to delete. Their order comes from the numbers in their manifests, because a date can be
//! wrong.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use quorate_operator::manifest::Manifest;

/// A backup's folder.
pub(super) struct Stored {
    pub(super) name: String,
    pub(super) stage: Stage,
    pub(super) manifest: Option<Manifest>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// An attempt has failed or was interrupted, or a deletion was.
    Partial,
    /// It has all services, but is not uploaded.
    Pending,
    Complete,
}

impl Stored {
    /// `None` if the backup has no manifest with a number, or if the manifest cannot be read.
    pub(super) fn sequence(&self) -> Option<u64> {
        self.manifest.as_ref()?.sequence
    }

    /// The services that a failed attempt has saved. Any other partial folder may be half deleted.
    fn saved_by_failed_attempt(&self) -> Vec<&str> {
        let services = self.manifest.as_ref().map_or(&[][..], |manifest| &manifest.services);
        if services.iter().all(|service| service.error.is_none()) {
            return Vec::new();
        }
        services.iter().filter(|service| service.error.is_none()).map(|service| &*service.name).collect()
    }
}

/// The complete backups beyond the last `keep`, and the partial ones that have no service's newest copy.
/// `newest` stays in any case, and counts as one of the `keep`. `now` is the name of a backup that would begin now.
pub(super) fn expired(stored: Vec<Stored>, keep: usize, newest: Option<&str>, now: &str) -> Vec<String> {
    let mut kept = usize::from(newest.is_some());
    let mut has_newer_whole = false;
    let mut in_newer_partials = BTreeSet::new();
    let mut expired = Vec::new();
    for backup in &newest_first(stored, now) {
        let stays = match backup.stage {
            Stage::Partial => {
                let count = in_newer_partials.len();
                in_newer_partials.extend(backup.saved_by_failed_attempt());
                !has_newer_whole && in_newer_partials.len() > count
            }
            // The next pending backup replaces it.
            Stage::Pending => true,
            Stage::Complete if newest == Some(backup.name.as_str()) => true,
            Stage::Complete => {
                kept += 1;
                kept <= keep
            }
        };
        has_newer_whole |= backup.stage != Stage::Partial;
        if !stays {
            expired.push(backup.name.clone());
        }
    }
    expired
}

/// A backup without a number has only its date, which puts it before the next backup that has a number. It is the
/// oldest if that date is in the future.
fn newest_first(mut stored: Vec<Stored>, now: &str) -> Vec<Stored> {
    stored.sort_by(|left, right| right.name.cmp(&left.name));
    let mut next_sequence = u64::MAX;
    let mut placed = Vec::new();
    for backup in stored {
        let place = if backup.name.as_str() > now {
            backup.sequence().unwrap_or(0)
        } else {
            next_sequence = backup.sequence().unwrap_or(next_sequence);
            next_sequence
        };
        placed.push((place, backup));
    }
    // The sort is stable, so the dates decide within one place.
    placed.sort_by_key(|(place, _)| Reverse(*place));
    placed.into_iter().map(|(_, backup)| backup).collect()
}

#[cfg(test)]
mod tests {
    use quorate_operator::manifest::ManifestEntry;

    use super::*;

    /// A backup of the services `a`, `b` and `c`, which is named after its number.
    fn backup(sequence: u64, stage: Stage, saved: &str) -> Stored {
        let entry = |name: char| ManifestEntry {
            name: name.to_string(),
            bytes: 0,
            error: (!saved.contains(name)).then(String::new),
        };
        let services = "abc".chars().map(entry).collect();
        let manifest = Manifest { version: 1, time: String::new(), sequence: Some(sequence), services };
        Stored { name: sequence.to_string(), stage, manifest: Some(manifest) }
    }

    #[test]
    fn a_partial_backup_stays_while_it_has_the_newest_copy_of_a_service() {
        let stored = vec![
            backup(1, Stage::Partial, "c"),
            backup(2, Stage::Complete, "abc"),
            backup(3, Stage::Partial, "b"),
            backup(4, Stage::Partial, "ab"),
            backup(5, Stage::Partial, "a"),
            backup(6, Stage::Partial, ""),
            backup(7, Stage::Partial, "abc"),
        ];
        assert_eq!(expired(stored, 1, None, "8"), ["7", "6", "3", "1"]);
    }

    #[test]
    fn a_backup_without_a_number_is_placed_by_its_date_unless_that_is_in_the_future() {
        let unnumbered =
            |name: &str| Stored { name: name.to_owned(), stage: Stage::Complete, manifest: None };
        let mut stored = Vec::from(["1", "3", "5", "9"].map(unnumbered));
        stored.extend([2, 4].map(|sequence| backup(sequence, Stage::Complete, "abc")));
        assert_eq!(expired(stored, 1, None, "6"), ["4", "3", "2", "1", "9"]);
    }
}
