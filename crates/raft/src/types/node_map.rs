//! A map for the few nodes of a group. A `BTreeMap` reserves room for eleven values, and is slower to
//! iterate.

use std::collections::BTreeMap;

use quorate_core::NodeId;

/// Values in the order of their node IDs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct NodeMap<V>(Vec<(NodeId, V)>);

impl<V> NodeMap<V> {
    pub(crate) fn get(&self, node: NodeId) -> Option<&V> {
        self.0.iter().find(|(other, _)| *other == node).map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, node: NodeId) -> Option<&mut V> {
        self.0.iter_mut().find(|(other, _)| *other == node).map(|(_, value)| value)
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.0.binary_search_by_key(&node, |(node, _)| *node).is_ok()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(crate) fn get_or_insert_with(&mut self, node: NodeId, value: impl FnOnce() -> V) -> &mut V {
        let at = self.0.iter().position(|(other, _)| *other >= node).unwrap_or(self.0.len());
        if self.0.get(at).is_none_or(|(other, _)| *other != node) {
            self.0.reserve_exact(1);
            self.0.insert(at, (node, value()));
        }
        &mut self.0[at].1
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        self.0.retain(|(other, _)| *other != node);
    }

    /// Removes the lowest ID if `node` is new and the map has `max` values.
    pub(crate) fn make_room(&mut self, node: NodeId, max: usize) {
        if self.0.len() >= max && self.get(node).is_none() {
            self.0.remove(0);
        }
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&NodeId, &mut V) -> bool) {
        self.0.retain_mut(|(node, value)| keep(node, value));
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&NodeId, &V)> + Clone {
        self.0.iter().map(|(node, value)| (node, value))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&NodeId, &mut V)> {
        self.0.iter_mut().map(|(node, value)| (&*node, value))
    }

    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &NodeId> + Clone {
        self.0.iter().map(|(node, _)| node)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.0.iter().map(|(_, value)| value)
    }
}

impl<V> Default for NodeMap<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

/// Of two values for one node, it keeps the later.
impl<V> FromIterator<(NodeId, V)> for NodeMap<V> {
    fn from_iter<I: IntoIterator<Item = (NodeId, V)>>(values: I) -> Self {
        let mut values = Vec::from_iter(BTreeMap::from_iter(values));
        values.shrink_to_fit();
        Self(values)
    }
}
