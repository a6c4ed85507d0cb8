//! Keeps a node from starting empty beside a backup that was restored into the wrong one of `data` and `data/log`.
//!
//! `quorate-admin restore` leaves an empty file in the log's directory, and the first open removes it.

use std::fs;
use std::path::Path;

use crate::storage::StorageError;

/// Fails if `path` has no log, and a restored one that was never opened is just above or below it.
pub(super) fn check(path: &Path) -> Result<(), StorageError> {
    if path.join("store").exists() {
        // A marker that stays only affects a new log beside this one, and the error names it.
        let _ = fs::remove_file(path.join(RESTORED));
        return Ok(());
    }
    let below = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut near = path.parent().map(Path::to_owned).into_iter().chain(below);
    let Some(found) = near.find(|near| near.join(RESTORED).exists() && near.join("store").exists()) else {
        return Ok(());
    };
    Err(StorageError::Unavailable(format!(
        "{path:?} has no log, but a backup was restored into {found:?}; move that directory's files to {path:?}, or remove \
         {:?} to create a new log",
        found.join(RESTORED)
    )))
}

const RESTORED: &str = "raft-restored";
