//! The traits that a channel's author implements, and how frames leave through them.

use std::error::Error;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::NodeId;

use super::envelope::{Content, Envelope};
use crate::Access;

/// The sending half of a message channel that routes by address, such as a subject, a topic or a URL.
///
/// [`ChannelTransport::start_at`](super::ChannelTransport::start_at) takes it. The [module](super) has an
/// example.
#[async_trait]
pub trait Publisher: Send + Sync + 'static {
    /// Sends a frame to the [`Receiver`] at an address. It may wait for room or for an acknowledgement, and
    /// may succeed if no node is there.
    ///
    /// The frames of one connection are sent one at a time. The future is dropped if it outlasts
    /// [`Config::loss_timeout`](super::Config::loss_timeout).
    ///
    /// Each peer and client chooses the address for its answers. Confine `address` to the cluster's part of
    /// the channel, for example with a prefix.
    ///
    /// # Errors
    ///
    /// An error is logged and ends the connection to that node. The transport [reconnects](super#failures) at
    /// once.
    async fn publish(&self, address: &str, frame: Bytes) -> Result<(), Box<dyn Error + Send + Sync>>;
}

/// The sending half of a message channel that routes by node ID.
///
/// [`ChannelTransport::start`](super::ChannelTransport::start) takes it. Each node's ID must be known in
/// advance. Where IDs are generated, as `quorate::cluster::Cluster` does, implement [`Publisher`] instead.
///
/// Set [`Config::frame_bytes_max`](super::Config::frame_bytes_max) to at most the channel's message limit,
/// because queued messages fill a frame up to that size.
#[async_trait]
pub trait Sender: Send + Sync + 'static {
    /// Sends a frame to the [`Receiver`] of a node. It may wait for room or for an acknowledgement, and may
    /// succeed if the node is not running.
    ///
    /// Frames for one node are sent one at a time. The future is dropped if it outlasts
    /// [`Config::loss_timeout`](super::Config::loss_timeout).
    ///
    /// # Errors
    ///
    /// An error is logged and ends the connection to that node. The transport
    /// [reconnects](super#failures) at once.
    async fn send(&self, to: NodeId, frame: Bytes) -> Result<(), Box<dyn Error + Send + Sync>>;
}

/// The receiving half of a message channel.
#[async_trait]
pub trait Receiver: Send + 'static {
    /// Waits for the next frame for this node. `None` closes the transport permanently, so wait through a
    /// temporary outage. The future is dropped only when the transport is.
    async fn receive(&mut self) -> Option<Bytes>;

    /// Returns the access level of the frame that [`receive`](Self::receive) has just returned. The default
    /// is [`Access::Member`].
    ///
    /// Take the level from something that the channel has authenticated, such as a topic that only members
    /// may publish to. A sender below `Member` is a [client](super#clients).
    ///
    /// ```
    /// use bytes::Bytes;
    /// use quorate_transport::{Access, channel::Receiver};
    /// use tokio::sync::mpsc;
    ///
    /// struct Topics {
    ///     members: mpsc::Receiver<Bytes>,
    ///     readers: mpsc::Receiver<Bytes>,
    ///     access: Access,
    /// }
    ///
    /// #[async_trait::async_trait]
    /// impl Receiver for Topics {
    ///     async fn receive(&mut self) -> Option<Bytes> {
    ///         tokio::select! {
    ///             frame = self.members.recv() => {
    ///                 self.access = Access::Member;
    ///                 frame
    ///             }
    ///             frame = self.readers.recv() => {
    ///                 self.access = Access::Read;
    ///                 frame
    ///             }
    ///         }
    ///     }
    ///
    ///     fn access(&self) -> Access {
    ///         self.access
    ///     }
    /// }
    /// ```
    #[doc(alias("authorization", "client"))]
    fn access(&self) -> Access {
        Access::Member
    }
}

pub(super) type SendResult = Result<(), Box<dyn Error + Send + Sync>>;

/// How the channel finds a node.
pub(super) enum Route {
    ById(Box<dyn Sender>),
    ByAddress(Mailbox),
}

/// A node's place on a channel that routes by address.
pub(super) struct Mailbox {
    pub(super) address: Arc<str>,
    pub(super) publisher: Box<dyn Publisher>,
}

impl Route {
    /// The bytes that this route adds to each frame.
    pub(super) fn overhead(&self) -> usize {
        match self {
            Self::ById(_) => 0,
            Self::ByAddress(mailbox) => Envelope::overhead(&mailbox.address),
        }
    }

    pub(super) async fn send(&self, node: NodeId, address: &str, frame: Bytes) -> SendResult {
        match self {
            Self::ById(sender) => sender.send(node, frame).await,
            Self::ByAddress(mailbox) => mailbox.send(address, Content::Frame(frame)).await,
        }
    }
}

impl Mailbox {
    pub(super) async fn send(&self, to: &str, content: Content) -> SendResult {
        let envelope = Envelope { reply_to: self.address.clone(), content };
        self.publisher.publish(to, envelope.encode()).await
    }
}
