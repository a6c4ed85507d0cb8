//! The errors of a subscription.

use quorate_core::Outcome;

use crate::client::ClientError;
use crate::types::entry::Index;

/// Why a [`Subscription`](super::Subscription) has no next batch.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// The events were dropped for newer ones, or a snapshot has replaced their commands. It is final.
    #[error(
        "the events from index {from} on are gone, and the feed now starts at {first}; read the state and subscribe \
         again, or raise feed_bytes_max"
    )]
    #[non_exhaustive]
    Gap {
        /// The first index that the subscriber has not received.
        from: Index,
        /// The first index that the node still has.
        first: Index,
    },
    /// The cluster was restored from a backup or replaced, so its indexes have another meaning. It is final.
    #[error("the cluster was restored or replaced; read the state and subscribe again")]
    Restored,
    /// The node of [`Node::subscribe`](crate::Node::subscribe) has stopped. It is final.
    #[error("the node has stopped; subscribe on another one")]
    Stopped,
    /// An event does not fit the subscriber's type, or has a value in a field that the type lacks.
    /// The next call continues after this command.
    #[error("an event of index {index} cannot be decoded, so that command's events were skipped: {cause}")]
    #[non_exhaustive]
    Decode {
        /// The command's log index.
        index: Index,
        /// The decoder's error.
        cause: String,
    },
    /// No server answered. The next call tries again, and misses nothing.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl FeedError {
    /// Returns [`Outcome::NotDone`].
    pub fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }

    /// Whether the subscription has ended, so that each further call fails too.
    pub fn is_final(&self) -> bool {
        match self {
            Self::Gap { .. } | Self::Restored | Self::Stopped => true,
            Self::Decode { .. } => false,
            Self::Client(error) => !error.is_transient(),
        }
    }
}

quorate_core::impl_has_outcome!(FeedError);
