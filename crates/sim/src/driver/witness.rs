//! A transport wrapper that records sends, deliveries and losses for the trace.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{BootId, Fingerprint, NodeId, Time};
use quorate_transport::error::RegisterError;
use quorate_transport::faulty::Faulty;
use quorate_transport::{
    Body, CallError, Handler, Incoming, Message, NodeIdentity, ProtocolId, Registration, SendError, Status,
    Transport,
};
use tokio::time::Instant;

use crate::trace::Loss;

/// The events of all transports since they were last collected.
#[derive(Clone)]
pub(super) struct Wires(Arc<Mutex<Inner>>);

struct Inner {
    began: Instant,
    messages: u64,
    log: Vec<Seen>,
    /// The messages in flight, by ID. Kept only while the trace is recording.
    in_flight: Option<BTreeMap<u64, InFlight>>,
    /// The ID and send time of the last arrival with each key, for its duplicates.
    arrivals: BTreeMap<Key, (u64, Time)>,
    /// The incarnation of each node that is on the network.
    running: BTreeMap<NodeId, BootId>,
}

/// Sender, receiver and content hash. Messages are never corrupted here, so this identifies one.
type Key = (NodeId, NodeId, u64);

struct InFlight {
    key: Key,
    sent: Time,
    kind: Kind,
    content: Incoming,
    /// The ID of the call that it answers.
    answers: Option<u64>,
}

/// An observed transport event.
pub(super) struct Seen {
    pub(super) at: Time,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) hash: u64,
    pub(super) transport_event: TransportEvent,
}

pub(super) enum TransportEvent {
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
    /// Seen only while the trace is recording.
    Lost {
        message: u64,
        sent: Time,
        kind: Kind,
        content: Incoming,
        how: Loss,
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
        Self(Arc::new(Mutex::new(Inner {
            began,
            messages: 0,
            log: Vec::new(),
            in_flight,
            arrivals: BTreeMap::new(),
            running: BTreeMap::new(),
        })))
    }

    pub(super) fn take(&self) -> Vec<Seen> {
        std::mem::take(&mut self.lock().log)
    }

    /// A crash loses the messages to and from the node.
    pub(super) fn disconnected(&self, node: NodeId) {
        self.lock().running.remove(&node);
        self.lose(Loss::Down, |_, InFlight { key: (from, to, _), .. }| *from == node || *to == node);
    }

    fn sent(&self, from: NodeId, to: NodeId, kind: Kind, message: &Message, answers: Option<u64>) -> u64 {
        let Message { protocol, channel, body, .. } = message;
        let hash = digest(kind, *protocol, *channel, body.chunks());
        let mut inner = self.lock();
        let at = inner.now();
        let number = inner.messages;
        inner.messages += 1;
        inner.log.push(Seen {
            at,
            from,
            to,
            hash,
            transport_event: TransportEvent::Sent { message: number },
        });
        if let Some(in_flight) = &mut inner.in_flight {
            if in_flight.len() == TRACKED_MAX {
                in_flight.pop_first();
            }
            let content = incoming(*protocol, *channel, body.to_bytes());
            in_flight.insert(number, InFlight { key: (from, to, hash), sent: at, kind, content, answers });
        }
        number
    }

    /// Forgets a message that the transport refused to send.
    fn refused(&self, refused: u64) {
        let mut inner = self.lock();
        let is_it = |seen: &Seen| matches!(seen.transport_event, TransportEvent::Sent { message } if message == refused);
        if inner.log.last().is_some_and(is_it) {
            inner.log.pop();
        }
        inner.in_flight.as_mut().map(|in_flight| in_flight.remove(&refused));
    }

    fn lose(&self, how: Loss, is_lost: impl Fn(u64, &InFlight) -> bool) {
        let mut inner = self.lock();
        let at = inner.now();
        let Inner { in_flight: Some(in_flight), log, .. } = &mut *inner else { return };
        in_flight.retain(|&message, flight| {
            if !is_lost(message, flight) {
                return true;
            }
            let InFlight { key: (from, to, hash), sent, kind, .. } = *flight;
            let transport_event =
                TransportEvent::Lost { message, sent, kind, content: flight.content.clone(), how };
            log.push(Seen { at, from, to, hash, transport_event });
            false
        });
    }

