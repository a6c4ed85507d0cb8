//! The errors of a storage, and how to distinguish corruption from other failures.

use std::fmt;

use quorate_core::Outcome;

/// A storage failure. It stops a running node.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The stored data is corrupt, inconsistent or from a newer release. Nothing was changed. After
    /// corruption, start the node with an empty directory, not with an old copy; see
    /// [replacing a disk](crate::manual::operations#replace-a-disk).
    #[doc(alias = "corruption")]
    #[error(
        "Raft storage is damaged or unreadable by this release: {0} (if it is corrupt and a majority works, start this \
         node on an empty directory)"
    )]
    Damaged(String),
    /// This or an earlier operation failed. Unsynced writes may or may not survive. Fix the cause and restart
    /// the node.
    #[error("Raft storage failed, and unsynced writes may be lost (fix the cause and restart the node): {0}")]
    Failed(String),
    /// The storage cannot be opened: it is in use, unreadable or misconfigured. Nothing was changed.
    #[error("cannot open Raft storage: {0}")]
    Unavailable(String),
    /// The device is full, and the write may be partial. Free space and restart the node.
    #[error(
        "Raft storage is full: {0}; enlarge the volume or move other files off it, but delete none of the node's data, and restart the node"
    )]
    Full(String),
}

impl StorageError {
    /// A [`Damaged`](Self::Damaged) error for data that fails its checksum, or is truncated or missing. A
    /// node may [repair](crate::manual::repair) that. Do not use it for a newer format, a wrong path or an
    /// I/O error.
    pub fn corruption(what: impl fmt::Display) -> Self {
        Self::Damaged(format!("{CORRUPTION}{what}"))
    }

    /// Whether stored data is known to be corrupt or lost, unlike a newer format, a stray file or an I/O
    /// error.
    pub fn is_corruption(&self) -> bool {
        self.corrupt_data().is_some()
    }

    /// What is corrupt, without the advice that `Display` adds.
    pub(crate) fn corrupt_data(&self) -> Option<&str> {
        let (Self::Damaged(text) | Self::Failed(text)) = self else { return None };
        text.strip_prefix(CORRUPTION)
    }

    /// Whether the write took effect: unknown for `Failed` and `Full`, otherwise not done.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Damaged(_) | Self::Unavailable(_) => Outcome::NotDone,
            Self::Failed(_) | Self::Full(_) => Outcome::Unknown,
        }
    }
}

quorate_core::impl_has_outcome!(StorageError);

/// Marks the text of an error. Released programs match on the variants, so corruption cannot have one of its
/// own.
pub(crate) const CORRUPTION: &str = "corruption: ";
