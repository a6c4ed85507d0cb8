use crate::NodeId;

/// Reports which nodes are suspected of having failed. Failure detectors and health checkers implement it.
///
/// The answer can be wrong in either direction, or stale. Use it to order or skip nodes, not to ensure
/// safety. Implementations should cost no more than a lookup.
///
/// ```
/// use quorate_core::{Liveness, NodeId, Trusting};
/// fn first_choice(nodes: &[NodeId], liveness: &impl Liveness) -> Option<NodeId> {
///     nodes.iter().copied().find(|node| !liveness.is_suspected(*node)).or(nodes.first().copied())
/// }
/// assert_eq!(first_choice(&[NodeId::new(1)], &Trusting), Some(NodeId::new(1)));
/// ```
pub trait Liveness {
    /// Returns whether `node` is suspected. Nodes that are unmonitored or not yet assessed are not suspected.
    fn is_suspected(&self, node: NodeId) -> bool;
}

impl<L: Liveness + ?Sized> Liveness for &L {
    fn is_suspected(&self, node: NodeId) -> bool {
        (**self).is_suspected(node)
    }
}

#[cfg(feature = "alloc")]
#[cfg_attr(docsrs, doc(cfg(feature = "alloc")))]
impl<L: Liveness + ?Sized> Liveness for alloc::sync::Arc<L> {
    fn is_suspected(&self, node: NodeId) -> bool {
        (**self).is_suspected(node)
    }
}

/// A [`Liveness`] that suspects no node, for tests and programs without a failure detector.
#[doc(alias("always alive"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Trusting;

impl Liveness for Trusting {
    fn is_suspected(&self, _: NodeId) -> bool {
        false
    }
}
