//! The kinds of failure that a stopping node reports to its peers.

use std::fmt;

use crate::node::stop::StopReason;
use crate::storage::StorageError;

/// The kind of a failure. The error's text stays on its node, because a panic's message can contain the
/// application's data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    StateMachine = 1,
    FullDisk = 2,
    Storage = 3,
    /// Also the kinds of a later release.
    Other = 0,
}

impl Failure {
    pub(super) fn decode(code: u8) -> Self {
        let known = [Self::StateMachine, Self::FullDisk, Self::Storage];
        known.into_iter().find(|failure| *failure as u8 == code).unwrap_or(Self::Other)
    }

    pub(super) fn of(reason: &StopReason) -> Option<Self> {
        match reason {
            StopReason::Shutdown | StopReason::Runtime => None,
            StopReason::StateMachine(_) => Some(Self::StateMachine),
            StopReason::Storage(StorageError::Full(_)) => Some(Self::FullDisk),
            StopReason::Storage(_) => Some(Self::Storage),
            StopReason::Bug(_) | StopReason::Misconfigured(_) => Some(Self::Other),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::StateMachine => {
                "its state machine failed, as at a panic in `apply` (its log has the error and the remedy)"
            }
            Self::FullDisk => "its disk is full (enlarge the volume, and start that node)",
            Self::Storage => "its storage failed (its log has the error)",
            Self::Other => "of an error that its log names",
        })
    }
}
