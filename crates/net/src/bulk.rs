//! Resumable byte streams with credit-based flow control, on the bulk connection.

mod receive;
mod registry;
mod send;

use bytes::Bytes;
use quorate_transport::ProtocolId;

pub use self::receive::{BulkHandler, BulkOffer, BulkStream};
pub(crate) use self::receive::{Event, Receiving};
pub(crate) use self::registry::BulkRegistry;
pub use self::send::BulkSink;
pub use crate::error::BulkError;

/// The parameters of a new bulk stream. The receiver sees them as a [`BulkOffer`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BulkOpen {
    /// Selects the handler registered with [`register_bulk`](crate::Endpoint::register_bulk). Stream and
    /// message handlers are separate.
    pub protocol: ProtocolId,
    /// Identifies an instance of the protocol. The endpoint does not interpret it.
    pub channel: u64,
    /// Metadata from which the receiver chooses the start offset, such as a snapshot's name, length and
    /// checksum. At most [`BulkOpen::HEAD_MAX`] bytes.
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
