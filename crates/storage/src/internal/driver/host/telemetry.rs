//! Reports to the `metrics` facade, if that feature is on.

#![cfg_attr(not(feature = "metrics"), expect(dead_code, unused_variables, reason = "nothing is reported"))]

use std::time::Duration;

use quorate_core::{NodeId, Outcome};
use quorate_transport::ProtocolId;

/// Names and labels the metrics of one node.
#[derive(Clone, Copy)]
pub struct Telemetry {
    pub(super) prefix: &'static str,
    pub(super) node: NodeId,
    /// Tells apart the nodes that share a transport.
    pub(super) protocol: ProtocolId,
    /// Whether gauges are set to zero, whatever their value.
    pub(super) is_stopped: bool,
}

impl Telemetry {
    /// Sets a gauge, which can be about one peer.
    pub fn gauge(&self, name: &str, peer: Option<NodeId>, value: f64) {
        #[cfg(feature = "metrics")]
        {
            let (name, labels) = self.key(name, peer.map(|peer| ("peer", peer.to_string())));
            metrics::gauge!(name, labels).set(if self.is_stopped { 0.0 } else { value });
        }
    }

    /// Sets a gauge in seconds. [`Duration::MAX`] is reported as infinity.
    pub fn seconds(&self, name: &str, peer: Option<NodeId>, time: Duration) {
        self.gauge(name, peer, if time == Duration::MAX { f64::INFINITY } else { time.as_secs_f64() });
    }

    pub(super) fn requests(&self, count: u64) {
        self.count("requests_total", None, count);
    }

    pub(super) fn event(&self, kind: &'static str) {
        self.count("events_total", Some(("kind", kind)), 1);
    }

    pub(super) fn failure(&self, outcome: Outcome) {
        let outcome = if outcome == Outcome::NotDone { "not_done" } else { "unknown" };
        self.count("request_failures_total", Some(("outcome", outcome)), 1);
    }

    fn count(&self, name: &str, label: Option<(&'static str, &'static str)>, count: u64) {
        #[cfg(feature = "metrics")]
        {
            let (name, labels) = self.key(name, label.map(|(key, value)| (key, value.to_owned())));
            metrics::counter!(name, labels).increment(count);
        }
    }

    #[cfg(feature = "metrics")]
    fn key(&self, name: &str, label: Option<(&'static str, String)>) -> (String, Vec<metrics::Label>) {
        let labels = [("node", self.node.to_string()), ("protocol", self.protocol.get().to_string())];
        let labels = labels.into_iter().chain(label).map(|(key, value)| metrics::Label::new(key, value));
        (format!("{}_{name}", self.prefix), labels.collect())
    }
}
