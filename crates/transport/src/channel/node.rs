//! The peer table, and its tasks: one writer per peer, and one task per incoming call.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::{BootId, NodeId};
use tokio::runtime::Handle;
use tokio::sync::{Notify, broadcast};
use tokio::task::coop::consume_budget;
use tokio::time::{timeout, timeout_at};
use tracing::warn;

use super::Config;
use super::connection::{Arrival, Reply, Task};
use super::envelope::{self, Identity};
use super::frame::{Fragment, FrameError, HEADER_BYTES, Header};
use super::medium::Route;
use super::peer::{Context, Kept, Origin, Outgoing, Peer};
use super::suspended::Suspended;
use crate::error::{AddressError, Reason};
use crate::events::PeerEventSender;
use crate::registry::Registry;
use crate::{Access, Incoming, Message, NodeIdentity, SendError, Status, StatusCode};

pub(super) struct Node {
    pub(super) context: Arc<Context>,
    pub(super) registry: Registry,
    pub(super) route: Route,
    /// Passes the answers to inquiries from the reader to the dials that wait.
    pub(super) identities: broadcast::Sender<Identity>,
    runtime: Handle,
    /// `None` once closed. Handlers and the channel are never called under this lock.
    table: Mutex<Option<Table>>,
}

#[derive(Default)]
struct Table {
    peers: BTreeMap<NodeId, Peer>,
    suspended: Suspended,
}

impl Table {
    /// A client is reachable only through the responses to its calls.
    fn member(&mut self, node: NodeId) -> Option<&mut Peer> {
        self.peers.get_mut(&node).filter(|peer| peer.access == Access::Member)
    }

    /// The level of the peer that has this ID.
    fn access_of(&self, node: NodeId) -> Option<Access> {
        match self.peers.get(&node) {
            Some(peer) => Some(peer.access),
            None => self.suspended.contains(node).then_some(Access::Member),
        }
    }

    /// Members and clients are counted apart, so that clients cannot keep a member out.
    fn has_room(&self, access: Access, peers_max: usize) -> bool {
        let is_alike = |peer: &&Peer| (peer.access == Access::Member) == (access == Access::Member);
        self.peers.len() < peers_max || self.peers.values().filter(is_alike).count() < peers_max
    }
}

impl Node {
    pub(super) fn new(mut config: Config, boot: BootId, route: Route) -> Arc<Self> {
        config.frame_bytes_max -= route.overhead();
        let local = NodeIdentity::new(config.cluster, config.node, boot);
        let registry = Registry::new(config.calls_max);
        let events = PeerEventSender::new(EVENTS_KEPT);
        let node = Arc::new(Self {
            context: Arc::new(Context { local, config, events, numbers: AtomicU64::new(0) }),
            registry,
            route,
            identities: broadcast::Sender::new(EVENTS_KEPT),
            runtime: Handle::current(),
            table: Mutex::new(Some(Table::default())),
        });
        for peer in &node.context.config.peers {
            // Only a channel that routes by ID has listed peers, and it needs no address.
            node.add(*peer, "", Kept::Always).expect("a new node is open");
        }
        node
    }

    pub(super) fn send(
        self: &Arc<Self>,
        to: NodeId,
        message: Message,
        reply: Option<Reply>,
    ) -> Result<u64, SendError> {
        let mut table = self.lock();
        let Some(table) = table.as_mut() else { return Err(SendError::Closed(message)) };
        if let Some(peer) = table.member(to) {
            return peer.send(message, reply);
        }
        let Some(address) = table.suspended.remove(to) else { return Err(SendError::UnknownPeer(message)) };
        // The peer stays suspended, as the most recently used one.
        table.suspended.insert(to, address.clone());
        self.insert(table, to, address, Access::Member).send(message, reply)
    }

    pub(super) fn check_address(&self, address: &str) -> Result<(), AddressError> {
        if matches!(self.route, Route::ByAddress(_)) && !envelope::is_address(address) {
            return Err(AddressError::invalid(address, format!("expected {}", envelope::ADDRESS_RULE)));
        }
        Ok(())
    }

