//! Chooses the next plan. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use quorate_partition::planner::{self, Planner, Usage};
use quorate_partition::{BoxError, Catalog, Operation, Partition, Plan};

use crate::metadata::Metadata;
use crate::protocol::Report;
use crate::{NodeState, Status};

/// Repairs and moves come first, then splits, and merges only when nothing moves. A plan has at most about `batch` of each,
/// so that a node's death waits for no long rebalance.
pub(super) fn next(
    metadata: &Metadata,
    catalog: &Catalog,
    reports: &[Report],
    batch: usize,
) -> Result<Plan, BoxError> {
    let map = catalog.map();
    let current = reports
        .iter()
        .filter(|report| map.get(report.partition).is_some_and(|it| it.epoch() == report.epoch));
    let reports = BTreeMap::from_iter(current.map(|report| (report.partition, report)));
    // Splits and merges keep the ranges alike. Counting them as equal makes the plan minimal, and keeps writes from
    // causing moves.
    let total = reports.values().fold(0, |sum: u64, report| sum.saturating_add(report.bytes));
    let usage = Usage::new(total / reports.len().max(1) as u64, 0);
    let planner =
        Planner::new(metadata.replicas).nodes(nodes(metadata)).usage(map.iter().map(|it| (it.id(), usage)));
    let lost = map.iter().filter(|partition| !metadata.has_majority(partition)).map(Partition::id);
    let proposal = planner.skip(catalog.stuck().chain(lost)).balance_leaders(true).propose(map)?;
    let mut operations = Vec::from_iter(proposal.plan.operations().iter().take(batch).cloned());

    let is_balanced = operations.is_empty();
    let busy = BTreeSet::from_iter(operations.iter().flat_map(Operation::partitions).chain(catalog.stuck()));
    // A new group waits for each node that stays.
    let is_able = |partition: &Partition| {
        let is_down =
            partition.replicas().iter().any(|node| metadata.stays(*node) && !metadata.answers(*node));
        !busy.contains(&partition.id()) && !is_down && metadata.has_majority(partition)
    };
    let report = |partition: &Partition| reports.get(&partition.id()).filter(|_| is_able(partition));
    let may_merge = |partition: &Partition| {
        let is_whole =
            partition.replicas().iter().all(|node| metadata.stays(*node) && !metadata.is_outdated(*node));
        is_balanced && is_whole && report(partition).is_some_and(|report| report.is_cold)
    };
    let (mut partitions, limit) = (map.iter().peekable(), operations.len() + batch);
    while let Some(partition) = partitions.next().filter(|_| operations.len() < limit) {
        if let Some(at) = report(partition).and_then(|report| report.split_at.as_ref()) {
            operations.push(Operation::Split { partition: partition.id(), at: at.to_vec() });
        } else if let Some(right) = partitions.next_if(|right| may_merge(partition) && may_merge(right)) {
            operations.extend_from_slice(Plan::merge(map, partition.id(), right.id())?.operations());
        }
    }
    Ok(Plan::new(map, operations)?)
}

fn nodes(metadata: &Metadata) -> impl Iterator<Item = planner::Node> {
    Status::of(metadata).nodes.into_iter().map(|node| {
        planner::Node::new(node.id).zone(node.zone).state(match node.state {
            NodeState::Up => planner::NodeState::Up,
            NodeState::Outdated => planner::NodeState::Cordoned,
            NodeState::Down => planner::NodeState::Down,
            NodeState::Draining => planner::NodeState::Draining,
            NodeState::Dead | NodeState::Removed => planner::NodeState::Dead,
        })
    })
}
