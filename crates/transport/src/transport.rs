//! The [`Transport`] trait, and the contract that each implementation keeps.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{ClusterId, NodeId};

use crate::backend::Registry;
use crate::error::{AddressError, RegisterError};
use crate::{CallError, Handler, Message, NodeIdentity, PeerEvents, ProtocolId, Registration, SendError};

/// One-way messaging and request/response (RPC) between the nodes of a cluster.
///
/// The quorate protocols take an `Arc<dyn Transport>`. For a new kind of byte stream, implement `Connector`
/// and `Acceptor` from `quorate-net`. To run them over a message broker, use the `channel` feature. The
/// `conformance` feature tests an implementation against the contract and reports violations by clause
/// number. To add behaviour to another transport, see [`wrapped`](Self::wrapped).
///
/// An [`Arc`] of a transport is a transport too, so a function that takes `&dyn Transport` accepts a reference to
/// the `Arc` that the protocols share.
///
/// ```
/// # #[cfg(not(feature = "memory"))]
/// # fn main() {}
/// # #[cfg(feature = "memory")]
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::{sync::Arc, time::Duration};
/// use quorate_transport::{ClusterId, MemoryNetwork, Message, NodeId, ProtocolId, Transport};
/// # use quorate_transport::{Body, Handler, Incoming, NodeIdentity, Status};
/// # struct Echo;
/// # #[async_trait::async_trait]
/// # impl Handler for Echo {
/// #     async fn on_call(&self, _from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
/// #         Ok(call.body.into())
/// #     }
/// # }
///
/// let network = MemoryNetwork::new(ClusterId::new(1));
/// let (one, two) = (network.join(NodeId::new(1)), network.join(NodeId::new(2)));
/// // A `Handler` that echoes requests.
/// let _registration = two.register(ProtocolId::USER, Arc::new(Echo))?;
///
/// let request = Message::new(ProtocolId::USER, "ping").within(Duration::from_secs(1));
/// assert_eq!(one.call(NodeId::new(2), request).await?, "ping");
/// # Ok(()) }
/// ```
///
/// # Contract
///
/// ## Identity
///
/// 1. [`local`](Self::local) never changes. Peers see it as the sender of this node's messages.
/// 2. Sending to the local node, or to a node without an address, fails with `UnknownPeer`. An `Rpc` reaches
///    the local node through [`registry`](Self::registry) instead.
///
/// ## Messages
///
/// 3. A message arrives at its destination with protocol, channel, lane and body unchanged, or not at all.
///    The transport invents no messages. Any body from zero to [`body_max`](Self::body_max) bytes is
///    supported, however it is chunked.
/// 4. A message or request arrives at most once. Unless its deadline expires, it is lost only with its
///    connection.
/// 5. One-way messages arrive in order per sender, receiver, lane and connection. [`Handler::on_message`]
///    handles them one at a time.
/// 6. A message sent to one incarnation (boot) of a peer never reaches a later one.
/// 7. [`try_send`](Self::try_send) never waits. Queues are bounded, and a full queue returns the message
///    unchanged in [`SendError::Full`].
/// 8. A body over [`body_max`](Self::body_max) fails with `TooLarge` before any of it is sent. The connection
///    and later messages are unaffected.
///
/// ## Calls
///
/// 9. Each response is matched to its request. A slow call does not block other calls.
/// 10. A handler's [`Status`](crate::Status) reaches the caller unchanged. A handler panic returns
///     [`StatusCode::Failed`](crate::StatusCode::Failed) and affects nothing else.
/// 11. If a protocol has no handler, calls fail with
///     [`StatusCode::Unsupported`](crate::StatusCode::Unsupported) and one-way messages are dropped.
/// 12. A call that is pending at its deadline fails with [`CallError::DeadlineExceeded`]. A call with a zero
///     deadline is never sent.
/// 13. The handler receives the remaining time, which is at most the original deadline rounded up to a
///     millisecond.
/// 14. The handler's future is dropped soon after the caller cancels, the caller is lost or the deadline
///     expires. A call cancelled while queued is not sent.
/// 15. [`CallError::NotSent`] means that no part of the request left the node. When the peer or connection is
///     lost, calls fail with [`CallError::Indeterminate`], or with `NotSent` where that is true. A peer that
///     is shutting down may return [`StatusCode::Rejected`](crate::StatusCode::Rejected).
///
/// ## Handlers
///
/// 16. A protocol has at most one handler. A second registration fails with [`RegisterError::Taken`] and
///     keeps the first. Dropping the [`Registration`] frees the protocol.
///
/// ## Reconnection
///
/// 17. The transport reconnects automatically when a lost peer returns.
/// 18. If the transport emits [`events`](Self::events), a peer's `Up` precedes its `Down`, and both name the
///     incarnation. A new subscriber first receives the connected peers.
///
/// ## Load
///
/// 19. If concurrent calls per protocol are limited, an excess call fails with
///     [`StatusCode::Overloaded`](crate::StatusCode::Overloaded) before its handler starts. Other protocols
///     are unaffected.
/// 20. If the transport prioritizes lanes, higher-priority messages overtake those queued on lower lanes.
///
/// ## Addresses
///
/// Seeds, and so `quorate::cluster::Cluster`, need these two clauses. Raft and the quorum store with a fixed
/// list of members work without them.
///
/// 21. [`set_peer_address`](Self::set_peer_address) with a peer's
///     [`advertised_address`](Self::advertised_address) makes that peer reachable.
///     [`has_peer_address`](Self::has_peer_address) is then true, until
///     [`remove_peer_address`](Self::remove_peer_address).
/// 22. [`dial`](Self::dial) of a peer's advertised address returns the peer's ID and makes the peer
///     reachable. A dial ends even if no node answers. A dial of the node's own address returns the local ID,
///     [`Refusal::Itself`](crate::error::Refusal::Itself), [`AddressError::Unreachable`] or
///     [`AddressError::Invalid`].
///
/// ## Throughput
///
/// 23. Queued messages do not each wait for a round trip of their own. Otherwise heartbeats can take all of a
///     slow network's sends, and writes time out on healthy nodes.
#[doc(alias = "RPC", alias = "network")]
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Returns the identity of this node.
    fn local(&self) -> &NodeIdentity;

    /// Queues a one-way message without blocking. Success does not guarantee delivery.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use quorate_transport::{ClusterId, NodeId};
    /// use quorate_transport::{Lane, Message, ProtocolId, Transport};
    /// # let network = quorate_transport::MemoryNetwork::new(ClusterId::new(1));
    /// # let (transport, _peer) = (network.join(NodeId::new(1)), network.join(NodeId::new(2)));
    ///
    /// let heartbeat = Message::new(ProtocolId::USER, "alive").on_lane(Lane::Control);
    /// transport.try_send(NodeId::new(2), heartbeat)?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// A [`SendError`], which contains the unsent message.
    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError>;

    /// Sends a request and waits for the response.
    ///
    /// There is no default timeout: set one with [`Message::within`]. The response may keep a larger read
    /// buffer alive, so copy small values that you keep for long.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use quorate_transport::{Message, NodeId, Outcome, ProtocolId, Transport};
    /// # let network = quorate_transport::MemoryNetwork::new(quorate_transport::ClusterId::new(1));
    /// # let transport = network.join(NodeId::new(1));
    ///
    /// let request = Message::new(ProtocolId::USER, "increment").within(Duration::from_secs(1));
    /// match transport.call(NodeId::new(2), request).await {
    ///     Ok(response) => println!("{response:?}"),
    ///     Err(error) if error.outcome() == Outcome::NotDone => {
    ///         println!("safe to retry: {error}");
    ///     }
    ///     Err(error) => println!("may have taken effect: {error}"),
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call: a queued request is not sent, and a running handler is dropped.
    /// The request may still have taken effect.
    ///
    /// # Errors
    ///
    /// A [`CallError`]. Check its [`outcome`](CallError::outcome) before retrying.
    #[doc(alias = "request")]
    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError>;

    /// Registers the handler for a protocol until the returned guard is dropped.
    ///
    /// The transport owns the handler. A handler that uses the transport must hold a
    /// [`Weak`](std::sync::Weak) reference: an [`Arc`] forms a cycle that keeps the node running.
    ///
    /// ```
    /// use std::sync::{Arc, Weak};
    /// use quorate_transport::{Body, Handler, Incoming, Message, NodeId};
    /// use quorate_transport::{NodeIdentity, Status, StatusCode, Transport};
    ///
    /// struct Forwards {
    ///     by: Weak<dyn Transport>,
    ///     to: NodeId,
    /// }
    ///
    /// #[async_trait::async_trait]
    /// impl Handler for Forwards {
    ///     async fn on_call(&self, _from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
    ///         let failed = |why: String| Status::new(StatusCode::Failed, why);
    ///         let Some(by) = self.by.upgrade() else {
    ///             return Err(failed("the node is shutting down".to_owned()));
    ///         };
    ///         let answer = by.call(self.to, Message::new(call.protocol, call.body)).await;
    ///         answer.map(Body::from).map_err(|error| failed(error.to_string()))
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`RegisterError::Taken`] if the protocol already has a handler, or [`RegisterError::Closed`] after
    /// shutdown.
    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError>;

    /// Returns the table in which [`register`](Self::register) keeps the handlers. An `Rpc` to the local node is
    /// dispatched through that table, without a [`call`](Self::call).
    ///
    /// The default returns `None`, and such an `Rpc` then fails as a call to an unknown peer. A
    /// [wrapper](Self::wrapped) that changes protocols or bodies in `call` must return `None`.
    #[doc(alias = "loopback")]
    fn registry(&self) -> Option<&Registry> {
        self.wrapped()?.registry()
    }

    /// Subscribes to peer connectivity. The default implementation yields no events.
    ///
    /// ```
    /// use quorate_transport::{PeerEvent, Transport};
    ///
    /// async fn report(transport: &dyn Transport) {
    ///     let mut events = transport.events();
    ///     while let Some(event) = events.next().await {
    ///         match event {
    ///             PeerEvent::Up { peer } => println!("{} is up", peer.node),
    ///             PeerEvent::Down { peer, why } => println!("{} is down: {why}", peer.node),
    ///             other => println!("{other:?}"),
    ///         }
    ///     }
    /// }
    /// ```
    fn events(&self) -> PeerEvents {
        self.wrapped().map_or_else(PeerEvents::none, Transport::events)
    }

    /// Returns the node IDs that two running processes are using, as far as this transport has seen. They may
    /// include the local ID. The default returns none.
    fn duplicate_nodes(&self) -> Vec<NodeId> {
        self.wrapped().map_or_else(Vec::new, Transport::duplicate_nodes)
    }

    /// Describes a recent failure of the connection to a peer, for logs and test reports. The peer may have
    /// reconnected since. The default returns `None`.
    fn last_error(&self, peer: NodeId) -> Option<String> {
        self.wrapped()?.last_error(peer)
    }

    /// Returns the maximum body size in bytes, which is at least [`BODY_MAX_LEAST`].
    #[doc(alias = "max_message_size")]
    fn body_max(&self) -> usize {
        self.wrapped().map_or(BODY_MAX_LEAST, Transport::body_max)
    }

    /// Returns the [named ID](ClusterId::is_named) under which this node also meets peers, while its cluster
    /// changes to that name. The default returns `None`.
    fn adopted_cluster(&self) -> Option<ClusterId> {
        self.wrapped()?.adopted_cluster()
    }

    /// Returns the address at which peers can reach this node. It is `None` by default, and for a node
    /// without a listener.
    fn advertised_address(&self) -> Option<String> {
        self.wrapped()?.advertised_address()
    }

    /// Adds a peer or updates its address, without blocking. The local node is ignored.
    ///
    /// ```
    /// use quorate_transport::{NodeId, Transport, error::AddressError};
    ///
    /// fn add_peers(transport: &dyn Transport) -> Result<(), AddressError> {
    ///     transport.set_peer_address(NodeId::new(2), "db2:7000")?;
    ///     transport.set_peer_address(NodeId::new(3), "db3:7000")
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`AddressError::Invalid`] if the address is malformed; the peer keeps its old one. The default returns
    /// [`AddressError::Unsupported`].
    fn set_peer_address(&self, peer: NodeId, address: &str) -> Result<(), AddressError> {
        self.wrapped().ok_or(AddressError::Unsupported)?.set_peer_address(peer, address)
    }

    /// Checks that a peer could be reached at an address of this form. It does no I/O and changes nothing.
    ///
    /// # Errors
    ///
    /// [`AddressError::Invalid`] if the address is malformed. The default accepts any text.
    fn check_peer_address(&self, address: &str) -> Result<(), AddressError> {
        self.wrapped().map_or(Ok(()), |inner| inner.check_peer_address(address))
    }

    /// Returns whether the transport was given an address for this peer. The default returns `false`.
    fn has_peer_address(&self, peer: NodeId) -> bool {
        self.wrapped().is_some_and(|inner| inner.has_peer_address(peer))
    }

    /// Forgets a peer's address and stops connecting to it. The default does nothing.
    fn remove_peer_address(&self, peer: NodeId) {
        if let Some(inner) = self.wrapped() {
            inner.remove_peer_address(peer);
        }
    }

    /// Stops reconnecting to a peer that seems to be gone, but keeps its address. A later message or call
    /// still makes a connection attempt, so other protocols on this transport are unaffected. Setting its
    /// address ends the suspension. The transport may forget the suspended peers that have been unused for
    /// longest.
    ///
    /// Returns whether the transport supports this. The default does nothing and returns `false`.
    fn suspend_peer(&self, peer: NodeId) -> bool {
        self.wrapped().is_some_and(|inner| inner.suspend_peer(peer))
    }

    /// Returns an address for each process behind a seed, such as the records of a DNS name, without
    /// connecting to any. The transport bounds its time. The default returns the seed itself.
    ///
    /// # Errors
    ///
    /// An [`AddressError`] if the seed is malformed, or its name does not resolve now.
    async fn resolve_seed(&self, seed: &str) -> Result<Vec<String>, AddressError> {
        match self.wrapped() {
            Some(inner) => inner.resolve_seed(seed).await,
            None => Ok(vec![seed.to_owned()]),
        }
    }

    /// Connects to an address, returns the ID of the node there and makes that node reachable. Use it to
    /// contact a seed whose ID is not known. It makes one attempt, which the transport bounds in time.
    ///
    /// Implement it as `async fn dial(&self, address: &str) -> Result<NodeId, AddressError>`.
    ///
    /// All nodes share one seed, so each also dials itself. Return
    /// [`Refusal::Itself`](crate::error::Refusal::Itself) then. If the network only refuses such a dial, the seed
    /// must resolve to the node's exact [`advertised_address`](Self::advertised_address).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use quorate_transport::{ClusterId, Message, NodeId, ProtocolId, Transport};
    /// # let network = quorate_transport::MemoryNetwork::new(ClusterId::new(1));
    /// # let (transport, seed) = (network.join(NodeId::new(1)), network.join(NodeId::new(2)));
    /// # let address = seed.advertised_address().ok_or("no address")?;
    /// let seed = transport.dial(&address).await?;
    /// transport.try_send(seed, Message::new(ProtocolId::USER, "hello"))?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// An [`AddressError`]. The default returns [`AddressError::Unsupported`].
    #[doc(alias = "connect", alias = "seed")]
    // This is the signature that `async_trait` generates. The body is written out, so that `can_dial` can
    // recognize it.
    fn dial<'life0, 'life1, 'async_trait>(
        &'life0 self,
        address: &'life1 str,
    ) -> Pin<Box<dyn Future<Output = Result<NodeId, AddressError>> + Send + 'async_trait>>
    where
        'life0: 'async_trait,
        'life1: 'async_trait,
        Self: 'async_trait,
    {
        match self.wrapped() {
            Some(inner) if inner.can_dial() => inner.dial(address),
            _ => Box::pin(NoDial),
        }
    }

    /// Returns whether the transport supports [`dial`](Self::dial), without I/O. Whatever takes a seed checks
    /// this at its start.
    ///
    /// The default is true if this transport, or one that it [wraps](Self::wrapped), implements `dial`. To
    /// find that out, it calls `dial` with the [`advertised_address`](Self::advertised_address), or else with
    /// an empty one. The body of an `async fn` does not run. Override it if your `dial` can return
    /// [`AddressError::Unsupported`], or acts before its future is polled.
    fn can_dial(&self) -> bool {
        let address = self.advertised_address().unwrap_or_default();
        let mut dialling = self.dial(&address);
        // A future with state is not `NoDial`, and polling it would start I/O. That of an `async fn` always
        // has state.
        if size_of_val(&*dialling) > 0 {
            return true;
        }
        // Only the transport's own answer is a reason to refuse it.
        let answer = dialling.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        !matches!(answer, Poll::Ready(Err(AddressError::Unsupported)))
    }

    /// Returns the transport that this one wraps. The other provided methods then forward to it instead of
    /// returning their defaults, and so will those of later releases. The default is `None`.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use std::sync::atomic::{AtomicU64, Ordering};
    /// use bytes::Bytes;
    /// use quorate_transport::{CallError, Handler, Message, NodeId, NodeIdentity, ProtocolId};
    /// use quorate_transport::error::RegisterError;
    /// use quorate_transport::{Registration, SendError, Transport};
    ///
    /// struct CountsCalls(Arc<dyn Transport>, AtomicU64);
    ///
    /// #[async_trait::async_trait]
    /// impl Transport for CountsCalls {
    ///     fn wrapped(&self) -> Option<&dyn Transport> {
    ///         Some(&*self.0)
    ///     }
    ///
    ///     fn local(&self) -> &NodeIdentity {
    ///         self.0.local()
    ///     }
    ///
    ///     fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
    ///         self.0.try_send(to, message)
    ///     }
    ///
    ///     async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
    ///         self.1.fetch_add(1, Ordering::Relaxed);
    ///         self.0.call(to, message).await
    ///     }
    ///
    ///     fn register(
    ///         &self,
    ///         protocol: ProtocolId,
    ///         handler: Arc<dyn Handler>,
    ///     ) -> Result<Registration, RegisterError> {
    ///         self.0.register(protocol, handler)
    ///     }
    /// }
    /// ```
    #[doc(alias("inner", "decorator", "middleware", "delegate"))]
    fn wrapped(&self) -> Option<&dyn Transport> {
        None
    }
}

/// The future of a transport without `dial`.
struct NoDial;

const _: () = assert!(size_of::<NoDial>() == 0, "`can_dial` recognizes it by its size");

impl Future for NoDial {
    type Output = Result<NodeId, AddressError>;

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Ready(Err(AddressError::Unsupported))
    }
}

/// The body size that all transports must support: 1 MiB. Split larger payloads to stay portable.
pub const BODY_MAX_LEAST: usize = 1 << 20;
