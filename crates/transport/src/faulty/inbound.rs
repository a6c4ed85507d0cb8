//! Applies partitions to the traffic that peers initiate.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use quorate_core::NodeId;

use super::faults::Cut;
use super::pump::Shared;
use crate::{Body, Handler, Incoming, NodeIdentity, Status};

/// Applies partitions to a handler's requests and responses.
pub(super) struct Inbound {
    shared: Weak<Shared>,
    handler: Arc<dyn Handler>,
}

impl Inbound {
    pub(super) const fn new(shared: Weak<Shared>, handler: Arc<dyn Handler>) -> Self {
        Self { shared, handler }
    }

    fn is_cut(&self, from: NodeId, way: fn(Cut) -> bool) -> bool {
        let Some(shared) = self.shared.upgrade() else { return false };
        // A node's call to itself crosses no link.
        if from == shared.inner.local().node {
            return false;
        }
        let mut state = shared.lock();
        let cut = way(state.faults_of(from).cut);
        state.counts.lost += u64::from(cut);
        cut
    }
}

#[async_trait]
impl Handler for Inbound {
    fn accepts_clients(&self) -> bool {
        self.handler.accepts_clients()
    }

    fn needs_task(&self) -> bool {
        self.handler.needs_task()
    }

    fn on_message(&self, from: NodeIdentity, message: Incoming) {
        if !self.is_cut(from.node, Cut::is_inbound) {
            self.handler.on_message(from, message);
        }
    }

    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        if self.is_cut(from.node, Cut::is_inbound) {
            // A dropped request gets no reply. The call ends at its deadline or when the connection closes.
            return std::future::pending().await;
        }
        let answer = self.handler.on_call(from, call).await;
        if self.is_cut(from.node, Cut::is_outbound) {
            return std::future::pending().await;
        }
        answer
    }
}
