//! Ties a guest's entry to the life of its connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::NodeId;
use quorate_transport::error::Reason;
use tokio::sync::mpsc;

use super::Shared;
use crate::bulk::Event;

/// Keeps a node in the table of guests. Held by its main connection.
pub(crate) struct Visit {
    shared: Arc<Shared>,
    node: NodeId,
    is_removed: Arc<AtomicBool>,
}

impl Visit {
    pub(crate) fn new(shared: Arc<Shared>, node: NodeId) -> Self {
        let is_removed = shared.lock_peers().arrive(node);
        Self { shared, node, is_removed }
    }

    /// Sends pending and later invitations through `inbound`.
    pub(crate) fn serve(&self, inbound: mpsc::UnboundedSender<Event>) {
        self.shared.lock_peers().serve(self.node, inbound);
    }

    /// Records a message from the node, which may need an answer.
    #[inline]
    pub(crate) fn heard(&self) {
        self.is_removed.store(false, Ordering::Relaxed);
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        let mut guests = self.shared.lock_peers();
        let was_last = guests.leave(self.node);
        // A peer without an address could be reached only through its own connections.
        if was_last && self.shared.peer(self.node).is_some_and(|peer| peer.address().is_none()) {
            self.shared.remove_peer(guests, self.node, Reason::Disconnected);
        }
    }
}
