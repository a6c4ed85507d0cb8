//! How the number of replicas follows the `size` of a `quorate::Cluster`.
//!
//! These rules read fields that an older snapshot may lack, so `apply` must not call them.

use super::{Health, Member, Metadata};

impl Metadata {
    /// Whether the node gives its replicas away before a planned stop.
    pub(crate) fn is_leaving(&self, node: u64) -> bool {
        self.nodes.get(&node).is_some_and(|member| member.is_leaving)
    }

    /// The nodes that keep their replicas, without `excluded`.
    pub(crate) fn remaining(&self, excluded: Option<u64>) -> impl Iterator<Item = &Member> {
        let others = self.nodes.iter().filter(move |(node, _)| Some(**node) != excluded);
        others.map(|(_, member)| member).filter(|member| member.stays() && !member.is_leaving)
    }

    /// How many of the [remaining](Self::remaining) nodes answer.
    pub(crate) fn answering(&self, excluded: Option<u64>) -> usize {
        self.remaining(excluded).filter(|member| member.health == Health::Up).count()
    }

    /// Whether there are more nodes than the cluster needs, so that one can take a silent node's place.
    pub(crate) fn has_spare(&self, size: usize) -> bool {
        self.remaining(None).count() > size.max(self.replicas)
    }

    /// Whether a node's `size` asks for another number of replicas than the ranges have.
    pub(crate) fn is_resizing(&self) -> bool {
        self.remaining(None).filter_map(|member| member.size).any(|size| size != self.replicas)
    }

    /// The number of replicas that the ranges should have, once `removed` is gone.
    ///
    /// It rises to three as soon as enough nodes answer, and only an operator raises it further. It falls
    /// only to the number of the nodes that remain, and not below `size`. The highest `size` counts, so that
    /// one node's leftover setting takes no replica from another node.
    pub(crate) fn due_replicas(&self, removed: Option<u64>) -> usize {
        let sizes: Option<Vec<usize>> = self.remaining(removed).map(|member| member.size).collect();
        let Some(highest) = sizes.and_then(|sizes| sizes.into_iter().max()) else { return self.replicas };
        let remaining = self.remaining(removed).count();
        let answering = self.answering(removed);
        let wanted = highest.min(FAULT_TOLERANT_VOTERS_MIN);
        if self.replicas < wanted && answering >= wanted {
            return wanted;
        }
        // While a cluster grows to two nodes, the first node still has the old `size` when it stops.
        let leaving = self.nodes.values().filter(|member| member.stays() && member.is_leaving);
        let size = leaving.filter_map(|member| member.size).fold(highest, usize::min);
        let may_fall = remaining >= size && answering == remaining;
        if may_fall { self.replicas.min(remaining) } else { self.replicas }
    }
}

/// The fewest voters that have a majority without one of them.
pub(crate) const FAULT_TOLERANT_VOTERS_MIN: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::metadata::State;

    fn node(size: usize) -> Member {
        Member { size: Some(size), ..Member::new(String::new(), 0, State::Active) }
    }

    #[test]
    fn the_replicas_rise_with_any_size_and_fall_only_with_the_nodes() {
        let down = |size| Member { health: Health::Down, ..node(size) };
        let dead = |size| Member { health: Health::Dead, ..node(size) };
        let leaving = |size| Member { is_leaving: true, ..node(size) };
        let fixed = Member { size: None, ..node(0) };
        let cases = [
            (1, vec![node(1), node(3)], 1),
            (1, vec![node(1), node(3), down(3)], 1),
            (1, vec![node(1), node(5), node(5)], 3),
            (1, vec![fixed, node(3), node(3)], 1),
            (3, vec![node(1), node(1), node(1)], 3),
            (3, vec![node(1), node(1), down(1)], 3),
            (3, vec![node(1), node(1), dead(1)], 2),
            (3, vec![node(1), node(3), dead(1)], 3),
            (3, vec![node(5); 5], 3),
            (5, vec![node(5), node(5), node(5), dead(5), dead(5)], 5),
            (5, vec![node(3), node(3), node(3), node(3), dead(3)], 4),
            (2, vec![node(2), leaving(1)], 1),
            (2, vec![leaving(1), leaving(1)], 2),
        ];
        for (replicas, nodes, due) in cases {
            let metadata = Metadata { replicas, nodes: (1..).zip(nodes).collect(), ..Metadata::default() };
            assert_eq!(metadata.due_replicas(None), due, "{metadata:?}");
        }
    }
}
