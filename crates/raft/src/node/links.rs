//! For tests, many groups on one transport, and custom networks: how messages travel between nodes. Most
//! programs pass a transport to `Node::start` instead.

pub(crate) mod addresses;
mod heartbeats;
mod memory;
mod strangers;
mod transport;

use std::fmt;
use std::sync::Arc;

use quorate_core::NodeId;
use quorate_driver::Host;
use quorate_driver::network::Network;

use crate::engine::{Engine, Input};
use crate::types::config::Config;
use crate::types::entry::Entry;
pub use crate::types::envelope::Envelope;
use crate::types::error::StartError;
use crate::types::message::Payload;

pub use memory::{MemoryHub, MemoryLinks};
pub use transport::{RAFT_PROTOCOL, TransportGroups, TransportLinks};

/// The network interface that carries Raft messages between nodes.
///
/// [`TransportLinks`] implements it over a `Transport`. Implement it to skip encoding, as [`MemoryLinks`]
/// does, or to filter messages in a test. Between processes, send the bytes of [`Envelope::encode`].
///
/// A delivered message must be unchanged, reach the right node and name its true sender. Messages may be
/// lost, delayed, duplicated or reordered. However, a proposal's outcome can become unknown if an append
/// overtakes the reply to its forward, so keep those in order.
///
/// ```
/// # use quorate_raft::state_machine::RestoreError;
/// # use quorate_raft::state_machine::Bytes;
/// # use quorate_raft::StateMachine;
/// # #[derive(Default)]
/// # struct Register(Bytes);
/// # impl StateMachine for Register {
/// #     type Command = Bytes;
/// #     type Response = Bytes;
/// #     fn apply(&mut self, batch: Vec<Bytes>) -> Vec<Bytes> {
/// #         batch.into_iter().map(|value| std::mem::replace(&mut self.0, value)).collect()
/// #     }
/// #     fn snapshot(&self) -> Bytes { self.0.clone() }
/// #     fn restore(&mut self, data: Bytes) -> Result<(), RestoreError> { self.0 = data; Ok(()) }
/// # }
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
/// use quorate_raft::error::StartError;
/// use quorate_raft::links::{Envelope, Inbox, Links, MemoryLinks};
/// use quorate_raft::NodeId;
/// # use quorate_raft::config::Draws;
/// # use quorate_raft::links::MemoryHub;
/// # use quorate_raft::storage::Memory;
/// # use quorate_raft::{Config, Node};
///
/// /// Drops messages to node 3.
/// struct Filter(MemoryLinks);
///
/// impl Links for Filter {
///     fn start(&self, inbox: Inbox) -> Result<(), StartError> { self.0.start(inbox) }
///     fn send(&self, to: NodeId, envelope: Envelope) -> Result<(), Box<Envelope>> {
///         if to == NodeId::new(3) { Ok(()) } else { self.0.send(to, envelope) }
///     }
///     fn stop(&self) { self.0.stop() }
/// }
/// # let (config, storage) = (Config::new(1).members([(1, "memory:1")]), Memory::new(1));
/// # let (hub, machine) = (MemoryHub::new(), Register::default());
///
/// let links = Arc::new(Filter(hub.links(1)));
/// let node = Node::start_with(config, storage, machine, links, Draws::random()?).await?;
/// assert!(node.propose("new").await.is_ok());
/// # Ok(()) }
/// ```
#[doc(alias("network", "RaftNetwork"))]
pub trait Links: Send + Sync + 'static {
    /// Starts delivering this node's messages to `inbox`, until [`stop`](Links::stop).
    ///
    /// # Errors
    ///
    /// [`StartError::Transport`] if delivery cannot start.
    fn start(&self, inbox: Inbox) -> Result<(), StartError>;

    /// Sends a message without blocking, for [`Inbox::deliver`] on the peer, or drops it.
    ///
    /// # Errors
    ///
    /// Returns the message only if it certainly was not sent, for instance because a queue is full.
    fn send(&self, to: NodeId, envelope: Envelope) -> Result<(), Box<Envelope>>;

    /// Stops delivery. Called once, when the node stops.
    fn stop(&self);

    /// The largest message, in bytes. It must exceed 16 KiB. The node lowers its command and batch limits to
    /// fit.
    fn message_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// Learns where a peer listens. The default does nothing.
    fn set_address(&self, _node: NodeId, _address: &str) {}

    /// Checks the form of a member's address before it is committed, without side effects.
    ///
    /// # Errors
    ///
    /// Why no peer can be reached at such an address. The default accepts any text.
    fn check_address(&self, _address: &str) -> Result<(), String> {
        Ok(())
    }

    /// Whether the links have an address for this peer other than from their own
    /// [`set_address`](Links::set_address). Its entry in a member list may then be any text. The default is
    /// `false`.
    fn knows_peer(&self, _node: NodeId) -> bool {
        false
    }

    /// The node IDs that two running processes are using. It is polled a few times a second. The default is
    /// none.
    fn duplicate_nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// Learns the node's settings, before [`start`](Links::start). The default does nothing. A wrapper of
    /// [`TransportLinks`] should forward it, for [`Config::sleep_after`].
    fn configure(&self, _config: &Config) {}

    /// Whether the storage's thread may also send, even during another send or after [`stop`](Links::stop).
    /// That saves a follower one task wake-up for each sync. The default is `false`.
    fn sends_from_any_thread(&self) -> bool {
        false
    }

    /// The links over a transport, which a [`Seed`](crate::Seed) needs. A wrapper of [`TransportLinks`]
    /// should forward it. The default is `None`.
    fn transport_links(&self) -> Option<TransportLinks> {
        None
    }
}

