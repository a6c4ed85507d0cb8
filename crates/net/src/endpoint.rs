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

/// A node's end of the network: a [`Transport`] over byte streams.
///
/// Each peer is dialled on two connections, one for the control and normal lanes and one, on demand, for
/// bulk. Requests and one-way messages go out on connections that this node dialled; answers return on the
/// connection that their request came by. So two nodes that dial each other at the same time don't get in
/// each other's way.
///
/// **While a peer is away.** Messages are queued during an attempt to dial it. When the attempt fails the
/// queue is dropped, and until the next one messages are refused as disconnected; [`events`](Transport::events) say
/// whether the peer is up, and when. When an established connection is lost, what is still queued waits for the next one,
/// and goes out if that leads to the same boot; if the peer has restarted it is dropped: calls end as not sent because the
/// peer restarted. A connection that is lost within a second, for the third time in a row or more, counts as an attempt
/// that failed.
///
/// **Life.** Dropping the endpoint cuts its connections and stops its tasks; [`shutdown`](Self::shutdown)
/// ends them in order. Either lets the handlers go. One that holds an `Arc` of its endpoint keeps it from being dropped:
/// [register](Transport::register) it with a `Weak`, or shut the endpoint down.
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
    /// Replaced as a whole, under `changing`: a lock for reading would be a cache line that all senders write to.
    peers: ArcSwap<Peers>,
    changing: Mutex<()>,
    rng: Mutex<Rng>,
}

impl Shared {
    /// What this node says of itself to one that it believes to be `to`.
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
    /// Begins the building of an endpoint for a node of a cluster, in a new boot.
    pub fn builder(cluster: ClusterId, node: NodeId) -> Builder {
        Builder::new(cluster, node)
    }

    /// The address that it listens on, with the port that the system chose.
    pub fn local_addr(&self) -> &str {
        &self.address
    }

    /// Says where a peer is. A new peer is dialled at once. For a known one, the address counts from the next
    /// attempt on, which then comes without a pause; a connection that stands is kept. The same address again
    /// changes nothing.
    ///
    /// Does nothing for the node itself, and after a shutdown. A new peer costs a copy of the table of peers.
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

    /// Forgets a peer: what is queued for it is sent if it is connected, calls under way may end, and then
    /// its connections are closed. Messages to it are refused as to an unknown peer, and if it was up it is told as
    /// [down](quorate_transport::PeerEvent::Down) for that reason, both at once. It may still dial this node.
    ///
    /// A peer that is [set](Self::set_peer) again meanwhile is dialled on new connections, while what was taken
    /// before the removal still goes out on the old ones. At the peer the new connection of a class replaces
    /// the old one: calls under way on that end as indeterminate, and one-way messages on it may be lost. To
    /// change an address only, set it without removing the peer.
    pub fn remove_peer(&self, node: NodeId) {
        let locked = self.shared.lock_peers();
        if let Some(peer) = self.shared.change_peers(&locked, |peers| peers.remove(&node)) {
            // Told under the lock: the same node may be set again at once, and be up.
            peer.reach.remove();
            drop(locked);
            peer.links().for_each(|link| link.close());
        }
    }

    /// Ends the endpoint in order: [`drain`](Self::drain) with the limit of
    /// [`shutdown_max`](EndpointConfig::shutdown_max).
    ///
    /// # Cancel safety
    ///
    /// As that of [`drain`](Self::drain).
    pub async fn shutdown(&self) {
        self.drain(self.shared.config.shutdown_max).await;
    }

    /// Leaves the network in order. Nothing new is taken or accepted here, and the connected peers are told so: from
    /// then on their calls end as not sent, and those that cross that news are
    /// [`Rejected`](quorate_transport::StatusCode::Rejected), which says that nothing was done. What is queued
    /// for connected peers goes out; calls and streams in both directions may end. What isn't done after `by` is
    /// cut, whatever any peer does.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the orderly end goes on without its limit until the endpoint is dropped;
    /// calls still end by their deadlines. Calling it again waits again, with a limit of its own. Of several
    /// calls at once, the limit that is reached first counts for all.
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

    /// Why there is no peer of some name.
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
