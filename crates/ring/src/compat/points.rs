//! The sorted list of virtual nodes that the compatible rings share.

use quorate_core::NodeId;

/// Sorted points, searched as in the original implementations, and the key hash.
#[derive(Clone, Debug)]
pub(super) struct Points<T> {
    points: Vec<(T, u32)>,
    ids: Vec<NodeId>,
    /// How many nodes have points. The others own nothing.
    live: usize,
    hash: fn(&[u8]) -> T,
}

impl<T: Ord + Copy> Points<T> {
    /// Takes points with their node's index in `ids`. If points collide, the first node wins.
    pub(super) fn new(mut points: Vec<(T, u32)>, ids: Vec<NodeId>, hash: fn(&[u8]) -> T) -> Self {
        points.sort_unstable();
        points.dedup_by_key(|(point, _)| *point);
        points.shrink_to_fit();
        let mut has_points = vec![false; ids.len()];
        for (_, node) in &points {
            has_points[*node as usize] = true;
        }
        let live = has_points.iter().filter(|has| **has).count();
        Self { points, ids, live, hash }
    }

    /// The owner of the first point at or after the hash, wrapping.
    pub(super) fn owner(&self, hash: T) -> Option<NodeId> {
        let at = self.points.partition_point(|(point, _)| *point < hash);
        let (_, node) = self.points.get(at).or(self.points.first())?;
        self.ids.get(*node as usize).copied()
    }

    pub(super) fn owner_of_key(&self, key: &[u8]) -> Option<NodeId> {
        self.owner((self.hash)(key))
    }

    /// The distinct nodes from the key on.
    pub(super) fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
        owners.extend(self.walk((self.hash)(key)).map(|node| self.ids[node]).take(count));
    }

    /// The distinct nodes from the hash on, by their index in `ids`.
    pub(super) fn walk(&self, hash: T) -> impl Iterator<Item = usize> + '_ {
        let at = self.points.partition_point(|(point, _)| *point < hash);
        let (before, from) = self.points.split_at(at);
        let mut seen = vec![false; self.ids.len()];
        let walk = from.iter().chain(before).map(|(_, node)| *node as usize);
        let new = walk.filter(move |node| !std::mem::replace(&mut seen[*node], true));
        new.take(self.live)
    }

    /// The nodes that have points, with their index in `ids`.
    pub(super) fn nodes(&self) -> impl Iterator<Item = (usize, NodeId)> + '_ {
        let first = self.points.first().map(|(point, _)| self.walk(*point));
        first.into_iter().flatten().map(|node| (node, self.ids[node]))
    }

    pub(super) fn len(&self) -> usize {
        self.live
    }
}

/// Implements the placement traits for a ring of [`Points`].
macro_rules! placement {
    ($ring:ty) => {
        impl $crate::Placement for $ring {
            fn owner(&self, key: &[u8]) -> Option<quorate_core::NodeId> {
                self.0.owner_of_key(key)
            }

            fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<quorate_core::NodeId>) {
                self.0.owners_into(key, count, owners);
            }

            fn len(&self) -> usize {
                self.0.len()
            }
        }

        impl $ring {
            /// Returns the key's node, or `None` if there are no nodes.
            pub fn owner(&self, key: &[u8]) -> Option<quorate_core::NodeId> {
                self.0.owner_of_key(key)
            }
        }
    };
}

pub(super) use placement;
