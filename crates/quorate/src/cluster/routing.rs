//! Sends a request to the ready member that owns a key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use quorate_core::{NodeId, Outcome};
use quorate_driver::handle::Watch;
use quorate_driver::simulation::in_order;
use quorate_ring::hashing::KeyHash;
use quorate_transport::backend::Registry;
use quorate_transport::error::{Reason, RegisterError, RpcError};
use quorate_transport::{
    CallError, Handler, Message, NodeIdentity, ProtocolId, Registration, Rpc, SendError, Transport,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Cluster;
use super::calls::Loopback;
use super::lifecycle::{Lifecycle, Urgency};
use super::ready_members::ReadyMembers;

/// # Routing by key
impl Cluster {
    /// Calls the handler that the owner of `key` has passed to [`serve`](Self::serve). The owner is the key's
    /// node on a [`Ring`](quorate_ring::Ring) of the [ready members](Self::ready_members), and can be this node.
    ///
    /// If the request was not done there, it goes to the next ready member on the ring, and to each member at most
    /// once. So a rolling restart fails no call. While no member is ready, the call waits, except that a
    /// stopping node calls itself. All attempts and that wait share the timeout of `rpc`.
    ///
    /// Two nodes can differ about a key's owner for a moment. So use it for caches and batching, and use a lock
    /// where two owners would do harm.
    ///
    /// ```
    /// use quorate::transport::{ProtocolId, Rpc};
    ///
    /// const RENDER: Rpc<String, String> = Rpc::named(ProtocolId::USER);
    ///
    /// async fn render(cluster: &quorate::Cluster, page: String) -> Result<String, Box<dyn std::error::Error>> {
    ///     Ok(cluster.call_owner(RENDER, &page, &page).await?)
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// As for [`call`](Self::call).
    ///
    /// # Errors
    ///
    /// The first error whose [`outcome`](RpcError::outcome) is unknown, as after the owner's crash, or else the
    /// last member's refusal. [`CallError::DeadlineExceeded`], as not done, if no member has become ready.
    #[doc(alias("route", "consistent hashing", "affinity"))]
    pub async fn call_owner<Request: Serialize, Response: DeserializeOwned>(
        &self,
        rpc: Rpc<Request, Response>,
        key: impl AsRef<[u8]>,
        request: &Request,
    ) -> Result<Response, RpcError> {
        let route = Route {
            key: KeyHash::of(key.as_ref()),
            members: self.ready_members.follow(),
            lifecycle: self.lifecycle.clone(),
            transport: self.loopback().ok_or(CallError::NotSent(Reason::Closed))?,
        };
        rpc.call(&route, self.node_id(), request).await
    }

    /// Streams the IDs of the members that are [ready](crate::cluster#readiness), in ascending order: the
    /// current list, and then each change. It ends when this node stops.
    ///
    /// From the first call of this method or of [`call_owner`](Self::call_owner) on, the node asks each member
    /// about once a second. The list is empty until each has answered or failed. A member leaves the list as
    /// soon as it begins to stop, and about 2 s after it has become silent. A member of release 0.1.5 is never
    /// in the list.
    ///
    /// ```
    /// async fn log_members(cluster: &quorate::Cluster) {
    ///     let mut changes = cluster.ready_members();
    ///     while let Some(members) = changes.next().await {
    ///         println!("ready: {members:?}");
    ///     }
    /// }
    /// ```
    pub fn ready_members(&self) -> Watch<Vec<NodeId>> {
        Watch::new(Watch::from(self.ready_members.follow()).map(|members| members.ids))
    }
}

/// A transport whose calls go to the owner of one key, whichever node they name. So `Rpc` encodes a request once
/// for all attempts, and supplies its timeout.
struct Route {
    key: KeyHash,
    members: watch::Receiver<ReadyMembers>,
    lifecycle: Lifecycle,
    transport: Loopback,
}

impl Route {
    /// The first ready member on the ring that is not in `tried`. It waits while no member is ready.
    async fn next_member(&self, tried: &[NodeId]) -> Option<NodeId> {
        let mut members = self.members.clone();
        loop {
            if let Some(ring) = &members.borrow_and_update().ring {
                return ring.walk(self.key).find(|node| !tried.contains(node));
            }
            // The application finishes its requests, even if the whole cluster stops.
            if self.lifecycle.is_stopping() {
                return Some(self.local().node).filter(|node| !tried.contains(node));
            }
            tokio::select! {
                biased;
                _ = self.lifecycle.requested(Urgency::Planned) => {}
                changed = in_order(members.changed()) => changed.ok()?,
            }
        }
    }
}

#[async_trait::async_trait]
impl Transport for Route {
    fn wrapped(&self) -> Option<&dyn Transport> {
        Some(&self.transport)
    }

    fn local(&self) -> &NodeIdentity {
        self.transport.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.transport.try_send(to, message)
    }

    async fn call(&self, _: NodeId, message: Message) -> Result<Bytes, CallError> {
        let began = Instant::now();
        let remaining = || message.deadline.unwrap_or(Duration::MAX).saturating_sub(began.elapsed());
        let mut tried = Vec::new();
        let mut refusal = None;
        while !remaining().is_zero() {
            let Ok(next) = timeout(remaining(), self.next_member(&tried)).await else { break };
            let Some(member) = next else {
                return Err(refusal.unwrap_or(CallError::NotSent(Reason::Closed)));
            };
            tried.push(member);
            match self.transport.call(member, message.clone().within(remaining())).await {
                Err(error) if error.outcome() == Outcome::NotDone => refusal = Some(error),
                result => return result,
            }
        }
        Err(refusal.unwrap_or(CallError::DeadlineExceeded { sent: false }))
    }

    /// The call names this node, but must reach the key's owner.
    fn registry(&self) -> Option<&Registry> {
        None
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        self.transport.register(protocol, handler)
    }
}
