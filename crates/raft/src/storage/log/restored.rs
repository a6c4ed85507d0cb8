//! Keeps a node from starting empty after a restore that was interrupted, or that went to the wrong one of `data` and `data/log`.
//!
//! `quorate-admin restore` creates the empty file `raft-restoring` in the log's directory, and renames it to `raft-restored` at
//! the end. The first open removes that.

use std::fs;
use std::path::Path;

use crate::storage::StorageError;

pub(super) fn check(path: &Path) -> Result<(), StorageError> {
    if path.join(RESTORING).exists() {
        return Err(StorageError::Unavailable(format!(
            "a restore into {path:?} has not finished; repeat it, or remove {:?} to start without its data",
            path.join(RESTORING)
        )));
    }
    if path.join("store").is_file() {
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

const RESTORING: &str = "raft-restoring";
const RESTORED: &str = "raft-restored";
