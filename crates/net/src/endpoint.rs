//! The endpoint: the public handle, which owns the listener's task and one task for each link.

mod builder;
mod bulk;
mod handle;
mod peers;
mod seeds;

use std::fmt;
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{ClusterId, NodeId};
use quorate_driver::handle::Stop;
use quorate_transport::backend::Registry;
use quorate_transport::error::{AddressError, Reason, RegisterError};
use quorate_transport::{
    CallError, Handler, Message, NodeIdentity, PeerEvents, ProtocolId, Registration, SendError, Transport,
};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

pub use self::builder::Builder;
use crate::error::StartError;
use crate::frame::Class;
use crate::handshake::within;
use crate::link::Link;
use crate::names::{Names, SystemResolver};
use crate::peer::{Attempt, Location};
use crate::shared::Shared;
use crate::tcp::Tcp;

/// A [`Transport`] over TCP, TLS, QUIC or any other byte stream.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_net::{ClusterId, Endpoint, NodeId};
/// use quorate_transport::PeerEvent;
///
/// let cluster = ClusterId::from_name("orders-prod")?;
/// let one = Endpoint::builder(cluster, NodeId::new(1)).bind("127.0.0.1:0").await?;
/// let two = Endpoint::builder(cluster, NodeId::new(2)).bind("127.0.0.1:0").await?;
/// one.set_peer(NodeId::new(2), two.local_addr());
/// assert!(matches!(one.events().next().await, Some(PeerEvent::Up { .. })));
/// one.shutdown().await;
/// # Ok(()) }
/// ```
///
/// # Connections
///
/// The endpoint dials one connection per peer for the control and normal lanes, and a second on demand for
/// bulk. Responses return on the request's connection. The peer list is not an allowlist for incoming
/// connections.
///
/// Add a peer with [`set_peer`](Self::set_peer) or [`set_peer_address`](Transport::set_peer_address). If only
/// its address is known, use [`dial`](Transport::dial).
///
/// # Reverse connections
///
/// A node that is connected to this one can be sent messages, calls and streams without an address: on the
/// first send, it is asked to open another connection for them. This reaches clients without a listener and
/// nodes behind NAT. Such a node is forgotten when it disconnects, so
/// [`connections_max`](crate::EndpointConfig::connections_max) bounds their number.
///
/// A reverse connection is also used when a peer's address fails or takes over 500 ms, as after a move,
/// unless the address came from `set_peer` or [`Builder::peer`].
///
/// # Unreachable peers
///
/// - Messages are queued during a connection attempt. If it fails, they are dropped, and sends fail with
///   `Disconnected` until the next attempt. [`events`](Transport::events) reports when the peer is up.
/// - When an established connection is lost, queued messages wait for the next one. If the peer has
///   restarted, they are dropped and queued calls fail with `NotSent(PeerRestarted)`.
/// - From the third consecutive connection that lasts under a second, each counts as a failed attempt.
///
/// # Shutdown
///
/// Dropping the endpoint aborts its connections and tasks; [`shutdown`](Self::shutdown) closes them
/// gracefully. Both release the handlers. A handler that holds an `Arc` of its endpoint prevents the drop, so
/// use a `Weak` or call `shutdown`.
#[doc(alias = "RPC", alias = "server", alias = "client")]
pub struct Endpoint {
    shared: Arc<Shared>,
    address: String,
    advertised: Option<String>,
    closing: watch::Sender<bool>,
    /// The number of running tasks: the listener, and one for each link.
    alive: watch::Sender<usize>,
    tasks: Arc<Mutex<Vec<AbortHandle>>>,
    runtime: Handle,
}

impl Endpoint {
    /// Returns a builder for the endpoint of `node` in `cluster`.
    pub fn builder(cluster: ClusterId, node: NodeId) -> Builder {
        Builder::new(cluster, node)
    }

    /// Starts an endpoint that only dials, over plain TCP and with a random node ID. It suits the client of a
    /// service. [`Builder::start_client`] takes other settings.
    ///
    /// It dials [only loopback addresses](Tcp#loopback-only). For another host, use `client_tls` (feature
    /// `tls`), which authenticates servers and encrypts.
    ///
    /// # Errors
    ///
    /// A [`StartError`] if there is no Tokio runtime, or system randomness is unavailable.
    pub fn client(cluster: ClusterId) -> Result<Self, StartError> {
        Builder::anonymous(cluster)?.start_client(Names::new(Tcp, SystemResolver))
    }

