use quorate_core::{NodeId, Outcome};
use thiserror::Error;

use super::seen::Seen;

/// Why a request failed. [`outcome`](Self::outcome) tells whether it may have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Error {
    /// The request is invalid. Nothing was changed.
    #[error("request rejected: invalid {field}: {reason}")]
    Invalid {
        /// The invalid part of the request.
        field: &'static str,
        /// Why it is invalid.
        reason: &'static str,
    },
    /// The key would have too many versions. Nothing was changed. Read the key and write with the returned
    /// context.
    #[error(
        "write rejected: the key is at its limit of {limit} versions; read it and replace them with `put_over`"
    )]
    Versions {
        /// The configured limit.
        limit: usize,
    },
    /// The key's versions would be too large in total. Nothing was changed. Read the key and write with the
    /// returned context.
    #[error(
        "write rejected: the key's versions would exceed {limit} bytes; read it and replace them with `put_over`"
    )]
    TooLong {
        /// The configured limit.
        limit: usize,
    },
    /// The stored record is corrupt. Nothing was changed. Retry after all linked sites have answered the
    /// repair request, or overwrite the key without a context.
    #[error(
        "the stored record is corrupt and nothing was changed; retry after the linked sites have repaired it, or \
         overwrite it with `put`"
    )]
    Damaged,
    /// The [`Conflicts`](super::Conflicts) function panicked on these values. The site keeps running. Fix the
    /// function, or overwrite the key with or without [`Seen::context`].
    #[error("read failed: the conflict resolver panicked on {} values; fix it or overwrite the key", .0.values.len())]
    Unsettled(Box<Seen>),
    /// The request queue is full. The request was not started.
    #[error("request not started: {limit} are already queued; retry later or raise `Config::requests_max`")]
    Overloaded {
        /// The configured limit.
        limit: usize,
    },
    /// The site had already stopped. The request was not started.
    #[error("request not started: the site is not running; restart it or use another site")]
    NotRunning,
    /// The site stopped during the request. The outcome is unknown.
    #[error("outcome unknown: the site stopped during the request; check its effect before retrying")]
    Stopped,
    /// The site did not catch up with a peer in time. Replication continues.
    #[error(
        "timed out catching up with node {peer}; keep that site and its storage, check the link and retry"
    )]
    #[non_exhaustive]
    Behind {
        /// The peer.
        peer: NodeId,
    },
}

pub(crate) const UNLINKED: Error = Error::Invalid { field: "peer", reason: "is not in `Config::links`" };

impl Error {
    /// Whether the request may have taken effect.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Stopped => Outcome::Unknown,
            _ => Outcome::NotDone,
        }
    }
}

quorate_core::impl_has_outcome!(Error);
