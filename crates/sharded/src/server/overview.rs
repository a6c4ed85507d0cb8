//! This node's part of the status of a `quorate::Cluster`. It names no key.

use std::collections::BTreeMap;

use quorate_operator::report::{Fault, MemberReport, ReplicaReport, Work};
use quorate_partition::{BoxError, PartitionMap, Step};
use quorate_raft::status::Availability;

use super::Shared;
use crate::state::metadata::{Metadata, State};
use crate::types::blocking::lock;

impl Shared {
    pub(super) async fn overview(&self) -> Result<ReplicaReport, BoxError> {
        let metadata = quorate_operator::group::report(&self.metadata).await?;
        let view = self.view();
        let replicas =
            Vec::from_iter(lock(&self.replicas).iter().map(|(range, it)| (*range, it.node.clone())));
        let mut report = ReplicaReport {
            members: self.members_with_sizes(&view, &metadata),
            members_version: self.metadata.status().applied,
            copies: view.replicas.min(metadata.copies),
            lag: metadata.lag,
            declared_version: Some(self.shard_type.version),
            committed_version: Some(view.version),
            work: metadata.work,
            ..ReplicaReport::default()
        };

        // After a restart, the view is empty until the metadata has a leader. That must not look like a lost
        // disk.
        if view.nodes.is_empty() {
            report.members.clone_from(&metadata.members);
            report.copies = metadata.copies;
            report.committed_version = None;
        }

        let is_restoring = self.awaits_restore(&view) || view.running_restore().is_some();
        // `None` is the least, so it stands for a range without a majority.
        let spare_votes = ranges(&view).map(|range| view.spare_votes(range)).min().flatten();
        report.has_majority =
            metadata.has_majority && view.has_formed() && !is_restoring && spare_votes.is_some();
        report.fault_tolerance = [spare_votes, metadata.fault_tolerance].into_iter().flatten().min();

        let mut faults = Vec::from_iter(metadata.fault);
        for (range, node) in replicas {
            let status = node.status();
            faults.extend(Fault::of(&status));
            report.is_disputed |= status.is_disputed;
            report.lag = report.lag.map(|lag| lag + status.commit.saturating_sub(status.applied));
            // A node can have thousands of ranges, and only these have work to show.
            if status.availability == Availability::CatchingUp && report.work.len() < WORK_MAX {
                let work = node.report().await.into_iter().flat_map(|replica| replica.work);
                report.work.extend(
                    work.map(|work| Work { task: format!("{} of range {range}", work.task), ..work }),
                );
            }
        }
        let has_panicked = lock(&self.idle).values().any(|idle| idle.panic.is_some());
        report.fault = match faults.iter().find(|fault| **fault != Fault::CatchingUp) {
            Some(fault) => Some(*fault),
            None if is_restoring => Some(Fault::Restoring),
            None if has_panicked || view.is_drained(self.id) => None,
            None => metadata.fault,
        };
        let arriving = view.steps().filter_map(|step| match step {
            Step::AddReplica { partition, node } if node.get() == self.id => Some(partition.id()),
            _ => None,
        });
        report.work.extend(
            arriving.take(WORK_MAX).map(|range| Work::uncounted(format!("taking over range {range}"))),
        );
        Ok(report)
    }

    /// Only a range's leader measures it, so each node adds the sizes of the ranges that it leads to their
    /// members.
    fn members_with_sizes(&self, view: &Metadata, metadata: &ReplicaReport) -> Vec<MemberReport> {
        let sizes = BTreeMap::from_iter(lock(&self.reports).led.iter().map(|led| (led.partition, led.bytes)));
        let mut led_bytes = BTreeMap::<u64, u64>::new();
        for range in ranges(view) {
            for node in range.replicas() {
                *led_bytes.entry(node.get()).or_default() += sizes.get(&range.id()).copied().unwrap_or(0);
            }
        }
        let mut members = Vec::new();
        for (id, member) in view.present_nodes() {
            let votes_on_metadata = metadata.members.iter().any(|it| it.id == id && it.has_vote);
            members.push(MemberReport {
                id,
                address: (!member.address.is_empty()).then(|| member.address.clone()),
                role: if member.state == State::Draining { "leaving" } else { "member" }.to_owned(),
                has_vote: votes_on_metadata || led_bytes.contains_key(&id),
                led_bytes: Some(led_bytes.get(&id).copied().unwrap_or(0)),
                ..MemberReport::default()
            });
        }
        members
    }
}

fn ranges(view: &Metadata) -> impl Iterator<Item = &quorate_partition::Partition> {
    view.map().into_iter().flat_map(PartitionMap::iter)
}

/// How many transfers a report lists, and how many arriving ranges.
const WORK_MAX: usize = 16;
