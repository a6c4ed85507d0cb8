//! The background task that injects faults and checks invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Rng, Time};
use tokio::time::sleep;

use super::cluster::Cluster;
use super::links::LinkFault;
use super::program::Program;
use crate::faults::{Faults, Rhythm, Victim};
use crate::partition::{Partition, PartitionKind};
use crate::reduction::{Reduction, Strike, StrikeKind};
use crate::violation::Violation;

/// The active fault settings and the scheduled faults.
pub(super) struct Plot {
    faults: Option<Faults>,
    queue: BTreeMap<(Time, u64), Fault>,
    sequence: u64,
    strikes: BTreeMap<StrikeKind, u64>,
    prominent: BTreeSet<NodeId>,
    seed: u64,
    reduction: Arc<Reduction>,
}

enum Fault {
    /// One by rhythm; after it comes the next of its kind.
    Rhythmic(StrikeKind),
    Mend(u64),
    Coup(Strike, NodeId),
    Restart(NodeId),
}

impl Plot {
    pub(super) fn new(seed: u64, reduction: Arc<Reduction>) -> Self {
        Self {
            faults: None,
            queue: BTreeMap::new(),
            sequence: 0,
            strikes: BTreeMap::new(),
            prominent: BTreeSet::new(),
            seed,
            reduction,
        }
    }

    pub(super) fn begin(&mut self, now: Time, faults: Faults) {
        // Keep restarts and heals scheduled under earlier settings.
        self.queue.retain(|_, fault| !matches!(fault, Fault::Rhythmic(_)));
        self.faults = Some(faults);
        for kind in RHYTHMIC {
            self.schedule_next(now, kind);
        }
    }

    pub(super) fn end(&mut self) {
        self.faults = None;
        self.queue.clear();
    }

    fn push(&mut self, at: Time, fault: Fault) {
        self.sequence += 1;
        self.queue.insert((at, self.sequence), fault);
    }

    fn due(&mut self, now: Time) -> Option<Fault> {
        self.queue.first_entry().filter(|first| first.key().0 <= now).map(|first| first.remove())
    }

    fn next(&self) -> Option<Time> {
        self.queue.first_key_value().map(|((at, _), _)| *at)
    }

    fn rhythm(&self, kind: StrikeKind) -> Option<Rhythm> {
        self.faults.as_ref()?.rhythm(kind)
    }

    fn schedule_next(&mut self, now: Time, kind: StrikeKind) {
        if let Some(rhythm) = self.rhythm(kind) {
            let number = self.strikes.get(&kind).copied().unwrap_or(0);
            let mut rng = Strike { kind, number }.timing_rng(self.seed);
            self.push(rhythm.next(now, &mut rng), Fault::Rhythmic(kind));
        }
    }

    /// Numbers a fault; `None` for one that a reduction leaves out.
    fn next_strike(&mut self, kind: StrikeKind) -> Option<Strike> {
        let count = self.strikes.entry(kind).or_default();
        let strike = Strike { kind, number: *count };
        *count += 1;
        (!self.reduction.without_faults.contains(&strike)).then_some(strike)
    }
}

/// Injects faults and checks invariants until aborted or until one is violated.
pub(super) async fn watch<P: Program>(cluster: Cluster<P>) {
    loop {
        if let Err(violation) = turn(&cluster) {
            return cluster.fail(violation);
        }
        let (now, next) = (cluster.now(), cluster.0.plot.borrow().next());
        sleep(next.map_or(TICK, |next| next.since(now).clamp(TICK_MIN, TICK))).await;
    }
}

fn turn<P: Program>(cluster: &Cluster<P>) -> Result<(), Violation> {
    cluster.check()?;
    let now = cluster.now();
    loop {
        let Some(fault) = cluster.0.plot.borrow_mut().due(now) else { break };
        match fault {
            Fault::Rhythmic(kind) => rhythmic(cluster, now, kind),
            Fault::Mend(number) => cluster.mend(number),
            Fault::Restart(node) => cluster.start_in_background(node),
            Fault::Coup(strike, node) => {
                let coup = cluster.0.plot.borrow().faults.as_ref().and_then(|faults| faults.coups.clone());
                if let Some(coup) = coup {
                    let mut rng = strike.timing_rng(cluster.0.plot.borrow().seed);
                    crash_for(cluster, now, node, rng.duration(coup.lasting));
                }
            }
        }
        cluster.check()?;
    }
    plot(cluster, now);
    if cluster.0.links.borrow().is_clogged() {
        // What is sent later has less long to wait.
        cluster.refresh();
    }
    Ok(())
}

