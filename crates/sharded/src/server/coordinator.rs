//! Decides on repairs, moves, splits and merges. It runs on the leader of the metadata group, and a successor
//! needs none of its state.
//!
//! A deposed leader may run on for a while. That is safe, because each step is fenced.

pub(crate) mod group;
mod leaders;
mod monitor;
mod plans;
mod recovery;
mod sizing;
mod steps;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use quorate_partition::executor::{EventKind, Executor, RunningExecutor};
use quorate_partition::{BoxError, Handle, NodeId, Step};
use quorate_raft::members::Change;
use quorate_raft::status::RoleKind;
use tokio::time::{Instant, sleep};

use self::group::Group;
use self::monitor::Monitor;
use self::steps::Steps;
use crate::server::Shared;
use crate::state::metadata::{self, Command, State};

pub(crate) async fn run(server: &Arc<Shared>) -> Result<Infallible, BoxError> {
    loop {
        server.metadata.wait(|status| status.role == RoleKind::Leader).await?;
        tokio::select! {
            biased;
            status = server.metadata.wait(|status| status.role != RoleKind::Leader) => drop(status?),
            result = coordinate(server) => return result,
        }
    }
}

async fn coordinate(server: &Arc<Shared>) -> Result<Infallible, BoxError> {
    server.view.subscribe().wait_for(|view| view.catalog.is_some() && server.is_registered(view)).await?;
    let executor = Executor::new(Steps(server.clone()), server.config.executor.clone())?.on_event(|event| {
        match event.kind {
            EventKind::Retrying(error) | EventKind::Stuck(error) => {
                tracing::info!(step = %event.step, %error, "a step failed")
            }
            kind => tracing::info!(step = %event.step, "{kind:?}"),
        }
    });
    let executor = executor.start();
    let monitor = Monitor::default();
    let elected = Instant::now();
    tokio::select! {
        biased;
        stop = executor.stopped() => Err(format!("the executor stopped: {stop}").into()),
        result = monitor.run(server) => result,
        never = repeat(server, || remove_drained_nodes(server)) => Ok(never),
        never = repeat(server, || sizing::follow_size(server)) => Ok(never),
        never = repeat(server, || recovery::settle(server)) => Ok(never),
        never = repeat(server, || recovery::discard_salvage(server)) => Ok(never),
        never = repeat(server, || recovery::survey(server, elected)) => Ok(never),
        never = repeat(server, || rebalance(server, &executor, &monitor)) => Ok(never),
    }
}

async fn repeat<F: Future<Output = Result<(), BoxError>>>(
    server: &Shared,
    round: impl Fn() -> F,
) -> Infallible {
    loop {
        if let Err(error) = round().await {
            tracing::info!(%error, "the coordinator will try again");
        }
        sleep(server.config.interval).await;
    }
}

/// A drained node that answers leaves the metadata group by itself, so that the autopilot does not add it
/// again.
async fn remove_drained_nodes(server: &Shared) -> Result<(), BoxError> {
    let view = server.view();
    for (&node, _) in
        view.nodes.iter().filter(|(node, it)| it.state == State::Draining && view.is_drained(**node))
    {
        if server.metadata.members().await?.get(node).is_none() {
            server.propose(Command::Remove { node }).await??;
        } else if !view.answers(node) {
            server.metadata.change_members(Change::new().remove(node)).await?;
        }
    }
    Ok(())
}

/// Submits the next plan, if the latest has ended or is stuck.
async fn rebalance(
    server: &Shared,
    executor: &RunningExecutor<Steps>,
    monitor: &Monitor,
) -> Result<(), BoxError> {
    let view = server.view();
    let Some(catalog) = &view.catalog else { return Ok(()) };
    let first = catalog.map().lookup(b"").id();
    if view.groups[&first].bootstrapper.is_some() && view.recoveries.source(first).is_none() {
        return Group::prepare(server, first).await.map(drop);
    }
    // A former coordinator may have changed the catalog after the executor read it.
    if executor.status().revision.is_some_and(|seen| seen < catalog.revision()) {
        executor.refresh();
    }
    if !catalog.accepts_plans() {
        return Ok(());
    }
    // Version 0 of the metadata lacks the command.
    if let Some(range) = view.doomed_range().filter(|_| server.metadata.status().application_version >= 1) {
        return Ok(server.propose(Command::Recovery(metadata::recovery::Command::KeepLast(range))).await??);
    }
    // Only stuck steps are left, so this rolls back no sound copy.
    let is_unfit = |node: NodeId| !view.stays(node) || view.is_outdated(node) || view.is_leaving(node.get());
    if view.steps().any(|step| matches!(step, Step::AddReplica { node, .. } if is_unfit(*node))) {
        return Ok(executor.cancel().await?);
    }
    let avoided = monitor.avoided();
    if let Some(node) = plans::failed_target(&view, &avoided) {
        monitor.avoid(node, server.config.dead_after);
        return Ok(executor.cancel().await?);
    }
    let reports = monitor.reports();
    let loads = monitor.loads();
    let next = |avoided| plans::next(&view, catalog, &reports, &loads, avoided, &server.config);
    let mut plan = next(&avoided)?;
    let none = BTreeSet::new();
    // A repair may have no other target.
    if plan.is_empty()
        && !avoided.is_empty()
        && view.nodes.keys().any(|it| !view.stays(*it) && view.replicas_on(*it) > 0)
    {
        plan = next(&none)?;
    }
    if !plan.is_empty() {
        tracing::info!("{plan}");
        executor.submit(&plan).await?;
    }
    Ok(())
}
