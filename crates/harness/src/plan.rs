//! The calls and faults of a run, fixed before it starts so that a shrinker can remove any of them.

use std::ops::Range;
use std::time::Duration;

use quorate_core::Rng;

use crate::machine::{CallKind, Value};
use crate::release::Releases;

#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) size: Size,
    pub(crate) latency: Range<Duration>,
    pub(crate) snapshot_after_entries: u64,
    pub(crate) handlers_outlast_callers: bool,
    /// In order of time.
    pub(crate) steps: Vec<Step>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) nodes: usize,
    pub(crate) calls: usize,
}

#[derive(Clone)]
pub(crate) struct Step {
    /// The time since the cluster formed, without the idle periods.
    pub(crate) at: Duration,
    /// A position in the member list, which outlasts replacements.
    pub(crate) slot: usize,
    pub(crate) kind: StepKind,
}

#[derive(Clone)]
pub(crate) enum StepKind {
    Call {
        client: usize,
        release: usize,
        kind: CallKind,
        input: Value,
    },
    Fault {
        fault: Fault,
        aims_at_leader: bool,
        lasting: Duration,
    },
    /// The earlier steps end, and then all clocks jump ahead.
    Idle(Duration),
    /// Attempts to get an answer from a member's service after the recovery, for each version.
    Probe {
        kind: CallKind,
        inputs: Vec<Vec<Value>>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Crash,
    CrashDuringWrite,
    CrashAll,
    /// Cuts the node off from the other nodes. Clients still reach it.
    Isolate,
    /// The same, together with as many neighbours as still make a minority.
    Split,
    DropIncoming,
    DropOutgoing,
    DropAnswers,
    LossyNetwork,
    Snapshot,
    TransferLeadership,
    LoseDisk,
    /// Replaces the node in one membership change.
    Replace,
    /// Adds a node, and then removes this one.
    GrowAndShrink,
    Upgrade,
    Rollback,
}

impl Plan {
    /// # Errors
    ///
    /// If a generated value does not encode.
    pub(crate) fn generate(seed: u64, size: Size, releases: &Releases) -> Result<Self, String> {
        let mut rng = Rng::from_seed(seed);
        let mut inputs = rng.fork();
        let mut steps = Vec::new();
        let mut at = Duration::ZERO;
        let upgrade_from = (releases.0.len() > 1).then(|| rng.index(size.calls.div_ceil(2)));
        // Swarm testing: each run has its own subset of the faults, at its own rate.
        let faults = Vec::from_iter(FAULTS.into_iter().filter(|_| rng.chance(500_000)));
        let fault_chance = [100_000, 200_000, 300_000][rng.index(3)];
        // A constant latency shrinks best, because a message's delay then does not depend on earlier
        // messages.
        let latency = [ms(1)..ms(1), ms(3)..ms(3), ms(1)..ms(10)][rng.index(3)].clone();
        for number in 0..size.calls {
            // Bursts make calls overlap.
            let gap_max = if rng.chance(400_000) { ms(5) } else { ms(400) };
            at += rng.duration(Duration::ZERO..gap_max);
            let release =
                usize::from(upgrade_from.is_some_and(|first| number > first) && rng.chance(750_000));
            let is_query = releases.0[release].has_queries() && inputs.chance(400_000);
            let kind = if is_query { CallKind::Query } else { CallKind::Command };
            let input = releases.0[release].generate(kind, &mut inputs)?;
            let client = rng.index(CLIENTS);
            let slot = rng.index(size.nodes);
            steps.push(Step { at, slot, kind: StepKind::Call { client, release, kind, input } });
            if !faults.is_empty() && rng.chance(fault_chance) {
                let fault = faults[rng.index(faults.len())];
                let aims_at_leader = rng.chance(400_000);
                let kind = StepKind::Fault { fault, aims_at_leader, lasting: ms(rng.range(50..2000)) };
                // The fault strikes within a few round trips of the call, at the node that a service's client
                // calls.
                let delay = rng.duration(Duration::ZERO..8 * (latency.start + latency.end) / 2);
                steps.push(Step { at: at + delay, slot, kind });
            }
            if upgrade_from == Some(number) {
                steps.extend(upgrade(&mut rng, at, size.nodes));
            }
        }
        let snapshot_after_entries = [3, 10, 1000][rng.index(3)];
        let handlers_outlast_callers = rng.chance(500_000);
        for _ in 0..[0, 0, 0, 1, 2, 3][rng.index(6)] {
            // Seconds, minutes, hours and days.
            let seconds =
                [2..60, 60..600, 600..7200, 7200..172_800, 172_800..IDLE_MAX.as_secs()][rng.index(5)].clone();
            let kind = StepKind::Idle(Duration::from_secs(rng.range(seconds)));
            steps.push(Step { at: rng.duration(Duration::ZERO..at), slot: 0, kind });
        }
        steps.sort_by_key(|step| step.at);
        if releases.newest().has_service() {
            let end = steps.last().map_or(at, |step| step.at);
            steps.extend(probes(&mut inputs, end, size.nodes, releases)?);
        }
        Ok(Self { seed, size, latency, snapshot_after_entries, handlers_outlast_callers, steps })
    }

