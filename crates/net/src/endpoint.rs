mod builder;
mod bulk;

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{Backoff, ClusterId, Jitter, NodeId, Rng};
use quorate_transport::{
    CallError, Handler, Message, NodeIdentity, PeerEventSender, PeerEvents, ProtocolId, Reason,
    RegisterError, Registration, SendError, Transport,
};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

pub use self::builder::Builder;
use crate::boots::Boots;
use crate::handshake::{Class, Hello};
use crate::inbound::Services;
use crate::link::Link;
use crate::outbound::Route;
use crate::reach::Reach;
use crate::{Connector, EndpointConfig};

/// A [`Transport`] over TCP, TLS, QUIC or any other byte stream.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_net::{ClusterId, Endpoint, NodeId};
/// use quorate_transport::{PeerEvent, Transport};
///
/// let cluster = ClusterId::new(1);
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
/// The endpoint dials one connection per peer for the control and normal lanes, and a second on demand for bulk.
/// Messages and requests use only dialled connections, so a node needs the address of each peer that it sends to.
/// Responses return on the request's connection. The peer list is not an allowlist for incoming connections.
///
/// # Unreachable peers
///
/// - Messages are queued during a connection attempt. If it fails, they are dropped, and sends fail with `Disconnected`
///   until the next attempt. [`events`](Transport::events) reports when the peer is up.
/// - When an established connection is lost, queued messages wait for the next one. If the peer has restarted, they are
///   dropped and queued calls fail with `NotSent(PeerRestarted)`.
/// - From the third consecutive connection that lasts under a second, each counts as a failed attempt.
///
/// # Shutdown
///
/// Dropping the endpoint aborts its connections and tasks; [`shutdown`](Self::shutdown) closes them gracefully. Both
/// release the handlers. A handler that holds an `Arc` of its endpoint prevents the drop, so use a `Weak` or call
/// `shutdown`.
#[doc(alias = "RPC", alias = "server", alias = "client")]
pub struct Endpoint {
    shared: Arc<Shared>,
    address: String,
    closing: watch::Sender<bool>,
    /// How many tasks are alive: the listener, and one for each link.
    alive: watch::Sender<usize>,
    tasks: Mutex<Vec<AbortHandle>>,
    runtime: Handle,
}

pub(crate) struct Shared {
    pub(crate) local: NodeIdentity,
    pub(crate) config: EndpointConfig,
    pub(crate) services: Services,
    pub(crate) events: PeerEventSender,
    pub(crate) connector: Arc<dyn Connector>,
    pub(crate) boots: Boots,
    /// When this boot started, in nanoseconds since 1970.
    started: u64,
    /// Copy-on-write under `changing`. A read lock would be a cache line that all senders write to.
    peers: ArcSwap<Peers>,
    changing: Mutex<()>,
    rng: Mutex<Rng>,
}

impl Shared {
    /// Builds this node's hello for peer `to`.
    pub(crate) fn hello(&self, to: NodeId, class: Class) -> Hello {
        Hello { started: self.started, ..Hello::new(self.local, to, class, self.config.body_max) }
    }

    pub(crate) fn peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.peers.load().get(&node).cloned()
    }

    pub(crate) fn link(&self, node: NodeId, class: Class) -> Option<Arc<Link>> {
        self.peers.load().get(&node).map(|peer| peer.link(class).clone())
    }

    /// A generator for the jitter of one task.
    pub(crate) fn fork_rng(&self) -> Rng {
        self.rng.lock().unwrap_or_else(PoisonError::into_inner).fork()
    }

    fn lock_peers(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change_peers<T>(&self, _locked: &MutexGuard<'_, ()>, change: impl FnOnce(&mut Peers) -> T) -> T {
        let mut peers = Peers::clone(&self.peers.load());
        let changed = change(&mut peers);
        self.peers.store(Arc::new(peers));
        changed
    }

    /// All of them, also one that is being set just now.
    fn peers(&self) -> Vec<Arc<Peer>> {
        let _locked = self.lock_peers();
        self.peers.load().values().cloned().collect()
    }
}

type Peers = BTreeMap<NodeId, Arc<Peer>>;

pub(crate) struct Peer {
    address: Mutex<String>,
    pub(crate) reach: Reach,
    main: Arc<Link>,
    bulk: Arc<Link>,
}

impl Peer {
    pub(crate) fn address(&self) -> String {
        self.address.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether this changed anything.
    fn readdress(&self, address: String) -> bool {
        let mut known = self.address.lock().unwrap_or_else(PoisonError::into_inner);
        let changed = *known != address;
        *known = address;
        changed
    }

    pub(crate) fn link(&self, class: Class) -> &Arc<Link> {
        match class {
            Class::Main => &self.main,
            Class::Bulk => &self.bulk,
        }
    }

    fn links(&self) -> impl Iterator<Item = &Arc<Link>> {
        [&self.main, &self.bulk].into_iter()
    }
}

impl Endpoint {
    /// Returns a builder for the endpoint of `node` in `cluster`.
    pub fn builder(cluster: ClusterId, node: NodeId) -> Builder {
        Builder::new(cluster, node)
    }

    /// Returns the listening address, including the assigned port if port 0 was requested.
    pub fn local_addr(&self) -> &str {
        &self.address
    }

