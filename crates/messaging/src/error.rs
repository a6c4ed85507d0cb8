use std::sync::Arc;

use quorate_core::Outcome;

/// Any error that can cross threads.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call failed. [`outcome`](Error::outcome) says whether it may have taken effect.
///
/// The text leaves out the [`source`](std::error::Error::source), so print the whole chain, as anyhow does.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A name, message field or setting is not allowed.
    #[error("invalid `{field}`: {reason}")]
    Invalid {
        /// The argument or field.
        field: &'static str,
        /// The value and the rule that it breaks.
        reason: String,
    },

    /// A subject or filter is malformed.
    #[error("invalid subject {subject:?}: {reason}")]
    BadSubject {
        /// The subject or filter.
        subject: String,
        /// The rule that it breaks.
        reason: &'static str,
    },

    /// A message exceeds a size limit.
    #[error("a message of {bytes} bytes was rejected: the limit is {max} bytes")]
    TooLarge {
        /// The size of the message.
        bytes: u64,
        /// The limit.
        max: u64,
    },

    /// A topic, queue or dead-letter queue is at its limit.
    #[error("{what} is full; nothing was stored; retry after consumers catch up, or raise its limits")]
    Full {
        /// What is full.
        what: String,
    },

    /// The broker has no storage left. Consumers keep working, which frees space.
    #[error("the broker's disk is full (outcome: {outcome}); free space or consume messages, then retry")]
    DiskFull {
        /// `Unknown` if the change will be stored once there is space.
        outcome: Outcome,
    },

    /// A topic, group or dead letter does not exist, or the embedded broker's log does not.
    #[error("{what} does not exist")]
    NotFound {
        /// What is missing.
        what: String,
    },

    /// A topic or group exists with another value for a setting that cannot change.
    #[error(
        "{what} exists with a different `{field}`, which cannot change; pass the stored value or use another name"
    )]
    Conflict {
        /// The topic or group.
        what: String,
        /// The setting.
        field: &'static str,
    },

    /// The visibility timeout passed or retention removed the message. Another consumer may have it now.
    #[error("the lease on message {sequence} has ended; extend it sooner or raise `visibility_timeout`")]
    LeaseLost {
        /// The message's position in its topic.
        sequence: u64,
    },

    /// [`Payload::encode`](crate::Payload::encode) failed.
    #[error("cannot encode the message")]
    Encode(#[source] Arc<dyn std::error::Error + Send + Sync>),

    /// The embedded broker cannot open its log, or has stopped after an I/O error.
    #[error("message storage failed")]
    Storage(#[source] Arc<dyn std::error::Error + Send + Sync>),

    /// The server did not answer in time. A later call may succeed.
    #[error("the broker is unavailable (outcome: {outcome})")]
    Unavailable {
        /// Whether the request may have taken effect.
        outcome: Outcome,
        /// The last failure.
        source: Arc<dyn std::error::Error + Send + Sync>,
    },

    /// The server refused the request for a reason that has no variant of its own.
    #[error("the broker refused the request")]
    Refused(#[source] Arc<dyn std::error::Error + Send + Sync>),

    /// The broker cannot carry out this operation.
    #[error("this broker does not support `{operation}`; nothing was changed")]
    Unsupported {
        /// The method of the trait.
        operation: &'static str,
    },

    /// The broker was closed.
    #[error("the broker is closed")]
    Closed,
}

impl Error {
    /// Whether the call may have taken effect. After `Unknown`, publish again with the same
    /// [`id`](crate::Message::id) to avoid a duplicate.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::DiskFull { outcome } | Self::Unavailable { outcome, .. } => *outcome,
            Self::Storage(_) => Outcome::Unknown,
            _ => Outcome::NotDone,
        }
    }

    /// Whether the same call may succeed later: the broker is full or unavailable.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Full { .. } | Self::DiskFull { .. } | Self::Unavailable { .. })
    }

    pub(crate) fn storage(source: impl Into<BoxError>) -> Self {
        Self::Storage(source.into().into())
    }
}

quorate_core::impl_has_outcome!(Error);

/// Fails with [`Error::Invalid`] unless `holds`.
pub(crate) fn ensure(holds: bool, field: &'static str, reason: impl FnOnce() -> String) -> Result<()> {
    if holds { Ok(()) } else { Err(Error::Invalid { field, reason: reason() }) }
}

/// How errors name a topic.
pub(crate) fn topic_label(topic: &str) -> String {
    format!("topic `{topic}`")
}

/// How errors name a group.
pub(crate) fn group_label(topic: &str, group: &str) -> String {
    format!("group `{group}` of topic `{topic}`")
}
