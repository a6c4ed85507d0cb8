//! Passes the members' addresses to the transport.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::NodeId;
use quorate_transport::{ProtocolId, Transport};
use tokio::task::JoinSet;

use super::formation::keep_in_touch;
use crate::types::config::Seed;
use crate::types::message::addresses::Addresses;

/// Gives the transport the addresses that it lacks. Those from the application or from gossip stay.
pub(super) struct AddressBook {
    transport: Arc<dyn Transport>,
    /// The latest address of each node, and whether the transport has it from here.
    known: BTreeMap<NodeId, (String, bool)>,
    /// Contacts the processes behind the seed. The stored addresses may be out of date, and the handshake that
    /// follows an answer shows if a process is of another cluster.
    _search: JoinSet<()>,
    /// Whether the transport has its addresses from that search, so that a node's new one replaces them.
    has_searched: bool,
}

impl AddressBook {
    pub(super) fn new(transport: Arc<dyn Transport>, protocol: ProtocolId, seed: Option<Seed>) -> Self {
        let has_searched = seed.is_some();
        let mut search = JoinSet::new();
        if let Some(seed) = seed {
            search.spawn(keep_in_touch(Arc::clone(&transport), protocol, seed));
        }
        Self { transport, known: BTreeMap::new(), _search: search, has_searched }
    }

    /// Makes the next update set an address again, which another protocol has removed from the transport.
    pub(super) fn restore(&mut self, node: NodeId) {
        self.known.remove(&node);
    }

    pub(super) fn update(&mut self, Addresses(addresses): &Addresses) {
        self.known.retain(|node, _| addresses.contains_key(node));
        for (node, (_, address)) in addresses {
            let known = self.known.get(node);
            if known.is_none_or(|(known, _)| known != address) {
                let may_set = known.is_some_and(|(_, is_ours)| *is_ours || self.has_searched)
                    || !self.transport.has_peer_address(*node);
                let is_ours = may_set && self.transport.set_peer_address(*node, address).is_ok();
                self.known.insert(*node, (address.clone(), is_ours));
            }
        }
    }
}
