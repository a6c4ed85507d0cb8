//! Notices that another program has deleted or replaced a file of an open log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant, SystemTime};

use super::LOCK;
use super::platform::{Handle, Identity};
use crate::names::{STORE, sealed_name, segment_slot};

/// The files that the directory must hold.
///
/// Remove a name before the log unlinks it, and add one after the log has linked it. A check that runs in
/// between then raises no false alarm.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    /// The segments and the lock, which stay open, so that a copy cannot stand in for them. Also `store`.
    essential: BTreeMap<String, Option<Identity>>,
    /// Those that the log has not opened since it claimed the directory.
    unopened: BTreeSet<String>,
    sealed: BTreeSet<String>,
    /// The directory's modification time and when it was first seen.
    modified: Option<(SystemTime, Instant)>,
    /// Whether a check passed after that time had become too old for a later change to repeat it.
    is_settled: bool,
    last_complete: Option<Instant>,
}

impl Inventory {
    /// Starts again from the files that are there now.
    pub(super) fn reset(&mut self, directory: &Handle) -> io::Result<()> {
        let lock = self.essential.remove_entry(LOCK);
        *self = Self { essential: lock.into_iter().collect(), ..Self::default() };
        directory.list()?.iter().filter(|name| *name != LOCK).for_each(|name| self.add(directory, name));
        self.unopened = self.essential.keys().cloned().collect();
        Ok(())
    }

    /// Ignores names that are not the log's.
    pub(super) fn add(&mut self, directory: &Handle, name: &str) {
        if sealed_name(name).is_some() {
            self.sealed.insert(name.to_owned());
        } else if name == STORE {
            self.essential.insert(name.to_owned(), None);
        } else if name == LOCK || segment_slot(name).is_some() {
            self.essential.insert(name.to_owned(), directory.identity(name).ok());
        }
    }

    /// An overlay file system may give a file a new identity when it is first opened for writing. A later
    /// open, such as the scrub's, must not accept a replacement.
    pub(super) fn opened(&mut self, directory: &Handle, name: &str) {
        if self.unopened.remove(name) {
            self.add(directory, name);
        }
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.essential.remove(name);
        self.unopened.remove(name);
        self.sealed.remove(name);
    }

    /// Costs one `fstat` while the directory is unchanged.
    #[expect(clippy::disallowed_methods, reason = "the file system's timestamps follow the real clock")]
    pub(super) fn check(&mut self, directory: &Handle) -> io::Result<()> {
        let now = Instant::now();
        let modified = directory.file().metadata()?.modified()?;
        let unchanged_since = self.modified.filter(|(known, _)| *known == modified).map(|(_, since)| since);
        let is_complete = self.last_complete.is_none_or(|last| now - last >= COMPLETE_INTERVAL);
        if unchanged_since.is_some() && self.is_settled && !is_complete {
            return Ok(());
        }
        self.is_settled = false;
        let sealed = self.sealed.iter().take(if is_complete { usize::MAX } else { SEALED_CHECKED_MAX });
        for (name, expected) in self.essential.iter().chain(sealed.map(|name| (name, &None))) {
            let failed = |error: io::Error| io::Error::new(error.kind(), format!("{name}: {error}"));
            let found = directory.identity(name).map_err(failed)?;
            if expected.is_some_and(|expected| expected != found) {
                return Err(failed(io::Error::other("the file was replaced or resized")));
            }
        }
        let since = unchanged_since.unwrap_or(now);
        self.modified = Some((modified, since));
        self.is_settled = now - since >= TIMESTAMP_STEP;
        if is_complete {
            self.last_complete = Some(now);
        }
        Ok(())
    }
}

/// Changes this close together may get the same timestamp: two ticks of the slowest kernel clock.
const TIMESTAMP_STEP: Duration = Duration::from_millis(20);
/// How often every file is checked, whatever the timestamp says. It also covers file systems with coarser
/// timestamps.
const COMPLETE_INTERVAL: Duration = Duration::from_secs(1);
/// Keeps thousands of snapshots from slowing each commit. The rest wait for the next complete check.
const SEALED_CHECKED_MAX: usize = 64;
