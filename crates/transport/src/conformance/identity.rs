//! Clauses 1 and 2: node identity and unknown peers.

use std::collections::BTreeSet;

use quorate_core::NodeId;

use super::case::{Case, Verdict, cases, ensure};
use super::cluster::{Cluster, NODES};
use super::handlers::{Answerer, Ask, Recorder, number, register};
use super::steps::{answered, arrive, call, pair, reach};
use crate::error::Reason;
use crate::{CallError, SendError};

pub(super) fn cases() -> Vec<Case> {
    cases![
        1 the_sender_of_a_message_is_named_truly,
        1 the_caller_is_named_truly,
        1 the_identity_of_a_node_never_changes,
        1 nodes_are_of_one_cluster_and_told_apart,
        2 a_message_to_oneself_is_refused,
        2 a_call_to_oneself_is_refused,
        2 a_message_to_a_stranger_is_refused,
        2 a_call_to_a_stranger_is_refused,
    ]
}

async fn the_sender_of_a_message_is_named_truly(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*one, recorder)?;
    for index in [1, 2, 1] {
        let node = cluster.node(index);
        let message = Ask::Echo.message(index as u64, "");
        let arrived = arrive(&*node, one.local().node, message, &mut recording, |incoming| {
            number(incoming) == index as u64
        });
        let (from, _) = arrived.await?;
        ensure(from == *node.local(), || format!("{} appears as {from}", node.local()))?;
    }
    Ok(())
}

async fn the_caller_is_named_truly(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*one, answerer)?;
    for index in [1, 2, 1] {
        let node = cluster.node(index);
        answered(&*node, one.local().node, Ask::Echo.message(index as u64, "")).await?;
        while let Ok((from, call)) = answering.begun.try_recv() {
            if number(&call) == index as u64 {
                ensure(from == *node.local(), || format!("{} appears as {from}", node.local()))?;
            }
        }
    }
    Ok(())
}

async fn the_identity_of_a_node_never_changes(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let before = *one.local();
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    arrive(&*one, to, Ask::Echo.message(1, ""), &mut recording, |_| true).await?;
    reach(&*one, to).await;
    ensure(*one.local() == before, || format!("{before} became {}", one.local()))?;
    drop(two);
    cluster.crash(1).await;
    cluster.restart(1).await;
    reach(&*one, to).await;
    ensure(*one.local() == before, || format!("{before} became {}", one.local()))
}

async fn nodes_are_of_one_cluster_and_told_apart(cluster: &mut dyn Cluster) -> Verdict {
    let all: Vec<_> = (0..NODES).map(|index| *cluster.node(index).local()).collect();
    ensure(all.iter().all(|node| node.cluster == all[0].cluster), || format!("several clusters: {all:?}"))?;
    let ids: BTreeSet<NodeId> = all.iter().map(|node| node.node).collect();
    ensure(ids.len() == all.len(), || format!("two nodes have the same ID: {all:?}"))
}

async fn a_message_to_oneself_is_refused(cluster: &mut dyn Cluster) -> Verdict {
    let to = cluster.node(0).local().node;
    message_refused(cluster, to)
}

async fn a_message_to_a_stranger_is_refused(cluster: &mut dyn Cluster) -> Verdict {
    message_refused(cluster, UNKNOWN_NODE)
}

fn message_refused(cluster: &mut dyn Cluster, to: NodeId) -> Verdict {
    let message = Ask::Echo.message(9, "to nobody");
    match cluster.node(0).try_send(to, message.clone()) {
        Err(SendError::UnknownPeer(back)) if back == message => Ok(()),
        other => Err(format!("expected UnknownPeer, got {other:?}").into()),
    }
}

async fn a_call_to_oneself_is_refused(cluster: &mut dyn Cluster) -> Verdict {
    let to = cluster.node(0).local().node;
    call_refused(cluster, to).await
}

async fn a_call_to_a_stranger_is_refused(cluster: &mut dyn Cluster) -> Verdict {
    call_refused(cluster, UNKNOWN_NODE).await
}

async fn call_refused(cluster: &mut dyn Cluster, to: NodeId) -> Verdict {
    match call(&*cluster.node(0), to, Ask::Echo.message(9, "to nobody")).await {
        Some(Err(CallError::NotSent(Reason::UnknownPeer))) => Ok(()),
        other => Err(format!("expected UnknownPeer, got {other:?}").into()),
    }
}

/// A node that no cluster under test has.
const UNKNOWN_NODE: NodeId = NodeId::new(u64::MAX - 7);
