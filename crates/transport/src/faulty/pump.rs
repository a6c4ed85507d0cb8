//! Shared state and the task that delivers delayed messages.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_core::{BootId, NodeId, Rng};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::faults::{FaultCounts, Faults, FaultyConfig};
use super::link::{Link, Payload};
use crate::{Lane, Message, PeerEvent, PeerEvents, SendError, Transport};

pub(super) struct Shared {
    pub(super) inner: Arc<dyn Transport>,
    pub(super) config: FaultyConfig,
    /// Notified when an item is queued or the faults change.
    pub(super) changed: Arc<Notify>,
    state: Mutex<State>,
}

pub(super) struct State {
    pub(super) faults: Faults,
    pub(super) peers: BTreeMap<NodeId, Faults>,
    pub(super) links: BTreeMap<NodeId, Link>,
    pub(super) epochs: Epochs,
    pub(super) counts: FaultCounts,
    events: PeerEvents,
}

/// Connection epochs per peer. Items from an earlier epoch are dropped.
#[derive(Default)]
pub(super) struct Epochs {
    peers: BTreeMap<NodeId, PeerEpoch>,
    /// How often peer events were missed. Any connection may have been replaced then.
    missed: u64,
}

#[derive(Default)]
struct PeerEpoch {
    /// The incarnation in the peer's latest event.
    boot: Option<BootId>,
    is_down: bool,
    epoch: u64,
}

impl Epochs {
    pub(super) fn of(&self, peer: NodeId) -> u64 {
        self.peers.get(&peer).map_or(0, |known| known.epoch).wrapping_add(self.missed)
    }

    /// Whether the peer's latest event says that it has disconnected.
    pub(super) fn is_down(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|known| known.is_down)
    }

    fn apply(&mut self, event: PeerEvent) {
        match event {
            PeerEvent::Up { peer } => {
                let known = self.peers.entry(peer.node).or_default();
                if known.boot.is_some_and(|boot| boot != peer.boot) {
                    known.epoch += 1;
                }
                known.boot = Some(peer.boot);
                known.is_down = false;
            }
            PeerEvent::Down { peer, .. } => {
                let known = self.peers.entry(peer.node).or_default();
                known.boot = Some(peer.boot);
                known.is_down = true;
                known.epoch += 1;
            }
            PeerEvent::Missed { .. } => self.missed += 1,
            PeerEvent::Refused { .. } => {}
        }
    }
}

impl State {
    pub(super) fn faults_of(&self, peer: NodeId) -> Faults {
        self.peers.get(&peer).copied().unwrap_or(self.faults)
    }

    /// Applies pending peer events without waiting.
    pub(super) fn apply_events(&mut self) {
        let State { events, epochs, .. } = self;
        loop {
            match pin!(events.next()).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Some(event)) => epochs.apply(event),
                Poll::Ready(None) | Poll::Pending => return,
            }
        }
    }
}

impl Shared {
    pub(super) fn start(inner: Arc<dyn Transport>, config: FaultyConfig) -> Arc<Self> {
        let changed = Arc::new(Notify::new());
        let state = State {
            faults: Faults::default(),
            peers: BTreeMap::new(),
            links: BTreeMap::new(),
            epochs: Epochs::default(),
            counts: FaultCounts::default(),
            events: inner.events(),
        };
        let shared = Arc::new(Self { inner, config, changed: changed.clone(), state: Mutex::new(state) });
        Handle::current().spawn(pump(Arc::downgrade(&shared), changed));
        shared
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates a link with its own random generator.
    pub(super) fn link(&self, to: NodeId) -> Link {
        let mut rng = Rng::from_seed(self.config.seed);
        Link::new(Rng::from_seed(rng.next_u64() ^ to.get().wrapping_mul(0x9e37_79b9_7f4a_7c15)))
    }

    /// Delivers the due items, and returns when the next is due.
    fn deliver_due(&self, now: Instant) -> Option<Instant> {
        let peers: Vec<NodeId> = {
            let mut state = self.lock();
            state.apply_events();
            let State { faults, peers, links, .. } = &mut *state;
            for (peer, link) in links.iter_mut() {
                link.advance(now, peers.get(peer).unwrap_or(faults));
            }
            links.iter().filter(|(_, link)| !link.is_idle()).map(|(peer, _)| *peer).collect()
        };
        let mut retry = None;
        for peer in peers {
            if !self.deliver(peer) {
                retry = now.checked_add(RETRY);
            }
        }
        let links = self.lock().links.values().filter_map(Link::deadline).min();
        retry.into_iter().chain(links).min()
    }

    /// Delivers due items in order. Returns false if an inner queue is full. The inner transport runs without
    /// the lock; order holds because only this task removes items.
    fn deliver(&self, peer: NodeId) -> bool {
        let mut stalled = [false; 3];
        loop {
            let next = self.lock().next(peer, &stalled);
            let Some(message) = next else { return stalled == [false; 3] };
            let lane = message.lane;
            // Any other refusal counts as message loss, as on a connection.
            if let Err(SendError::Full(_)) = self.inner.try_send(peer, message) {
                stalled[lane.index()] = true;
            } else {
                self.lock().remove_delivered(peer, lane);
            }
        }
    }
}

impl State {
    /// The next arrived message. Releases the calls before it, and drops the items of earlier connections.
    fn next(&mut self, peer: NodeId, stalled: &[bool; 3]) -> Option<Message> {
        let epoch = self.epochs.of(peer);
        let link = self.links.get_mut(&peer)?;
        loop {
            let lane = link.first_arrived(stalled)?;
            let item = link.arrived(lane)?;
            if item.epoch != epoch {
                link.leave(lane);
                continue;
            }
            if let Payload::Message(message) = &item.payload {
                return Some(message.clone());
            }
            if let Payload::Call(leave) = link.leave(lane)?.payload {
                // An error only means that the caller has cancelled.
                let _ = leave.send(());
            }
        }
    }

    /// Removes the message that [`next`](Self::next) returned, once it is delivered.
    fn remove_delivered(&mut self, peer: NodeId, lane: Lane) {
        if let Some(link) = self.links.get_mut(&peer) {
            drop(link.leave(lane));
        }
    }
}

/// Delivers due items until the transport is dropped.
async fn pump(shared: Weak<Shared>, changed: Arc<Notify>) {
    loop {
        let Some(next) = shared.upgrade().map(|shared| shared.deliver_due(Instant::now())) else { return };
        match next {
            None => changed.notified().await,
            Some(next) => tokio::select! {
                biased;
                () = changed.notified() => {}
                () = sleep_until(next) => {}
            },
        }
    }
}

/// Retry interval while an inner queue is full.
const RETRY: Duration = Duration::from_millis(1);
