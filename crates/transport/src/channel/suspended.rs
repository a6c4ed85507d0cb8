//! The peers that are not pinged while they are lost, but that a message connects to again.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_core::NodeId;

/// The last used peer comes first.
#[derive(Default)]
pub(super) struct Suspended(VecDeque<Entry>);

struct Entry {
    node: NodeId,
    address: Arc<str>,
}

impl Suspended {
    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.0.iter().any(|entry| entry.node == node)
    }

    /// At the limit, it forgets the peer that has been unused for longest.
    pub(super) fn insert(&mut self, node: NodeId, address: Arc<str>) {
        self.remove(node);
        self.0.truncate(SUSPENDED_MAX - 1);
        self.0.push_front(Entry { node, address });
    }

    /// Returns the peer's address, if the peer was suspended.
    pub(super) fn remove(&mut self, node: NodeId) -> Option<Arc<str>> {
        let index = self.0.iter().position(|entry| entry.node == node)?;
        Some(self.0.remove(index)?.address)
    }
}

const SUSPENDED_MAX: usize = 4096;
