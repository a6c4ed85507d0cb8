//! Raises the replication factor of a `Cluster`'s store to the one that its nodes have configured.

use std::sync::Weak;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_transport::{Message, ProtocolId, Transport};

use super::wire::{Call, Failure, ReplicaSettings, Request, Response};
use super::{ADMIN_PROTOCOL, AdminError};
use crate::store::Store;
use crate::types::procedure::Completed;

/// For `quorate` only: the store's part of `Cluster::raise_replicas`.
///
/// # Errors
///
/// [`AdminError::Failed`], which names the obstacle.
pub async fn raise_replicas(store: &Store, transport: &Weak<dyn Transport>) -> Result<(), AdminError> {
    raise(store, transport, ADMIN_PROTOCOL).await?;
    Ok(())
}

pub(super) async fn raise(
    store: &Store,
    transport: &Weak<dyn Transport>,
    protocol: ProtocolId,
) -> Result<Completed, Failure> {
    let this = store.0.node;
    let own = require_settings(this, settings(store))?;
    let wanted = own.wanted;
    let view = store.view();
    if view.replicas >= wanted {
        return Ok(Completed { view, unreachable: Vec::new(), lost_keys: Vec::new() });
    }
    let count = view.next.as_ref().unwrap_or(&view.members).len();
    if count < usize::from(wanted) {
        return Err(Failure::not_done(format!(
            "{wanted} replicas need {wanted} members, and the store has {count}; start more nodes"
        )));
    }
    // A node whose messages are too small for the new factor could not start again.
    for node in view.nodes() {
        let theirs = if node == this { own } else { ask(transport, protocol, node).await? };
        if theirs.wanted != wanted {
            return Err(Failure::not_done(format!(
                "node {node} wants {} replicas, and node {this} wants {wanted}; give all nodes the same `size`",
                theirs.wanted
            )));
        }
        if theirs.max < wanted {
            return Err(Failure::not_done(format!(
                "with {wanted} replicas, a record does not fit in a message of node {node}; raise its transport's `body_max`"
            )));
        }
    }
    Ok(store.set_replicas(wanted).await?)
}

pub(super) fn settings(store: &Store) -> Option<ReplicaSettings> {
    Some(ReplicaSettings { wanted: store.0.replicas_wanted?, max: store.0.replicas_max })
}

pub(super) fn require_settings(
    node: NodeId,
    settings: Option<ReplicaSettings>,
) -> Result<ReplicaSettings, Failure> {
    settings.ok_or_else(|| {
        Failure::not_done(format!("node {node} runs the previous release, or is no node of a `Cluster`"))
    })
}

async fn ask(
    transport: &Weak<dyn Transport>,
    protocol: ProtocolId,
    node: NodeId,
) -> Result<ReplicaSettings, Failure> {
    let transport = transport.upgrade().ok_or_else(|| Failure::not_done("the node is stopping"))?;
    let call = Call { target: node, request: Request::Report };
    let answer = transport.call(node, Message::new(protocol, call.encode()).within(REPORT_WAIT)).await;
    let answer =
        answer.map_err(|error| Failure::not_done(format!("node {node} does not answer: {error}")))?;
    match Response::decode(answer) {
        Ok(Response::Report(report)) => require_settings(node, report.replicas),
        _ => Err(Failure::not_done(format!("the report of node {node} cannot be read"))),
    }
}

const REPORT_WAIT: Duration = Duration::from_secs(3);
