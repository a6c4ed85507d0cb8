//! The connectivity events of one peer.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::NodeId;
use quorate_transport::error::Reason;
use quorate_transport::{NodeIdentity, PeerEvent};

use crate::status::Reporter;

/// Emits one peer's events until it is removed.
///
/// Connections that are still draining after removal emit nothing, because the node may have been added
/// again.
pub(crate) struct Reach {
    node: NodeId,
    reporter: Arc<Reporter>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    up: Option<NodeIdentity>,
    is_removed: bool,
}

impl Reach {
    pub(crate) fn new(node: NodeId, reporter: Arc<Reporter>) -> Self {
        Self { node, reporter, state: Mutex::default() }
    }

    pub(crate) fn tell(&self, event: PeerEvent) {
        let mut state = self.lock();
        if state.is_removed {
            return;
        }
        match event {
            PeerEvent::Up { peer } => state.up = Some(peer),
            PeerEvent::Down { .. } => state.up = None,
            _ => {}
        }
        self.reporter.emit(event);
    }

    pub(crate) fn forget_refusal(&self) {
        if !self.lock().is_removed {
            self.reporter.forget_refusal(self.node);
        }
    }

    /// Handles the peer's removal, and emits `Down` if it was up.
    pub(crate) fn remove(&self, why: Reason) {
        let mut state = self.lock();
        state.is_removed = true;
        self.reporter.forget_refusal(self.node);
        if let Some(peer) = state.up.take() {
            self.reporter.emit(PeerEvent::Down { peer, why });
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
