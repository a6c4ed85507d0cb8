//! A [`Transport`] over any message channel between processes, such as a broker or a message bus.
//!
//! Implement [`Publisher`] and [`Receiver`], which move opaque frames. [`ChannelTransport`] adds call IDs,
//! deadlines, cancellation, batching, fragmentation, lane priority, bounded queues, flow control and failure
//! detection.
//!
//! ```
//! use std::{collections::BTreeMap, error::Error};
//! use bytes::Bytes;
//! use quorate_transport::channel::{ChannelTransport, Config, Publisher, Receiver};
//! use quorate_transport::{ClusterId, NodeId, Transport};
//! use tokio::sync::mpsc;
//!
//! #[derive(Clone, Default)]
//! struct Topics(BTreeMap<&'static str, mpsc::Sender<Bytes>>);
//! struct Subscription(mpsc::Receiver<Bytes>);
//!
//! #[async_trait::async_trait]
//! impl Publisher for Topics {
//!     async fn publish(
//!         &self,
//!         address: &str,
//!         frame: Bytes,
//!     ) -> Result<(), Box<dyn Error + Send + Sync>> {
//!         Ok(self.0.get(address).ok_or("no such topic")?.send(frame).await?)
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
//! # async fn main() -> Result<(), Box<dyn Error>> {
//! let (to_a, at_a) = mpsc::channel(64);
//! let (to_b, at_b) = mpsc::channel(64);
//! let topics = Topics(BTreeMap::from([("a", to_a), ("b", to_b)]));
//! let start = |address, node, frames| {
//!     let config = Config::new(ClusterId::new(1), NodeId::new(node));
//!     ChannelTransport::start_at(address, config, topics.clone(), Subscription(frames))
//! };
//! let one = start("a", 1, at_a)?;
//! let _two = start("b", 2, at_b)?;
//! assert_eq!(one.dial("b").await?, NodeId::new(2));
//! # Ok(()) }
//! ```
//!
//! # What the channel must do
//!
//! - Deliver frames unchanged, and normally in order per sender and receiver. Duplicates are ignored. A lost
//!   or overtaken frame counts as a lost connection: calls in flight fail, and the nodes reconnect. Nothing
//!   is resent, so a channel that often loses frames, such as UDP, is a poor fit.
//! - Keep untrusted parties out. A frame names its sender, and is neither authenticated nor encrypted.
//!
//! # Addresses
//!
//! All nodes and clients of a cluster must route in the same one of two ways.
//!
//! | The channel routes by | Implement | Start with | A node's address | Suits |
//! |---|---|---|---|---|
//! | address | [`Publisher`] | [`ChannelTransport::start_at`] | any text, such as a topic or a URL | all uses, including `Cluster` |
//! | node ID | [`Sender`] | [`ChannelTransport::start`] | `channel:7` for node 7 | node IDs that are known in advance |
//!
//! [`dial`](Transport::dial) and seeds take those addresses. A channel that routes by node ID ignores the
//! address in [`set_peer_address`](Transport::set_peer_address), and adds the peer. A node of the same
//! cluster that connects without being listed is a peer for as long as it answers.
//!
//! # Clients
//!
//! Each sender is a member, unless [`Receiver::access`] gives its frames a lower level. Such a sender is a
//! client:
//!
//! - A client reaches only the handlers that [accept clients](Handler::accepts_clients), which see its level.
//! - A client gets the responses to its calls. It cannot be sent messages or requests, and causes no
//!   [`PeerEvents`].
//! - A client needs a node ID of its own, and must not be listed as a peer. If two senders claim one ID, the
//!   frames with the lower level are dropped. Two clients of the same level can pose as each other.
//!
//! The channel must also keep clients from reading the members' frames.
//!
//! # Failures
//!
//! A failed send or a lost frame ends the connection to that peer, and fails the calls on it. The node starts
//! a new handshake at once, and new messages wait for it. If a send of that handshake fails too, messages are
//! refused until there is a connection. The node repeats the handshake after 4 ms, and doubles that pause up
//! to a sixth of [`Config::loss_timeout`].
//!
//! # Cost
//!
//! Messages that are queued while a frame is being sent share the next frame, so a slow send limits the bytes
//! per second and not the messages. Urgent lanes fill a frame first, but each waiting lane goes first in at
//! least one frame of five.
//!
//! A frame has a header of 78 bytes, and up to 34 more for each message. A return address adds its length
//! plus 3 bytes. The payload is copied once, or twice with a return address. A fragmented body is copied
//! again on arrival. Each node pings each peer six times per [`Config::loss_timeout`], and stops sending to
//! it while 1 MiB is unacknowledged.

