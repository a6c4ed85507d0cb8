//! Runs one plan on the simulator.

mod faults;
mod hosts;
mod recovery;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_core::NodeId;
use quorate_raft::status::{Availability, RoleKind};
use quorate_sim::driver::{self, Cluster};
use quorate_sim::traces::Trace;
use quorate_sim::{Run, Swarm, Violation};
use tokio::time::{Instant, advance, sleep, sleep_until};

use self::hosts::{Hosts, Process};
pub(crate) use self::hosts::{Ids, node_config};
use crate::history;
use crate::journal::{Call, NoteKind, SharedJournal};
use crate::machine::{CallKind, Value};
use crate::panics::quietly;
use crate::plan::{CLIENTS, IDLE_MAX, Plan, Step, StepKind, ms};
use crate::release::Releases;
use crate::report::text::{period, short};
use crate::service::ServiceError;

/// A finished run.
pub(crate) struct Outcome {
    pub(crate) ids: Ids,
    pub(crate) journal: SharedJournal,
    pub(crate) trace: Trace,
    pub(crate) result: Result<(), Violation>,
}

/// Prints no panic, because the result describes it.
pub(crate) fn run(plan: &Plan, releases: &Releases) -> Outcome {
    let journal = SharedJournal::default();
    let trace = Trace::new(1);
    let ids = Ids { nodes: plan.size.nodes };
    let mut run = Run { seed: plan.seed, swarm: Swarm::from_seed(plan.seed), trace: trace.clone() };
    let hosts = Hosts::new(plan, releases.clone(), journal.clone());
    // The scenario bounds its own waits.
    let limits = driver::Plan { nodes: ids.count(), limit: 4 * IDLE_MAX };
    let checked = || {
        driver::simulate(&mut run, &limits, hosts, async |cluster| scenario(&cluster, plan).await)?;
        history::check(&mut journal.lock(), releases)
    };
    let last_call = || {
        let journal = journal.lock();
        let call = journal.calls.iter().rfind(|call| call.output().is_none())?;
        Some(format!("the last call without a result is {}", short(&call.input.text)))
    };
    let result = quietly(checked, last_call).map_err(|violation| match violation.invariant == REPORTED {
        true => journal.lock().violation.clone().unwrap_or(violation),
        false => violation,
    });
    Outcome { ids, journal, trace, result }
}

async fn scenario(cluster: &Cluster<Hosts>, plan: &Plan) -> Result<(), Violation> {
    observe(cluster);
    cluster.program().members().into_iter().for_each(|id| hosts::supervise(cluster, id));
    faults::set_loss(cluster, 0);
    demand(cluster, "the cluster forms", RECOVERY_MAX, settled(cluster)).await?;
    let mut origin = Duration::ZERO;
    for steps in plan.steps.split_inclusive(|step| matches!(step.kind, StepKind::Idle(_))) {
        take_steps(cluster, steps, origin).await?;
        if let Some(&Step { at, kind: StepKind::Idle(idle), .. }) = steps.last() {
            // The lease clock runs only while there is a leader.
            demand(cluster, RECOVERY, RECOVERY_MAX, settled(cluster)).await?;
            let hosts = cluster.program();
            hosts.journal.lock().note(
                NoteKind::Fault,
                &hosts.members(),
                format!("{} pass without a call", period(idle)),
            );
            advance(idle).await;
            origin = at;
        }
    }
    recovery::check(cluster, plan).await
}

