use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use quorate_core::NodeId;
use tokio::sync::broadcast;

use crate::{NodeIdentity, Reason, Refusal};

/// A change in a peer's connectivity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum PeerEvent {
    /// The peer is connected.
    Up {
        /// The connected peer.
        peer: NodeIdentity,
    },
    /// The peer is no longer connected.
    Down {
        /// The peer that was connected.
        peer: NodeIdentity,
        /// The cause.
        why: Reason,
    },
    /// The handshake was rejected. Repeated rejections for the same reason emit one event.
    Refused {
        /// The peer that was dialled.
        node: NodeId,
        /// The cause.
        why: Refusal,
    },
    /// This subscriber lagged and lost events. The current state follows; treat peers without a new `Up` as down.
    #[doc(alias = "lagged")]
    Missed {
        /// A lower bound on the number of lost events.
        count: u64,
    },
}

/// A subscription to peer connectivity events.
///
/// It first yields the current state, as one [`Up`](PeerEvent::Up) or [`Refused`](PeerEvent::Refused) per such peer,
/// and then the changes. To wait for a peer before the first call:
///
/// ```
/// use quorate_transport::{ClusterId, MemoryNetwork, NodeId, PeerEvent, Transport};
///
/// # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
/// let network = MemoryNetwork::new(ClusterId::new(1));
/// let (one, _two) = (network.join(NodeId::new(1)), network.join(NodeId::new(2)));
/// let mut events = one.events();
/// while let Some(event) = events.next().await {
///     if matches!(event, PeerEvent::Up { peer } if peer.node == NodeId::new(2)) {
///         break;
///     }
/// }
/// # Ok::<_, Box<dyn std::error::Error>>(()) })?; Ok::<_, Box<dyn std::error::Error>>(())
/// ```
///
/// Events are hints. Do not base safety on them: a peer may fail before its `Up` is read.
#[derive(Debug)]
pub struct PeerEvents {
    present: VecDeque<PeerEvent>,
    changes: Option<broadcast::Receiver<PeerEvent>>,
    /// Used to resubscribe after lagging.
    told: Weak<Told>,
}

impl PeerEvents {
    /// Returns an empty subscription, for transports that do not track connectivity.
    pub const fn none() -> Self {
        Self { present: VecDeque::new(), changes: None, told: Weak::new() }
    }

    /// Waits for the next event. Returns `None` after the transport is dropped.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses no event.
    pub async fn next(&mut self) -> Option<PeerEvent> {
        if let Some(event) = self.present.pop_front() {
            return Some(event);
        }
        match self.changes.as_mut()?.recv().await {
            Ok(event) => Some(event),
            Err(broadcast::error::RecvError::Lagged(count)) => {
                if let Some(told) = self.told.upgrade() {
                    *self = told.listen();
                }
                Some(PeerEvent::Missed { count })
            }
            Err(broadcast::error::RecvError::Closed) => {
                self.changes = None;
                None
            }
        }
    }
}

/// Broadcasts [`PeerEvent`]s, for transport implementers. Clones share the subscribers.
#[derive(Clone, Debug)]
pub struct PeerEventSender(Arc<Told>);

#[derive(Debug)]
struct Told {
    changes: broadcast::Sender<PeerEvent>,
    /// The latest event of each connected or rejected peer. Locked while emitting, so that a new subscriber sees each
    /// change exactly once.
    present: Mutex<BTreeMap<NodeId, PeerEvent>>,
}

impl PeerEventSender {
    /// Creates a sender that buffers `capacity` events for slow subscribers. The capacity is clamped to 1..=65,536.
    pub fn new(capacity: usize) -> Self {
        let changes = broadcast::Sender::new(capacity.clamp(1, 1 << 16));
        Self(Arc::new(Told { changes, present: Mutex::default() }))
    }

    /// Emits an event and records the peer's state for future subscribers. Does not wait for subscribers.
    #[doc(alias = "emit")]
    pub fn tell(&self, event: PeerEvent) {
        let mut present = self.0.lock();
        match event {
            PeerEvent::Up { peer } => drop(present.insert(peer.node, event)),
            PeerEvent::Refused { node, .. } => drop(present.insert(node, event)),
            PeerEvent::Down { peer, .. } => {
                if present.get(&peer.node) == Some(&PeerEvent::Up { peer }) {
                    present.remove(&peer.node);
                }
            }
            PeerEvent::Missed { .. } => {}
        }
        // Fails only if there are no subscribers.
        let _ = self.0.changes.send(event);
    }

    /// Clears a recorded rejection without emitting an event. Call it when the peer becomes unreachable or is removed.
    pub fn forget_refusal(&self, node: NodeId) {
        let mut present = self.0.lock();
        if matches!(present.get(&node), Some(PeerEvent::Refused { .. })) {
            present.remove(&node);
        }
    }

    /// Subscribes to the current state and later changes.
    #[doc(alias = "subscribe")]
    pub fn listen(&self) -> PeerEvents {
        self.0.listen()
    }
}

impl Told {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerEvent>> {
        self.present.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn listen(self: &Arc<Self>) -> PeerEvents {
        let present = self.lock();
        PeerEvents {
            present: present.values().copied().collect(),
            changes: Some(self.changes.subscribe()),
            told: Arc::downgrade(self),
        }
    }
}
