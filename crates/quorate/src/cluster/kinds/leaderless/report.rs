//! A leaderless store's part of the cluster's status.

use quorate_core::NodeId;
use quorate_operator::report::{Fault, MemberReport, ReplicaReport, Work};
use quorate_quorum::view::Member;
use quorate_quorum::{Store, View};

use crate::cluster::Handle;

pub(super) fn of(store: &Store) -> ReplicaReport {
    let view = store.view();
    let status = store.status();
    let progress = store.progress();
    let is_member = view.is_member(status.node);
    let is_receiving = !status.is_full || (view.next.is_some() && status.filled < view.epoch);
    let fault = if progress.clock_ahead.is_some() || progress.clock_behind.is_some() {
        Some(Fault::Clock)
    } else if is_receiving || !is_member {
        Some(Fault::CatchingUp)
    } else {
        None
    };
    let mut work = Vec::new();
    if is_receiving {
        // The sources stream their records without counting them first.
        work.push(Work::counted("receiving a state transfer", progress.transferred, None, "records"));
    }
    if progress.damaged > 0 {
        work.push(Work::uncounted(format!("refetching {} corrupt records", progress.damaged)));
    }
    let member = |node: NodeId| {
        let role = role(&view, node);
        MemberReport {
            id: node.get(),
            address: progress.addresses.get(&node).cloned(),
            role: role.to_owned(),
            has_vote: role != JOINING,
            is_changing: view.next.is_some(),
            ..MemberReport::default()
        }
    };
    ReplicaReport {
        // A fault of this node's own says nothing against the other replicas.
        has_majority: store.health().is_ok() || (fault.is_some() && progress.fault_tolerance > 0),
        fault,
        members: view.nodes().into_iter().map(member).collect(),
        members_version: view.epoch,
        copies: view.members.len().min(view.replicas.into()),
        fault_tolerance: is_member.then_some(progress.fault_tolerance),
        work,
        ..ReplicaReport::default()
    }
}

fn role(view: &View, node: NodeId) -> &'static str {
    let is_in = |members: &[Member]| members.iter().any(|member| member.node == node);
    match &view.next {
        Some(_) if !is_in(&view.members) => JOINING,
        Some(next) if !is_in(next) => "leaving",
        _ => "member",
    }
}

const JOINING: &str = "joining";
