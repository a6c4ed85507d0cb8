//! Describes a leaderless store's nodes.

use quorate_quorum::admin::{ClusterStatus, NodeStatus, Role};
use serde_json::{Value, json};

use super::{ids, list};
use crate::output::{Report, or_dash, table};

pub(super) fn describe(status: &ClusterStatus) -> Report {
    let view = &status.view;
    // Each node judges from its own probes of the others, so the lowest figure is the safe one.
    let details = status.nodes.iter().filter_map(|node| node.details.as_ref());
    let fault_tolerance = details.map(|details| details.fault_tolerance).min().unwrap_or(0);
    let mut text = table(["ID", "ADDRESS", "ZONE", "ROLE", "HINTS", "HEALTH"], status.nodes.iter().map(row));
    text +=
        &format!("\nview {}, {} replicas, fault tolerance {fault_tolerance}\n", view.epoch, view.replicas);
    if view.next.is_some() {
        text += "a membership change is in progress\n";
    }
    for node in &status.nodes {
        let Some(details) = &node.details else { continue };
        let id = node.member.node;
        if !details.waiting_for.is_empty() {
            let sources = list(&details.waiting_for);
            text +=
                &format!("node {id} has received {} records, and waits for {sources}\n", details.transferred);
        }
        if details.damaged > 0 {
            text += &format!("node {id} has {} corrupt records to refetch\n", details.damaged);
        }
    }
    let json = json!({
        "healthy": status.is_healthy(),
        "view": view.epoch,
        "replicas": view.replicas,
        "changing": view.next.is_some(),
        "fault_tolerance": fault_tolerance,
        "asked": status.contact.to_string(),
        "nodes": Value::from_iter(status.nodes.iter().map(object)),
    });
    Report { text, json, status: 0 }
}

fn row(node: &NodeStatus) -> [String; 6] {
    [
        node.member.node.to_string(),
        or_dash(node.address.as_ref()),
        node.member.zone.get().to_string(),
        role(node).to_owned(),
        or_dash(node.details.as_ref().map(|details| details.hints_queued)),
        node.problem.clone().unwrap_or_else(|| "ok".to_owned()),
    ]
}

fn object(node: &NodeStatus) -> Value {
    let details = node.details.as_ref();
    json!({
        "id": node.member.node.to_string(),
        "address": node.address,
        "zone": node.member.zone.get(),
        "role": role(node),
        "healthy": node.problem.is_none(),
        "problem": node.problem,
        "hints": details.map(|details| details.hints_queued),
        "damaged": details.map(|details| details.damaged),
        "transferred": details.map(|details| details.transferred),
        "waiting_for": details.map(|details| ids(&details.waiting_for)),
    })
}

pub(super) fn role(node: &NodeStatus) -> &'static str {
    match node.role {
        Role::Joining => "joining",
        Role::Leaving => "leaving",
        _ => "member",
    }
}
