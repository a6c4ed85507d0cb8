//! The error of the methods that take a peer's address.

use std::error::Error as StdError;

use quorate_core::Outcome;
use quorate_core::internal::with_sources;
use thiserror::Error;

use crate::error::Refusal;

type Cause = Box<dyn StdError + Send + Sync>;

/// An error from [`set_peer_address`](crate::Transport::set_peer_address) or
/// [`dial`](crate::Transport::dial). The addresses that the transport already had are unchanged.
///
/// ```
/// use quorate_transport::error::AddressError;
///
/// let error = AddressError::invalid("db1", "the port is missing");
/// assert_eq!(error.to_string(), r#"invalid address "db1": the port is missing"#);
/// assert!(matches!(error, AddressError::Invalid { .. }));
/// ```
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum AddressError {
    /// The transport does not use addresses.
    #[error(
        "address not used: this transport does not support peer addresses; implement `Transport::dial` and \
         `set_peer_address`, or `wrapped` in a wrapper"
    )]
    Unsupported,
    /// The address is malformed, or the transport [may not use it](Refusal::NotLoopback). Retrying does not
    /// help.
    #[error("invalid address {address:?}: {}", with_sources(.cause.as_ref()))]
    #[non_exhaustive]
    Invalid {
        /// The rejected address.
        address: String,
        /// What is wrong with it.
        cause: Cause,
    },
    /// No node answered at the address. A later attempt may succeed.
    #[error("cannot reach {address:?}: {}", with_sources(.cause.as_ref()))]
    #[non_exhaustive]
    Unreachable {
        /// The dialled address.
        address: String,
        /// Why the attempt failed.
        cause: Cause,
    },
    /// The handshake failed. [`Refusal::Itself`] means that the address leads to the local
    /// node, which is normal when all nodes share one list of seeds.
    #[error("handshake with {address:?} rejected: {refusal}")]
    #[non_exhaustive]
    Refused {
        /// The dialled address.
        address: String,
        /// The reason.
        refusal: Refusal,
    },
    /// The transport has been shut down.
    #[error("address not used: transport is shut down; start a new one")]
    Closed,
}

impl AddressError {
    /// Creates an [`Invalid`](Self::Invalid) error. `cause` is an error or a string.
    pub fn invalid(address: impl Into<String>, cause: impl Into<Cause>) -> Self {
        Self::Invalid { address: address.into(), cause: cause.into() }
    }

    /// Creates an [`Unreachable`](Self::Unreachable) error. `cause` is an error or a string.
    pub fn unreachable(address: impl Into<String>, cause: impl Into<Cause>) -> Self {
        Self::Unreachable { address: address.into(), cause: cause.into() }
    }

    /// Creates a [`Refused`](Self::Refused) error.
    pub fn refused(address: impl Into<String>, refusal: Refusal) -> Self {
        Self::Refused { address: address.into(), refusal }
    }

    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(AddressError);
