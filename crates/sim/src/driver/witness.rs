//! A transport wrapper that records sends and deliveries for the trace.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{Fingerprint, NodeId, Time};
use quorate_transport::{
    AddressError, Body, CallError, Handler, Incoming, Message, NodeIdentity, PeerEvents, ProtocolId,
    RegisterError, Registration, SendError, Status, Transport,
};
use tokio::time::Instant;

/// The events of all transports since they were last collected.
#[derive(Clone)]
pub(super) struct Wires(Arc<Mutex<Inner>>);

struct Inner {
    began: Instant,
    messages: u64,
    log: Vec<Seen>,
    /// The IDs and send times of messages in flight. Kept only while the trace is recording.
    in_flight: Option<BTreeMap<Key, VecDeque<(u64, Time)>>>,
    kept: usize,
}

/// Sender, receiver and content hash. Messages are never corrupted here, so this identifies one.
type Key = (NodeId, NodeId, u64);

/// An observed transport event.
pub(super) struct Seen {
    pub(super) at: Time,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) hash: u64,
    pub(super) passage: Passage,
}

pub(super) enum Passage {
    Sent {
        message: u64,
    },
    /// The content is present only while the trace is recording.
    Arrived {
        message: u64,
        sent: Time,
        kind: Kind,
        content: Option<Incoming>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    OneWay,
    Call,
    Answer,
}

impl Wires {
    pub(super) fn new(began: Instant, is_read: bool) -> Self {
        let in_flight = is_read.then(BTreeMap::new);
        Self(Arc::new(Mutex::new(Inner { began, messages: 0, log: Vec::new(), in_flight, kept: 0 })))
    }

    pub(super) fn take(&self) -> Vec<Seen> {
        std::mem::take(&mut self.lock().log)
    }

    fn sent(&self, from: NodeId, to: NodeId, hash: u64) -> u64 {
        let mut inner = self.lock();
        let (at, message) = (inner.now(), inner.messages);
        inner.messages += 1;
        inner.log.push(Seen { at, from, to, hash, passage: Passage::Sent { message } });
        if inner.kept >= IN_FLIGHT_MAX {
            // Most tracked messages were lost long ago.
            (inner.kept, inner.in_flight) = (0, Some(BTreeMap::new()));
        }
        if let Some(in_flight) = &mut inner.in_flight {
            in_flight.entry((from, to, hash)).or_default().push_back((message, at));
            inner.kept += 1;
        }
        message
    }

    /// Forgets a message that the transport refused to send.
    fn refused(&self, from: NodeId, to: NodeId, hash: u64, refused: u64) {
        let mut inner = self.lock();
        let is_it = |seen: &Seen| matches!(seen.passage, Passage::Sent { message } if message == refused);
        if inner.log.last().is_some_and(is_it) {
            inner.log.pop();
        }
        if let Some(queue) = inner.in_flight.as_mut().and_then(|known| known.get_mut(&(from, to, hash))) {
            queue.retain(|(message, _)| *message != refused);
        }
    }

    fn arrived(&self, from: NodeId, to: NodeId, kind: Kind, content: &Incoming) {
        let hash = digest(kind, content.protocol, content.channel, std::iter::once(&content.body));
        let mut inner = self.lock();
        let at = inner.now();
        let is_read = inner.in_flight.is_some();
        let queue = inner.in_flight.as_mut().and_then(|known| known.get_mut(&(from, to, hash)));
        // Keep the last entry, in case the message was duplicated.
        let known =
            queue.and_then(|queue| if queue.len() > 1 { queue.pop_front() } else { queue.front().copied() });
        let (message, sent) = known.unwrap_or((u64::MAX, at));
        let content = is_read.then(|| content.clone());
        let passage = Passage::Arrived { message, sent, kind, content };
        inner.log.push(Seen { at, from, to, hash, passage });
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Each update is a single call, so a poisoned lock still holds consistent data.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn now(&self) -> Time {
        Time::ZERO + self.began.elapsed()
    }
}

/// A node's transport, with its traffic recorded.
pub(super) struct Watched {
    inner: Arc<dyn Transport>,
    wires: Wires,
}

impl Watched {
    pub(super) fn new(inner: Arc<dyn Transport>, wires: Wires) -> Self {
        Self { inner, wires }
    }
}

#[async_trait]
impl Transport for Watched {
    fn local(&self) -> &NodeIdentity {
        self.inner.local()
    }