    /// Removes the steps that a failure does not need, in at most `runs_max` calls of `still_fails`.
    pub(crate) fn shrink(&mut self, mut runs_max: usize, mut still_fails: impl FnMut(&Self) -> bool) {
        let mut adopt = |plan: &mut Self, candidate: Self| {
            let is_adopted = runs_max > 0 && still_fails(&candidate);
            runs_max = runs_max.saturating_sub(1);
            if is_adopted {
                *plan = candidate;
            }
            is_adopted
        };
        self.remove_chunks(&mut adopt);
        while self.remove_prelude(&mut adopt) {
            self.remove_chunks(&mut adopt);
        }
    }

    /// Delta debugging (Zeller and Hildebrandt, *Simplifying and Isolating Failure-Inducing Input*, TSE
    /// 2002). The remaining steps keep their times.
    fn remove_chunks(&mut self, adopt: &mut impl FnMut(&mut Self, Self) -> bool) {
        let mut length = self.steps.len();
        while length > 0 {
            let before = self.steps.len();
            let mut end = self.steps.len();
            // From the end, because the steps after the cause are the likeliest to be irrelevant.
            while end > 0 {
                let mut candidate = self.clone();
                let start = end.saturating_sub(length);
                candidate.steps.drain(start..end);
                adopt(self, candidate);
                end = start;
            }
            let has_shrunk = self.steps.len() < before;
            length =
                if length == 1 { usize::from(has_shrunk) } else { length.min(self.steps.len()).div_ceil(2) };
        }
    }

    /// Early steps often matter only because they decide which node leads. So this tries the later steps
    /// alone, aimed at each node in turn.
    fn remove_prelude(&mut self, adopt: &mut impl FnMut(&mut Self, Self) -> bool) -> bool {
        let nodes = self.size.nodes;
        let count = self.steps.len();
        (1..count.saturating_sub(1)).rev().flat_map(|first| (0..nodes).map(move |turn| (first, turn))).any(
            |(first, turn)| {
                let mut candidate = self.clone();
                let origin = self.steps[first].at;
                candidate.steps.drain(..first);
                for step in &mut candidate.steps {
                    (step.at, step.slot) = (step.at - origin, (step.slot + turn) % nodes);
                }
                adopt(self, candidate)
            },
        )
    }
}

/// Restarts each node on the new version. Two in five runs first do so for some canaries, and roll those
/// back.
fn upgrade(rng: &mut Rng, start: Duration, nodes: usize) -> impl Iterator<Item = Step> + use<> {
    let pace = ms(rng.range(50..700));
    let canaries = if rng.chance(400_000) { 1 + rng.index(nodes - 1) } else { 0 };
    let pace = pace * nodes as u32 / (nodes + 2 * canaries) as u32;
    let phases = [(Fault::Upgrade, canaries), (Fault::Rollback, canaries), (Fault::Upgrade, nodes)];
    let restarts = phases.into_iter().flat_map(|(fault, count)| (0..count).map(move |slot| (fault, slot)));
    restarts.zip(0..).map(move |((fault, slot), number)| Step {
        at: start + pace * number,
        slot,
        kind: StepKind::Fault { fault, aims_at_leader: false, lasting: ms(50) },
    })
}

/// A command and a query for each member.
fn probes(rng: &mut Rng, at: Duration, nodes: usize, releases: &Releases) -> Result<Vec<Step>, String> {
    let has_queries = releases.0.iter().all(|release| release.has_queries());
    let kinds = [CallKind::Command].into_iter().chain(has_queries.then_some(CallKind::Query));
    let probe = |(kind, slot)| {
        let inputs = releases
            .0
            .iter()
            .map(|release| (0..PROBE_ATTEMPTS).map(|_| release.generate(kind, rng)).collect());
        Ok(Step { at, slot, kind: StepKind::Probe { kind, inputs: inputs.collect::<Result<_, _>>()? } })
    };
    kinds.flat_map(|kind| (0..nodes).map(move |slot| (kind, slot))).map(probe).collect()
}

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) const CLIENTS: usize = 4;
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(60 * 86_400);
const PROBE_ATTEMPTS: usize = 5;
const FAULTS: [Fault; 14] = [
    Fault::Crash,
    Fault::CrashDuringWrite,
    Fault::CrashAll,
    Fault::Isolate,
    Fault::Split,
    Fault::DropIncoming,
    Fault::DropOutgoing,
    Fault::DropAnswers,
    Fault::LossyNetwork,
    Fault::Snapshot,
    Fault::TransferLeadership,
    Fault::LoseDisk,
    Fault::Replace,
    Fault::GrowAndShrink,
];
