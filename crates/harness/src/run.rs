//! Runs one plan on the simulator.

mod faults;
mod hosts;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_core::NodeId;
use quorate_raft::status::{Availability, RoleKind};
use quorate_sim::driver::{self, Cluster};
use quorate_sim::traces::Trace;
use quorate_sim::{Run, Swarm, Violation};
use tokio::time::{Instant, sleep, sleep_until};

use self::hosts::{Hosts, Process};
pub(crate) use self::hosts::{Ids, node_config};
use crate::history;
use crate::journal::{Call, NoteKind, SharedJournal};
use crate::machine::{CallKind, Value};
use crate::plan::{CLIENTS, Plan, Step, StepKind, ms};
use crate::release::Releases;

/// A finished run.
pub(crate) struct Outcome {
    pub(crate) ids: Ids,
    pub(crate) journal: SharedJournal,
    pub(crate) trace: Trace,
    pub(crate) result: Result<(), Violation>,
}

/// Prints no panic, because the result describes it.
pub(crate) fn run(plan: &Plan, releases: &Releases) -> Outcome {
    let (journal, trace, ids) = (SharedJournal::default(), Trace::new(1), Ids { nodes: plan.size.nodes });
    let mut run = Run { seed: plan.seed, swarm: Swarm::from_seed(plan.seed), trace: trace.clone() };
    let hosts = Hosts::new(plan, releases.clone(), journal.clone());
    // The scenario bounds its own waits.
    let limits = driver::Plan { nodes: ids.count(), limit: Duration::from_secs(86_400) };
    let result = quorate_sim::seeds::quietly(|| {
        driver::simulate(&mut run, &limits, hosts, async |cluster| scenario(&cluster, plan).await)?;
        history::check(&mut journal.lock(), releases)
    });
    let result = result.map_err(|mut violation| {
        let journal = journal.lock();
        if violation.invariant == REPORTED {
            return journal.violation.clone().unwrap_or(violation);
        }
        violation.detail.extend(journal.applying.iter().map(|applying| format!("\nwhile {applying}")));
        violation
    });
    Outcome { ids, journal, trace, result }
}

async fn scenario(cluster: &Cluster<Hosts>, plan: &Plan) -> Result<(), Violation> {
    observe(cluster);
    cluster.program().members().into_iter().for_each(|id| hosts::supervise(cluster, id));
    faults::set_loss(cluster, 0);
    demand(cluster, "the cluster forms", RECOVERY_MAX, settled(cluster)).await?;
    let start = Instant::now();
    let mut steps =
        FuturesUnordered::from_iter(plan.steps.iter().map(|Step { at, slot, kind }| async move {
            sleep_until(start + *at).await;
            match kind {
                StepKind::Call { client, release, kind, input } => {
                    call(cluster, *client, *release, *slot, *kind, input).await
                }
                StepKind::Fault { fault, aims_at_leader, lasting } => {
                    faults::inject(cluster, *fault, *slot, *aims_at_leader, *lasting).await;
                }
            }
        }));
    // Steps can queue behind each other, so the limit is on the time without progress.
    let end = start + plan.steps.last().map_or(Duration::ZERO, |step| step.at);
    let patience = || end.saturating_duration_since(Instant::now()) + RECOVERY_MAX;
    while demand(cluster, RECOVERY, patience(), steps.next()).await?.is_some() {}
    let recovered = async {
        settled(cluster).await;
        for id in cluster.program().members() {
            while !is_current(cluster, id).await {
                sleep(POLL).await;
            }
        }
    };
    demand(cluster, RECOVERY, RECOVERY_MAX, recovered).await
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
    let (journal, mut term) = (cluster.program().journal.clone(), 0);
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

/// A client makes one call at a time, so that its messages show which node served the call.
async fn call(
    cluster: &Cluster<Hosts>,
    preferred: usize,
    release: usize,
    slot: usize,
    kind: CallKind,
    input: &Value,
) {
    let hosts = cluster.program();
    let mut turns = (0..CLIENTS).map(|offset| (preferred + offset) % CLIENTS);
    let (client, _busy) = match turns.find_map(|client| Some((client, hosts.busy[client].try_lock().ok()?))) {
        Some(idle) => idle,
        None => (preferred, hosts.busy[preferred].lock().await),
    };
    let client = hosts.ids.client(client);
    let Some(Process::Client(callers)) = cluster.node(client) else { return };
    let number = {
        let mut journal = hosts.journal.lock();
        let (invoked, is_mixed) = (journal.now(), release == 0 || hosts.releases_in_use().contains(&0));
        journal.calls.push(Call { client, kind, input: input.clone(), is_mixed, invoked, ended: None });
        journal.calls.len() - 1
    };
    let result = callers[release](hosts.members()[slot], kind, input.bytes.clone()).await;
    let mut journal = hosts.journal.lock();
    journal.calls[number].ended = Some((journal.now(), result));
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

async fn is_current(cluster: &Cluster<Hosts>, id: NodeId) -> bool {
    let Some(member) = hosts::member(cluster, id) else { return false };
    member.is_current().await
}

/// Stands for the journal's violation, whose name is not static.
const REPORTED: &str = "the journal has no violation";
const RECOVERY: &str = "the cluster recovers after the faults";
const RECOVERY_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = ms(20);
