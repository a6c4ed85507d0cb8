//! The state of an in-memory network: its nodes, addresses, links and partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::{BootId, ClusterId, NodeId};
use tokio::runtime::Handle;

use super::link::Link;
use super::{MemoryTransport, SCHEME};
use crate::error::{AddressError, Reason, Refusal};
use crate::events::PeerEventSender;
use crate::registry::Registry;
use crate::{NodeIdentity, PeerEvent};

/// The limits of a [`MemoryNetwork`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct MemoryConfig {
    /// Maximum queued messages per sender, receiver and lane. Default: 4,096.
    pub queue_messages: usize,
    /// Maximum body bytes in each queue. An empty queue accepts one larger message. Default: 16 MiB.
    pub queue_bytes: usize,
    /// Maximum body size in bytes. Default: 4 MiB.
    pub body_max: usize,
    /// Maximum concurrent incoming calls per node and protocol. Default: 1,024.
    pub calls_max: usize,
    /// Whether a node can send only to peers that it has dialled or has an address for, as on a real network.
    /// Peer events still cover all nodes. Default: `false`.
    pub require_addresses: bool,
}

impl Default for MemoryConfig {
    fn default() -> Self {
        Self {
            queue_messages: 4096,
            queue_bytes: 16 << 20,
            body_max: 4 << 20,
            calls_max: 1024,
            require_addresses: false,
        }
    }
}

/// An in-memory network with controllable partitions, crashes and restarts.
///
/// Messages have no latency but pass through bounded queues and tasks. Runs are deterministic on a
/// single-threaded runtime with Tokio's paused clock. Boot IDs are assigned in join order. Clones share the
/// network.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_transport::{ClusterId, MemoryNetwork, Message, NodeId};
/// use quorate_transport::{ProtocolId, SendError, Transport};
///
/// let network = MemoryNetwork::new(ClusterId::new(1));
/// let (a, b) = (NodeId::new(1), NodeId::new(2));
/// let (sender, _receiver) = (network.join(a), network.join(b));
/// let ping = Message::new(ProtocolId::USER, "ping");
///
/// network.cut(a, b);
/// assert!(matches!(sender.try_send(b, ping.clone()), Err(SendError::Disconnected(_))));
/// network.heal(a, b);
/// sender.try_send(b, ping)?;
/// # Ok(()) }
/// ```
#[doc(alias = "in-memory", alias = "mock")]
#[derive(Clone, Debug)]
pub struct MemoryNetwork(Arc<Shared>);

