use std::sync::Arc;

use quorate_core::NodeId;
use quorate_transport::error::RegisterError;
use quorate_transport::{ProtocolId, Registration};

use super::Endpoint;
use crate::bulk::{BulkHandler, BulkOpen, BulkSink};
use crate::error::BulkError;
use crate::frame::Class;

/// Bulk streams, for data that is too large for one message.
impl Endpoint {
    /// Opens a resumable byte stream and waits for the receiver to choose the start offset.
    ///
    /// Each stream has its own flow control, so a slow receiver blocks only that stream. Streams share a
    /// connection with [`Lane::Bulk`](quorate_transport::Lane::Bulk) messages, separate from the other lanes.
    /// After a failure, reopen the stream and continue from [`offset`](BulkSink::offset).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::sync::Arc;
    /// use bytes::Bytes;
    /// use quorate_net::bulk::{BulkHandler, BulkOffer, BulkOpen};
    /// use quorate_net::{ClusterId, Endpoint, NodeId};
    /// use quorate_transport::{ProtocolId, Status};
    ///
    /// struct Snapshots;
    ///
    /// #[async_trait::async_trait]
    /// impl BulkHandler for Snapshots {
    ///     async fn on_bulk(&self, offer: BulkOffer) -> Result<Bytes, Status> {
    ///         let mut stream = offer.accept(1024); // An earlier attempt stored 1,024 bytes.
    ///         while let Some(chunk) = stream.next().await? {
    ///             println!("{} bytes to store", chunk.len());
    ///         }
    ///         Ok(Bytes::from("installed"))
    ///     }
    /// }
    ///
    /// let cluster = ClusterId::from_name("orders-prod")?;
    /// let builder = |node| Endpoint::builder(cluster, NodeId::new(node));
    /// let two = builder(2).bind("127.0.0.1:0").await?;
    /// let _registration = two.register_bulk(ProtocolId::USER, Arc::new(Snapshots))?;
    /// let one = builder(1).peer(NodeId::new(2), two.local_addr()).bind("127.0.0.1:0").await?;
    ///
    /// let snapshot = Bytes::from(vec![0; 3 << 20]);
    /// let mut sink = one.open_bulk(NodeId::new(2), BulkOpen::new(ProtocolId::USER, "snapshot 7")).await?;
    /// assert_eq!(sink.offset(), 1024);
    /// sink.write(snapshot.slice(1024..)).await?;
    /// assert_eq!(sink.finish().await?, "installed");
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the stream.
    ///
    /// # Errors
    ///
    /// A [`BulkError`] if the offer cannot be sent, is rejected or times out.
    #[doc(alias = "streaming", alias = "file transfer")]
    pub async fn open_bulk(&self, to: NodeId, open: BulkOpen) -> Result<BulkSink, BulkError> {
        let link = self.link(to, Class::Bulk).ok_or(BulkError::NotSent(self.why_unknown()))?;
        BulkSink::open(link, open, self.shared.config.bulk_idle_max).await
    }

    /// Registers the bulk stream handler for a protocol until the returned guard is dropped.
    ///
    /// # Errors
    ///
    /// [`RegisterError::Taken`] if the protocol already has one, or [`RegisterError::Closed`] after shutdown.
    pub fn register_bulk(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn BulkHandler>,
    ) -> Result<Registration, RegisterError> {
        self.shared.services.bulk.register(protocol, handler)
    }
}
