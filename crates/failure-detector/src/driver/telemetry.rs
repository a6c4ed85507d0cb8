//! Metrics, compiled out without the `metrics` feature. `docs/metrics.md` in the repository lists them.
#![cfg_attr(not(feature = "metrics"), allow(unused_variables))]

use quorate_core::NodeId;

use crate::{Event, Status};

pub(super) struct Metrics {
    #[cfg(feature = "metrics")]
    series: Series,
}

#[cfg(feature = "metrics")]
struct Series {
    /// Indexed by `Status`.
    peers: [metrics::Gauge; 3],
    sent: metrics::Counter,
    received: metrics::Counter,
    suspicions: metrics::Counter,
    recoveries: metrics::Counter,
}

impl Metrics {
    #[cfg(not(feature = "metrics"))]
    pub(super) fn new(node: NodeId) -> Self {
        Self {}
    }

    #[cfg(feature = "metrics")]
    pub(super) fn new(node: NodeId) -> Self {
        use metrics::{counter, gauge};
        let node = || node.to_string();
        let peers = |status| gauge!("quorate_failure_detector_peers", "node" => node(), "status" => status);
        let heartbeats =
            |way| counter!("quorate_failure_detector_heartbeats_total", "node" => node(), "direction" => way);
        let series = Series {
            peers: ["awaited", "trusted", "suspected"].map(peers),
            sent: heartbeats("sent"),
            received: heartbeats("received"),
            suspicions: counter!("quorate_failure_detector_suspicions_total", "node" => node()),
            recoveries: counter!("quorate_failure_detector_recoveries_total", "node" => node()),
        };
        Self { series }
    }

    pub(super) fn sent(&self) {
        #[cfg(feature = "metrics")]
        self.series.sent.increment(1);
    }

    pub(super) fn received(&self) {
        #[cfg(feature = "metrics")]
        self.series.received.increment(1);
    }

    /// Moves a peer between the gauges. `None` means that it is not watched.
    pub(super) fn moved(&self, from: Option<Status>, to: Option<Status>) {
        #[cfg(feature = "metrics")]
        for (status, change) in [(from, -1.0), (to, 1.0)] {
            if let Some(status) = status {
                self.series.peers[status as usize].increment(change);
            }
        }
    }

    pub(super) fn event(&self, event: &Event) {
        #[cfg(feature = "metrics")]
        match event {
            Event::Suspected { .. } => self.series.suspicions.increment(1),
            Event::Trusted { why: crate::Trust::Again, .. } => self.series.recoveries.increment(1),
            _ => {}
        }
    }
}
