use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::NodeId;

use super::headroom::Headroom;
use crate::frame::Class;
use crate::throttle::Throttle;

/// Connection slots, one per peer and class. A replacement shares its predecessor's slot, so a restarted peer
/// is admitted.
pub(super) struct Places {
    state: Mutex<State>,
    max: usize,
    shortage_warnings: Throttle,
}

#[derive(Default)]
struct State {
    /// The number of connections that share each slot.
    taken: BTreeMap<(NodeId, Class), usize>,
    warnings: Throttle,
}

/// Who asks for a slot. Clients must not be able to keep a cluster's nodes apart.
#[derive(Clone, Copy)]
pub(super) enum Caller {
    /// This node has its address. The peer table bounds their number, so each has room.
    Peer,
    /// It has a listener, so it may be joining. These share a reserve above the limit.
    Server,
    Client,
}

/// A share of a slot, released on drop.
pub(super) struct Place {
    places: Arc<Places>,
    key: (NodeId, Class),
}

impl Places {
    pub(super) fn new(max: usize) -> Self {
        Self { state: Mutex::default(), max, shortage_warnings: Throttle::default() }
    }

    /// Acquires a slot for a connection. `None` if others hold all that this caller may use.
    pub(super) fn take(
        self: &Arc<Self>,
        node: NodeId,
        class: Class,
        caller: Caller,
        headroom: Headroom,
    ) -> Option<Place> {
        let mut state = self.lock();
        let key = (node, class);
        let max = match caller {
            Caller::Peer => usize::MAX,
            Caller::Server => self.max.saturating_add(self.max / 8),
            Caller::Client => self.max,
        };
        if !state.taken.contains_key(&key) && state.taken.len() >= max {
            if state.warnings.is_due() {
                tracing::warn!(
                    peer = %node, connections_max = self.max,
                    "rejected peer at the connection limit; raise connections_max"
                );
            }
            return None;
        }
        if !state.taken.contains_key(&key) && !self.has_descriptor(node, caller, headroom) {
            return None;
        }
        *state.taken.entry(key).or_default() += 1;
        Some(Place { places: self.clone(), key })
    }

    /// Whether the caller may keep the descriptor of a further connection. Warns if not.
    pub(super) fn has_descriptor(&self, node: NodeId, caller: Caller, headroom: Headroom) -> bool {
        let needed = match caller {
            Caller::Peer => Headroom::UnderHalf,
            Caller::Server => Headroom::Half,
            Caller::Client => Headroom::Whole,
        };
        if headroom < needed && self.shortage_warnings.is_due() {
            tracing::warn!(peer = %node, "rejected peer for lack of file descriptors; raise the open file limit");
        }
        headroom >= needed
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut state = self.places.lock();
        if let Some(shares) = state.taken.get_mut(&self.key) {
            *shares -= 1;
            if *shares == 0 {
                state.taken.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_descriptor_shortage_refuses_new_clients_first_and_peers_never() {
        let places = Arc::new(Places::new(8));
        let take = |node, caller, headroom| places.take(NodeId::new(node), Class::Main, caller, headroom);
        let _connected = take(1, Caller::Client, Headroom::Whole);
        assert!(take(1, Caller::Client, Headroom::UnderHalf).is_some());
        assert!(take(2, Caller::Client, Headroom::Half).is_none());
        assert!(take(2, Caller::Server, Headroom::Half).is_some());
        assert!(take(2, Caller::Server, Headroom::UnderHalf).is_none());
        assert!(take(2, Caller::Peer, Headroom::UnderHalf).is_some());
    }

    #[test]
    fn connections_of_one_peer_and_class_share_a_slot() {
        let places = Arc::new(Places::new(2));
        let one = NodeId::new(1);
        let two = NodeId::new(2);
        let first = places.take(one, Class::Main, Caller::Client, Headroom::Whole);
        let renewed = places.take(one, Class::Main, Caller::Client, Headroom::Whole);
        let bulk = places.take(one, Class::Bulk, Caller::Client, Headroom::Whole);
        assert!(first.is_some() && renewed.is_some() && bulk.is_some());
        assert!(places.take(two, Class::Main, Caller::Client, Headroom::Whole).is_none());
        drop(first);
        assert!(places.take(two, Class::Main, Caller::Client, Headroom::Whole).is_none());
        drop(renewed);
        assert!(places.take(two, Class::Main, Caller::Client, Headroom::Whole).is_some());
    }
}
