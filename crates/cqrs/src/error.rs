//! Errors.

use std::sync::Arc;

use quorate_core::{HasOutcome, Outcome};

use crate::StreamId;

/// Any error of the application, as returned by its handlers.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

type Source = Arc<dyn std::error::Error + Send + Sync>;

/// An error from a store, a projection or an inbox. [`outcome`](Self::outcome) says whether a write took
/// effect.
///
/// The text leaves out the [`source`](std::error::Error::source), so print the whole chain, as anyhow does.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The stream does not have the expected version. Nothing was appended.
    #[error("{stream} has version {actual}, not {expected}; nothing was appended; load it and decide again")]
    #[doc(alias("WrongExpectedVersion", "optimistic concurrency"))]
    Conflict {
        /// The stream.
        stream: StreamId,
        /// The version that the caller expected.
        expected: u64,
        /// The version that was found.
        actual: u64,
    },

    /// An argument or a setting cannot work. Nothing was changed.
    #[error("invalid `{field}`: {reason}")]
    Invalid {
        /// The argument or setting.
        field: &'static str,
        /// Its value, and what is allowed.
        reason: String,
    },

    /// A commit or snapshot exceeds the size limit. Nothing was stored.
    #[error("cannot store {bytes} bytes at once: the limit is {max}; nothing was stored")]
    TooLarge {
        /// The encoded size.
        bytes: usize,
        /// The limit in bytes.
        max: usize,
    },

    /// A value cannot be written as JSON and read back, such as a float that is NaN, or `Some(None)`.
    /// Nothing was stored.
    #[error("cannot store a value that does not survive conversion to JSON and back")]
    #[non_exhaustive]
    Encode {
        /// The serde error.
        source: Source,
    },

    /// A stored event does not fit the event type.
    #[error("cannot decode event {version} of {stream}")]
    #[non_exhaustive]
    Decode {
        /// The stream.
        stream: StreamId,
        /// The event's number in its stream, from 1.
        version: u64,
        /// The serde or upcast error.
        source: Source,
    },

    /// Stored data is missing, damaged, or was written by another program or a newer release. Nothing was
    /// changed.
    #[error("unusable stored data: {reason}; nothing was changed")]
    Corrupt {
        /// What was found.
        reason: String,
    },

    /// A checkpoint names a commit that the store does not have.
    #[error(
        "the checkpoint at position {position} is not from this event store, which may have been wiped, swapped or \
         restored from a backup; use the original store or rebuild the projection"
    )]
    #[non_exhaustive]
    Diverged {
        /// The checkpoint's position.
        position: u64,
    },

    /// A projection did not reach a position in time. The write that it waited for is still stored.
    #[error(
        "timed out waiting for position {position}: the projection is at {reached}{}",
        if .source.is_some() { " and is failing" } else { "" }
    )]
    #[non_exhaustive]
    Timeout {
        /// The position that was needed.
        position: u64,
        /// The projection's position.
        reached: u64,
        /// The error that holds the projection up, if one is known.
        source: Option<Source>,
    },

    /// The projector's task has ended. [`Handle::stopped`](crate::Handle::stopped) gives the reason.
    #[error(
        "the projector has stopped: it was shut down, its store was closed, its projection panicked or the runtime is \
         shutting down"
    )]
    Stopped,

    /// A handler of the application failed. Its transaction was rolled back.
    #[error("the handler failed, and nothing was changed")]
    #[non_exhaustive]
    Handler {
        /// The handler's error.
        source: Source,
    },

    /// The disk or quota is full. Reads still work, and writes work again once there is space.
    #[error("the storage is full (outcome: {outcome}); free some space, then retry")]
    #[non_exhaustive]
    Full {
        /// Whether the write can still take effect.
        outcome: Outcome,
    },

    /// The disk, database, server or broker failed or did not answer in time.
    #[error("storage failed (outcome: {outcome})")]
    #[non_exhaustive]
    Storage {
        /// Whether the write may have taken effect.
        outcome: Outcome,
        /// The backend's error.
        source: Source,
    },

    /// The store was [closed](crate::EventStore::close). Nothing was changed.
    #[error("the event store is closed; nothing was changed; open it again")]
    Closed,
}

impl Error {
    /// Wraps the error of a backend or projection as [`Error::Storage`].
    pub fn storage(outcome: Outcome, source: impl Into<BoxError>) -> Self {
        Self::Storage { outcome, source: source.into().into() }
    }

    /// Wraps the error of an application's handler as [`Error::Handler`], for a projection of your own.
    pub fn handler(source: impl Into<BoxError>) -> Self {
        Self::Handler { source: source.into().into() }
    }

    /// An [`Error::Timeout`], for a projection of your own that has `reached` less than `position`.
    pub fn timeout(position: u64, reached: u64) -> Self {
        Self::Timeout { position, reached, source: None }
    }

    /// An [`Error::Full`], for a backend of your own.
    pub fn full(outcome: Outcome) -> Self {
        Self::Full { outcome }
    }

    /// Whether the failed write took effect. After [`Outcome::Unknown`], a command is safe to repeat if it
    /// has an [ID](crate::CommandOptions::with_id).
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Full { outcome } | Self::Storage { outcome, .. } => *outcome,
            _ => Outcome::NotDone,
        }
    }

    pub(crate) fn encode(source: impl Into<BoxError>) -> Self {
        Self::Encode { source: source.into().into() }
    }

    /// Checks a name or ID that users choose.
    pub(crate) fn check_name(field: &'static str, name: &str) -> Result<(), Self> {
        Self::check_length(field, name, NAME_BYTES_MAX)
    }

    pub(crate) fn check_length(field: &'static str, name: &str, max: usize) -> Result<(), Self> {
        if (1..=max).contains(&name.len()) {
            return Ok(());
        }
        let reason = format!("\"{name:.40}\" has {} bytes; use 1 to {max}", name.len());
        Err(Self::Invalid { field, reason })
    }
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CommandError<E> {
    /// The aggregate rejected the command. Nothing was appended.
    #[error("command rejected: {0}")]
    Rejected(E),

    /// The aggregate could not be loaded, or its events could not be appended.
    #[error(transparent)]
    Store(#[from] Error),
}

impl<E> CommandError<E> {
    /// Whether the command took effect, as in [`Error::outcome`].
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Rejected(_) => Outcome::NotDone,
            Self::Store(error) => error.outcome(),
        }
    }
}

quorate_core::impl_has_outcome!(Error);

impl<E> HasOutcome for CommandError<E> {
    fn outcome(&self) -> Outcome {
        Self::outcome(self)
    }
}

/// Two escaped names must fit in a NATS protocol line of 4 KiB.
const NAME_BYTES_MAX: usize = 256;