fn rhythmic<P: Program>(cluster: &Cluster<P>, now: Time, kind: StrikeKind) {
    let (strike, rhythm, faults) = {
        let mut plot = cluster.0.plot.borrow_mut();
        let strike = plot.next_strike(kind);
        plot.schedule_next(now, kind);
        (strike, plot.rhythm(kind), plot.faults.clone())
    };
    let (Some(strike), Some(rhythm), Some(faults)) = (strike, rhythm, faults) else { return };
    cluster.0.trace.struck(strike);
    let mut rng = strike.rng(cluster.0.plot.borrow().seed);
    let lasting = rng.duration(rhythm.lasting);
    if kind == StrikeKind::Crash {
        let victim = faults.victims[rng.index(faults.victims.len())];
        victims(cluster, victim, &mut rng)
            .into_iter()
            .for_each(|node| crash_for(cluster, now, node, lasting));
        return;
    }
    let kinds: &[PartitionKind] =
        if faults.partition_kinds.is_empty() { &PartitionKind::ALL } else { &faults.partition_kinds };
    let shape = kinds[rng.index(kinds.len())];
    let links = Partition::draw(shape, cluster.nodes(), &mut rng);
    let label = links.to_string();
    let fault = match kind {
        StrikeKind::Slow => {
            let factor = rng.range(2..u64::from(faults.slow_factor_max.max(2)) + 1) as u32;
            LinkFault::Slow(links, factor)
        }
        StrikeKind::Clog => LinkFault::Clog(links, now + lasting),
        _ => LinkFault::Cut(links),
    };
    let number = cluster.strike(kind.name(), label, fault);
    cluster.0.plot.borrow_mut().push(now + lasting, Fault::Mend(number));
}

/// Plots against the nodes that have just become prominent.
fn plot<P: Program>(cluster: &Cluster<P>, now: Time) {
    let prominent = cluster.prominent();
    let mut plot = cluster.0.plot.borrow_mut();
    let before = std::mem::replace(&mut plot.prominent, prominent);
    let coup = plot.faults.as_ref().and_then(|faults| faults.coups.clone());
    let (Some(coup), risen) = (coup, plot.prominent.difference(&before).copied().collect::<Vec<_>>()) else {
        return;
    };
    for node in risen {
        let Some(strike) = plot.next_strike(StrikeKind::Coup) else { continue };
        cluster.0.trace.struck(strike);
        let mut rng = strike.rng(plot.seed);
        if rng.chance(coup.chance) {
            let at = now + rng.duration(coup.after.clone());
            plot.push(at, Fault::Coup(strike, node));
        }
    }
}

fn victims<P: Program>(cluster: &Cluster<P>, victim: Victim, rng: &mut Rng) -> Vec<NodeId> {
    let mut running: Vec<NodeId> = cluster.running().into_iter().map(|(id, _)| id).collect();
    let prominent = cluster.prominent();
    if victim == Victim::Prominent && !prominent.is_empty() {
        running.retain(|id| prominent.contains(id));
    }
    if victim == Victim::All || running.is_empty() {
        return running;
    }
    vec![running[rng.index(running.len())]]
}

/// Crashes a node, unless too many are down already, and starts it again after a while.
fn crash_for<P: Program>(cluster: &Cluster<P>, now: Time, node: NodeId, lasting: Duration) {
    let down = cluster.nodes().len() - cluster.running().len();
    let most = cluster.0.plot.borrow().faults.as_ref().and_then(|faults| faults.down_max);
    if most.is_some_and(|most| down >= most) || cluster.node(node).is_none() {
        return;
    }
    cluster.crash(node);
    cluster.0.plot.borrow_mut().push(now + lasting, Fault::Restart(node));
}

const RHYTHMIC: [StrikeKind; 4] = [StrikeKind::Cut, StrikeKind::Slow, StrikeKind::Clog, StrikeKind::Crash];
/// The maximum interval between invariant checks.
const TICK: Duration = Duration::from_millis(5);
/// The resolution of Tokio's timers.
const TICK_MIN: Duration = Duration::from_millis(1);
