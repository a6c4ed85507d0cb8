//! Faults at will, over any transport.

mod calls;
mod fate;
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
use crate::{
    CallError, Handler, Message, NodeIdentity, PeerEvents, ProtocolId, RegisterError, Registration,
    SendError, Transport,
};

/// Any transport with faults: loss, duplication, delay, reordering, corruption, cuts one way or both, and limited
/// bandwidth. For all peers or for some, changeable while it runs, and drawn from a seed.
///
/// ```
/// use std::sync::Arc;
/// use quorate_core::{ClusterId, NodeId};
/// use quorate_transport::{Cut, Faults, Faulty, MemoryNetwork, Message, ProtocolId, Transport};
///
/// # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
/// let network = MemoryNetwork::new(ClusterId::new(1));
/// let (one, _two) = (Arc::new(network.join(NodeId::new(1))), network.join(NodeId::new(2)));
/// let one = Faulty::new(one, 7);
/// let mut faults = Faults::default();
/// faults.cut = Cut::Outbound;
/// one.set(faults);
/// // Nobody is told that it is lost.
/// one.try_send(NodeId::new(2), Message::new(ProtocolId::USER, "into the void"))?;
/// assert_eq!(one.counts().lost, 1);
/// # Ok::<_, Box<dyn std::error::Error>>(()) })?; Ok::<_, Box<dyn std::error::Error>>(())
/// ```
///
/// # What is touched
///
/// Everything that this node sends, its calls both ways, and, by a cut, what others send to it and what it answers. What
/// passes untouched goes straight to the transport underneath. Decorate every node for faults everywhere.
///
/// Outcomes stay honest. A lost request or answer leaves its call waiting, until the deadline
/// ([`CallError::DeadlineExceeded`]) or, without one, until [`FaultyConfig::give_up`] has passed
/// ([`CallError::Indeterminate`]). What is held back is lost when the peer goes down or comes back as another boot, as
/// far as the transport underneath tells events; it never reaches the later boot.
///
/// Of the contract, loss and duplication break clause 4, reordering clause 5 and corruption clause 3; delays and
/// bandwidth break none. One thing is different while messages are held back or lost: one to a stranger is taken
/// before anyone can know, unless faults are set for peers by name.
///
/// # Costs
///
/// Without faults, a lock for each message. Time is tokio's, to the millisecond, so a paused clock works: with a
/// single-threaded runtime, the same seed gives the same faults. Queues are bounded by [`FaultyConfig`].
#[derive(Debug)]
pub struct Faulty {
    shared: Arc<Shared>,
}

impl Faulty {
    /// A transport without faults yet, whose draws follow from `seed`.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime: what is held back is kept by a task on it.
    pub fn new(inner: Arc<dyn Transport>, seed: u64) -> Self {
        Self::with_config(inner, FaultyConfig { seed, ..FaultyConfig::default() })
    }

    /// As [`new`](Self::new), with other bounds.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime.
    pub fn with_config(inner: Arc<dyn Transport>, config: FaultyConfig) -> Self {
        Self { shared: Shared::start(inner, config) }
    }

    /// Sets the faults of all peers that have none of their own.
    pub fn set(&self, faults: Faults) {
        self.shared.lock().faults = faults;
        self.shared.changed.notify_one();
    }

    /// Gives a peer faults of its own.
    pub fn set_peer(&self, peer: NodeId, faults: Faults) {
        self.shared.lock().peers.insert(peer, faults);
        self.shared.changed.notify_one();
    }

    /// Cuts both ways to these peers, and leaves their other faults as they are.
    pub fn partition(&self, from: impl IntoIterator<Item = NodeId>) {
        let mut state = self.shared.lock();
        for peer in from {
            let faults = Faults { cut: Cut::Both, ..state.faults_of(peer) };
            state.peers.insert(peer, faults);
        }
    }

    /// Takes all faults away. What is held back goes on its way; what is lost stays lost.
    pub fn heal(&self) {
        let mut state = self.shared.lock();
        state.faults = Faults::default();
        state.peers.clear();
        drop(state);
        self.shared.changed.notify_one();
    }

    /// The faults of a peer.
    pub fn faults(&self, peer: NodeId) -> Faults {
        self.shared.lock().faults_of(peer)
    }

    /// How often each fault has struck so far.
    pub fn counts(&self) -> FaultCounts {
        self.shared.lock().counts
    }

    /// What the transport underneath refuses at once, whatever the faults.
    fn is_refused(&self, to: NodeId, message: &Message) -> bool {
        to == self.shared.inner.local().node || message.body.len() > self.shared.inner.body_max()
    }
}

#[async_trait]
impl Transport for Faulty {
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
        self.ask(to, message).await
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        // Weakly, because the transport underneath holds the handler.
        let shared = Arc::downgrade(&self.shared);
        self.shared.inner.register(protocol, Arc::new(Inbound::new(shared, handler)))
    }

    fn events(&self) -> PeerEvents {
        self.shared.inner.events()
    }

    fn body_max(&self) -> usize {
        self.shared.inner.body_max()
    }

    fn set_peer_address(&self, node: NodeId, address: &str) {
        self.shared.inner.set_peer_address(node, address);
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
