//! Errors that the replication styles share.

#[cfg(feature = "driver")]
mod start;
#[cfg(feature = "driver")]
mod stop;

use std::fmt;

use quorate_core::Outcome;
use thiserror::Error;

#[cfg(feature = "driver")]
pub use self::{start::StartError, stop::StopReason};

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

/// An invalid configuration.
///
/// With the `driver` feature, a node that fails to start also logs the rejected values through `tracing`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("invalid `{field}`: {reason}")]
pub struct ConfigError {
    /// The invalid field, or `recovered` if the stored state is unusable.
    pub field: &'static str,
    /// Why it is invalid.
    pub reason: &'static str,
}

impl ConfigError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }

    /// Logs the error with the rejected values, for which the type has no field.
    #[cfg_attr(not(feature = "driver"), expect(unused_variables, reason = "only drivers have `tracing`"))]
    #[doc(hidden)]
    pub fn logged(self, values: fmt::Arguments<'_>) -> Self {
        #[cfg(feature = "driver")]
        tracing::error!(target: crate::internal::LOG_TARGET, "node not started: {self} ({values})");
        self
    }
}

quorate_core::impl_has_outcome!(ConfigError, WireError, crate::StorageError);