    fn advertised_address(&self) -> Option<String> {
        self.inner.advertised_address()
    }

    fn set_peer_address(&self, peer: NodeId, address: &str) -> Result<(), AddressError> {
        self.inner.set_peer_address(peer, address)
    }

    fn duplicate_nodes(&self) -> Vec<NodeId> {
        self.inner.duplicate_nodes()
    }

    fn check_peer_address(&self, address: &str) -> Result<(), AddressError> {
        self.inner.check_peer_address(address)
    }

    fn has_peer_address(&self, peer: NodeId) -> bool {
        self.inner.has_peer_address(peer)
    }

    fn remove_peer_address(&self, peer: NodeId) {
        self.inner.remove_peer_address(peer);
    }

    fn suspend_peer(&self, peer: NodeId) -> bool {
        self.inner.suspend_peer(peer)
    }

    async fn resolve_seed(&self, seed: &str) -> Result<Vec<String>, AddressError> {
        self.inner.resolve_seed(seed).await
    }

    async fn dial(&self, address: &str) -> Result<NodeId, AddressError> {
        self.inner.dial(address).await
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        let (here, hash) = (self.local().node, digest_of(Kind::OneWay, &message));
        let number = self.wires.sent(here, to, hash);
        self.inner.try_send(to, message).inspect_err(|_| self.wires.refused(here, to, hash, number))
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        let (here, hash) = (self.local().node, digest_of(Kind::Call, &message));
        let (protocol, channel) = (message.protocol, message.channel);
        self.wires.sent(here, to, hash);
        let answer = self.inner.call(to, message).await?;
        self.wires.arrived(to, here, Kind::Answer, &incoming(protocol, channel, answer.clone()));
        Ok(answer)
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        let here = self.local().node;
        let watched = WatchedHandler { inner: handler, wires: self.wires.clone(), here };
        self.inner.register(protocol, Arc::new(watched))
    }

    fn events(&self) -> PeerEvents {
        self.inner.events()
    }

    fn body_max(&self) -> usize {
        self.inner.body_max()
    }
}

struct WatchedHandler {
    inner: Arc<dyn Handler>,
    wires: Wires,
    here: NodeId,
}

#[async_trait]
impl Handler for WatchedHandler {
    fn on_message(&self, from: NodeIdentity, message: Incoming) {
        self.wires.arrived(from.node, self.here, Kind::OneWay, &message);
        self.inner.on_message(from, message);
    }

    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        self.wires.arrived(from.node, self.here, Kind::Call, &call);
        let (protocol, channel) = (call.protocol, call.channel);
        let answer = self.inner.on_call(from, call).await?;
        self.wires.sent(self.here, from.node, digest(Kind::Answer, protocol, channel, answer.chunks()));
        Ok(answer)
    }
}

fn incoming(protocol: ProtocolId, channel: u64, body: Bytes) -> Incoming {
    let mut incoming = Incoming::new(protocol, body);
    incoming.channel = channel;
    incoming
}

fn digest_of(kind: Kind, message: &Message) -> u64 {
    digest(kind, message.protocol, message.channel, message.body.chunks())
}

/// Hashes the bytes, independently of how they are split into chunks.
fn digest<'a>(
    kind: Kind,
    protocol: ProtocolId,
    channel: u64,
    chunks: impl Iterator<Item = &'a Bytes>,
) -> u64 {
    let mut hash = Fingerprint::default();
    (kind as u64, protocol, channel).hash(&mut hash);
    chunks.for_each(|chunk| hash.write(chunk));
    hash.finish()
}

/// The maximum number of in-flight messages tracked.
const IN_FLIGHT_MAX: usize = 100_000;