/// `origin` is the time of the plan now.
async fn take_steps(cluster: &Cluster<Hosts>, steps: &[Step], origin: Duration) -> Result<(), Violation> {
    let start = Instant::now();
    let mut running = FuturesUnordered::from_iter(steps.iter().map(|Step { at, slot, kind }| async move {
        sleep_until(start + (*at - origin)).await;
        match kind {
            StepKind::Call { client, release, kind, input } => {
                drop(call(cluster, *client, *release, *slot, *kind, input).await)
            }
            StepKind::Fault { fault, aims_at_leader, lasting } => {
                faults::inject(cluster, *fault, *slot, *aims_at_leader, *lasting).await;
            }
            StepKind::Idle(_) | StepKind::Probe { .. } => {}
        }
    }));
    // Steps can queue behind each other, so the limit is on the time without progress.
    let end = start + steps.last().map_or(Duration::ZERO, |step| step.at - origin);
    let patience = || end.saturating_duration_since(Instant::now()) + RECOVERY_MAX;
    while demand(cluster, RECOVERY, patience(), running.next()).await?.is_some() {}
    Ok(())
}

/// A liveness check whose violation gives the members' states.
async fn demand<T>(
    cluster: &Cluster<Hosts>,
    property: &str,
    within: Duration,
    future: impl Future<Output = T>,
) -> Result<T, Violation> {
    cluster.demand(property, within, future).await.map_err(|_| {
        let states = cluster.program().members().into_iter().map(|id| match hosts::member(cluster, id) {
            Some(member) => format!("node {id}: {:?}", member.status().availability),
            None => format!("node {id}: down"),
        });
        let states = Vec::from_iter(states).join(", ");
        Violation::new(property, format!("no progress for {RECOVERY_MAX:?}; {states}"))
    })
}

/// Notes elections, and ends the run at a violation in the journal.
fn observe(cluster: &Cluster<Hosts>) {
    let journal = cluster.program().journal.clone();
    let mut term = 0;
    cluster.invariant(REPORTED, move |processes| {
        let mut journal = journal.lock();
        for status in processes.iter().filter_map(|(_, process)| Some(process.member()?.status())) {
            if status.role == RoleKind::Leader && status.term > term {
                term = status.term;
                journal.note(
                    NoteKind::Recovery,
                    &[status.node],
                    format!("node {} leads in term {term}", status.node),
                );
            }
        }
        journal.violation.as_ref().map_or(Ok(()), |violation| Err(violation.to_string()))
    });
}

/// Returns the call's error. A client makes one call at a time, so that its messages show which node served
/// the call.
async fn call(
    cluster: &Cluster<Hosts>,
    preferred: usize,
    release: usize,
    slot: usize,
    kind: CallKind,
    input: &Value,
) -> Option<ServiceError> {
    let hosts = cluster.program();
    let mut turns = (0..CLIENTS).map(|offset| (preferred + offset) % CLIENTS);
    let (client, _busy) = match turns.find_map(|client| Some((client, hosts.busy[client].try_lock().ok()?))) {
        Some(idle) => idle,
        None => (preferred, hosts.busy[preferred].lock().await),
    };
    let client = hosts.ids.client(client);
    let Some(Process::Client(callers)) = cluster.node(client) else { return None };
    let number = {
        let mut journal = hosts.journal.lock();
        let invoked = journal.now();
        let is_mixed = release == 0 || hosts.releases_in_use().contains(&0);
        journal.calls.push(Call { client, kind, input: input.clone(), is_mixed, invoked, ended: None });
        journal.calls.len() - 1
    };
    let result = callers[release](hosts.members()[slot], kind, input.bytes.clone()).await;
    let mut journal = hosts.journal.lock();
    journal.calls[number].ended = Some((journal.now(), result));
    journal.calls[number].error().cloned()
}

/// Waits until each member runs, votes and keeps up.
async fn settled(cluster: &Cluster<Hosts>) {
    let is_ready = |id: NodeId| {
        let status = hosts::member(cluster, id).map(|member| member.status());
        status.is_some_and(|status| status.voter && status.availability == Availability::Ready)
    };
    while !cluster.program().members().into_iter().all(is_ready) {
        sleep(POLL).await;
    }
}

/// Stands for the journal's violation, whose name is not static.
const REPORTED: &str = "the journal has no violation";
const RECOVERY: &str = "the cluster recovers after the faults";
const RECOVERY_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = ms(20);
