//! Stores a backup's state as a snapshot's parts.

use bytes::Bytes;

use crate::storage::StorageError;
use crate::storage::streams::{IN_FILES, Manifest, SnapshotFiles};
use crate::types::entry::EntryId;

/// Removes the snapshots that an interrupted restore has left in a storage without a log.
pub(crate) fn clear(files: &dyn SnapshotFiles) -> Result<(), StorageError> {
    let names = files.list()?;
    // No manifest may outlive one of its parts.
    let named = |prefix| names.iter().filter(move |name| name.starts_with(prefix));
    named("m-").chain(named("p-")).try_for_each(|name| files.remove(name))
}

/// Stores the parts, and returns the marker that stands for them. An error leaves no manifest.
pub(crate) fn store<E: From<StorageError>>(
    files: &dyn SnapshotFiles,
    last: EntryId,
    parts: impl Iterator<Item = Result<Bytes, E>>,
) -> Result<Bytes, E> {
    let mut manifest = Manifest::new("backup".to_owned());
    for part in parts {
        // If this fails too, the next restore removes them.
        let part = part.inspect_err(|_| drop(clear(files)))?;
        if !part.is_empty() {
            manifest.append(files, &part)?;
        }
    }
    manifest.save(files, last)?;
    Ok(IN_FILES)
}