impl MemoryNetwork {
    /// Creates a network with the default limits.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn new(cluster: ClusterId) -> Self {
        Self::with_config(cluster, MemoryConfig::default())
    }

    /// Adds a node with a new boot ID. If the node is already present, its old transport is crashed first.
    ///
    /// The address of node 7 is `memory:7`.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use quorate_transport::{MemoryNetwork, NodeId, Transport};
    ///
    /// /// One transport for each of the nodes 1, 2 and 3.
    /// fn three_nodes(network: &MemoryNetwork) -> [Arc<dyn Transport>; 3] {
    ///     [1, 2, 3].map(|id| Arc::new(network.join(NodeId::new(id))) as Arc<dyn Transport>)
    /// }
    /// ```
    #[doc(alias = "restart")]
    pub fn join(&self, node: NodeId) -> MemoryTransport {
        self.join_at(node, &node.to_string())
    }

    /// Partitions a node from all nodes that have joined so far.
    ///
    /// ```
    /// use quorate_transport::{MemoryNetwork, NodeId};
    ///
    /// async fn without_node_3(network: &MemoryNetwork, test: impl Future<Output = ()>) {
    ///     network.isolate(NodeId::new(3));
    ///     test.await;
    ///     network.heal_all();
    /// }
    /// ```
    pub fn isolate(&self, node: NodeId) {
        let others: Vec<NodeId> =
            self.0.lock().known.iter().copied().filter(|other| *other != node).collect();
        for other in others {
            self.cut(node, other);
        }
    }

    /// Heals all partitions.
    pub fn heal_all(&self) {
        let mut net = self.0.lock();
        for (from, to) in std::mem::take(&mut net.cuts) {
            net.emit_up(from, to);
        }
    }

    /// Partitions two nodes in both directions. Queued messages are lost and calls in flight fail.
    #[doc(alias = "partition")]
    pub fn cut(&self, a: NodeId, b: NodeId) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Partitions one direction. Responses travelling from `from` to `to` are lost too.
    pub fn cut_one_way(&self, from: NodeId, to: NodeId) {
        let link = {
            let mut net = self.0.lock();
            if net.cuts.insert((from, to)) {
                net.emit_down(from, to, Reason::Disconnected);
            }
            net.links.remove(&(from, to))
        };
        if let Some(link) = link {
            link.cut();
        }
    }

    /// Heals the partition between two nodes.
    pub fn heal(&self, a: NodeId, b: NodeId) {
        let mut net = self.0.lock();
        for (from, to) in [(a, b), (b, a)] {
            if net.cuts.remove(&(from, to)) {
                net.emit_up(from, to);
            }
        }
    }

    /// Simulates a process crash. Does nothing if the node is not running.
    pub fn crash(&self, node: NodeId) {
        let member = self.0.lock().members.get(&node).cloned();
        if let Some(member) = member {
            self.0.leave(&member);
        }
    }

    /// Creates a network with custom limits.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn with_config(cluster: ClusterId, config: MemoryConfig) -> Self {
        Self(Arc::new(Shared { cluster, config, runtime: Handle::current(), net: Mutex::default() }))
    }

    /// Like [`join`](Self::join), at the address `memory:{name}`. Peers that hold another address for the
    /// node cannot reach it until they update that address.
    pub fn join_at(&self, node: NodeId, name: &str) -> MemoryTransport {
        self.crash(node);
        let mut net = self.0.lock();
        net.boots += 1;
        let identity = NodeIdentity::new(self.0.cluster, node, BootId::new(net.boots));
        let member = Arc::new(Member {
            identity,
            address: format!("{SCHEME}{name}"),
            registry: Registry::new(self.0.config.calls_max),
            events: PeerEventSender::new(EVENTS_KEPT),
        });
        net.known.insert(node);
        net.members.insert(node, member.clone());
        for other in net.members.keys().filter(|other| **other != node) {
            for (at, about) in [(*other, node), (node, *other)] {
                if !net.is_cut(at, about) {
                    net.emit_up(at, about);
                }
            }
        }
        drop(net);
        MemoryTransport::new(member, self.0.clone())
    }

    /// Makes `seed` stand for several addresses, as a DNS name does. Both have the form `memory:NAME`.
    #[doc(alias = "DNS")]
    pub fn set_seed(&self, seed: &str, addresses: impl IntoIterator<Item = impl ToString>) {
        let addresses = addresses.into_iter().map(|address| address.to_string()).collect();
        self.0.lock().seeds.insert(seed.to_owned(), addresses);
    }
}

/// One incarnation of a node.
pub(super) struct Member {
    pub(super) identity: NodeIdentity,
    pub(super) address: String,
    pub(super) registry: Registry,
    pub(super) events: PeerEventSender,
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Member({})", self.identity)
    }
}

pub(super) struct Shared {
    cluster: ClusterId,
    pub(super) config: MemoryConfig,
    pub(super) runtime: Handle,
    net: Mutex<Net>,
}

#[derive(Default)]
struct Net {
    boots: u64,
    /// Every node that has ever joined. Any other is an unknown peer.
    known: BTreeSet<NodeId>,
    members: BTreeMap<NodeId, Arc<Member>>,
    links: BTreeMap<(NodeId, NodeId), Arc<Link>>,
    cuts: BTreeSet<(NodeId, NodeId)>,
    /// The address that the first node holds for the second, or `None` if it has removed it.
    addresses: BTreeMap<(NodeId, NodeId), Option<String>>,
    seeds: BTreeMap<String, Vec<String>>,
}

impl Net {
    fn is_running(&self, member: &Arc<Member>) -> bool {
        self.members.get(&member.identity.node).is_some_and(|there| Arc::ptr_eq(there, member))
    }

    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cuts.contains(&(from, to))
    }

    fn emit_up(&self, at: NodeId, about: NodeId) {
        if let (Some(at), Some(about)) = (self.members.get(&at), self.members.get(&about)) {
            at.events.tell(PeerEvent::Up { peer: about.identity });
        }
    }

    fn emit_down(&self, at: NodeId, about: NodeId, why: Reason) {
        if let (Some(at), Some(about)) = (self.members.get(&at), self.members.get(&about)) {
            at.events.tell(PeerEvent::Down { peer: about.identity, why });
        }
    }
}

