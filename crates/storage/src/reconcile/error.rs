use quorate_core::{HasOutcome, Outcome};
use thiserror::Error;

/// Why a reconciliation session failed. Nothing was changed; start a new session or try another peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum ReconcileError {
    /// A message cannot be decoded or is unexpected.
    #[error("reconciliation aborted: invalid message ({0}); start a new session")]
    Malformed(&'static str),

    /// The two sides use different secrets, so their items are not comparable.
    #[error("reconciliation aborted: the peer uses a different secret; configure the same one on both sides")]
    OtherSecret,

    /// The peer's replies contradict each other.
    #[error("reconciliation aborted: the peer's replies are inconsistent; start a new session")]
    Inconsistent,

    /// The differences could not be decoded within the round limit.
    #[error("reconciliation aborted: no result after {rounds} rounds; start a new session")]
    TooManyRounds {
        /// The round limit.
        rounds: u32,
    },
}

impl HasOutcome for ReconcileError {
    fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}
