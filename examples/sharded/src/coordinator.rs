//! Decides on splits, merges and moves. It runs on the leader of the metadata group and keeps no state of its own.
//!
//! A deposed leader may run on for a while. That is safe, because each step is fenced.

mod steps;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::try_join_all;
use quorate_partition::executor::{EventKind, Executor};
use quorate_partition::planner::{self, Planner, Usage};
use quorate_partition::{Operation, PartitionId, PartitionMap, Plan};
use quorate_raft::{Change, RoleKind};
use tokio::time::sleep;

use self::steps::Steps;
use crate::BoxError;
use crate::metadata::{Command, Metadata, REPLICAS, State};
use crate::protocol::{Detail, REPORT, Report};
use crate::server::Server;

pub(crate) async fn run(server: &Arc<Server>) -> Result<Infallible, BoxError> {
    let executor =
        Executor::new(Steps(server.clone()), server.settings.executor.clone())?.on_event(|event| match event
            .kind
        {
            EventKind::Retrying(error) => tracing::debug!(step = %event.step, %error, "retrying"),
            kind => tracing::info!(step = %event.step, "{kind:?}"),
        });
    loop {
        server.metadata.wait(|status| status.role == RoleKind::Leader).await?;
        tokio::select! {
            biased;
            status = server.metadata.wait(|status| status.role != RoleKind::Leader) => drop(status?),
            () = repeat(server, || admit_and_remove_nodes(server)) => {}
            () = repeat(server, || cancel_moves_to_drained_nodes(server, &executor)) => {}
            () = repeat(server, || rebalance(server, &executor)) => {}
        }
    }
}

async fn repeat<F: Future<Output = Result<(), BoxError>>>(server: &Server, round: impl Fn() -> F) {
    loop {
        if let Err(error) = round().await {
            tracing::info!(%error, "the coordinator will try again");
        }
        sleep(server.settings.interval).await;
    }
}

/// Makes each node a voter of the metadata group, until it has been drained.
async fn admit_and_remove_nodes(server: &Server) -> Result<(), BoxError> {
    let metadata = server.view.borrow().clone();
    for (&node, record) in &metadata.nodes {
        let members = server.metadata.local_members().await?;
        let has_left = record.state != State::Active && metadata.replicas_on(node) == 0;
        let change = match members.get(node) {
            Some(_) if has_left => Change::new().remove(node),
            Some(member) if member.address != record.address => {
                Change::new().set_address(node, &record.address)
            }
            None if !has_left => Change::new().add_voter(node, &record.address),
            None if record.state == State::Draining => {
                server.metadata.propose(Command::Remove { node }).await??;
                continue;
            }
            _ => continue,
        };
        if let Err(error) = server.metadata.change_members(change).await {
            tracing::info!(node, %error, "cannot change the metadata group yet");
        }
    }
    Ok(())
}

/// A move to a dead node waits for it. Draining that node ends the wait.
async fn cancel_moves_to_drained_nodes(server: &Server, executor: &Executor<Steps>) -> Result<(), BoxError> {
    let metadata = server.view.borrow().clone();
    let Some(catalog) = metadata.catalog().filter(|it| !it.is_idle() && !it.progress().cancelled) else {
        return Ok(());
    };
    if catalog
        .plan()
        .operations()
        .iter()
        .filter_map(Operation::target)
        .any(|to| !metadata.is_active(to.get()))
    {
        executor.cancel().await?;
    }
    Ok(())
}

/// Finishes the current plan, or makes and runs the next one.
async fn rebalance(server: &Server, executor: &Executor<Steps>) -> Result<(), BoxError> {
    let metadata = server.view.borrow().clone();
    let Some(catalog) = metadata.catalog() else { return Ok(()) };
    let first = catalog.map().lookup(b"").id();
    if metadata.groups[&first.get()].seed.is_some() {
        return executor.cluster().prepare(first).await.map(drop);
    }
    if !catalog.is_idle() {
        return Ok(executor.resume().await.map(drop)?);
    }
    // New replicas need their nodes, so nothing is planned while one is down.
    let reports = try_join_all(metadata.active().map(|node| report(server, node))).await?;
    let plan = plan(&metadata, catalog.map(), reports.into_iter().flatten())?;
    if !plan.is_empty() {
        tracing::info!("{plan}");
        executor.run(&plan).await?;
    }
    Ok(())
}

async fn report(server: &Server, node: u64) -> Result<Vec<Report>, BoxError> {
    if node == server.id {
        return server.report(Detail::Advice).await;
    }
    let rpc = REPORT.within(server.settings.call_timeout);
    Ok(rpc.call(&*server.transport, node.into(), &Detail::Advice).await?)
}

/// Plans moves if the nodes are out of balance, and otherwise splits and merges.
fn plan(
    metadata: &Metadata,
    map: &PartitionMap,
    reports: impl Iterator<Item = Report>,
) -> Result<Plan, BoxError> {
    let reports: BTreeMap<_, _> = reports
        .map(|report| (PartitionId::new(report.partition), report))
        .filter(|(id, report)| map.get(*id).is_some_and(|partition| partition.epoch() == report.epoch))
        .collect();
    // Splits and merges keep the ranges at similar sizes. Counting them as equal makes the plan minimal, and keeps
    // writes from causing moves.
    let mean = reports.values().map(|report| report.bytes).sum::<u64>() / reports.len().max(1) as u64;
    let nodes = metadata.nodes.keys().map(|&id| planner::Node::new(id).weight(metadata.is_active(id).into()));
    let usage = map.iter().map(|partition| (partition.id(), Usage::new(mean, 0)));
    let moves = Planner::new(REPLICAS).nodes(nodes).usage(usage).plan(map)?;
    if !moves.is_empty() {
        return Ok(moves);
    }
    let is_cold = |id| reports.get(&id).is_some_and(|report| report.is_cold);
    let mut operations = Vec::new();
    let mut ids = map.iter().map(|partition| partition.id()).peekable();
    while let Some(id) = ids.next() {
        if let Some(at) = reports.get(&id).and_then(|report| report.split_at.clone()) {
            operations.push(Operation::Split { partition: id, at });
        } else if let Some(right) = ids.next_if(|right| is_cold(id) && is_cold(*right)) {
            operations.extend_from_slice(Plan::merge(map, id, right)?.operations());
        }
    }
    Ok(Plan::new(map, operations)?)
}
