//! Whether a node may serve.

use std::sync::atomic::Ordering;

use quorate_driver::handle::{Handle, Unhealthy};
use quorate_partition::Step;
use quorate_raft::status::Availability;

use super::{STARTING, Shared};
use crate::state::metadata::Metadata;
use crate::state::metadata::recovery::Source;
use crate::types::blocking::lock;

impl Shared {
    pub(super) fn health(&self) -> Result<(), Unhealthy> {
        let view = self.view();
        if view.is_drained(self.id) {
            return Err(Unhealthy::new("this node is drained and can be stopped"));
        }
        let without_majority = || self.without_vote(&view).find(|(it, _)| !view.has_majority(it));
        if let Some((range, _)) = self.metadata.status().has_damaged_log.then(without_majority).flatten() {
            return Err(Unhealthy::new(format!(
                "the corrupt log cannot heal until {range} has a majority or is recovered"
            )));
        }
        self.metadata.health()?;
        let problem = self.cluster_problem(&view).or_else(|| self.replica_problem(&view));
        problem.or_else(|| lock(&self.obstacle).clone()).map_or(Ok(()), |why| Err(Unhealthy::new(why)))
    }

    fn cluster_problem(&self, view: &Metadata) -> Option<String> {
        Some(match view.map().map(|map| &view.groups[&map.lookup(b"").id()]) {
            _ if !self.is_registered(view) => STARTING.to_owned(),
            None => {
                format!(
                    "{} of the {} nodes that the first range needs have joined",
                    view.nodes.len(),
                    view.replicas
                )
            }
            Some(first) if first.bootstrapper.is_some() && view.recoveries.ranges.is_empty() => {
                "the first range is being created".to_owned()
            }
            _ if self.awaits_restore(view) => "`await_restore` is set; restore a backup".to_owned(),
            // The first range closes before the metadata records a restore.
            _ if view
                .restore
                .as_ref()
                .map_or(self.is_closed.load(Ordering::Relaxed), |it| !it.is_finished) =>
            {
                "a restore is not finished; repeat it if it has failed".to_owned()
            }
            _ if view.recoveries.needs_survey => {
                "the ranges that have lost their majority are being recovered".to_owned()
            }
            _ => return None,
        })
    }

    fn replica_problem(&self, view: &Metadata) -> Option<String> {
        let panic = |range| lock(&self.idle).values().find(|it| it.range == range)?.panic.clone();
        let recovered = view.recoveries.ranges.iter().find(
            |(_, recovery)| matches!(recovery.source, Some(Source::Copy { node, .. }) if node == self.id),
        );
        let lacking =
            self.without_vote(view).map(|(partition, _)| partition).find(|it| view.has_majority(it));
        if let Some(range) = recovered.map(|(range, _)| *range).or(lacking.map(|partition| partition.id())) {
            return Some(match panic(range) {
                Some(cause) => format!("the replica of {range} has stopped: {cause}"),
                None if recovered.is_some() => format!("{range} is being recovered from this node's copy"),
                None => format!("the replica of {range} is catching up, and has no vote yet"),
            });
        }
        let stopped_learner = view.steps().find_map(|step| match step {
            Step::AddReplica { partition, node } if node.get() == self.id => {
                Some((partition.id(), panic(partition.id())?))
            }
            _ => None,
        });
        if let Some((range, cause)) = stopped_learner {
            return Some(format!("the new replica of {range} has stopped: {cause}"));
        }
        // Raft's other reasons concern the range, and would make all its nodes unhealthy.
        lock(&self.replicas).iter_mut().find_map(|(range, replica)| {
            let status = replica.node.status();
            replica.has_tried_migration |= status.availability == Availability::Ready
                || status.application_version >= self.shard_type.version;
            let has_majority =
                || view.map().and_then(|map| map.get(*range)).is_some_and(|it| view.has_majority(it));
            let is_faulty = status.has_failed_migration
                || (!replica.has_tried_migration && has_majority())
                || matches!(status.availability, Availability::Quarantined | Availability::DiskStalled);
            Some(format!("the replica of {range}: {}", is_faulty.then(|| replica.node.health().err())??))
        })
    }

    pub(super) fn awaits_restore(&self, view: &Metadata) -> bool {
        self.config.await_restore && view.restore.is_none()
    }
}
