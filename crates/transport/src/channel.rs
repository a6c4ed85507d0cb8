//! A [`Transport`] over any message channel between processes, such as a broker or a message bus.
//!
//! Implement [`Sender`] and [`Receiver`], which move opaque frames. [`ChannelTransport`] adds call IDs, deadlines,
//! cancellation, fragmentation, lane priority, bounded queues, flow control and failure detection.
//!
//! ```
//! use std::collections::BTreeMap;
//! use bytes::Bytes;
//! use quorate_transport::channel::{ChannelTransport, Config, Receiver, Sender};
//! use quorate_transport::{ClusterId, NodeId, Transport};
//! use tokio::sync::mpsc;
//!
//! struct Publisher(BTreeMap<NodeId, mpsc::Sender<Bytes>>);
//! struct Subscription(mpsc::Receiver<Bytes>);
//!
//! #[async_trait::async_trait]
//! impl Sender for Publisher {
//!     async fn send(
//!         &self,
//!         to: NodeId,
//!         frame: Bytes,
//!     ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
//!         Ok(self.0.get(&to).ok_or("no such node")?.send(frame).await?)
//!     }
//! }
//!
//! #[async_trait::async_trait]
//! impl Receiver for Subscription {
//!     async fn receive(&mut self) -> Option<Bytes> {
//!         self.0.recv().await
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let (a, b) = (NodeId::new(1), NodeId::new(2));
//! let ((to_a, at_a), (to_b, at_b)) = (mpsc::channel(64), mpsc::channel(64));
//! let topics = BTreeMap::from([(a, to_a), (b, to_b)]);
//! let start = |node, inbox| {
//!     let config = Config::new(ClusterId::new(1), node).peers([a, b]);
//!     ChannelTransport::start(config, Publisher(topics.clone()), Subscription(inbox))
//! };
//! let (one, _two) = (start(a, at_a)?, start(b, at_b)?);
//! assert_eq!(one.dial("channel:2").await?, b);
//! # Ok(()) }
//! ```
//!
//! # What the channel must do
//!
//! - Deliver frames unchanged, and normally in order per sender and receiver. Duplicates are ignored. A lost or
//!   overtaken frame counts as a lost connection: calls in flight fail, and the nodes reconnect. Nothing is resent, so a
//!   channel that often loses frames, such as UDP, is a poor fit.
//! - Keep untrusted parties out. A frame names its sender, and is neither authenticated nor encrypted.
//!
//! # Addresses
//!
//! The channel routes by node ID, so [`set_peer_address`](Transport::set_peer_address) adds a peer whatever the address.
//! Node 7 advertises `channel:7`, which [`dial`](Transport::dial) accepts. A node of the same cluster that connects
//! without being listed is a peer for as long as it answers.
//!
//! # Cost
//!
//! Each frame has up to 108 bytes of headers, and its payload is copied once. A fragmented body is copied again on
//! arrival. Each node pings each peer six times per [`Config::loss_timeout`], and stops sending to it while 1 MiB is unacknowledged.

mod config;
mod connection;
mod frame;
mod node;
mod outbox;
mod peer;

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{BootId, NodeId};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::{timeout, timeout_at};

pub use self::config::{Config, StartError};
use self::node::Node;
use crate::{
    AddressError, CallError, Handler, Message, NodeIdentity, PeerEvent, PeerEvents, ProtocolId, Reason,
    Refusal, RegisterError, Registration, SendError, Transport,
};

/// The sending half of a message channel.
#[async_trait]
pub trait Sender: Send + Sync + 'static {
    /// Sends a frame to the [`Receiver`] of a node. It may wait for room, and may succeed if the node is not running.
    ///
    /// Frames for one node are sent one at a time. The future is dropped if it outlasts [`Config::loss_timeout`].
    ///
    /// # Errors
    ///
    /// An error is logged and ends the connection to that node. The transport keeps trying to reconnect.
    async fn send(&self, to: NodeId, frame: Bytes) -> Result<(), Box<dyn Error + Send + Sync>>;
}

/// The receiving half of a message channel.
#[async_trait]
pub trait Receiver: Send + 'static {
    /// Waits for the next frame for this node. `None` closes the transport permanently, so wait through a temporary outage.
    /// The future is dropped only when the transport is.
    async fn receive(&mut self) -> Option<Bytes>;
}