    /// Like [`client`](Self::client), but it dials any host, with the risks of
    /// [`Builder::allow_insecure_plaintext`].
    ///
    /// # Errors
    ///
    /// The same as [`client`](Self::client).
    pub fn client_insecure_plaintext(cluster: ClusterId) -> Result<Self, StartError> {
        Builder::anonymous(cluster)?.allow_insecure_plaintext().start_client(Names::new(Tcp, SystemResolver))
    }

    /// Like [`client`](Self::client), with TLS and a [shared secret](crate::tls::Tls::with_secret). A
    /// client's certificate works too. A node's names one ID, so it needs [`Builder::start_client`].
    ///
    /// # Errors
    ///
    /// The same as [`client`](Self::client).
    #[cfg(feature = "tls")]
    #[cfg_attr(docsrs, doc(cfg(feature = "tls")))]
    pub fn client_tls(cluster: ClusterId, tls: &crate::tls::Tls) -> Result<Self, StartError> {
        Builder::anonymous(cluster)?.start_client(Names::new(tls.connector(Tcp), SystemResolver))
    }

    /// Returns the listening address, including the assigned port if port 0 was requested. It is empty for a
    /// [client](Builder::start_client).
    pub fn local_addr(&self) -> &str {
        &self.address
    }

    /// Shuts down gracefully: [`drain`](Self::drain) with a limit of
    /// [`shutdown_max`](crate::EndpointConfig::shutdown_max).
    ///
    /// # Cancel safety
    ///
    /// The same as [`drain`](Self::drain).
    pub async fn shutdown(&self) {
        self.drain(self.shared.config.shutdown_max).await;
    }

    /// Shuts down gracefully, aborting whatever remains after `by`.
    ///
    /// The endpoint stops accepting new work and notifies connected peers. Their later calls fail with
    /// `NotSent`, and calls that race with the notice get
    /// [`Rejected`](quorate_transport::StatusCode::Rejected). Messages queued for connected peers are sent.
    /// Calls and streams in flight may finish.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, draining continues without a time limit until the endpoint is dropped. Call
    /// deadlines still apply. `drain` can be called again; among concurrent calls, the earliest limit
    /// applies. [`Handle::stopped`](crate::Handle::stopped) returns once the work in flight has ended, and at
    /// most `by` after the future was dropped.
    #[doc(alias = "graceful shutdown")]
    pub async fn drain(&self, by: Duration) {
        let _guard = handle::CancelGuard { endpoint: self, by };
        self.start_drain(by).await;
    }

    /// Subscribes to peer connectivity, as [`Transport::events`] does.
    // Inherent, so that the call is not ambiguous when both `Transport` and `Handle` are in scope.
    pub fn events(&self) -> PeerEvents {
        self.shared.reporter.transport_events()
    }

    /// Refuses new work at once, and returns the rest of the drain.
    fn start_drain(&self, by: Duration) -> impl Future<Output = ()> + Send + use<> {
        self.closing.send_replace(true);
        for peer in self.shared.peers() {
            peer.links().for_each(|link| link.close());
        }
        let shared = self.shared.clone();
        let tasks = self.tasks.clone();
        let mut alive = self.alive.subscribe();
        async move {
            let _ = tokio::time::timeout(by, alive.wait_for(|alive| *alive == 0)).await;
            abort(&shared, &tasks);
            shared.connector.shutdown().await;
            shared.reporter.stopped(Stop::Shutdown);
        }
    }

    #[inline]
    fn link(&self, node: NodeId, class: Class) -> Option<Arc<Link>> {
        let known = self.shared.peers.load().get(&node).map(|peer| peer.link(class).clone());
        known.or_else(|| Some(self.guest(node)?.link(class).clone()))
    }

    /// The error reason for a node that is not in the peer table.
    fn why_unknown(&self) -> Reason {
        if *self.closing.borrow() { Reason::Closed } else { Reason::UnknownPeer }
    }

    /// Runs a task that [`abort`] ends, and whose end [`shutdown`](Self::shutdown) waits for.
    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        // Boxed, because the handle keeps a finished task's own memory until the next spawn.
        let work = Box::pin(work);
        let alive = Alive::new(self.alive.clone());
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        tasks.retain(|task| !task.is_finished());
        let task = self.runtime.spawn(async move {
            let _alive = alive;
            work.await;
        });
        tasks.push(task.abort_handle());
    }
}

/// Ends the tasks and connections, and releases the handlers.
fn abort(shared: &Shared, tasks: &Mutex<Vec<AbortHandle>>) {
    for task in tasks.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
        task.abort();
    }
    for peer in shared.peers() {
        peer.links().for_each(|link| link.end());
    }
    shared.services.registry.close();
    shared.services.bulk.close();
}

/// Counts a task as running until its future is dropped.
struct Alive(watch::Sender<usize>);

