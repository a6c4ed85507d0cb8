//! A map for the few peers of a group. A `BTreeMap` reserves room for eleven values, and is slower to iterate.

use quorate_core::NodeId;

/// Values in the order of their node IDs.
#[derive(Clone, Debug)]
pub(crate) struct NodeMap<V>(Vec<(NodeId, V)>);

impl<V> NodeMap<V> {
    pub(crate) fn get(&self, node: NodeId) -> Option<&V> {
        self.0.iter().find(|(other, _)| *other == node).map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, node: NodeId) -> Option<&mut V> {
        self.0.iter_mut().find(|(other, _)| *other == node).map(|(_, value)| value)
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

    /// Removes the lowest ID if `node` is new and the map has `max` values.
    pub(crate) fn make_room(&mut self, node: NodeId, max: usize) {
        if self.0.len() >= max && self.get(node).is_none() {
            self.0.remove(0);
        }
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&NodeId, &mut V) -> bool) {
        self.0.retain_mut(|(node, value)| keep(node, value));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&NodeId, &V)> + Clone {
        self.0.iter().map(|(node, value)| (node, value))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&NodeId, &mut V)> {
        self.0.iter_mut().map(|(node, value)| (&*node, value))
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

impl<V> FromIterator<(NodeId, V)> for NodeMap<V> {
    fn from_iter<I: IntoIterator<Item = (NodeId, V)>>(values: I) -> Self {
        let mut map = Self::default();
        for (node, value) in values {
            map.get_or_insert_with(node, || value);
        }
        map
    }
}
