//! The metrics that `docs/metrics.md` in the repository lists.

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use quorate_core::{NodeId, Outcome, Time};
use quorate_storage::internal::keys::NumberMap;

use crate::node::Status;
use crate::types::operation::{Failure, OperationId, Success};
use crate::types::progress::Progress;

pub(super) struct Metrics {
    started: NumberMap<OperationId, Time>,
    duration: Histogram,
    done: Counter,
    not_done: Counter,
    unknown: Counter,
    gauges: [Gauge; GAUGES.len()],
    /// Each with the total that it has been given.
    counters: [(Counter, u64); COUNTERS.len()],
}

impl Metrics {
    pub(super) fn new(node: NodeId) -> Self {
        let node = || node.to_string();
        let operations =
            |outcome| counter!("quorate_quorum_operations_total", "node" => node(), "outcome" => outcome);
        Self {
            started: NumberMap::default(),
            duration: histogram!("quorate_quorum_operation_duration_seconds", "node" => node()),
            done: operations("done"),
            not_done: operations("not_done"),
            unknown: operations("unknown"),
            gauges: GAUGES.map(|(name, _)| gauge!(name, "node" => node())),
            counters: COUNTERS.map(|(name, _)| (counter!(name, "node" => node()), 0)),
        }
    }

    pub(super) fn started(&mut self, id: OperationId, now: Time) {
        self.started.insert(id, now);
    }

    pub(super) fn finished(&mut self, id: OperationId, now: Time, result: &Result<Success, Failure>) {
        if let Some(started) = self.started.remove(&id) {
            self.duration.record(now.since(started));
        }
        let counter = match result.as_ref().map_or_else(|failure| failure.error.outcome(), |_| Outcome::Done)
        {
            Outcome::Done => &self.done,
            Outcome::NotDone => &self.not_done,
            Outcome::Unknown => &self.unknown,
        };
        counter.increment(1);
    }

    pub(super) fn sample(&mut self, status: &Status, progress: &Progress) {
        for (gauge, (_, read)) in self.gauges.iter().zip(GAUGES) {
            gauge.set(read(status, progress) as f64);
        }
        // A recorder outlives a node that is restarted in the same process, so it gets differences.
        for ((counter, given), (_, read)) in self.counters.iter_mut().zip(COUNTERS) {
            let total = read(progress);
            counter.increment(total.saturating_sub(std::mem::replace(given, total)));
        }
    }
}

/// A stopped node must not go on looking caught up.
impl Drop for Metrics {
    fn drop(&mut self) {
        for gauge in &self.gauges {
            gauge.set(0);
        }
    }
}

type Gauged = fn(&Status, &Progress) -> u64;
type Counted = fn(&Progress) -> u64;

const GAUGES: [(&str, Gauged); 10] = [
    ("quorate_quorum_fault_tolerance", |_, progress| progress.fault_tolerance as u64),
    ("quorate_quorum_caught_up", |status, _| status.is_full.into()),
    ("quorate_quorum_view_epoch", |status, _| status.epoch.view),
    ("quorate_quorum_operations_in_flight", |status, _| status.operations as u64),
    ("quorate_quorum_requests_queued", |status, _| status.requests as u64),
    ("quorate_quorum_tombstones", |status, _| status.tombstones as u64),
    ("quorate_quorum_hints_queued", |_, progress| progress.hints_queued as u64),
    ("quorate_quorum_repairs_queued", |_, progress| progress.repairs_queued as u64),
    ("quorate_quorum_corrupt_records", |_, progress| progress.damaged as u64),
    ("quorate_quorum_mismatched_peers", |_, progress| progress.mismatches.len() as u64),
];

const COUNTERS: [(&str, Counted); 7] = [
    ("quorate_quorum_hints_delivered_total", |progress| progress.hints_delivered),
    ("quorate_quorum_hints_expired_total", |progress| progress.hints_expired),
    ("quorate_quorum_hints_rejected_total", |progress| progress.hints_rejected),
    ("quorate_quorum_comparisons_total", |progress| progress.comparisons),
    ("quorate_quorum_differences_total", |progress| progress.differences),
    ("quorate_quorum_read_repairs_total", |progress| progress.read_repairs),
    ("quorate_quorum_transferred_records_total", |progress| progress.transferred),
];
