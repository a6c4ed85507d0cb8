//! Keeps a new node from reporting that it is healthy while the node that it may replace still has replicas.
//!
//! An operator who replaces hosts in turn takes the new node's health as the signal to stop the next.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use quorate_core::NodeId;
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
        while let Some(obstacle) = outstanding_repair(server, start.elapsed() < unnoticed).await {
            *lock(&server.obstacle) = Some(obstacle);
            sleep(config.interval).await;
        }
    }
    *lock(&server.obstacle) = None;
    while is_new && server.join(false).await.is_err() {
        sleep(config.interval).await;
    }
    std::future::pending().await
}

async fn outstanding_repair(server: &Shared, asks_nodes: bool) -> Option<String> {
    let view = server.view();
    let ranges = Vec::from_iter(view.map()?.iter().filter(|range| may_repair(&view, range, server.id)));
    let holders = BTreeSet::from_iter(ranges.iter().flat_map(|range| range.replicas()));
    let ask = async |node: &NodeId| {
        let answers = view.answers(*node)
            && (!asks_nodes || server.peers.call::<Reports>(*node, &Request::Report).await.is_ok());
        (!answers).then_some(*node)
    };
    let silent = join_all(holders.into_iter().map(ask)).await.into_iter().flatten().next()?;
    Some(format!(
        "node {silent} does not answer, and its replicas are not replaced yet; restart it, drain it or wait for `dead_after`"
    ))
}

/// A range whose majority is dead or without votes cannot be repaired. Nor does `node` help one that it has already, unless a move
/// is half done.
fn may_repair(view: &Metadata, range: &Partition, node: u64) -> bool {
    let group = view.groups[&range.id()].id;
    let nodes = range.replicas();
    let voters = view.voters(range);
    let members = voters.iter().filter_map(|node| view.nodes.get(node));
    let votes = members.filter(|it| it.health != Health::Dead && !it.without_vote.contains(&group)).count();
    2 * votes > voters.len() && (!nodes.contains(&node.into()) || nodes.len() > view.replicas)
}
