use std::sync::Arc;

use quorate_core::Outcome;
use quorate_core::internal::with_sources;

/// Why a discovery call failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An argument is invalid.
    #[error("invalid {field} {value:?}: {reason}")]
    #[non_exhaustive]
    Invalid {
        /// The argument or field.
        field: &'static str,
        /// Its value, cut to 80 characters.
        value: String,
        /// The rule that it breaks.
        reason: &'static str,
    },
    /// The provider takes no registrations.
    #[error("not registered: this provider is read-only; add the instance to its list or DNS zone")]
    ReadOnly,
    /// The provider refused the call, for instance because it is full.
    #[error("refused by the discovery source: {0}")]
    Refused(String),
    /// The source did not answer, or gave no usable answer. A write may still take effect.
    #[error("discovery source unavailable: {}", with_sources(.0.as_ref()))]
    Unavailable(Arc<dyn std::error::Error + Send + Sync>),
}

impl Error {
    /// Wraps a cause or a message in [`Error::Unavailable`]. For providers.
    pub fn unavailable(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Unavailable(cause.into().into())
    }

    /// Whether a failed write may have taken effect. One that did ends with its lease.
    pub fn outcome(&self) -> Outcome {
        if matches!(self, Self::Unavailable(_)) { Outcome::Unknown } else { Outcome::NotDone }
    }

    pub(crate) fn invalid(field: &'static str, value: &str, reason: &'static str) -> Self {
        Self::Invalid { field, value: value.chars().take(80).collect(), reason }
    }
}

quorate_core::impl_has_outcome!(Error);
