//! Keeps a node from starting empty after a restore that was interrupted, or that went to the wrong one of
//! `data` and `data/log`.
//!
//! `quorate-admin restore` creates the empty file `raft-restoring-GROUP` in the log's directory, and renames
//! it to `raft-restored` at the end. The first open removes that.

use std::fs;
use std::path::{Path, PathBuf};

use crate::storage::StorageError;

pub(super) fn check(path: &Path) -> Result<(), StorageError> {
    check_finished(path)?;
    if has_log(path) {
        // A marker that stays only affects a new log beside this one, and the error names it.
        let _ = fs::remove_file(path.join(RESTORED));
        return Ok(());
    }
    for near in path.parent().map(Path::to_owned).into_iter().chain(list(path)) {
        check_finished(&near)?;
        let marker = near.join(RESTORED);
        if marker.exists() && has_log(&near) {
            return Err(StorageError::Unavailable(format!(
                "{path:?} has no log, but a backup was restored into {near:?}; move that directory's files to {path:?}, or \
                 remove {marker:?} to create a new log"
            )));
        }
    }
    Ok(())
}

fn check_finished(directory: &Path) -> Result<(), StorageError> {
    let is_marker =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(RESTORING));
    let Some(marker) = list(directory).find(is_marker) else { return Ok(()) };
    Err(StorageError::Unavailable(format!(
        "a restore into {directory:?} has not finished; run `quorate-admin restore` again, or remove {marker:?} \
         to start with whatever the log holds"
    )))
}

fn has_log(directory: &Path) -> bool {
    directory.join("store").is_file()
}

/// Opening the log reports the errors that matter.
fn list(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    fs::read_dir(directory).into_iter().flatten().map_while(Result::ok).map(|entry| entry.path())
}

const RESTORING: &[u8] = b"raft-restoring-";
const RESTORED: &str = "raft-restored";