/// A [`Transport`] over a [`Sender`] and a [`Receiver`]. See the [module](self) for an example.
///
/// Dropping it stops its tasks and discards queued messages. Peers notice after [`Config::loss_timeout`].
#[doc(alias("broker", "NATS", "message bus"))]
pub struct ChannelTransport {
    node: Arc<Node>,
    task: AbortHandle,
}

impl ChannelTransport {
    /// Starts the transport. Messages wait in their queues while the first connection to a peer is made.
    ///
    /// # Errors
    ///
    /// [`StartError`] if a setting is out of range or no boot ID can be generated.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn start(config: Config, sender: impl Sender, receiver: impl Receiver) -> Result<Self, StartError> {
        config.validate()?;
        let boot = config.boot.map_or_else(|| getrandom::u64().map(BootId::new), Ok);
        let node = Node::new(config, boot.map_err(|error| StartError::Random(error.to_string()))?, sender);
        let task = tokio::spawn(node.clone().run(receiver)).abort_handle();
        Ok(Self { node, task })
    }
}

#[async_trait]
impl Transport for ChannelTransport {
    fn local(&self) -> &NodeIdentity {
        &self.node.context.local
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.node.send(to, message, None).map(drop)
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        if message.deadline.is_some_and(|deadline| deadline.is_zero()) {
            return Err(CallError::DeadlineExceeded { sent: false });
        }
        let expires = outbox::expiry(message.deadline);
        let (reply, mut replied) = oneshot::channel();
        let call = Call { node: &self.node, to, id: self.node.send(to, message, Some(reply))? };
        if let Some(expires) = expires {
            if let Ok(result) = timeout_at(expires, &mut replied).await {
                return result.unwrap_or(Err(CallError::Indeterminate(Reason::Closed)));
            }
            // Otherwise the call has ended since the timer fired, and its result is ready.
            if let Some(sent) = call.cancel() {
                return Err(CallError::DeadlineExceeded { sent });
            }
        }
        replied.await.unwrap_or(Err(CallError::Indeterminate(Reason::Closed)))
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        self.node.registry.register(protocol, handler)
    }

    fn events(&self) -> PeerEvents {
        self.node.context.events.listen()
    }

    fn body_max(&self) -> usize {
        self.node.context.config.body_max
    }

    fn advertised_address(&self) -> Option<String> {
        Some(format!("{SCHEME}{}", self.local().node))
    }

    fn set_peer_address(&self, peer: NodeId, _address: &str) -> Result<(), AddressError> {
        self.node.add(peer, peer::Kept::Always)
    }

    fn remove_peer_address(&self, peer: NodeId) {
        self.node.remove(peer);
    }

    fn suspend_peer(&self, peer: NodeId) -> bool {
        self.node.suspend(peer);
        true
    }

    async fn dial(&self, address: &str) -> Result<NodeId, AddressError> {
        let node = address.trim().strip_prefix(SCHEME).and_then(|id| id.parse().ok()).map(NodeId::new);
        let node = node.ok_or_else(|| AddressError::invalid(address, format!("expected {SCHEME}NODE_ID")))?;
        if node == self.local().node {
            return Err(AddressError::refused(address, Refusal::Itself));
        }
        self.node.add(node, peer::Kept::WhileReachable)?;
        let (mut events, limit) = (self.events(), self.node.context.config.loss_timeout);
        let connected = async {
            while !matches!(events.next().await, Some(PeerEvent::Up { peer }) if peer.node == node) {}
        };
        let silent = |_| AddressError::unreachable(address, format!("no answer within {limit:?}"));
        timeout(limit, connected).await.map_err(silent)?;
        self.node.add(node, peer::Kept::Always).map(|()| node)
    }
}

impl Drop for ChannelTransport {
    fn drop(&mut self) {
        self.task.abort();
        self.node.close();
    }
}

impl fmt::Debug for ChannelTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ChannelTransport({})", self.local())
    }
}

/// Cancels a pending call when dropped.
struct Call<'a> {
    node: &'a Node,
    to: NodeId,
    id: u64,
}

impl Call<'_> {
    /// Returns whether the request was sent, or `None` if the call has already ended.
    fn cancel(&self) -> Option<bool> {
        self.node.with_peer(self.to, |peer| peer.cancel(self.id))?
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.cancel();
    }
}

const SCHEME: &str = "channel:";