    /// Adds a member, or updates its address.
    pub(super) fn add(self: &Arc<Self>, node: NodeId, address: &str, kept: Kept) -> Result<(), AddressError> {
        self.check_address(address)?;
        let mut table = self.lock();
        let table = table.as_mut().ok_or(AddressError::Closed)?;
        if node == self.context.local.node {
            return Ok(());
        }
        if kept == Kept::Always {
            table.suspended.remove(node);
        }
        let peer = match table.member(node) {
            Some(peer) => peer,
            None => self.insert(table, node, address.into(), Access::Member),
        };
        peer.set_address(address);
        peer.kept = peer.kept.max(kept);
        Ok(())
    }

    pub(super) fn has_address(&self, node: NodeId) -> bool {
        let mut table = self.lock();
        let Some(table) = table.as_mut() else { return false };
        table.member(node).is_some_and(|peer| peer.kept == Kept::Always) || table.suspended.contains(node)
    }

    /// Lets the peer be dropped once it is lost, unless the config lists it. A send adds it again.
    pub(super) fn suspend(&self, node: NodeId) {
        if self.context.config.peers.contains(&node) {
            return;
        }
        let mut table = self.lock();
        let Some(table) = table.as_mut() else { return };
        if let Some(peer) = table.member(node) {
            peer.kept = Kept::WhileReachable;
            let address = peer.address();
            table.suspended.insert(node, address);
        }
    }

    pub(super) fn remove(&self, node: NodeId) {
        let mut table = self.lock();
        let Some(table) = table.as_mut() else { return };
        table.suspended.remove(node);
        if let Some(mut peer) = table.peers.remove(&node) {
            peer.lose(Reason::UnknownPeer);
        }
    }

    pub(super) fn with_peer<T>(&self, node: NodeId, action: impl FnOnce(&mut Peer) -> T) -> Option<T> {
        self.lock().as_mut()?.peers.get_mut(&node).map(action)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.lock().is_none()
    }

    pub(super) fn close(&self) {
        let table = self.lock().take();
        for mut peer in table.unwrap_or_default().peers.into_values() {
            peer.lose(Reason::Closed);
        }
        self.registry.close();
    }

    pub(super) fn tick(&self) {
        let mut table = self.lock();
        let Some(table) = table.as_mut() else { return };
        table.peers.retain(|_, peer| {
            peer.tick();
            peer.kept == Kept::Always || !peer.is_lost()
        });
    }

    /// Processes a heartbeat, or one fragment of a frame.
    pub(super) fn receive(
        self: &Arc<Self>,
        header: &Header,
        fragment: Option<Fragment>,
        origin: &Origin,
    ) -> Result<(), FrameError> {
        let local = &self.context.local;
        if header.cluster != local.cluster || header.to.node != local.node {
            return Err(FrameError::Misdirected { cluster: header.cluster, node: header.to.node });
        }
        let from = NodeIdentity::new(header.cluster, header.from.node, header.from.boot);
        let mut guard = self.lock();
        let Some(table) = guard.as_mut() else { return Ok(()) };
        let Some(peer) = self.admit(table, header, origin)? else { return Ok(()) };
        match peer.receive(header, fragment, origin) {
            Some(Arrival::Message(message)) => {
                drop(guard);
                self.registry.deliver(from, message);
            }
            Some(Arrival::Request(id, call)) => self.answer(peer, from, id, call),
            None => {}
        }
        Ok(())
    }

