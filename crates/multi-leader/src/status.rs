use std::time::Duration;

use quorate_core::{NodeId, StoreId};

/// A snapshot of a site's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The node ID.
    pub node: NodeId,
    /// The store ID, from which the origins of this site's writes are derived.
    pub store: StoreId,
    /// The number of local writes accepted.
    pub writes: u64,
    /// The number of record changes, local or replicated.
    pub changes: u64,
    /// The number of tombstones kept.
    pub removed: u64,
    /// This site's lag behind each linked site. Each peer reports the reverse direction.
    pub links: Vec<(NodeId, Lag)>,
}

/// The replication lag behind a linked site.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lag {
    /// Time since this site was last caught up; [`Duration::MAX`] if it has not been since startup. It is
    /// measured when the status is taken, so it does not show that a recent write has arrived.
    ///
    /// An idle link shows up to twice [`Config::idle`](super::Config::idle) plus a round trip. More means
    /// that the link is down or too slow, or that a [corrupt](super::Event::Damaged) or
    /// [oversized](super::Event::Oversized) key cannot cross it.
    pub time: Duration,
    /// An upper bound on the missing changes at last contact; `None` before any contact and during a full
    /// resynchronization.
    pub changes: Option<u64>,
}
