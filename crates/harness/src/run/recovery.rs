//! Checks that the cluster and its service work again after the faults.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_sim::Violation;
use quorate_sim::driver::Cluster;
use tokio::time::sleep;

use super::hosts::{self, Hosts};
use super::{POLL, RECOVERY, RECOVERY_MAX, call, demand, settled};
use crate::machine::{CallKind, Value};
use crate::plan::{Plan, StepKind};

pub(super) async fn check(cluster: &Cluster<Hosts>, plan: &Plan) -> Result<(), Violation> {
    let recovered = async {
        settled(cluster).await;
        for id in cluster.program().members() {
            while !is_current(cluster, id).await {
                sleep(POLL).await;
            }
        }
    };
    demand(cluster, RECOVERY, RECOVERY_MAX, recovered).await?;
    let hosts = cluster.program();
    if hosts.releases.tolerance().waiting {
        return Ok(());
    }
    for step in &plan.steps {
        if let StepKind::Probe { kind, inputs } = &step.kind {
            probe(cluster, step.slot, *kind, inputs).await?;
        }
    }
    let oldest = || hosts.journal.lock().handlers.values().next().cloned();
    let finished = async {
        while oldest().is_some() {
            sleep(POLL).await;
        }
    };
    cluster.demand(ANSWERS, RECOVERY_MAX, finished).await.map_err(|_| {
        unanswered(format!(
            "{}, and has not returned {RECOVERY_MAX:?} after the cluster has recovered",
            oldest().unwrap_or_default()
        ))
    })
}

/// Calls a member until it succeeds or refuses. `inputs` has some for each version.
async fn probe(
    cluster: &Cluster<Hosts>,
    slot: usize,
    kind: CallKind,
    inputs: &[Vec<Value>],
) -> Result<(), Violation> {
    let hosts = cluster.program();
    let release = hosts.releases_in_use().into_iter().min().unwrap_or(0);
    let mut error = None;
    for (attempt, input) in inputs[release].iter().enumerate() {
        sleep(Duration::from_secs((1 << attempt) - 1)).await;
        error = call(cluster, 0, release, slot, kind, input).await.filter(|error| !error.is_not_done);
        if error.is_none() {
            break;
        }
    }
    error.map_or(Ok(()), |error| {
        let node = hosts.members()[slot];
        let count = inputs[release].len();
        Err(unanswered(format!("the cluster has recovered, but {count} calls in a row to node {node} have an unknown outcome: {error}")))
    })
}

fn unanswered(finding: String) -> Violation {
    Violation::new(
        ANSWERS,
        format!(
            "{finding}\nlook for a lock, flag or session that a fault has left unusable; if the wait is intended, add `.allow_waiting()`"
        ),
    )
}

async fn is_current(cluster: &Cluster<Hosts>, id: NodeId) -> bool {
    let Some(member) = hosts::member(cluster, id) else { return false };
    member.is_current().await
}

const ANSWERS: &str = "the service answers";
