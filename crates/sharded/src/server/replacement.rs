//! Keeps a new node from reporting that it is healthy while the node that it may replace still has replicas.
//!
//! An operator who replaces hosts in turn takes the new node's health as the signal to stop the next.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use quorate_partition::{BoxError, Partition};
use tokio::time::{Instant, sleep};

use super::Shared;
use crate::protocol::{Reports, Request};
use crate::state::metadata::{Health, Metadata};
use crate::types::blocking::lock;

/// Clears [`Shared::obstacle`] once no repair is outstanding. It then stays clear.
pub(super) async fn await_repairs(server: &Shared) -> Result<Infallible, BoxError> {
    let view = server.view.subscribe().wait_for(|view| server.is_registered(view)).await?.clone();
    let config = &server.config;
    let start = Instant::now();
    let is_new = view.nodes[&server.id].is_new;
    server.may_be_new.store(false, Ordering::Relaxed);
    if is_new {
        // The metadata lists a stopped node as up for about this long.
        let unnoticed = config.down_after.saturating_add(config.call_timeout).saturating_mul(2);
        while let Some(obstacle) = obstacle(server, start.elapsed() < unnoticed).await {
            *lock(&server.obstacle) = Some(obstacle);
            sleep(config.interval).await;
        }
    }
    *lock(&server.obstacle) = None;
    // It is repeated after a failure.
    let _ = server.update_record().await;
    std::future::pending().await
}

async fn obstacle(server: &Shared, asks_nodes: bool) -> Option<String> {
    let silent = silent_holder(server, asks_nodes).await;
    let repair =
        silent.map(|node| format!("node {node} does not answer, and its replicas are not replaced yet"));
    if server.config.managed.is_none() {
        return repair.map(|repair| format!("{repair}; restart it, drain it or wait for `dead_after`"));
    }
    let view = server.view();
    let lost = view.map()?.iter().find(|range| !view.has_majority(range));
    lost.map(|range| without_majority(&view, range)).or(repair).or_else(|| outstanding_growth(&view))
}

/// A silent node whose replicas this node could take.
async fn silent_holder(server: &Shared, asks_nodes: bool) -> Option<u64> {
    let view = server.view();
    let ranges = view.map()?.iter().filter(|range| may_repair(&view, range, server.id));
    // The map drops a replica when its removal begins, and its group only when the removal is committed.
    let mut holders =
        BTreeSet::from_iter(ranges.flat_map(|it| view.groups[&it.id()].replicas.keys().copied()));
    // Without a spare, this node has taken another node's place, or has made the cluster larger.
    if server.config.managed.is_some() && !view.has_spare(server.config.size()) {
        holders.retain(|node| !view.stays(*node));
    }
    let ask = async |node: u64| {
        let answers = view.answers(node)
            && (!asks_nodes || server.peers.call::<Reports>(node.into(), &Request::Report).await.is_ok());
        (!answers).then_some(node)
    };
    join_all(holders.into_iter().map(ask)).await.into_iter().flatten().next()
}

/// The replicas that the ranges have yet to get, although there are enough nodes.
fn outstanding_growth(view: &Metadata) -> Option<String> {
    let due = view.due_replicas(None);
    let short = view.map()?.iter().find(|range| range.replicas().len() < due)?;
    let count = short.replicas().len();
    (view.answering(None) >= due).then(|| format!("{} is growing from {count} to {due} replicas", short.id()))
}

/// Says why a range cannot be repaired, and what the operator can do.
pub(super) fn without_majority(view: &Metadata, range: &Partition) -> String {
    let id = range.id();
    let group = view.groups[&id].id;
    let is_lost = |node: &u64| !view.answers(*node) || view.nodes[node].without_vote.contains(&group);
    let lost = Vec::from_iter(view.voters(range).into_iter().filter(is_lost));
    let ids = Vec::from_iter(lost.iter().map(u64::to_string));
    // `remove-node` refuses a node that runs under its old ID on a new disk.
    let command =
        if lost.iter().any(|node| view.nodes[node].without_vote.contains(&group) && view.answers(*node)) {
            format!("sharded recover {id}")
        } else {
            format!("remove-node {} --lost", ids.join(" "))
        };
    format!(
        "{id} has no majority without the replicas of node {}, so it cannot be repaired; start such a node with its directory, or \
         accept the loss of writes with `quorate-admin {command} --yes`",
        ids.join(" and node ")
    )
}

/// A range whose majority is dead or without votes cannot be repaired. Nor does `node` help one that it has
/// already, unless a move is half done.
fn may_repair(view: &Metadata, range: &Partition, node: u64) -> bool {
    let group = &view.groups[&range.id()];
    let nodes = &group.replicas;
    let voters = view.voters(range);
    let members = voters.iter().filter_map(|node| view.nodes.get(node));
    let votes =
        members.filter(|it| it.health != Health::Dead && !it.without_vote.contains(&group.id)).count();
    2 * votes > voters.len() && (!nodes.contains_key(&node) || nodes.len() > view.replicas)
}
