//! The fault scheduler: decides when each fault occurs and what it hits. `World` and the async driver queue
//! its events and apply its effects.
//!
//! The order of the random draws is frozen, because saved seeds depend on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Rng, Time};

use crate::clock::{nanos, random_offset};
use crate::faults::{Faults, Victim};
use crate::partition::{Partition, PartitionKind};
use crate::reduction::{FaultId, FaultKind, Reduction};
use crate::trace::Trace;

pub(crate) struct Scheduler {
    /// The active settings, or `None` while fault injection is off.
    pub(crate) faults: Option<Faults>,
    /// The number of faults of each kind so far, including skipped ones.
    counts: BTreeMap<FaultKind, u64>,
    seed: u64,
    reduction: Arc<Reduction>,
    trace: Trace,
}

/// An event in the simulator's queue.
pub(crate) enum Scheduled {
    /// A recurring fault, which schedules its successor.
    Recurring(FaultKind),
    /// The end of the link fault with this ID.
    Heal(u64),
    LeaderCrash(FaultId, NodeId),
    /// The restart of a crashed node. The number is the incarnation that crashed.
    Restart(NodeId, u64),
}

/// One occurrence of a recurring fault.
pub(crate) struct Injection {
    pub(crate) effect: Effect,
    pub(crate) lasting: Duration,
}

pub(crate) enum Effect {
    Links(LinkFault),
    /// Each node has an extra downtime, which staggers the restarts.
    Crash(Vec<(NodeId, Duration)>),
    Pause(NodeId),
    Stall(NodeId),
    /// The monotonic clock jumps `ahead`, and the wall clock by `wall` nanoseconds.
    Jump {
        node: NodeId,
        ahead: Duration,
        wall: i64,
    },
}

/// A fault on a set of links.
pub(crate) enum LinkFault {
    Cut(Partition),
    Slow(Partition, u32),
    /// Messages are held until this time.
    Clog(Partition, Time),
}

impl Scheduler {
    /// The faults that recur, in the order in which they are first scheduled.
    pub(crate) const RECURRING: [FaultKind; 7] = {
        use FaultKind::{Clog, Crash, Cut, Jump, Pause, Slow, Stall};
        [Cut, Slow, Clog, Crash, Pause, Stall, Jump]
    };

    pub(crate) fn new(seed: u64, reduction: Arc<Reduction>, trace: Trace) -> Self {
        Self { faults: None, counts: BTreeMap::new(), seed, reduction, trace }
    }

    /// The time of the next fault of this kind, if it is enabled.
    pub(crate) fn next(&self, kind: FaultKind, now: Time) -> Option<Time> {
        let recurrence = self.faults.as_ref()?.recurrence(kind)?;
        let number = self.counts.get(&kind).copied().unwrap_or(0);
        Some(recurrence.next(now, &mut FaultId { kind, number }.timing_rng(self.seed)))
    }

    /// Draws the fault that is due. `running` says of each running node whether it is prominent.
    pub(crate) fn draw(
        &mut self,
        kind: FaultKind,
        now: Time,
        nodes: &[NodeId],
        running: &[(NodeId, bool)],
    ) -> Option<Injection> {
        let recurrence = self.faults.as_ref()?.recurrence(kind)?;
        let rng = &mut self.count(kind)?.rng(self.seed);
        let faults = self.faults.as_ref()?;
        let lasting = rng.duration(recurrence.lasting);
        let effect = match kind {
            FaultKind::Cut => Effect::Links(LinkFault::Cut(links(faults, nodes, rng))),
            FaultKind::Clog => Effect::Links(LinkFault::Clog(links(faults, nodes, rng), now + lasting)),
            FaultKind::Slow => {
                let links = links(faults, nodes, rng);
                let factor = rng.range(2..u64::from(faults.slow_factor_max.max(2)) + 1) as u32;
                Effect::Links(LinkFault::Slow(links, factor))
            }
            FaultKind::Crash => {
                let victim = faults.victims[rng.index(faults.victims.len())];
                let nodes = victims(victim, running, rng).into_iter();
                Effect::Crash(nodes.map(|node| (node, rng.duration(Duration::ZERO..lasting / 4))).collect())
            }
            FaultKind::Pause => Effect::Pause(victims(Victim::One, running, rng).pop()?),
            FaultKind::Stall => {
                let victim = if rng.chance(400_000) { Victim::Prominent } else { Victim::One };
                Effect::Stall(victims(victim, running, rng).pop()?)
            }
            FaultKind::Jump => {
                let ahead = rng.duration(Duration::ZERO..faults.clocks.jump_max);
                let wall = random_offset(rng, nanos(faults.clocks.jump_max));
                Effect::Jump { node: victims(Victim::One, running, rng).pop()?, ahead, wall }
            }
            FaultKind::LeaderCrash => return None,
        };
        Some(Injection { effect, lasting })
    }

    /// Decides whether and when to crash a newly elected leader.
    pub(crate) fn on_elected(&mut self, node: NodeId, now: Time) -> Option<(Time, Scheduled)> {
        let settings = self.faults.as_ref()?.leader_crashes.clone()?;
        let fault = self.count(FaultKind::LeaderCrash)?;
        let mut rng = fault.rng(self.seed);
        rng.chance(settings.chance)
            .then(|| (now + rng.duration(settings.after), Scheduled::LeaderCrash(fault, node)))
    }

    /// The downtime of a crashed leader, if such crashes are still enabled. The two simulators draw it from
    /// different streams of the fault.
    pub(crate) fn leader_downtime(&self, stream: impl FnOnce(u64) -> Rng) -> Option<Duration> {
        let lasting = self.faults.as_ref()?.leader_crashes.as_ref()?.lasting.clone();
        Some(stream(self.seed).duration(lasting))
    }

    /// Numbers and traces a fault. Returns `None` if the reduction skips it.
    fn count(&mut self, kind: FaultKind) -> Option<FaultId> {
        let count = self.counts.entry(kind).or_default();
        let fault = FaultId { kind, number: *count };
        *count += 1;
        if self.reduction.without_faults.contains(&fault) {
            return None;
        }
        self.trace.record_fault(fault);
        Some(fault)
    }
}

fn links(faults: &Faults, nodes: &[NodeId], rng: &mut Rng) -> Partition {
    let kinds: &[_] =
        if faults.partition_kinds.is_empty() { &PartitionKind::ALL } else { &faults.partition_kinds };
    Partition::draw(kinds[rng.index(kinds.len())], nodes, rng)
}

fn victims(victim: Victim, running: &[(NodeId, bool)], rng: &mut Rng) -> Vec<NodeId> {
    let only_prominent = victim == Victim::Prominent && running.iter().any(|(_, prominent)| *prominent);
    let candidates: Vec<_> =
        running.iter().filter(|(_, prominent)| *prominent || !only_prominent).map(|(id, _)| *id).collect();
    if victim == Victim::All || candidates.is_empty() {
        return candidates;
    }
    vec![candidates[rng.index(candidates.len())]]
}
