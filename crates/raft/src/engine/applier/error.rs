//! The failures that stop an applier.

use std::{fmt, io};

use crate::storage::StorageError;
use crate::types::entry::EntryId;
use crate::types::error::Misconfiguration;

/// A failure of the state machine or of its snapshots. The node must stop.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyError {
    /// The state machine failed, or a command or snapshot did not decode.
    #[error("{0}")]
    StateMachine(String),
    /// A snapshot could not be written or read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The state machine's database does not belong to the log.
    #[error(transparent)]
    Misconfigured(#[from] Misconfiguration),
}

impl ApplyError {
    pub(crate) fn machine(error: impl fmt::Display) -> Self {
        Self::StateMachine(error.to_string())
    }

    /// A failure at one entry of the log.
    pub(super) fn at(id: EntryId, error: impl fmt::Display) -> Self {
        Self::machine(format!("entry {id}: {error}"))
    }

    pub(crate) fn database(error: io::Error) -> Self {
        Self::corruption(&error).unwrap_or_else(|| Self::machine(error))
    }

    pub(super) fn corruption(error: &io::Error) -> Option<Self> {
        error
            .get_ref()?
            .downcast_ref::<StorageError>()
            .filter(|error| error.is_corruption())
            .cloned()
            .map(Self::Storage)
    }

    pub(crate) fn corrupt_data(&self) -> Option<&str> {
        if let Self::Storage(error) = self { error.corrupt_data() } else { None }
    }
}
