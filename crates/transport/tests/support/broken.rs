//! An in-memory transport with hooks for injecting bugs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{BootId, ClusterId, NodeId};
use quorate_transport::backend::PeerEventSender;
use quorate_transport::error::{AddressError, RegisterError};
use quorate_transport::memory::{MemoryConfig, MemoryTransport};
use quorate_transport::{
    Body, CallError, Handler, Incoming, MemoryNetwork, Message, NodeIdentity, PeerEvent, PeerEvents,
    ProtocolId, Registration, SendError, Status, Transport, conformance,
};
use tokio::sync::Notify;

/// The overrides of a broken transport. The defaults are correct.
#[async_trait]
pub(crate) trait Hooks: Send + Sync + 'static {
    fn local<'a>(&'a self, end: &'a End) -> &'a NodeIdentity {
        end.inner.local()
    }

    fn send(&self, end: &End, to: NodeId, message: Message) -> Result<(), SendError> {
        end.inner.try_send(to, message)
    }

    async fn call(&self, end: &End, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        end.inner.call(to, message).await
    }

    fn register(
        &self,
        end: &End,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        end.inner.register(protocol, handler)
    }

    /// Called when a one-way message arrives for a handler.
    fn receive(&self, _end: &End, handler: &Arc<dyn Handler>, from: NodeIdentity, message: Incoming) {
        handler.on_message(from, message);
    }

    /// Called when a call arrives for a handler.
    async fn answer(
        &self,
        _end: &End,
        handler: &Arc<dyn Handler>,
        from: NodeIdentity,
        call: Incoming,
    ) -> Result<Body, Status> {
        handler.on_call(from, call).await
    }

    fn events(&self, end: &End) -> PeerEvents {
        end.inner.events()
    }

    fn body_max(&self, end: &End) -> usize {
        end.inner.body_max()
    }

    fn set_peer_address(&self, end: &End, peer: NodeId, address: &str) -> Result<(), AddressError> {
        end.inner.set_peer_address(peer, address)
    }

    fn has_peer_address(&self, end: &End, peer: NodeId) -> bool {
        end.inner.has_peer_address(peer)
    }

    async fn dial(&self, end: &End, address: &str) -> Result<NodeId, AddressError> {
        end.inner.dial(address).await
    }
}

/// Nothing is broken.
pub(crate) struct Sound;
impl Hooks for Sound {}

/// The context of a node's hooks: the correct inner transport and the cluster.
#[derive(Clone)]
pub(crate) struct End {
    pub(crate) inner: Arc<MemoryTransport>,
    pub(crate) across: Arc<Across>,
}

/// A received message, with the receiving incarnation and the sender.
pub(crate) type Got = (BootId, NodeIdentity, Incoming);

/// The state shared by all nodes and incarnations of a cluster.
pub(crate) struct Across {
    pub(crate) network: MemoryNetwork,
    /// Each node's current incarnation.
    pub(crate) boots: Mutex<BTreeMap<NodeId, BootId>>,
    /// The last message and the last call that each node received, with its incarnation.
    pub(crate) last: Mutex<BTreeMap<(NodeId, bool), Got>>,
    /// Notified at every crash.
    pub(crate) crash: Notify,
}

impl Across {
    pub(crate) fn boot(&self, node: NodeId) -> Option<BootId> {
        locked(&self.boots).get(&node).copied()
    }
}

impl End {
    /// Whether a node was never in the cluster.
    pub(crate) fn is_stranger(&self, node: NodeId) -> bool {
        self.across.boot(node).is_none()
    }

    /// Whether a message has a peer to go to and isn't too long.
    pub(crate) fn would_take(&self, to: NodeId, message: &Message) -> bool {
        let local = self.inner.local().node;
        to != local && !self.is_stranger(to) && message.body.len() <= self.inner.body_max()
    }
}

/// Locks a mutex, ignoring poisoning.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A transport of which `hooks` break something.
pub(crate) struct Broken {
    end: End,
    hooks: Arc<dyn Hooks>,
}

#[async_trait]
impl Transport for Broken {
    fn local(&self) -> &NodeIdentity {
        self.hooks.local(&self.end)
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.hooks.send(&self.end, to, message)
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        self.hooks.call(&self.end, to, message).await
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        // Use a weak reference, because the inner transport holds the handler.
        let inner = Arc::downgrade(&self.end.inner);
        let hooked = Hooked { hooks: self.hooks.clone(), inner, across: self.end.across.clone(), handler };
        self.hooks.register(&self.end, protocol, Arc::new(hooked))
    }

