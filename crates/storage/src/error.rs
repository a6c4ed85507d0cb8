//! Errors that the replication styles share.

mod start;
#[cfg(feature = "driver")]
mod stop;

pub use quorate_core::InvalidConfig;
use quorate_core::Outcome;

pub use self::start::StartError;
#[cfg(feature = "driver")]
pub use self::stop::StopReason;

/// Why bytes could not be decoded. Drivers treat such a message as lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WireError {
    /// The input is truncated.
    #[error("cannot decode: the input is truncated")]
    Short,
    /// The input has trailing bytes.
    #[error("cannot decode: the input has trailing bytes")]
    Trailing,
    /// The format version is not supported.
    #[error("cannot decode: unsupported format version {0}")]
    Version(u8),
    /// The named field has an invalid value.
    #[error("cannot decode: invalid value in field `{0}`")]
    Field(&'static str),
}

impl WireError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(WireError, crate::StorageError);
