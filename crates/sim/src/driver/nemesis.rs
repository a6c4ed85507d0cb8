//! The background task that injects faults and checks invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{NodeId, Time};
use tokio::time::sleep;

use super::cluster::Cluster;
use super::program::Program;
use crate::faults::Faults;
use crate::reduction::FaultKind;
use crate::scheduler::{Effect, Injection, Scheduled, Scheduler};
use crate::violation::Violation;

/// The scheduler and its pending events.
pub(super) struct Nemesis {
    scheduler: Scheduler,
    queue: BTreeMap<(Time, u64), Scheduled>,
    sequence: u64,
    /// The nodes that were prominent in the last turn.
    prominent: BTreeSet<NodeId>,
}

impl Nemesis {
    pub(super) fn new(scheduler: Scheduler) -> Self {
        Self { scheduler, queue: BTreeMap::new(), sequence: 0, prominent: BTreeSet::new() }
    }

    pub(super) fn begin(&mut self, now: Time, faults: Faults) {
        // Keep restarts and heals scheduled under earlier settings.
        self.queue.retain(|_, event| !matches!(event, Scheduled::Recurring(_)));
        self.scheduler.faults = Some(faults);
        for kind in SUPPORTED {
            self.schedule_next(now, kind);
        }
    }

    pub(super) fn end(&mut self) {
        self.scheduler.faults = None;
        self.queue.clear();
    }

    fn push(&mut self, at: Time, event: Scheduled) {
        self.sequence += 1;
        self.queue.insert((at, self.sequence), event);
    }

    fn due(&mut self, now: Time) -> Option<Scheduled> {
        self.queue.first_entry().filter(|first| first.key().0 <= now).map(|first| first.remove())
    }

    fn next(&self) -> Option<Time> {
        self.queue.first_key_value().map(|((at, _), _)| *at)
    }

    fn schedule_next(&mut self, now: Time, kind: FaultKind) {
        if let Some(at) = self.scheduler.next(kind, now) {
            self.push(at, Scheduled::Recurring(kind));
        }
    }

    /// May schedule crashes of the nodes that have just become prominent.
    fn set_prominent(&mut self, now: Time, prominent: BTreeSet<NodeId>) {
        let before = std::mem::take(&mut self.prominent);
        for node in prominent.difference(&before) {
            if let Some((at, crash)) = self.scheduler.on_elected(*node, now) {
                self.push(at, crash);
            }
        }
        self.prominent = prominent;
    }
}

/// Injects faults and checks invariants until aborted or until one is violated.
pub(super) async fn watch<P: Program>(cluster: Cluster<P>) {
    loop {
        if let Err(violation) = turn(&cluster) {
            return cluster.fail(violation);
        }
        let now = cluster.now();
        let next = cluster.0.nemesis.borrow().next();
        sleep(next.map_or(TICK, |next| next.since(now).clamp(TICK_MIN, TICK))).await;
    }
}

fn turn<P: Program>(cluster: &Cluster<P>) -> Result<(), Violation> {
    cluster.check()?;
    let now = cluster.now();
    let nemesis = &cluster.0.nemesis;
    loop {
        let Some(event) = nemesis.borrow_mut().due(now) else { break };
        match event {
            Scheduled::Recurring(kind) => inject(cluster, now, kind),
            Scheduled::Heal(number) => cluster.heal_fault(number),
            Scheduled::Restart(node, _) => cluster.start_in_background(node),
            Scheduled::LeaderCrash(fault, node) => {
                let downtime = nemesis.borrow().scheduler.leader_downtime(|seed| fault.timing_rng(seed));
                if let Some(lasting) = downtime {
                    crash_for(cluster, now, node, lasting);
                }
            }
        }
        cluster.check()?;
    }
    let prominent = cluster.prominent();
    nemesis.borrow_mut().set_prominent(now, prominent);
    if cluster.0.links.borrow().is_clogged() {
        // The delay of a clogged link shrinks as its end approaches.
        cluster.refresh();
    }
    Ok(())
}

fn inject<P: Program>(cluster: &Cluster<P>, now: Time, kind: FaultKind) {
    let nemesis = &cluster.0.nemesis;
    let prominent = cluster.prominent();
    let running: Vec<_> =
        cluster.running().into_iter().map(|(id, _)| (id, prominent.contains(&id))).collect();
    let injection = nemesis.borrow_mut().scheduler.draw(kind, now, cluster.nodes(), &running);
    nemesis.borrow_mut().schedule_next(now, kind);
    let Some(Injection { effect, lasting }) = injection else { return };
    match effect {
        Effect::Links(fault) => {
            let number = cluster.add_link_fault(fault);
            nemesis.borrow_mut().push(now + lasting, Scheduled::Heal(number));
        }
        // The driver restarts the nodes together.
        Effect::Crash(nodes) => {
            nodes.into_iter().for_each(|(node, _)| crash_for(cluster, now, node, lasting))
        }
        // These are not in `SUPPORTED`.
        Effect::Pause(_) | Effect::Stall(_) | Effect::Jump { .. } => {}
    }
}

/// Crashes a node and schedules its restart, unless too many nodes are down.
fn crash_for<P: Program>(cluster: &Cluster<P>, now: Time, node: NodeId, lasting: Duration) {
    let down = cluster.nodes().len() - cluster.running().len();
    let most = cluster.0.nemesis.borrow().scheduler.faults.as_ref().and_then(|faults| faults.down_max);
    if most.is_some_and(|most| down >= most) || cluster.node(node).is_none() {
        return;
    }
    cluster.crash(node);
    // The driver restarts whichever incarnation is down.
    cluster.0.nemesis.borrow_mut().push(now + lasting, Scheduled::Restart(node, 0));
}

const SUPPORTED: [FaultKind; 4] = [FaultKind::Cut, FaultKind::Slow, FaultKind::Clog, FaultKind::Crash];
/// The maximum interval between invariant checks.
const TICK: Duration = Duration::from_millis(5);
/// The resolution of Tokio's timers.
const TICK_MIN: Duration = Duration::from_millis(1);
