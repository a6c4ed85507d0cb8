//! Resumable byte streams with credit-based flow control, on the bulk connection.

mod receive;
mod registry;
mod send;

use quorate_core::Outcome;
use quorate_transport::{ProtocolId, Reason, Status, StatusCode};
use thiserror::Error;

use bytes::Bytes;

pub use self::receive::{BulkHandler, BulkOffer, BulkStream};
pub(crate) use self::receive::{Event, Receiving};
pub(crate) use self::registry::BulkRegistry;
pub use self::send::BulkSink;

/// The parameters of a new bulk stream. The receiver sees them as a [`BulkOffer`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BulkOpen {
    /// Selects the handler registered with [`register_bulk`](crate::Endpoint::register_bulk). Stream and message
    /// handlers are separate.
    pub protocol: ProtocolId,
    /// Identifies an instance of the protocol. The endpoint does not interpret it.
    pub channel: u64,
    /// Metadata from which the receiver chooses the start offset, such as a snapshot's name, length and checksum. At
    /// most [`BulkOpen::HEAD_MAX`] bytes.
    pub head: Bytes,
}

impl BulkOpen {
    /// Maximum size of the metadata and of the receiver's response: 16 KiB.
    pub const HEAD_MAX: usize = 16 << 10;

    /// Describes a stream on channel 0.
    pub fn new(protocol: ProtocolId, head: impl Into<Bytes>) -> Self {
        Self { protocol, channel: 0, head: head.into() }
    }

    /// Sets the channel.
    #[must_use]
    pub fn on_channel(mut self, channel: u64) -> Self {
        self.channel = channel;
        self
    }
}

/// An error from a bulk stream.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum BulkError {
    /// The stream was not offered to the peer.
    ///
    /// [`Reason::Full`] means that too many streams are open. [`Reason::Disconnected`] means that the peer is
    /// unreachable, or that the offer was still queued after [`bulk_idle_max`](crate::EndpointConfig::bulk_idle_max).
    #[error("bulk stream not opened: {0}")]
    NotSent(Reason),
    /// The metadata exceeds [`BulkOpen::HEAD_MAX`]. Nothing was sent.
    #[error("bulk stream not opened: head of {len} bytes exceeds the limit of {max}; send the rest as data")]
    TooLarge {
        /// The head's length in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The connection closed. Reopen the stream to resume it.
    ///
    /// This also happens when an [authenticated](crate::Stream::proven) connection is renewed and the stream outlasts
    /// [`connection_age_grace`](crate::EndpointConfig::connection_age_grace).
    #[error("bulk stream interrupted, outcome unknown: {0}; reopen it to resume")]
    Lost(Reason),
    /// The receiver rejected the stream or failed while handling it.
    #[error("bulk stream receiver returned an error: {0}")]
    Refused(Status),
    /// The sender cancelled the stream. Only receivers see this.
    #[error("bulk stream is incomplete: the sender cancelled it; discard the data or wait for it to resume")]
    Abandoned,
    /// The stream made no progress for [`bulk_idle_max`](crate::EndpointConfig::bulk_idle_max).
    #[error("bulk stream made no progress within `bulk_idle_max`, outcome unknown; reopen it to resume")]
    Idle,
}

impl BulkError {
    /// Returns whether the stream may have taken effect at the receiver.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::NotSent(_) | Self::TooLarge { .. } => Outcome::NotDone,
            Self::Refused(status) => status.outcome(),
            Self::Lost(_) | Self::Abandoned | Self::Idle => Outcome::Unknown,
        }
    }
}

/// Lets a [`BulkHandler`] propagate stream errors with `?`.
impl From<BulkError> for Status {
    fn from(error: BulkError) -> Self {
        match error {
            BulkError::Refused(status) => status,
            other => Self::new(StatusCode::Failed, other.to_string()),
        }
    }
}