    /// Finds or adds the peer that has sent a frame. Of two senders with one ID, that with the higher access
    /// level keeps it.
    fn admit<'a>(
        self: &Arc<Self>,
        table: &'a mut Table,
        header: &Header,
        origin: &Origin,
    ) -> Result<Option<&'a mut Peer>, FrameError> {
        let node = header.from.node;
        let known = table.access_of(node);
        if let Some(owner) = known.filter(|owner| *owner > origin.access) {
            return Err(FrameError::IdTaken { node, sender: origin.access, owner });
        }
        if known == Some(origin.access) && table.peers.contains_key(&node) {
            return Ok(table.peers.get_mut(&node));
        }
        // The old connection of a removed peer must not bring it back.
        if header.to.epoch != 0 && header.to.boot == self.context.local.boot {
            // A peer of a lower level may have given this sender's address as its own, to direct answers
            // there.
            table.peers.remove(&node);
            return Ok(None);
        }
        if !table.has_room(origin.access, self.context.config.peers_max) {
            return Err(FrameError::PeersFull(node));
        }
        let address = origin.reply_to.clone().unwrap_or_default();
        Ok(Some(self.insert(table, node, address, origin.access)))
    }

    /// Adds a peer that stays while it is reachable. It replaces a client with the same ID, whose calls end.
    fn insert<'a>(
        self: &Arc<Self>,
        table: &'a mut Table,
        node: NodeId,
        address: Arc<str>,
        access: Access,
    ) -> &'a mut Peer {
        let replaced = table.peers.remove(&node);
        assert!(replaced.is_none_or(|peer| peer.access < access), "only a higher level takes over an ID");
        let wake = Arc::new(Notify::new());
        let writer = Task(self.runtime.spawn(self.clone().write(node, wake.clone())).abort_handle());
        let peer = Peer::new(self.context.clone(), node, address, access, wake, writer);
        table.peers.entry(node).or_insert(peer)
    }

    /// Runs a handler in its own task, which the connection aborts if the call is cancelled or the peer is
    /// lost.
    fn answer(self: &Arc<Self>, peer: &mut Peer, from: NodeIdentity, id: u64, call: Incoming) {
        let node = self.clone();
        let epoch = peer.epoch();
        let lane = call.lane;
        let deadline = call.deadline.unwrap_or(Duration::MAX);
        let is_backlogged = peer.connection.is_backlogged(lane, &self.context.config);
        let task = self.runtime.spawn(async move {
            let result = if is_backlogged {
                Err(Status::new(StatusCode::Overloaded, "too many response bytes are queued; retry later"))
            } else {
                // After the deadline the caller's cancellation, or its loss, removes the call.
                let Ok(result) = timeout(deadline, node.registry.answer(from, call)).await else { return };
                result
            };
            node.with_peer(from.node, |peer| {
                if peer.epoch() == epoch {
                    let ticket = node.context.next_number();
                    peer.connection.respond(id, lane, ticket, result, &node.context.config);
                    peer.wake.notify_one();
                }
            });
        });
        peer.connection.answering(id, Task(task.abort_handle()));
    }

    /// Sends one frame at a time. The messages that are queued during a send share the next frame.
    async fn write(self: Arc<Self>, to: NodeId, wake: Arc<Notify>) {
        let mut failures = 0u64;
        loop {
            let Some(next) = self.with_peer(to, Peer::next_frame) else { return };
            let Some(outgoing) = next else {
                match self.with_peer(to, |peer| peer.next_retry()).flatten() {
                    Some(retry) => _ = timeout_at(retry, wake.notified()).await,
                    None => wake.notified().await,
                }
                continue;
            };
            if let Err(error) = self.send_frame(to, outgoing).await {
                failures += 1;
                if failures.is_power_of_two() {
                    warn!(node = %self.context.local.node, peer = %to, failures, "{error}; reconnecting");
                }
                self.with_peer(to, |peer| peer.record_failed_send(error));
            }
            consume_budget().await;
        }
    }

    async fn send_frame(&self, to: NodeId, outgoing: Outgoing) -> Result<(), String> {
        let limit = self.context.config.loss_timeout;
        let frame = outgoing.frame.encode();
        let len = frame.len() + self.route.overhead();
        let cause = match timeout(limit, self.route.send(to, &outgoing.address, frame)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("timed out after {limit:?}"),
        };
        // The channel has carried the bare headers of the handshake before any longer frame.
        let advice = if len > self.route.overhead() + HEADER_BYTES {
            " (if that is too large for it, lower `frame_bytes_max`)"
        } else {
            ""
        };
        Err(format!("cannot send a frame of {len} bytes on the channel{advice}: {cause}"))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Table>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How many events a slow subscriber may be behind.
const EVENTS_KEPT: usize = 256;
