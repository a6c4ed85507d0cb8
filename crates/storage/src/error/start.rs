use quorate_core::Outcome;

use super::InvalidConfig;
use crate::StorageError;

/// Why a node failed to start. Nothing is left running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid, or contradicts the transport or the stored state. The field `recovered`
    /// means that the stored state is unusable.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The storage cannot be read, or belongs to [another replication style](StorageError::Taken).
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The protocol ID could not be registered with the transport.
    #[error("node not started: cannot register its protocol with the transport: {0}")]
    Transport(String),
    /// The system's random number generator failed.
    #[error("node not started: the system's random number generator failed: {0}")]
    Random(String),
    /// New storage has a seed, but the node cannot search for its cluster, as on a transport that cannot dial.
    /// The text gives the reason.
    #[error("node not started: it could not join or form a cluster: {0}")]
    Formation(String),
}

impl StartError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(StartError);
