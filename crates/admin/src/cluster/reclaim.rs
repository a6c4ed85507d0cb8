//! `reclaim-space`, which has one node at a time return its unused disk space.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_operator::protocol::{Reclaimed, Request};
use quorate_operator::status::{ClusterStatus, ServiceStatus};
use quorate_raft::NodeId;
use quorate_raft::client::ClientError;
use quorate_transport::CallError;
use serde_json::json;
use tokio::time::{sleep, timeout_at};

use super::nodes::{self, Nodes, deadline_after};
use super::status::View;
use crate::Failure;
use crate::arguments::Arguments;
use crate::arguments::cluster::ReclaimArguments;
use crate::connect::Connection;
use crate::output::{Report, or_dash, size, table};
use crate::progress::{Step, with_progress};

pub(crate) async fn run(arguments: &Arguments, reclaim: &ReclaimArguments) -> Result<Report, Failure> {
    let connection = Connection::open(arguments)?;
    let status = View::with_progress(&connection).await?.status;
    let mut targets = reclaim.nodes.clone();
    if targets.is_empty() {
        let answering = status.nodes.iter().filter(|node| node.state.answers());
        targets = answering.map(|node| node.id.parse()).collect::<Result<_, _>>()?;
    }
    let nodes = Nodes::find(&connection, connection.timeout).await?;
    let mut rows = Vec::new();
    let mut objects = Vec::new();
    let mut has_failed = false;
    for (number, &node) in targets.iter().enumerate() {
        // A node that has failed may still be rewriting its files, and only one may do that at a time.
        let result = if has_failed {
            Err("not done, because another node has failed".to_owned())
        } else {
            let step = Step::from(format!("node {node} is reclaiming space"))
                .at(number as u64, targets.len() as u64);
            let work = reclaim_on(&nodes, node, &status, arguments.service(), reclaim.wait);
            with_progress(work, async || step.clone()).await.map_err(|error| error.to_string())
        };
        has_failed |= result.is_err();
        let before = result.as_ref().ok().and_then(|reclaimed| reclaimed.bytes_before);
        let after = result.as_ref().ok().and_then(|reclaimed| reclaimed.bytes_after);
        let error = result.err();
        let id = node.to_string();
        objects.push(json!({ "id": id, "bytes_before": before, "bytes_after": after, "error": error }));
        rows.push([
            id,
            or_dash(before.map(size)),
            or_dash(after.map(size)),
            error.unwrap_or("ok".to_owned()),
        ]);
    }
    Ok(Report {
        text: table(["ID", "BEFORE", "AFTER", "RESULT"], rows),
        json: json!({ "nodes": objects }),
        status: has_failed.into(),
    })
}

/// Returns once the node serves again what it served `before`, so that the next node can begin.
async fn reclaim_on(
    nodes: &Nodes<'_>,
    node: NodeId,
    before: &ClusterStatus,
    service: Option<&str>,
    limit: Duration,
) -> Result<Reclaimed, Failure> {
    let deadline = deadline_after(limit);
    let contact = if nodes.has(node) { node } else { nodes.contact(0) };
    let request = Request::ReclaimSpace { node: node.get(), service: service.map(str::to_owned) };
    let reclaimed = match nodes::call(nodes.connection, contact, &request, limit).await {
        Ok(reclaimed) => reclaimed,
        Err(error @ CallError::Remote(_)) => return Err(nodes::explain(error, node).into()),
        Err(error) => return Err(ClientError::Indeterminate(format!("node {node}: {error}")).into()),
    };
    let serves = |view: View| served_by(node, &view.status).is_superset(&served_by(node, before));
    let until_serving = async {
        while !View::fetch(nodes.connection, nodes.connection.timeout).await.is_ok_and(serves) {
            sleep(RETRY_PAUSE).await;
        }
    };
    timeout_at(deadline, until_serving)
        .await
        .map_err(|_| "it has reclaimed its space, but is not ready again")?;
    Ok(reclaimed)
}

/// The required services that are healthy on the node.
fn served_by(node: NodeId, status: &ClusterStatus) -> BTreeSet<String> {
    let id = node.to_string();
    let is_served = |service: &&ServiceStatus| {
        service.required && service.replicas.iter().any(|it| it.node == id && it.healthy == Some(true))
    };
    status.services.iter().filter(is_served).map(|service| service.name.clone()).collect()
}

const RETRY_PAUSE: Duration = Duration::from_millis(200);
