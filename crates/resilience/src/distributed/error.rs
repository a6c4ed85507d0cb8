//! The errors of starting a distributed rate limiter.

use quorate_core::{InvalidConfig, Outcome};
use quorate_transport::error::RegisterError;

/// Why [`Limiters`](super::Limiters) did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The list of members is invalid.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The transport has shut down, or already has its `Limiters`.
    #[error("cannot start the rate limiters; a running transport can have one `Limiters`: {0}")]
    Register(RegisterError),
}

impl From<RegisterError> for StartError {
    fn from(error: RegisterError) -> Self {
        Self::Register(error)
    }
}

impl StartError {
    /// Returns [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(StartError);
