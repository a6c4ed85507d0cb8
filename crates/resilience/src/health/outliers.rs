//! The rules that eject endpoints.

use quorate_core::{NodeId, Time};

use super::Health;
use super::endpoint::Endpoint;
use crate::rate::Rate;

impl Health {
    /// Ends an interval: ejects the outliers, worst first, and restarts the counts.
    pub(super) fn detect_outliers(&mut self, now: Time) {
        let outliers = self.config.outliers;
        let has_enough_calls = |endpoint: &Endpoint| endpoint.calls >= outliers.minimum_calls;
        let success_rates: Vec<(NodeId, f64)> = self
            .endpoints
            .iter()
            .filter(|(_, endpoint)| has_enough_calls(endpoint))
            .map(|(node, endpoint)| (*node, 1.0 - endpoint.failures as f64 / endpoint.calls as f64))
            .collect();
        let floor = floor(&success_rates, outliers.deviations, outliers.least_distance);
        let mut worst: Vec<(NodeId, f64)> = success_rates
            .into_iter()
            .filter(|(node, rate)| {
                let endpoint = &self.endpoints[node];
                let failing = outliers.failure_rate > Rate::ZERO
                    && outliers.failure_rate.is_reached(endpoint.failures, endpoint.calls);
                failing || floor.is_some_and(|floor| *rate < floor)
            })
            .collect();
        for (node, endpoint) in &mut self.endpoints {
            // `worst` is still sorted by node.
            let is_outlier = worst.binary_search_by_key(node, |(node, _)| *node).is_ok();
            // Too few calls to judge are healthy only if none failed. A quiet interval does not end a run of
            // failures.
            let has_no_failures = endpoint.failures == 0 && endpoint.failures_in_a_row == 0;
            endpoint.end_interval(if has_enough_calls(endpoint) { !is_outlier } else { has_no_failures });
        }
        worst.sort_by(|(_, left), (_, right)| left.total_cmp(right));
        for (node, _) in worst {
            self.eject(now, node);
        }
    }

    pub(super) fn eject(&mut self, now: Time, node: NodeId) {
        let endpoint_count = self.endpoints.len();
        let outliers = self.config.outliers;
        let share = endpoint_count as u64 * u64::from(outliers.ejected_max.get()) / 1_000_000;
        // If the share rounds down to 0, one of several endpoints may still be ejected.
        let ejected_max = share.max(u64::from(endpoint_count > 1 && outliers.ejected_max > Rate::ZERO));
        let has_substitute =
            || self.endpoints.iter().any(|(other, endpoint)| *other != node && endpoint.is_serving());
        if self.ejected as u64 >= ejected_max || (self.keeps_last && !has_substitute()) {
            return;
        }
        self.change(node, |endpoint| {
            if endpoint.ejected_until.is_none() {
                endpoint.eject(now, outliers.eject_for, outliers.eject_max);
            }
        });
    }

    pub(super) fn readmit_if_none_serves(&mut self, now: Time) {
        if !self.keeps_last || self.ejected == 0 || self.endpoints.values().any(Endpoint::is_serving) {
            return;
        }
        let ejected = self.endpoints.iter().filter(|(_, endpoint)| endpoint.can_serve());
        for node in ejected.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.change(node, |endpoint| endpoint.readmit(now));
        }
    }
}

/// The success rate below which an endpoint is an outlier.
fn floor(success_rates: &[(NodeId, f64)], thousandths: u32, least: Rate) -> Option<f64> {
    const ENDPOINTS_MIN: usize = 5;
    if success_rates.len() < ENDPOINTS_MIN || thousandths == 0 {
        return None;
    }
    let count = success_rates.len() as f64;
    let mean = success_rates.iter().map(|(_, rate)| rate).sum::<f64>() / count;
    let variance = success_rates.iter().map(|(_, rate)| (rate - mean) * (rate - mean)).sum::<f64>() / count;
    let distance = variance.sqrt() * f64::from(thousandths) / 1_000.0;
    Some(mean - distance.max(f64::from(least.get()) / 1e6))
}
