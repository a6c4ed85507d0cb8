//! Turns successive health views into the insertions and removals that a load balancer applies.

use std::collections::{BTreeMap, VecDeque};
use std::task::{Context, Poll};

use quorate_core::NodeId;

use super::Readiness;
use crate::health::HealthView;
use crate::rate::Rate;

/// An update to a load balancer's endpoint set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum EndpointChange {
    /// Add the endpoint, at this fraction of its normal weight. The fraction is low during slow start.
    Insert(NodeId, Rate),
    /// Change the endpoint's weight to this fraction.
    Weight(NodeId, Rate),
    /// Stop using the endpoint.
    Remove(NodeId),
}

/// Converts health snapshots into incremental updates for a load balancer.
///
/// With the `stream` feature it is a `Stream`, which can be mapped to tower's `Discover`. Tower balances by
/// `Load` and has no weights. Report in-flight calls divided by weight as the load, and reinsert a service
/// when its weight changes. In outline:
///
/// ```text
/// let discover = changes.map(|change| Ok::<_, Infallible>(match change {
///     EndpointChange::Remove(node) => Change::Remove(node),
///     EndpointChange::Insert(node, weight) | EndpointChange::Weight(node, weight) => {
///         Change::Insert(node, Weighted { service: service_of(node), weight })
///     }
/// }));
/// let service = tower::balance::p2c::Balance::new(discover);
/// ```
///
/// A slow consumer skips intermediate snapshots.
#[doc(alias("Discover"))]
#[derive(Debug)]
pub struct EndpointChanges {
    views: Readiness<HealthView>,
    /// With their weights.
    used: BTreeMap<NodeId, Rate>,
    changes: VecDeque<EndpointChange>,
}

impl EndpointChanges {
    /// Creates a sequence that starts with an insert for each usable endpoint.
    pub fn new(views: Readiness<HealthView>) -> Self {
        let first = views.current();
        let mut changes = Self { views, used: BTreeMap::new(), changes: VecDeque::new() };
        changes.follow(&first);
        changes
    }

    /// Polls for the next update. Yields `None` once the publisher is dropped and all updates were delivered.
    pub fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<Option<EndpointChange>> {
        loop {
            if let Some(change) = self.changes.pop_front() {
                return Poll::Ready(Some(change));
            }
            match self.views.poll_change(context) {
                Poll::Ready(Some(view)) => self.follow(&view),
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    fn follow(&mut self, view: &HealthView) {
        let usable = view.endpoints.iter().filter(|endpoint| endpoint.is_usable);
        let usable: BTreeMap<NodeId, Rate> =
            usable.map(|endpoint| (endpoint.node, endpoint.weight)).collect();
        // Insert before removing, so that the balancer is not briefly empty.
        for (node, weight) in &usable {
            match self.used.get(node) {
                None => self.changes.push_back(EndpointChange::Insert(*node, *weight)),
                Some(before) if before != weight => {
                    self.changes.push_back(EndpointChange::Weight(*node, *weight));
                }
                Some(_) => {}
            }
        }
        let gone = self.used.keys().filter(|node| !usable.contains_key(node));
        self.changes.extend(gone.copied().map(EndpointChange::Remove));
        self.used = usable;
    }
}

#[cfg(feature = "stream")]
impl futures_core::Stream for EndpointChanges {
    type Item = EndpointChange;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<EndpointChange>> {
        self.poll_change(context)
    }
}
