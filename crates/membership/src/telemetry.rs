//! Metrics, compiled out without the `metrics` feature. `docs/metrics.md` in the repository lists them.
#![cfg_attr(not(feature = "metrics"), allow(unused_variables))]

use quorate_core::NodeId;

use crate::{Event, MembershipStatus};

pub(crate) fn status(node: NodeId, status: &MembershipStatus) {
    #[cfg(feature = "metrics")]
    set_gauges(node, status.members().len(), status.suspects().count());
}

pub(crate) fn stopped(node: NodeId) {
    #[cfg(feature = "metrics")]
    set_gauges(node, 0, 0);
}

#[cfg(feature = "metrics")]
fn set_gauges(node: NodeId, members: usize, suspects: usize) {
    for (name, count) in [("quorate_membership_members", members), ("quorate_membership_suspects", suspects)]
    {
        metrics::gauge!(name, "node" => node.to_string()).set(count as f64);
    }
}

pub(crate) fn event(node: NodeId, event: &Event) {
    #[cfg(feature = "metrics")]
    {
        let kind = match event {
            Event::Joined(_) => "joined",
            Event::Updated(_) => "updated",
            Event::Suspected(_) => "suspected",
            Event::Recovered(_) => "recovered",
            Event::Failed(_) => "failed",
            Event::Left(_) => "left",
            Event::Conflict { .. } => "conflict",
            Event::Lagged { .. } => return,
        };
        metrics::counter!("quorate_membership_events_total", "node" => node.to_string(), "kind" => kind)
            .increment(1);
    }
}

pub(crate) fn sync_failed(node: NodeId) {
    #[cfg(feature = "metrics")]
    metrics::counter!("quorate_membership_sync_failures_total", "node" => node.to_string()).increment(1);
}
