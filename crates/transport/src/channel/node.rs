//! The peer table and the tasks: one reader with the heartbeat timer, one writer per peer, and one per incoming call.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, NodeId};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::coop::consume_budget;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::connection::{Arrival, Reply, Task};
use super::frame::{Frame, FrameError};
use super::peer::{Context, Kept, Peer, TICKS_PER_TIMEOUT};
use super::{Config, Receiver, Sender};
use crate::{
    AddressError, Incoming, Message, NodeIdentity, PeerEventSender, Reason, Registry, SendError, Status,
    StatusCode,
};

pub(super) struct Node {
    pub(super) context: Arc<Context>,
    pub(super) registry: Registry,
    sender: Box<dyn Sender>,
    runtime: Handle,
    /// `None` once closed. Handlers and the channel are never called under this lock.
    peers: Mutex<Option<BTreeMap<NodeId, Peer>>>,
    /// The suspended peers, the last used first. Lock it after `peers`.
    suspended: Mutex<VecDeque<NodeId>>,
}

impl Node {
    pub(super) fn new(config: Config, boot: BootId, sender: impl Sender) -> Arc<Self> {
        let (local, registry) =
            (NodeIdentity::new(config.cluster, config.node, boot), Registry::new(config.calls_max));
        let events = PeerEventSender::new(EVENTS_KEPT);
        let node = Arc::new(Self {
            context: Arc::new(Context { local, config, events, numbers: AtomicU64::new(0) }),
            registry,
            sender: Box::new(sender),
            runtime: Handle::current(),
            peers: Mutex::default(),
            suspended: Mutex::default(),
        });
        let mut table = node.lock();
        let listed = node.context.config.peers.iter().filter(|peer| **peer != local.node);
        *table = Some(listed.map(|peer| (*peer, node.new_peer(*peer, Kept::Always))).collect());
        drop(table);
        node
    }

    pub(super) fn send(
        self: &Arc<Self>,
        to: NodeId,
        message: Message,
        reply: Option<Reply>,
    ) -> Result<u64, SendError> {
        let mut table = self.lock();
        let Some(peers) = table.as_mut() else { return Err(SendError::Closed(message)) };
        match peers.get_mut(&to) {
            Some(peer) => peer.send(message, reply),
            None if self.forget_suspension(to) => {
                self.note_suspension(to);
                peers.entry(to).or_insert(self.new_peer(to, Kept::WhileReachable)).send(message, reply)
            }
            None => Err(SendError::UnknownPeer(message)),
        }
    }

    /// Lets the peer be dropped once it is lost, unless the config lists it. A send adds it again.
    pub(super) fn suspend(&self, node: NodeId) {
        let is_listed = self.context.config.peers.contains(&node);
        if !is_listed && self.with_peer(node, |peer| peer.kept = Kept::WhileReachable).is_some() {
            self.forget_suspension(node);
            self.note_suspension(node);
        }
    }

    fn note_suspension(&self, node: NodeId) {
        let mut suspended = self.suspended.lock().unwrap_or_else(PoisonError::into_inner);
        suspended.truncate(SUSPENDED_MAX - 1);
        suspended.push_front(node);
    }

    /// Returns whether the node was suspended.
    fn forget_suspension(&self, node: NodeId) -> bool {
        let mut suspended = self.suspended.lock().unwrap_or_else(PoisonError::into_inner);
        suspended.iter().position(|other| *other == node).and_then(|at| suspended.remove(at)).is_some()
    }

    pub(super) fn with_peer<T>(&self, node: NodeId, action: impl FnOnce(&mut Peer) -> T) -> Option<T> {
        self.lock().as_mut()?.get_mut(&node).map(action)
    }

    pub(super) fn add(self: &Arc<Self>, node: NodeId, kept: Kept) -> Result<(), AddressError> {
        let mut table = self.lock();
        let peers = table.as_mut().ok_or(AddressError::Closed)?;
        if node != self.context.local.node {
            let peer = peers.entry(node).or_insert_with(|| self.new_peer(node, kept));
            peer.kept = peer.kept.max(kept);
        }
        Ok(())
    }

    pub(super) fn remove(&self, node: NodeId) {
        self.forget_suspension(node);
        if let Some(mut peer) = self.lock().as_mut().and_then(|peers| peers.remove(&node)) {
            peer.lose(Reason::UnknownPeer);
        }
    }

    pub(super) fn close(&self) {
        let peers = self.lock().take();
        for mut peer in peers.into_iter().flat_map(BTreeMap::into_values) {
            peer.lose(Reason::Closed);
        }
        self.registry.close();
    }