    /// Returns the message's ID.
    fn arrived(&self, from: NodeId, to: NodeId, kind: Kind, content: &Incoming) -> u64 {
        let hash = digest(kind, content.protocol, content.channel, std::iter::once(&content.body));
        let mut inner = self.lock();
        let at = inner.now();
        let key = (from, to, hash);
        let Inner { in_flight, arrivals, log, .. } = &mut *inner;
        if let Some(in_flight) = in_flight {
            let oldest = in_flight.iter().find(|(_, flight)| flight.key == key);
            if let Some((message, sent)) = oldest.map(|(message, flight)| (*message, flight.sent)) {
                in_flight.remove(&message);
                if arrivals.len() == TRACKED_MAX {
                    arrivals.clear();
                }
                arrivals.insert(key, (message, sent));
            }
        }
        let (message, sent) = arrivals.get(&key).copied().unwrap_or((u64::MAX, at));
        let content = in_flight.is_some().then(|| content.clone());
        log.push(Seen {
            at,
            from,
            to,
            hash,
            transport_event: TransportEvent::Arrived { message, sent, kind, content },
        });
        message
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
    inner: Arc<Faulty>,
    wires: Wires,
}

impl Watched {
    pub(super) fn new(inner: Arc<Faulty>, wires: Wires) -> Self {
        wires.lock().running.insert(inner.local().node, inner.local().boot);
        Self { inner, wires }
    }

    /// Tasks can outlive a crash, but what they send is no part of the run.
    fn has_crashed(&self) -> bool {
        self.wires.lock().running.get(&self.local().node) != Some(&self.local().boot)
    }
}

#[async_trait]
impl Transport for Watched {
    fn wrapped(&self) -> Option<&dyn Transport> {
        Some(&*self.inner)
    }

    fn local(&self) -> &NodeIdentity {
        self.inner.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        if self.has_crashed() {
            return self.inner.try_send(to, message);
        }
        let number = self.wires.sent(self.local().node, to, Kind::OneWay, &message, None);
        let lost = self.inner.counts().lost;
        self.inner.try_send(to, message).inspect_err(|_| self.wires.refused(number))?;
        let is_down = !self.wires.lock().running.contains_key(&to);
        if is_down || self.inner.counts().lost > lost {
            self.wires.lose(if is_down { Loss::Down } else { Loss::Dropped }, |message, _| message == number);
        }
        Ok(())
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        if self.has_crashed() {
            return self.inner.call(to, message).await;
        }
        let here = self.local().node;
        let protocol = message.protocol;
        let channel = message.channel;
        let _call = Call(&self.wires, self.wires.sent(here, to, Kind::Call, &message, None));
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
}

/// When a call ends, its request or answer is lost if it is still in flight.
struct Call<'a>(&'a Wires, u64);

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.0.lose(Loss::Dropped, |message, flight| message == self.1 || flight.answers == Some(self.1));
    }
}

struct WatchedHandler {
    inner: Arc<dyn Handler>,
    wires: Wires,
    here: NodeId,
}

#[async_trait]
impl Handler for WatchedHandler {
    fn accepts_clients(&self) -> bool {
        self.inner.accepts_clients()
    }

    fn needs_task(&self) -> bool {
        self.inner.needs_task()
    }

    fn on_message(&self, from: NodeIdentity, message: Incoming) {
        self.wires.arrived(from.node, self.here, Kind::OneWay, &message);
        self.inner.on_message(from, message);
    }

    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let number = self.wires.arrived(from.node, self.here, Kind::Call, &call);
        let protocol = call.protocol;
        let channel = call.channel;
        let answer = self.inner.on_call(from, call).await?;
        let answer = Message::new(protocol, answer).on_channel(channel);
        self.wires.sent(self.here, from.node, Kind::Answer, &answer, Some(number));
        Ok(answer.body)
    }
}

fn incoming(protocol: ProtocolId, channel: u64, body: Bytes) -> Incoming {
    let mut incoming = Incoming::new(protocol, body);
    incoming.channel = channel;
    incoming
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

/// The maximum number of messages in flight, and of arrivals, that are remembered.
const TRACKED_MAX: usize = 10_000;
