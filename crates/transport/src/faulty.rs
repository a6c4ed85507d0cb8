//! Fault injection for any transport.

mod calls;
mod chosen;
mod faults;
mod inbound;
mod link;
mod messages;
mod pump;

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::NodeId;

pub use self::faults::{Cut, FaultCounts, Faults, FaultyConfig, LinkQueue};
use self::inbound::Inbound;
use self::pump::Shared;
use crate::error::{AddressError, RegisterError};
use crate::{CallError, Handler, Message, NodeIdentity, ProtocolId, Registration, SendError, Transport};

/// Fault injection for any [`Transport`]: loss, duplication, delay, reordering, corruption, partitions and
/// bandwidth limits.
///
/// Faults are seeded, apply to all peers or to single ones, and can change at run time.
///
/// ```
/// use std::sync::Arc;
/// use quorate_transport::faulty::{Cut, Faults, Faulty};
/// use quorate_transport::{ClusterId, MemoryNetwork, Message, NodeId, ProtocolId, Transport};
///
/// # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
/// let network = MemoryNetwork::new(ClusterId::new(1));
/// let (one, _two) = (Arc::new(network.join(NodeId::new(1))), network.join(NodeId::new(2)));
/// let one = Faulty::new(one, 7);
/// let mut faults = Faults::default();
/// faults.cut = Cut::Outbound;
/// one.set(faults);
/// // The message is dropped silently.
/// one.try_send(NodeId::new(2), Message::new(ProtocolId::USER, "ping"))?;
/// assert_eq!(one.counts().lost, 1);
/// # Ok::<_, Box<dyn std::error::Error>>(()) })?; Ok::<_, Box<dyn std::error::Error>>(())
/// ```
///
/// # Scope
///
/// Faults affect this node's outgoing messages, its requests and their responses. Only partitions ([`Cut`])
/// also affect traffic that peers initiate. Wrap each node to inject faults everywhere.
///
/// If a request or response is lost, this node's call waits until its deadline
/// ([`CallError::DeadlineExceeded`]) or, without one, for [`FaultyConfig::give_up`]
/// ([`CallError::Indeterminate`]). A peer's call into a partition waits until its own deadline or until the
/// connection closes. Delayed messages are dropped when the peer disconnects or restarts, provided that the
/// inner transport emits peer events.
///
/// Loss and duplication violate clause 4 of the contract, reordering clause 5, and corruption clause 3. A
/// delayed or dropped message to an unknown peer is accepted instead of rejected; per-peer faults avoid this.
///
/// # Cost and determinism
///
/// Without faults, the wrapper only adds locking. Delays use Tokio's millisecond timer. On a single-threaded
/// runtime with a paused clock, the same seed produces the same faults. [`FaultyConfig`] bounds the queues.
#[doc(alias = "fault injection", alias = "chaos")]
#[derive(Debug)]
pub struct Faulty {
    shared: Arc<Shared>,
}

impl Faulty {
    /// Wraps `inner` with no faults enabled. `seed` determines the random choices.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn new(inner: Arc<dyn Transport>, seed: u64) -> Self {
        Self::with_config(inner, FaultyConfig { seed, ..FaultyConfig::default() })
    }

    /// Like [`new`](Self::new), with custom limits.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn with_config(inner: Arc<dyn Transport>, config: FaultyConfig) -> Self {
        Self { shared: Shared::start(inner, config) }
    }

    /// Sets the faults for peers without a per-peer setting.
    pub fn set(&self, faults: Faults) {
        self.shared.lock().faults = faults;
        self.shared.changed.notify_one();
    }

    /// Overrides the faults for one peer.
    pub fn set_peer(&self, peer: NodeId, faults: Faults) {
        self.shared.lock().peers.insert(peer, faults);
        self.shared.changed.notify_one();
    }

    /// Partitions this node from the given peers in both directions. Their other faults are kept.
    pub fn partition(&self, from: impl IntoIterator<Item = NodeId>) {
        let mut state = self.shared.lock();
        for peer in from {
            let faults = Faults { cut: Cut::Both, ..state.faults_of(peer) };
            state.peers.insert(peer, faults);
        }
    }

    /// Removes all faults. Delayed messages are still delivered.
    pub fn heal(&self) {
        let mut state = self.shared.lock();
        state.faults = Faults::default();
        state.peers.clear();
        drop(state);
        self.shared.changed.notify_one();
    }

    /// Returns the faults in effect for a peer.
    pub fn faults(&self, peer: NodeId) -> Faults {
        self.shared.lock().faults_of(peer)
    }

    /// Returns the number of faults injected so far.
    pub fn counts(&self) -> FaultCounts {
        self.shared.lock().counts
    }

    /// Whether the inner transport would reject the message immediately.
    fn is_refused(&self, to: NodeId, message: &Message) -> bool {
        to == self.shared.inner.local().node || message.body.len() > self.shared.inner.body_max()
    }
}

#[async_trait]
impl Transport for Faulty {
    fn wrapped(&self) -> Option<&dyn Transport> {
        Some(&*self.shared.inner)
    }

    fn local(&self) -> &NodeIdentity {
        self.shared.inner.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        if self.is_refused(to, &message) {
            return self.shared.inner.try_send(to, message);
        }
        self.send(to, message)
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        let no_time = message.deadline.is_some_and(|deadline| deadline.is_zero());
        if no_time || self.is_refused(to, &message) {
            return self.shared.inner.call(to, message).await;
        }
        self.call_with_faults(to, message).await
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        // Use a weak reference, because the inner transport holds the handler.
        let shared = Arc::downgrade(&self.shared);
        self.shared.inner.register(protocol, Arc::new(Inbound::new(shared, handler)))
    }

    fn can_dial(&self) -> bool {
        self.shared.inner.can_dial()
    }

    async fn dial(&self, address: &str) -> Result<NodeId, AddressError> {
        // The node at the address is known only afterwards, so a per-peer partition cannot stop the attempt
        // itself.
        let peer = self.shared.inner.dial(address).await?;
        if self.faults(peer).cut != Cut::None {
            return Err(AddressError::unreachable(address, "an injected partition is in effect"));
        }
        Ok(peer)
    }
}

impl Drop for Faulty {
    fn drop(&mut self) {
        self.shared.changed.notify_one();
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.lock();
        let mut debug = f.debug_struct("Faulty");
        debug.field("local", self.inner.local()).field("faults", &state.faults);
        debug.field("peers", &state.peers).finish_non_exhaustive()
    }
}