    fn events(&self) -> PeerEvents {
        self.hooks.events(&self.end)
    }

    fn body_max(&self) -> usize {
        self.hooks.body_max(&self.end)
    }

    fn set_peer_address(&self, peer: NodeId, address: &str) -> Result<(), AddressError> {
        self.hooks.set_peer_address(&self.end, peer, address)
    }

    fn has_peer_address(&self, peer: NodeId) -> bool {
        self.hooks.has_peer_address(&self.end, peer)
    }

    async fn dial(&self, address: &str) -> Result<NodeId, AddressError> {
        self.hooks.dial(&self.end, address).await
    }

    fn wrapped(&self) -> Option<&dyn Transport> {
        Some(&*self.end.inner)
    }
}

struct Hooked {
    hooks: Arc<dyn Hooks>,
    inner: Weak<MemoryTransport>,
    across: Arc<Across>,
    handler: Arc<dyn Handler>,
}

impl Hooked {
    fn end(&self) -> Option<End> {
        Some(End { inner: self.inner.upgrade()?, across: self.across.clone() })
    }
}

#[async_trait]
impl Handler for Hooked {
    fn on_message(&self, from: NodeIdentity, message: Incoming) {
        if let Some(end) = self.end() {
            self.hooks.receive(&end, &self.handler, from, message);
        }
    }

    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let Some(end) = self.end() else { return std::future::pending().await };
        self.hooks.answer(&end, &self.handler, from, call).await
    }
}

/// The real events, mapped through `translate`.
pub(crate) fn translated(
    end: &End,
    translate: impl Fn(PeerEvent) -> Vec<PeerEvent> + Send + 'static,
) -> PeerEvents {
    let sender = PeerEventSender::new(64);
    let listener = sender.listen();
    let mut events = end.inner.events();
    tokio::spawn(async move {
        while let Some(event) = events.next().await {
            for event in translate(event) {
                sender.tell(event);
            }
        }
    });
    listener
}

/// Creates the hooks for one incarnation of a node.
pub(crate) type Make = fn(&End) -> Arc<dyn Hooks>;

/// A cluster over the in-memory network, every node broken in the same way.
pub(crate) struct BrokenCluster {
    across: Arc<Across>,
    nodes: Vec<Option<Arc<dyn Transport>>>,
    make: Make,
}

impl BrokenCluster {
    /// `calls_limit` is the network's real limit, which may differ from the one declared to the kit.
    pub(crate) fn start(count: usize, make: Make, calls_limit: usize) -> Self {
        let mut config = MemoryConfig::default();
        config.body_max = 1 << 20;
        config.queue_bytes = 4 << 20;
        config.calls_max = calls_limit;
        let network = MemoryNetwork::with_config(ClusterId::new(1), config);
        let across =
            Across { network, boots: Mutex::default(), last: Mutex::default(), crash: Notify::new() };
        let mut cluster = Self { across: Arc::new(across), nodes: vec![None; count], make };
        for index in 0..count {
            cluster.join(index);
        }
        cluster
    }

    fn join(&mut self, index: usize) {
        let node = NodeId::new(index as u64 + 1);
        let inner = Arc::new(self.across.network.join(node));
        locked(&self.across.boots).insert(node, inner.local().boot);
        let end = End { inner, across: self.across.clone() };
        let hooks = (self.make)(&end);
        self.nodes[index] = Some(Arc::new(Broken { end, hooks }));
    }
}

/// The per-protocol call limit that is declared to the kit.
pub(crate) const CALLS_MAX: usize = 110;

#[async_trait]
impl conformance::Cluster for BrokenCluster {
    fn node(&self, index: usize) -> Arc<dyn Transport> {
        self.nodes[index].clone().expect("the kit doesn't ask for a crashed node")
    }

    async fn crash(&mut self, index: usize) {
        self.nodes[index] = None;
        self.across.network.crash(NodeId::new(index as u64 + 1));
        self.across.crash.notify_waiters();
    }

    async fn restart(&mut self, index: usize) {
        self.join(index);
    }

    fn calls_max(&self) -> Option<usize> {
        Some(CALLS_MAX)
    }

    async fn partition(&mut self, a: usize, b: usize) -> bool {
        self.across.network.cut(NodeId::new(a as u64 + 1), NodeId::new(b as u64 + 1));
        true
    }

    async fn heal(&mut self, _a: usize, _b: usize) {
        self.across.network.heal_all();
    }
}
