//! The state that an endpoint's handle and all its tasks share: its identity, its settings and its table of
//! peers.

mod visit;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use quorate_core::{ClusterId, NodeId, Rng};
use quorate_driver::simulation;
use quorate_transport::NodeIdentity;
use quorate_transport::error::Reason;
use tokio::sync::mpsc;

pub(crate) use self::visit::Visit;
use crate::boots::Boots;
use crate::config::EndpointConfig;
use crate::frame::{Class, Invitation};
use crate::guests::Guests;
use crate::handshake::{Hello, Serials, within};
use crate::parked::Parked;
use crate::peer::Peer;
use crate::services::Services;
use crate::status::Reporter;
use crate::stream::{Connector, Stream};

pub(crate) struct Shared {
    pub(crate) local: NodeIdentity,
    pub(crate) config: EndpointConfig,
    pub(crate) services: Services,
    pub(crate) reporter: Arc<Reporter>,
    pub(crate) connector: Arc<dyn Connector>,
    pub(crate) boots: Boots,
    pub(crate) serials: Serials,
    /// When this incarnation started, in nanoseconds since the Unix epoch.
    started: u64,
    has_listener: bool,
    pub(crate) adopted: Option<ClusterId>,
    seed: u64,
    /// Changed under `changing`. A node is never in both tables.
    pub(crate) parked: Parked,
    /// Copy-on-write under `changing`. A read lock would be a cache line that all senders write to.
    pub(crate) peers: ArcSwap<Peers>,
    changing: Mutex<Guests>,
    /// Invitations from peers, for the listener.
    pub(crate) invitations: mpsc::Sender<(NodeId, Invitation)>,
    rng: Mutex<Rng>,
}

impl Shared {
    pub(crate) fn new(
        local: NodeIdentity,
        adopted: Option<ClusterId>,
        config: EndpointConfig,
        seed: u64,
        connector: Arc<dyn Connector>,
        has_listener: bool,
        invitations: mpsc::Sender<(NodeId, Invitation)>,
    ) -> Self {
        Self {
            local,
            services: Services::new(&config),
            reporter: Reporter::new(),
            connector,
            boots: Boots::new(config.connections_max),
            config,
            serials: Serials::default(),
            started: now(),
            has_listener,
            adopted,
            seed,
            parked: Parked::default(),
            peers: ArcSwap::default(),
            changing: Mutex::default(),
            invitations,
            rng: Mutex::new(Rng::from_seed(seed)),
        }
    }

    /// Builds this node's hello for peer `to`.
    pub(crate) fn hello(&self, to: NodeId, class: Class) -> Hello {
        let Self { started, has_listener, adopted, .. } = *self;
        Hello { started, has_listener, adopted, ..Hello::new(self.local, to, class, self.config.body_max) }
    }

    /// The ID under which a process with a client's credential is known here. It could claim a member's, and
    /// so take over that member's connection.
    pub(crate) fn client_id(&self, claimed: &NodeIdentity) -> NodeId {
        let mut hasher = DefaultHasher::new();
        (self.seed, claimed).hash(&mut hasher);
        NodeId::new(hasher.finish() | 1 << 63)
    }

    pub(crate) fn peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.peers.load().get(&node).cloned()
    }

    pub(crate) async fn connect(&self, node: NodeId, address: &str) -> io::Result<Stream> {
        within(self.config.handshake_timeout, "connecting", self.connector.connect(node, address)).await
    }

    pub(crate) fn remove_peer(&self, locked: MutexGuard<'_, Guests>, node: NodeId, why: Reason) {
        if let Some(peer) = self.change_peers(&locked, |peers| peers.remove(&node)) {
            // Emit under the lock, because the same node may be added again and connect immediately.
            peer.reach.remove(why);
            drop(locked);
            peer.links().for_each(|link| link.close());
        }
    }

    pub(crate) fn address_of(&self, node: NodeId) -> Option<String> {
        let _locked = self.lock_peers();
        self.peer(node).map_or_else(|| self.parked.address(node), |peer| peer.address())
    }

    /// Reduces a suspended peer to its address, unless it is in use.
    pub(crate) fn park(&self, node: NodeId) {
        let locked = self.lock_peers();
        let Some(peer) = self.peer(node).filter(|peer| peer.links().all(|link| link.is_idle())) else {
            return;
        };
        let Some(used) = peer.idle_since() else { return };
        self.parked.insert(node, &peer.location(), used);
        self.change_peers(&locked, |peers| peers.remove(&node));
        peer.reach.remove(Reason::Disconnected);
        drop(locked);
        peer.links().for_each(|link| link.park());
    }

    /// A generator for the jitter of one task.
    pub(crate) fn fork_rng(&self) -> Rng {
        self.rng.lock().unwrap_or_else(PoisonError::into_inner).fork()
    }

    pub(crate) fn lock_peers(&self) -> MutexGuard<'_, Guests> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn change_peers<T>(
        &self,
        _locked: &MutexGuard<'_, Guests>,
        change: impl FnOnce(&mut Peers) -> T,
    ) -> T {
        let mut peers = Peers::clone(&self.peers.load());
        let changed = change(&mut peers);
        self.peers.store(Arc::new(peers));
        changed
    }

    /// All peers, including one that is being added concurrently.
    pub(crate) fn peers(&self) -> Vec<Arc<Peer>> {
        let _locked = self.lock_peers();
        self.peers.load().values().cloned().collect()
    }
}

type Peers = BTreeMap<NodeId, Arc<Peer>>;

/// Nanoseconds since the Unix epoch. It is only used to order a node's incarnations.
#[expect(
    clippy::disallowed_methods,
    reason = "processes on different machines have no other clock in common"
)]
fn now() -> u64 {
    let wall = simulation::wall_clock().unwrap_or_else(std::time::SystemTime::now);
    let since = wall.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
