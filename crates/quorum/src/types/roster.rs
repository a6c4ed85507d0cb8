//! The roster, its encoding, and how rosters merge so that all nodes come to know each node by the same store.

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use quorate_core::{NodeId, StoreId};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;
use xxhash_rust::xxh3::xxh3_64;

/// The registered store ID of each node.
///
/// A node that lost its storage registers a new store ID under the next generation. The roster's hash is part
/// of the [`Epoch`](crate::protocol::Epoch), so an acknowledgement from the lost storage cannot form a quorum with later ones.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Roster {
    /// The generation and store ID of each node.
    pub(crate) stores: BTreeMap<NodeId, (u32, StoreId)>,
}

impl Roster {
    /// The hash used in the [`Epoch`](crate::protocol::Epoch). It omits the initial members' first stores,
    /// which nodes learn gradually and which have no predecessor.
    pub(crate) fn hash(&self) -> u64 {
        let mut bytes = Vec::new();
        for (node, (generation, store)) in self.stores.iter().filter(|(_, (generation, _))| *generation > 0) {
            bytes.extend_from_slice(&node.get().to_le_bytes());
            bytes.extend_from_slice(&generation.to_le_bytes());
            bytes.extend_from_slice(&store.get().to_le_bytes());
        }
        if bytes.is_empty() { 0 } else { xxh3_64(&bytes).max(1) }
    }

    /// The generation and store that a node is known by.
    pub(crate) fn known(&self, node: NodeId) -> Option<(u32, StoreId)> {
        self.stores.get(&node).copied()
    }

    pub(crate) fn has(&self, node: NodeId, store: StoreId) -> bool {
        self.known(node).is_some_and(|(_, known)| known == store)
    }

    /// Whether a generation is plausible. A large jump means corruption, and would exhaust the counter.
    pub(crate) fn may_know(&self, node: NodeId, generation: u32) -> bool {
        let known = self.known(node).map(|(known, _)| known.saturating_add(STORES_MISSED_MAX));
        generation <= known.unwrap_or(GENERATION_MAX)
    }

    /// Records a node's store, unless a later one is known. Returns whether the roster changed.
    pub(crate) fn note(&mut self, node: NodeId, generation: u32, store: StoreId) -> bool {
        // All nodes break a tie within a generation alike. An initial member's store stays until a later
        // generation replaces it, because a wiped node may wrongly bootstrap again.
        let is_news = self.known(node).is_none_or(|known| generation > 0 && (generation, store) > known);
        if is_news {
            self.stores.insert(node, (generation, store));
        }
        is_news
    }

    /// Whether merging this roster would change the other.
    pub(crate) fn is_news_to(&self, other: &Self) -> bool {
        self.stores
            .iter()
            .any(|(node, known)| other.known(*node).is_none_or(|theirs| known.0 > 0 && *known > theirs))
    }

    /// Merges another roster. Returns whether this one changed.
    pub(crate) fn merge(&mut self, other: &Self) -> bool {
        let mut is_news = false;
        for (node, (generation, store)) in &other.stores {
            is_news |= self.note(*node, *generation, *store);
        }
        is_news
    }
}

/// Writes each node's ID, generation and store ID.
pub(crate) fn put_roster(roster: &Roster, head: &mut BytesMut) {
    head.put_u32_le(roster.stores.len() as u32);
    for (node, (generation, store)) in &roster.stores {
        head.put_u64_le(node.get());
        head.put_u32_le(*generation);
        head.put_u128_le(store.get());
    }
}

pub(crate) fn read_roster(reader: &mut Reader) -> Result<Roster, WireError> {
    let mut roster = Roster::default();
    for _ in 0..reader.count(28)? {
        let node = NodeId::new(reader.u64()?);
        if roster.stores.last_key_value().is_some_and(|(last, _)| *last >= node) {
            return Err(WireError::Field("roster"));
        }
        roster.stores.insert(node, (reader.u32()?, StoreId::new(reader.u128()?)));
    }
    Ok(roster)
}

/// The maximum number of generations that a node may advance unobserved.
const STORES_MISSED_MAX: u32 = 1 << 16;
/// The greatest generation of a node that was not known before.
const GENERATION_MAX: u32 = 1 << 31;