mod config;
mod connection;
mod dial;
mod envelope;
mod frame;
mod medium;
mod node;
mod outbox;
mod peer;
mod reader;
mod retries;
mod suspended;
mod turns;

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{BootId, NodeId};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::timeout_at;

pub use self::config::{Config, StartError};
use self::medium::{Mailbox, Route};
pub use self::medium::{Publisher, Receiver, Sender};
use self::node::Node;
use crate::error::{AddressError, Reason, RegisterError};
use crate::registry::Registry;
use crate::{
    CallError, Handler, Message, NodeIdentity, PeerEvents, ProtocolId, Registration, SendError, Transport,
};

/// A [`Transport`] over a message channel. See the [module](self) for an example.
///
/// Dropping it stops its tasks and discards queued messages. Peers notice after [`Config::loss_timeout`].
#[doc(alias("broker", "NATS", "message bus"))]
pub struct ChannelTransport {
    node: Arc<Node>,
    task: AbortHandle,
}

impl ChannelTransport {
    /// Starts the transport on a channel that routes by address. `receiver` gets the frames that are
    /// published to `address`.
    ///
    /// The address is this node's [`advertised_address`](Transport::advertised_address). No other running
    /// process may have it, but a node with a new ID may take it over. Add peers with
    /// [`dial`](Transport::dial) or [`set_peer_address`](Transport::set_peer_address), as a seed does.
    ///
    /// # Errors
    ///
    /// As for [`start`](Self::start). Also [`StartError::Config`] if [`Config::peers`](field@Config::peers)
    /// is not empty, if [`Config::frame_bytes_max`] is below 1,024, or unless the address has 1 to 255 bytes
    /// and no control characters.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn start_at(
        address: &str,
        config: Config,
        publisher: impl Publisher,
        receiver: impl Receiver,
    ) -> Result<Self, StartError> {
        config.validate_at(address)?;
        let mailbox = Mailbox { address: address.into(), publisher: Box::new(publisher) };
        Self::start_on(Route::ByAddress(mailbox), config, receiver)
    }

    /// Starts the transport on a channel that routes by node ID. Messages wait in their queues while the
    /// first connection to a peer is made.
    ///
    /// # Errors
    ///
    /// [`StartError`] if a setting is out of range or no boot ID can be generated.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn start(config: Config, sender: impl Sender, receiver: impl Receiver) -> Result<Self, StartError> {
        Self::start_on(Route::ById(Box::new(sender)), config, receiver)
    }

    fn start_on(route: Route, config: Config, receiver: impl Receiver) -> Result<Self, StartError> {
        config.validate()?;
        let boot = match config.boot {
            Some(boot) => boot,
            None => BootId::new(getrandom::u64().map_err(|error| StartError::Random(error.to_string()))?),
        };
        let node = Node::new(config, boot, route);
        let task = tokio::spawn(reader::run(node.clone(), receiver)).abort_handle();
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

    fn registry(&self) -> Option<&Registry> {
        Some(&self.node.registry)
    }

    fn events(&self) -> PeerEvents {
        self.node.context.events.listen()
    }

    fn body_max(&self) -> usize {
        self.node.context.config.body_max
    }

    fn advertised_address(&self) -> Option<String> {
        Some(match &self.node.route {
            Route::ById(_) => dial::address_of(self.local().node),
            Route::ByAddress(mailbox) => mailbox.address.to_string(),
        })
    }

    fn set_peer_address(&self, peer: NodeId, address: &str) -> Result<(), AddressError> {
        self.node.add(peer, address, peer::Kept::Always)
    }

    fn check_peer_address(&self, address: &str) -> Result<(), AddressError> {
        self.node.check_address(address)
    }

    fn has_peer_address(&self, peer: NodeId) -> bool {
        self.node.has_address(peer)
    }

    /// The latest error of the [`Publisher`] or [`Sender`], with the size of the frame.
    fn last_error(&self, peer: NodeId) -> Option<String> {
        self.node.with_peer(peer, |peer| peer.last_error.clone())?
    }

    fn remove_peer_address(&self, peer: NodeId) {
        self.node.remove(peer);
    }

    fn suspend_peer(&self, peer: NodeId) -> bool {
        self.node.suspend(peer);
        true
    }

    /// It takes at most [`Config::loss_timeout`], or twice that on a channel that routes by address.
    async fn dial(&self, address: &str) -> Result<NodeId, AddressError> {
        dial::dial(&self.node, address).await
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