impl Alive {
    fn new(count: watch::Sender<usize>) -> Self {
        count.send_modify(|alive| *alive += 1);
        Self(count)
    }
}

impl Drop for Alive {
    fn drop(&mut self) {
        self.0.send_modify(|alive| *alive -= 1);
    }
}

#[async_trait]
impl Transport for Endpoint {
    fn local(&self) -> &NodeIdentity {
        &self.shared.local
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        let class = Class::of(message.lane);
        if let Some(peer) = self.shared.peers.load().get(&to) {
            return peer.link(class).send(message);
        }
        match self.guest(to) {
            Some(peer) => peer.link(class).send(message),
            None if *self.closing.borrow() => Err(SendError::Closed(message)),
            None => Err(SendError::UnknownPeer(message)),
        }
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        let ticket = match self.link(to, Class::of(message.lane)) {
            Some(link) => Link::call(link, message)?,
            None => return Err(CallError::NotSent(self.why_unknown())),
        };
        ticket.await
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        self.shared.services.registry.register(protocol, handler)
    }

    fn registry(&self) -> Option<&Registry> {
        // An endpoint that refuses its peers' calls refuses its own too.
        (!*self.closing.borrow()).then_some(&self.shared.services.registry)
    }

    fn events(&self) -> PeerEvents {
        Self::events(self)
    }

    fn body_max(&self) -> usize {
        self.shared.config.body_max
    }

    fn adopted_cluster(&self) -> Option<ClusterId> {
        self.shared.adopted
    }

    /// The address from [`Builder::advertise`], or else the listening address. `None` without a listener, and
    /// for a wildcard such as `0.0.0.0`.
    fn advertised_address(&self) -> Option<String> {
        self.advertised.clone()
    }

    fn set_peer_address(&self, peer: NodeId, address: &str) -> Result<(), AddressError> {
        self.check_address(address)?;
        self.locate(peer, Location { address: Some(address.to_owned()), ..Location::default() })
    }

    /// A superseded process is noticed at each of its handshakes. Its ID is listed while the newer process is
    /// connected, for up to twice [`refused_retry`](crate::EndpointConfig::refused_retry) after the last one.
    fn duplicate_nodes(&self) -> Vec<NodeId> {
        self.shared.boots.duplicates(2 * self.shared.config.refused_retry)
    }

    /// Why the latest attempt to connect has failed, while the peer is not connected.
    fn last_error(&self, peer: NodeId) -> Option<String> {
        match &*self.shared.peer(peer)?.attempt.borrow() {
            Attempt::Refused(refusal) => Some(refusal.to_string()),
            Attempt::Failed(cause) => Some(cause.clone()),
            Attempt::Pending | Attempt::Up(_) => None,
        }
    }

    fn check_peer_address(&self, address: &str) -> Result<(), AddressError> {
        self.check_address(address)
    }

    fn has_peer_address(&self, peer: NodeId) -> bool {
        self.shared.address_of(peer).is_some_and(|at| self.check_address(&at).is_ok())
    }

    fn remove_peer_address(&self, peer: NodeId) {
        self.remove_peer(peer);
    }

    /// It has no effect on a peer from [`set_peer`](Endpoint::set_peer) or [`Builder::peer`]. Up to 4,096
    /// suspended peers keep their address.
    fn suspend_peer(&self, peer: NodeId) -> bool {
        self.suspend(peer);
        true
    }

    /// It asks the resolver at each call, for up to 30 s, and uses no earlier answer.
    async fn resolve_seed(&self, seed: &str) -> Result<Vec<String>, AddressError> {
        self.check_address(seed)?;
        let resolved = within(RESOLVE_MAX, "resolving", self.shared.connector.resolve_seed(seed)).await;
        resolved.map_err(|error| AddressError::unreachable(seed, error))
    }

    /// Connects to any node of the cluster at `address`, and returns once it is up. Over TLS or QUIC, the
    /// node needs a certificate for the ID that it claims.
    ///
    /// A known peer keeps its address, and a working connection to it is not disturbed, unless the peer is
    /// suspended and another process answers. The call takes at most four times
    /// [`handshake_timeout`](crate::EndpointConfig::handshake_timeout), or six if a name leads to this node
    /// and its other addresses are tried. If it is cancelled, the peer may have been added.
    async fn dial(&self, address: &str) -> Result<NodeId, AddressError> {
        self.dial_seed(address).await
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.closing.send_replace(true);
        abort(&self.shared, &self.tasks);
        self.shared.reporter.stopped(Stop::Shutdown);
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({} at {})", self.shared.local, self.address)
    }
}

const RESOLVE_MAX: Duration = Duration::from_secs(30);