/// A node's queue of incoming messages. Clones share the queue.
///
/// It drops new messages while it holds 4,096 messages or 64 MiB.
#[derive(Clone)]
pub struct Inbox(Arc<dyn Deliver>);

/// Why an [`Inbox`] dropped a message. Raft tolerates the loss.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InboxError {
    /// The queue is at its limit.
    #[error("message dropped: the inbox is full")]
    Full,
    /// The node has stopped.
    #[error("message dropped: the node has stopped")]
    Stopped,
}

impl InboxError {
    /// Returns [`Outcome::NotDone`](quorate_core::Outcome::NotDone).
    pub fn outcome(&self) -> quorate_core::Outcome {
        quorate_core::Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(InboxError);

impl Inbox {
    pub(crate) fn new<H: Host<Core = Engine>>(inbox: quorate_driver::Inbox<H>) -> Self {
        Self(Arc::new(inbox))
    }

    fn liveness(&self, node: NodeId, is_up: bool) {
        self.0.notify(Input::Liveness { node, is_up });
    }

    /// Delivers a message without blocking.
    ///
    /// # Errors
    ///
    /// [`InboxError`] if the message was dropped.
    pub fn deliver(&self, from: NodeId, envelope: Envelope) -> Result<(), InboxError> {
        self.0.deliver(from, envelope)
    }
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Inbox")
    }
}

trait Deliver: Send + Sync {
    fn deliver(&self, from: NodeId, message: Envelope) -> Result<(), InboxError>;
    /// For rare inputs that must not be dropped.
    fn notify(&self, input: Input);
    /// Ties the node's health to the transport.
    fn attach(&self, network: &Network);
}

impl<H: Host<Core = Engine>> Deliver for quorate_driver::Inbox<H> {
    fn notify(&self, input: Input) {
        self.complete(input);
    }

    fn attach(&self, network: &Network) {
        network.attach(self);
    }

    fn deliver(&self, from: NodeId, envelope: Envelope) -> Result<(), InboxError> {
        let bytes = message_bytes(&envelope);
        self.deliver(Input::Received { from, envelope }, bytes).map_err(|error| match error {
            quorate_driver::Error::Full { .. } => InboxError::Full,
            _ => InboxError::Stopped,
        })
    }
}

/// A message's size for the byte limit.
fn message_bytes(envelope: &Envelope) -> usize {
    let Some(message) = envelope.message() else {
        return envelope.transcoding().map_or(CONTROL_MESSAGE_BYTES, |step| step.bytes() + 128);
    };
    let payload = match &message.payload {
        Payload::Append { entries, .. } => entries.iter().map(Entry::cost).sum(),
        Payload::Snapshot { data, .. } => data.len(),
        Payload::Forward { commands, .. } => commands.iter().map(|command| command.len() + 32).sum(),
        _ => 0,
    };
    payload + 128
}

/// What a cluster management message counts for: it may hold a configuration.
const CONTROL_MESSAGE_BYTES: usize = 16 << 10;
