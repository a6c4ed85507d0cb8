//! Peer connectivity events: the subscription, and the sender that a transport owns.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use quorate_core::NodeId;
use tokio::sync::broadcast;

use crate::NodeIdentity;
use crate::error::{Reason, Refusal};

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
    /// This subscriber lagged and lost events. The current state follows; treat peers without a new `Up` as
    /// down.
    #[doc(alias = "lagged")]
    Missed {
        /// A lower bound on the number of lost events.
        count: u64,
    },
}

/// A subscription to peer connectivity events.
///
/// It first yields the current state, as one [`Up`](PeerEvent::Up) or [`Refused`](PeerEvent::Refused) per
/// such peer, and then the changes. To wait for a peer before the first call:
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
    /// The state at the time of subscribing, as far as it is unread.
    current: VecDeque<PeerEvent>,
    changes: Option<broadcast::Receiver<PeerEvent>>,
    /// Used to resubscribe after lagging.
    shared: Weak<Shared>,
}

impl PeerEvents {
    /// Returns an empty subscription, for transports that do not track connectivity.
    pub const fn none() -> Self {
        Self { current: VecDeque::new(), changes: None, shared: Weak::new() }
    }

    /// Waits for the next event. Returns `None` after the transport is dropped.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses no event.
    pub async fn next(&mut self) -> Option<PeerEvent> {
        if let Some(event) = self.current.pop_front() {
            return Some(event);
        }
        match self.changes.as_mut()?.recv().await {
            Ok(event) => Some(event),
            Err(broadcast::error::RecvError::Lagged(count)) => {
                if let Some(shared) = self.shared.upgrade() {
                    *self = shared.listen();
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
pub struct PeerEventSender(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    changes: broadcast::Sender<PeerEvent>,
    /// The latest event of each connected or rejected peer. Locked while emitting, so that a new subscriber
    /// sees each change exactly once.
    current: Mutex<BTreeMap<NodeId, PeerEvent>>,
}

impl PeerEventSender {
    /// Creates a sender that buffers `capacity` events for slow subscribers. The capacity is clamped to
    /// 1..=65,536.
    pub fn new(capacity: usize) -> Self {
        let changes = broadcast::Sender::new(capacity.clamp(1, 1 << 16));
        Self(Arc::new(Shared { changes, current: Mutex::default() }))
    }

    /// Emits an event and records the peer's state for future subscribers. Does not wait for subscribers.
    #[doc(alias = "emit")]
    pub fn tell(&self, event: PeerEvent) {
        let mut current = self.0.lock();
        match event {
            PeerEvent::Up { peer: NodeIdentity { node, .. } } | PeerEvent::Refused { node, .. } => {
                current.insert(node, event);
            }
            PeerEvent::Down { peer, .. } => {
                // The `Down` of an old incarnation must not remove the `Up` of a new one.
                if current.get(&peer.node) == Some(&PeerEvent::Up { peer }) {
                    current.remove(&peer.node);
                }
            }
            PeerEvent::Missed { .. } => {}
        }
        // Fails only if there are no subscribers.
        let _ = self.0.changes.send(event);
    }

    /// Clears a recorded rejection without emitting an event. Call it when the peer becomes unreachable or is
    /// removed.
    pub fn forget_refusal(&self, node: NodeId) {
        let mut current = self.0.lock();
        if matches!(current.get(&node), Some(PeerEvent::Refused { .. })) {
            current.remove(&node);
        }
    }

    /// Subscribes to the current state and later changes.
    #[doc(alias = "subscribe")]
    pub fn listen(&self) -> PeerEvents {
        self.0.listen()
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerEvent>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn listen(self: &Arc<Self>) -> PeerEvents {
        let current = self.lock();
        PeerEvents {
            current: current.values().copied().collect(),
            changes: Some(self.changes.subscribe()),
            shared: Arc::downgrade(self),
        }
    }
}
