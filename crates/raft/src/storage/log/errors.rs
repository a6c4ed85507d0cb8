//! Maps the WAL's errors, and marks those that are corruption.

use std::fmt;

use quorate_wal::Error as WalError;

use crate::storage::StorageError;
use crate::types::storage_error::CORRUPTION;

/// For data that passes its checksum but makes no sense. A newer release may have written it.
pub(super) fn damaged(what: &str, error: impl fmt::Display) -> StorageError {
    StorageError::Damaged(format!("{what}: {error}"))
}

/// Maps an error from a write or sync.
pub(super) fn failed(error: WalError) -> StorageError {
    match error {
        // The WAL's own advice is for a caller that keeps running.
        WalError::Full { bytes, .. } => StorageError::Full(format!("the disk has no room for {bytes} bytes")),
        _ => StorageError::Failed(text(&error)),
    }
}

/// Maps an error from a read.
pub(super) fn reading(error: WalError) -> StorageError {
    match error {
        WalError::Damaged { .. } | WalError::Foreign { .. } | WalError::Version { .. } => {
            StorageError::Damaged(text(&error))
        }
        _ => StorageError::Failed(text(&error)),
    }
}

/// Maps an error from opening the log.
pub(super) fn opening(error: WalError) -> StorageError {
    match error {
        WalError::Locked | WalError::Config(_) | WalError::Read { .. } => {
            StorageError::Unavailable(text(&error))
        }
        WalError::Damaged { .. }
        | WalError::SegmentLength { .. }
        | WalError::SegmentMissing { .. }
        | WalError::SegmentTwice { .. }
        | WalError::Foreign { .. }
        | WalError::StoreMissing
        | WalError::Version { .. } => StorageError::Damaged(text(&error)),
        error => failed(error),
    }
}

fn text(error: &WalError) -> String {
    format!("{}{error}", if error.is_corruption() { CORRUPTION } else { "" })
}
