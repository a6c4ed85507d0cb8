use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::NodeId;

/// Maps a key to the ordered list of nodes that store it (its owners, or replicas).
///
/// The hash ring, slot table and other algorithms in `quorate-ring` implement this trait.
///
/// ```
/// use quorate_core::{NodeId, Placement};
/// /// Few nodes, and keys that are spread by their first byte.
/// struct ByFirstByte(Vec<NodeId>);
/// impl Placement for ByFirstByte {
///     fn owner(&self, key: &[u8]) -> Option<NodeId> {
///         self.owners(key, 1).first().copied()
///     }
///     fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
///         let first = usize::from(key.first().copied().unwrap_or(0)) % self.len().max(1);
///         owners.extend(self.0.iter().cycle().skip(first).take(count.min(self.len())));
///     }
///     fn len(&self) -> usize {
///         self.0.len()
///     }
/// }
/// let placement = ByFirstByte([1, 2, 3].map(NodeId::new).to_vec());
/// assert_eq!(placement.owners(&[4], 2), [NodeId::new(2), NodeId::new(3)]);
/// ```
///
/// Implementations must meet these rules:
///
/// 1. Equal placements give a key the same owners in every process.
/// 2. `owners_into` appends `count` distinct nodes, primary first, or all of them if there are fewer.
/// 3. `owners(key, k)` is a prefix of `owners(key, k + 1)`.
/// 4. `owner` returns `None` only if no node can own keys, or if the key's slot in a slot table is
///    unassigned.
#[doc(alias("partitioner", "preference list"))]
pub trait Placement: Send + Sync {
    /// Returns the key's primary owner, or `None` if no node has a weight above zero.
    fn owner(&self, key: &[u8]) -> Option<NodeId>;

    /// Appends up to `count` owners of the key to `owners`, primary first.
    fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>);

    /// Returns the number of nodes that can own keys.
    fn len(&self) -> usize;

    /// Returns up to `count` owners of the key, primary first.
    fn owners(&self, key: &[u8], count: usize) -> Vec<NodeId> {
        let mut owners = Vec::with_capacity(count.min(self.len()));
        self.owners_into(key, count, &mut owners);
        owners
    }

    /// Returns whether there is no node that can own keys.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<P: Placement + ?Sized> Placement for Box<P> {
    fn owner(&self, key: &[u8]) -> Option<NodeId> {
        (**self).owner(key)
    }

    fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
        (**self).owners_into(key, count, owners);
    }

    fn len(&self) -> usize {
        (**self).len()
    }
}

impl<P: Placement + ?Sized> Placement for Arc<P> {
    fn owner(&self, key: &[u8]) -> Option<NodeId> {
        (**self).owner(key)
    }

    fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
        (**self).owners_into(key, count, owners);
    }

    fn len(&self) -> usize {
        (**self).len()
    }
}
