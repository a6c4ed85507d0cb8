//! Sends a request to the ready member that owns a key.

use futures_util::StreamExt;
use quorate_core::{NodeId, Outcome};
use quorate_driver::handle::Watch;
use quorate_driver::simulation::in_order;
use quorate_ring::hashing::KeyHash;
use quorate_transport::error::{Reason, RpcError};
use quorate_transport::{CallError, Rpc};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};

use super::Cluster;
use super::lifecycle::Urgency;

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
        let key = KeyHash::of(key.as_ref());
        let began = Instant::now();
        let remaining = || rpc.timeout().saturating_sub(began.elapsed());
        let mut tried = Vec::new();
        let mut refusal = None;
        while !remaining().is_zero() {
            let Ok(next) = timeout(remaining(), self.next_owner(key, &tried)).await else { break };
            let Some(member) = next else {
                return Err(refusal.unwrap_or(CallError::NotSent(Reason::Closed)).into());
            };
            tried.push(member);
            match self.call(rpc.within(remaining()), member, request).await {
                Err(RpcError::Call(error)) if error.outcome() == Outcome::NotDone => refusal = Some(error),
                result => return result,
            }
        }
        Err(refusal.unwrap_or(CallError::DeadlineExceeded { sent: false }).into())
    }

    /// Streams the IDs of the members that are [ready](crate::cluster#readiness), in ascending order: the
    /// current list, and then each change. It ends when this node stops.
    ///
    /// From the first call of this method or of [`call_owner`](Self::call_owner) on, the node asks each member
    /// about once a second. The list is empty until each has answered or failed. A member leaves the list as
    /// soon as it begins to stop, and about 2 s after it has become silent. During a rolling upgrade, a
    /// member of the previous release is not in the list.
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

    /// The first ready member on the ring that is not in `tried`. It waits while no member is ready.
    async fn next_owner(&self, key: KeyHash, tried: &[NodeId]) -> Option<NodeId> {
        let mut members = self.ready_members.follow();
        loop {
            if let Some(ring) = &members.borrow_and_update().ring {
                return ring.walk(key).find(|node| !tried.contains(node));
            }
            // The application finishes its requests, even if the whole cluster stops.
            if self.lifecycle.is_stopping() {
                let own = self.node_id();
                return if tried.contains(&own) { None } else { Some(own) };
            }
            tokio::select! {
                biased;
                _ = self.lifecycle.requested(Urgency::Planned) => {}
                changed = in_order(members.changed()) => changed.ok()?,
            }
        }
    }
}