impl Shared {
    /// The link between the two nodes' current incarnations.
    pub(super) fn link(self: &Arc<Self>, from: &Arc<Member>, to: NodeId) -> Result<Arc<Link>, Reason> {
        let node = from.identity.node;
        let mut net = self.lock();
        if !net.is_running(from) {
            return Err(Reason::Closed);
        }
        match net.addresses.get(&(node, to)) {
            Some(Some(address)) if net.members.get(&to).is_some_and(|there| there.address == *address) => {}
            Some(Some(_)) => return Err(Reason::Disconnected),
            None if to != node && net.known.contains(&to) && !self.config.require_addresses => {}
            _ => return Err(Reason::UnknownPeer),
        }
        if net.is_cut(node, to) {
            return Err(Reason::Disconnected);
        }
        if let Some(link) = net.links.get(&(node, to)) {
            return Ok(link.clone());
        }
        let there = net.members.get(&to).cloned().ok_or(Reason::Disconnected)?;
        let link = Link::start(from.clone(), there, self);
        net.links.insert((node, to), link.clone());
        Ok(link)
    }

    pub(super) fn set_address(
        &self,
        at: &Arc<Member>,
        peer: NodeId,
        address: Option<&str>,
    ) -> Result<(), AddressError> {
        let mut net = self.lock();
        if !net.is_running(at) {
            return Err(AddressError::Closed);
        }
        if peer != at.identity.node {
            net.addresses.insert((at.identity.node, peer), address.map(str::to_owned));
        }
        Ok(())
    }

    pub(super) fn has_address(&self, at: &Member, peer: NodeId) -> bool {
        self.lock().addresses.get(&(at.identity.node, peer)).is_some_and(Option::is_some)
    }

    pub(super) fn resolve(&self, seed: &str) -> Vec<String> {
        self.lock().seeds.get(seed).cloned().unwrap_or_else(|| vec![seed.to_owned()])
    }

    /// The node that `from` would meet at an address. A handshake needs both directions.
    pub(super) fn find(&self, from: &Arc<Member>, address: &str) -> Result<NodeId, AddressError> {
        let net = self.lock();
        let node = from.identity.node;
        if !net.is_running(from) {
            return Err(AddressError::Closed);
        }
        match net.members.values().find(|there| there.address == address).map(|there| there.identity.node) {
            None => Err(AddressError::unreachable(address, "no node is running there")),
            Some(peer) if peer == node => Err(AddressError::refused(address, Refusal::Itself)),
            Some(peer) if net.is_cut(node, peer) || net.is_cut(peer, node) => {
                Err(AddressError::unreachable(address, "the network is partitioned"))
            }
            Some(peer) => Ok(peer),
        }
    }

    pub(super) fn is_open(&self, from: NodeId, to: NodeId) -> bool {
        !self.lock().is_cut(from, to)
    }

    /// Removes an incarnation from the network, if it is still there.
    pub(super) fn leave(&self, member: &Arc<Member>) {
        let node = member.identity.node;
        let links: Vec<Arc<Link>> = {
            let mut net = self.lock();
            if !net.is_running(member) {
                return;
            }
            let others: Vec<NodeId> = net.members.keys().copied().filter(|other| *other != node).collect();
            for other in others {
                if !net.is_cut(other, node) {
                    net.emit_down(other, node, Reason::Disconnected);
                }
            }
            net.members.remove(&node);
            net.addresses.retain(|(at, _), _| *at != node);
            let touched = net.links.keys().copied().filter(|(from, to)| *from == node || *to == node);
            touched.collect::<Vec<_>>().into_iter().filter_map(|ends| net.links.remove(&ends)).collect()
        };
        for link in links {
            link.cut();
        }
        member.registry.close();
    }

    fn lock(&self) -> MutexGuard<'_, Net> {
        self.net.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let net = self.lock();
        f.debug_struct("Network").field("members", &net.members).field("cuts", &net.cuts).finish()
    }
}

/// How many events a slow subscriber may be behind.
const EVENTS_KEPT: usize = 256;