    /// Reads frames and sends heartbeats until the channel ends. They share a task, so that a handler that blocks the
    /// reader does not make the peers look silent.
    pub(super) async fn run(self: Arc<Self>, mut receiver: impl Receiver) {
        let _closing = CloseOnDrop(&self);
        let node = self.context.local.node;
        let ticking = async {
            loop {
                sleep(self.context.config.loss_timeout / TICKS_PER_TIMEOUT).await;
                self.tick();
            }
        };
        let reading = async {
            let mut dropped = 0u64;
            while let Some(bytes) = receiver.receive().await {
                if let Err(error) = self.receive(bytes) {
                    dropped += 1;
                    // Log at powers of two, so that a peer cannot flood the log.
                    if dropped.is_power_of_two() {
                        warn!(%node, dropped, "dropped a frame: {error}");
                    }
                }
                consume_budget().await;
            }
        };
        tokio::select! {
            biased;
            () = ticking => {}
            () = reading => warn!(%node, "the channel has ended and the transport is closed; start a new one"),
        }
    }

    fn tick(&self) {
        let mut table = self.lock();
        let Some(peers) = table.as_mut() else { return };
        peers.retain(|_, peer| {
            peer.tick();
            peer.kept == Kept::Always || !peer.is_lost()
        });
    }

    fn receive(self: &Arc<Self>, bytes: Bytes) -> Result<(), FrameError> {
        let (frame, Context { local, config, .. }) = (Frame::decode(bytes)?, &*self.context);
        if (frame.cluster, frame.to.node) != (local.cluster, local.node) {
            return Err(FrameError::Misdirected { cluster: frame.cluster, node: frame.to.node });
        }
        let from = NodeIdentity::new(frame.cluster, frame.from.node, frame.from.boot);
        let mut table = self.lock();
        let Some(peers) = table.as_mut() else { return Ok(()) };
        // The old connection of a removed peer must not bring it back.
        let is_leftover = frame.to.epoch != 0 && frame.to.boot == local.boot;
        if !is_leftover && !peers.contains_key(&from.node) {
            if peers.len() >= config.peers_max {
                return Err(FrameError::PeersFull(from.node));
            }
            peers.insert(from.node, self.new_peer(from.node, Kept::WhileReachable));
        }
        let Some(peer) = peers.get_mut(&from.node) else { return Ok(()) };
        match peer.receive(frame) {
            Some(Arrival::Message(message)) => {
                drop(table);
                self.registry.deliver(from, message);
            }
            Some(Arrival::Request(id, call)) => self.answer(peer, from, id, call),
            None => {}
        }
        Ok(())
    }

    /// Runs a handler in its own task, which the connection aborts if the call is cancelled or the peer is lost.
    fn answer(self: &Arc<Self>, peer: &mut Peer, from: NodeIdentity, id: u64, call: Incoming) {
        let (node, epoch, lane, deadline) = (self.clone(), peer.epoch(), call.lane, call.deadline);
        let is_backlogged = peer.connection.is_backlogged(lane, &self.context.config);
        let task = self.runtime.spawn(async move {
            let result = if is_backlogged {
                Err(Status::new(StatusCode::Overloaded, "too many response bytes are queued; retry later"))
            } else {
                // After the deadline the caller's cancellation, or its loss, removes the call.
                let answer = timeout(deadline.unwrap_or(Duration::MAX), node.registry.answer(from, call));
                let Ok(result) = answer.await else { return };
                result
            };
            node.with_peer(from.node, |peer| {
                if peer.epoch() == epoch {
                    peer.connection.respond(
                        id,
                        lane,
                        node.context.next_number(),
                        result,
                        &node.context.config,
                    );
                    peer.wake.notify_one();
                }
            });
        });
        peer.connection.answering(id, Task(task.abort_handle()));
    }

    fn new_peer(self: &Arc<Self>, node: NodeId, kept: Kept) -> Peer {
        let wake = Arc::new(Notify::new());
        let writer = self.runtime.spawn(self.clone().write(node, wake.clone()));
        Peer::new(self.context.clone(), node, kept, wake, Task(writer.abort_handle()))
    }

    async fn write(self: Arc<Self>, to: NodeId, wake: Arc<Notify>) {
        let limit = self.context.config.loss_timeout;
        let mut failures = 0u64;
        while let Some(next) = self.with_peer(to, Peer::next_frame) {
            let Some(frame) = next else {
                wake.notified().await;
                continue;
            };
            let sent = timeout(limit, self.sender.send(to, frame.encode())).await;
            if let Err(error) = sent.unwrap_or_else(|_| Err(format!("timed out after {limit:?}").into())) {
                self.with_peer(to, |peer| peer.lose(Reason::Disconnected));
                failures += 1;
                if failures.is_power_of_two() {
                    let node = self.context.local.node;
                    warn!(%node, peer = %to, %error, failures, "cannot send on the channel; reconnecting");
                }
            }
            consume_budget().await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<BTreeMap<NodeId, Peer>>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends pending calls however the reader stops, even by a panic in the [`Receiver`].
struct CloseOnDrop<'a>(&'a Node);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// How many events a slow subscriber may be behind.
const EVENTS_KEPT: usize = 256;
const SUSPENDED_MAX: usize = 4096;
