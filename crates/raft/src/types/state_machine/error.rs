//! The errors that a command or a state machine returns.

use std::io;

/// A command failed to encode or decode.
///
/// A node stops at a committed command that it cannot decode, because skipping it would make replicas
/// diverge.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid command: {0}")]
pub struct CommandError(pub String);

/// The state machine cannot read a snapshot. The node stops.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot restore the snapshot: {0}")]
pub struct RestoreError(pub String);

impl From<io::Error> for RestoreError {
    fn from(error: io::Error) -> Self {
        Self(error.to_string())
    }
}
