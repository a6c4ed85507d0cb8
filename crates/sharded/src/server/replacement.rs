//! Keeps a new node from reporting that it is healthy while the node that it may replace still has replicas.
//!
//! An operator who replaces hosts in turn takes the new node's health as the signal to stop the next.

use std::collections::BTreeSet;
use std::convert::Infallible;

use futures_util::future::join_all;
use quorate_core::NodeId;
use quorate_partition::{BoxError, Partition};
use tokio::time::sleep;

use super::Shared;
use crate::Shard;
use crate::client::lock;
use crate::metadata::Metadata;
use crate::protocol::{Reports, Request};

/// Clears [`Shared::obstacle`] once no repair is outstanding. It then stays clear.
pub(super) async fn await_repairs<S: Shard>(server: &Shared<S>) -> Result<Infallible, BoxError> {
    let mut views = server.view.subscribe();
    let is_new = views.wait_for(|view| view.replicas > 0).await?.replicas_on(server.id) == 0;
    while let Some(obstacle) = if is_new { outstanding_repair(server).await } else { None } {
        *lock(&server.obstacle) = Some(obstacle);
        sleep(server.config.interval).await;
    }
    *lock(&server.obstacle) = None;
    std::future::pending().await
}

/// It asks the nodes itself, because the metadata lists a stopped one as up at first.
async fn outstanding_repair<S: Shard>(server: &Shared<S>) -> Option<String> {
    let view = server.view();
    let ranges = Vec::from_iter(view.map()?.iter().filter(|range| may_repair(&view, range, server.id)));
    let holders = BTreeSet::from_iter(ranges.iter().flat_map(|range| range.replicas()));
    let ask = async |node: &NodeId| {
        let answers =
            view.answers(*node) && server.peers.call::<Reports>(*node, &Request::Report).await.is_ok();
        (!answers).then_some(*node)
    };
    let silent = join_all(holders.into_iter().map(ask)).await.into_iter().flatten().next()?;
    Some(format!(
        "node {silent} does not answer, and its replicas are not replaced yet; restart it, drain it or wait for `dead_after`"
    ))
}

/// A range without a majority cannot be repaired. Nor does `node` help one that it has already, unless a move is half done.
fn may_repair(view: &Metadata, range: &Partition, node: u64) -> bool {
    view.has_majority(range)
        && (!range.replicas().contains(&node.into()) || range.replicas().len() > view.replicas)
}