    /// Adds a peer or updates its address.
    ///
    /// A new peer is dialled immediately; adding it copies the peer table. A changed address ends any backoff and
    /// applies to the next attempt, while established connections are kept. The address is not validated: a malformed
    /// one behaves like an unreachable peer.
    ///
    /// Does nothing for an unchanged address, for the local node, or after shutdown.
    #[doc(alias = "add_peer", alias = "connect")]
    pub fn set_peer(&self, node: NodeId, address: impl Into<String>) {
        let address = address.into();
        let locked = self.shared.lock_peers();
        // Asked under the lock: a shutdown that begins now will find the peer in the table.
        if node == self.shared.local.node || *self.closing.borrow() {
            return;
        }
        if let Some(peer) = self.shared.peer(node) {
            if peer.readdress(address) {
                peer.links().for_each(|link| link.readdressed());
            }
            return;
        }
        let link = || Arc::new(Link::new(&self.shared.config));
        let reach = Reach::new(node, self.shared.events.clone());
        let peer = Arc::new(Peer { address: Mutex::new(address), reach, main: link(), bulk: link() });
        self.shared.change_peers(&locked, |peers| peers.insert(node, peer.clone()));
        for class in [Class::Main, Class::Bulk] {
            let route = Route { node, class, peer: peer.clone(), shared: self.shared.clone() };
            let rng = self.shared.fork_rng();
            let config = &self.shared.config;
            let backoff = Backoff::new(config.backoff_min, config.backoff_max, Jitter::Equal, rng);
            self.spawn(crate::waiter::working_for(route.class, route.serve(backoff)));
        }
    }

    /// Removes a peer and gracefully closes the connections to it.
    ///
    /// New sends fail with `UnknownPeer`. If the peer is connected, [`Down`](quorate_transport::PeerEvent::Down) is
    /// emitted immediately, queued messages are sent, and calls in flight may finish. The peer can still connect to
    /// this node.
    ///
    /// To change an address, call only [`set_peer`](Self::set_peer). Removing and re-adding a peer replaces its
    /// draining connections, which fails their calls with `Indeterminate` and may lose one-way messages.
    pub fn remove_peer(&self, node: NodeId) {
        let locked = self.shared.lock_peers();
        if let Some(peer) = self.shared.change_peers(&locked, |peers| peers.remove(&node)) {
            // Told under the lock: the same node may be set again at once, and be up.
            peer.reach.remove();
            drop(locked);
            peer.links().for_each(|link| link.close());
        }
    }

    /// Shuts down gracefully: [`drain`](Self::drain) with a limit of [`shutdown_max`](EndpointConfig::shutdown_max).
    ///
    /// # Cancel safety
    ///
    /// The same as [`drain`](Self::drain).
    pub async fn shutdown(&self) {
        self.drain(self.shared.config.shutdown_max).await;
    }

    /// Shuts down gracefully, aborting whatever remains after `by`.
    ///
    /// The endpoint stops accepting new work and notifies connected peers. Their later calls fail with `NotSent`, and
    /// calls that race with the notice get [`Rejected`](quorate_transport::StatusCode::Rejected). Messages queued for
    /// connected peers are sent. Calls and streams in flight may finish.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, draining continues without a time limit until the endpoint is dropped. Call deadlines
    /// still apply. `drain` can be called again; among concurrent calls, the earliest limit applies.
    #[doc(alias = "graceful shutdown")]
    pub async fn drain(&self, by: Duration) {
        self.closing.send_replace(true);
        for peer in self.shared.peers() {
            peer.links().for_each(|link| link.close());
        }
        let mut alive = self.alive.subscribe();
        let ended = alive.wait_for(|alive| *alive == 0);
        let _ = tokio::time::timeout(by, ended).await;
        self.cut();
    }

    /// The error reason for a node that is not in the peer table.
    fn why_unknown(&self) -> Reason {
        if *self.closing.borrow() { Reason::Closed } else { Reason::UnknownPeer }
    }

    /// Runs a task that [`cut`](Self::cut) aborts, and whose end [`shutdown`](Self::shutdown) waits for.
    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let alive = Alive::new(self.alive.clone());
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        tasks.retain(|task| !task.is_finished());
        let task = self.runtime.spawn(async move {
            let _alive = alive;
            work.await;
        });
        tasks.push(task.abort_handle());
    }

    fn cut(&self) {
        for task in self.tasks.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            task.abort();
        }
        for peer in self.shared.peers() {
            peer.links().for_each(|link| link.end());
        }
        self.shared.services.registry.close();
        self.shared.services.bulk.close();
    }
}

/// Counts a task as alive for as long as its future exists, however that ends.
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
        match self.shared.peers.load().get(&to) {
            Some(peer) => peer.link(Class::of(message.lane)).send(message),
            None if *self.closing.borrow() => Err(SendError::Closed(message)),
            None => Err(SendError::UnknownPeer(message)),
        }
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        let ticket = match self.shared.link(to, Class::of(message.lane)) {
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

    fn events(&self) -> PeerEvents {
        self.shared.events.listen()
    }

    fn body_max(&self) -> usize {
        self.shared.config.body_max
    }

    fn set_peer_address(&self, node: NodeId, address: &str) {
        self.set_peer(node, address);
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.closing.send_replace(true);
        self.cut();
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({} at {})", self.shared.local, self.address)
    }
}

/// How many peer events a slow listener may be behind.
const EVENTS_KEPT: usize = 256;
