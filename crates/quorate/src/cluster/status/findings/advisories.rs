//! The warnings: what an operator should know about a cluster that may be healthy. A rolling restart passes
//! through several of them.

use std::collections::BTreeMap;
use std::fmt::Display;

use quorate_operator::report::{JobReport, JobResult};

use super::{Cause, Draft, SERVICES, name_nodes};
use crate::cluster::status::assessment::{Assessment, Node, Service};

pub(super) fn of(assessment: &Assessment<'_>) -> Vec<Draft> {
    let mut drafts = Vec::from_iter(assessment.nodes.iter().filter_map(full_disk));
    for service in &assessment.services {
        let found = [
            full_store(service),
            differing_versions(assessment, service),
            pending_version(assessment, service),
            changing(service),
        ];
        drafts.extend(found.into_iter().flatten().map(|draft| draft.of(service.name)));
    }
    drafts.extend(assessment.nodes.iter().flat_map(|node| failing_jobs(assessment, node)));
    drafts.extend(slow_network(assessment));
    if let Some(values) = differences(assessment, |node| Some(node.report?.size)) {
        let next_step = "Restart the nodes with the same `size`, one at a time.";
        drafts.push(Draft::warning(Cause::SizeDiffers, format!("`size` is {values}"), next_step));
    }
    if let Some(values) = differences(assessment, |node| Some(node.report?.release.clone())) {
        let summary = format!("the release of quorate is {values}");
        drafts.push(Draft::warning(Cause::VersionsDiffer, summary, FINISH_UPGRADE));
    }
    drafts
}

/// A snapshot, a repair and `reclaim-space` each need room for a copy of some of the data.
fn full_disk(node: &Node<'_>) -> Option<Draft> {
    let report = node.report?;
    let free = report.disk_free_bytes?;
    (free < report.disk_used_bytes?).then(|| {
        let label = node.label();
        let summary =
            format!("node {label} has {} MiB of free space, which is less than its data takes", free >> 20);
        let next_step = format!("Enlarge the volume of node {label}, or run `quorate-admin reclaim-space`.");
        Draft::warning(Cause::DiskNearlyFull, summary, next_step).on([node.id])
    })
}

fn full_store(service: &Service<'_>) -> Option<Draft> {
    let percent = |bytes: u64, limit: u64| u128::from(bytes) * 100 / u128::from(limit.max(1));
    let used = service.replicas().filter_map(|(_, it)| Some(percent(it.bytes?, it.bytes_max?))).max()?;
    (used >= STORE_PERCENT_MAX).then(|| {
        let name = service.name;
        let summary = format!("`{name}` is at {used} % of its limit, above which it refuses writes");
        let next_step = format!(
            "Delete keys, or raise the limit with `quorate-admin --service {name} limits --bytes-max BYTES`."
        );
        Draft::warning(Cause::StoreNearlyFull, summary, next_step)
    })
}

fn declared_version(service: &Service<'_>, node: &Node<'_>) -> Option<u32> {
    service.reports.get(&node.id)?.replica.as_ref()?.declared_version
}

fn differing_versions(assessment: &Assessment<'_>, service: &Service<'_>) -> Option<Draft> {
    let values = differences(assessment, |node| declared_version(service, node))?;
    let summary = format!("the application version of {SERVICES} is {values}");
    Some(Draft::warning(Cause::VersionsDiffer, summary, FINISH_UPGRADE))
}

fn pending_version(assessment: &Assessment<'_>, service: &Service<'_>) -> Option<Draft> {
    // `None` is the least, so a node that has not reported leaves the question open.
    let version = assessment.nodes.iter().map(|node| declared_version(service, node)).min()??;
    (version > service.committed_version()?).then(|| {
        let name = service.name;
        let summary = format!("all nodes have version {version} of `{name}`, which is not committed yet");
        let next_step = format!(
            "With `manual_version_commit`, run `quorate-admin --service {name} commit-version {version}`. Otherwise wait."
        );
        Draft::warning(Cause::VersionPending, summary, next_step)
    })
}

fn changing(service: &Service<'_>) -> Option<Draft> {
    if service.is_required {
        None
    } else if service.awaits_init() {
        let next_step = "If it is new, finish the upgrade and run `quorate-admin init`. If a restore has left it out, \
                         restore a backup that has it.";
        Some(Draft::warning(
            Cause::AwaitsInit,
            format!("no node that answers has data of {SERVICES}"),
            next_step,
        ))
    } else {
        let summary = format!("an upgrade is adding or removing {SERVICES}");
        Some(Draft::warning(Cause::ServiceChanging, summary, FINISH_UPGRADE))
    }
}

fn failing_jobs(assessment: &Assessment<'_>, node: &Node<'_>) -> Vec<Draft> {
    let failing = |job: &JobReport| {
        let (result, id) = assessment.survey.result_of(node.id, job);
        let problem = match result {
            JobResult::Failed => "has failed",
            JobResult::Overdue => "is overdue",
            JobResult::Warning => "has reported a problem",
            JobResult::Ok | JobResult::None => return None,
        };
        // The node may have left the cluster since.
        let label = assessment.survey.address(id).cloned().unwrap_or_else(|| id.to_string());
        let summary = format!("the job `{}` {problem} on node {label}", job.name);
        Some(Draft::warning(Cause::JobFailing, summary, format!("Read the log of node {label}.")).on([id]))
    };
    node.report.iter().flat_map(|report| &report.jobs).filter_map(failing).collect()
}

fn slow_network(assessment: &Assessment<'_>) -> Option<Draft> {
    let survey = assessment.survey;
    let slow =
        BTreeMap::from_iter(survey.peers.iter().filter_map(|(id, it)| Some((*id, it.slow_round_trip?))));
    let millis = slow.values().max()?.as_millis();
    let ids = Vec::from_iter(slow.into_keys());
    let summary = format!(
        "a round trip from {} to {} takes up to {millis} ms, and `round_trip` is {} ms",
        name_nodes(assessment, &[survey.viewer]),
        name_nodes(assessment, &ids),
        survey.round_trip.as_millis()
    );
    let next_step =
        "Check the network and the hosts' load. If that delay is usual, raise `round_trip` on all nodes.";
    Some(Draft::warning(Cause::SlowNetwork, summary, next_step).on(ids))
}

/// Such as `1 on node a:1, and 3 on nodes b:1 and c:1`, if the nodes have different values.
fn differences<T: Ord + Display>(
    assessment: &Assessment<'_>,
    value: impl Fn(&Node<'_>) -> Option<T>,
) -> Option<String> {
    let mut by_value = BTreeMap::<T, Vec<u64>>::new();
    for node in &assessment.nodes {
        if let Some(value) = value(node) {
            by_value.entry(value).or_default().push(node.id);
        }
    }
    let parts = by_value.iter().map(|(value, ids)| format!("{value} on {}", name_nodes(assessment, ids)));
    (by_value.len() > 1).then(|| Vec::from_iter(parts).join(", and "))
}

const STORE_PERCENT_MAX: u128 = 90;
const FINISH_UPGRADE: &str = "Finish the upgrade one node at a time, or roll it back.";
