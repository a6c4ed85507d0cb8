//! Random selection of a run's faults within a fault model.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use super::{Clocks, Disks, Faults, LeaderCrash, Recurrence, Victim};
use crate::network::Link;
use crate::partition::PartitionKind;
use crate::promise::{ClockPromise, DiskPromise, Promise};
use crate::swarm::Swarm;

impl Faults {
    /// Generates random faults within the default [`Promise`].
    pub fn draw(swarm: &mut Swarm) -> Self {
        Self::draw_within(swarm, &Promise::default())
    }

    /// Generates random faults within a fault model. Each allowed fault is enabled for some seeds and
    /// disabled for others. See [`Promise`] for an example.
    pub fn draw_within(swarm: &mut Swarm, promise: &Promise) -> Self {
        let (partitions, partition_kinds) = draw_partitions(swarm, &promise.partitions);
        let [slowness, clogs] = ["slow_every_ms", "clog_every_ms"]
            .map(|name| rarely(swarm, promise.delay, name, &[700, 2_000], ms(20)..ms(1_500)));
        let slow_factor_max = if slowness.is_some() { swarm.pick("slow_factor", &[5, 50, 500]) } else { 1 };
        let (crashes, victims, leader_crashes) = draw_crashes(swarm, promise);
        Self {
            link: draw_link(swarm, promise),
            partitions,
            partition_kinds,
            slowness,
            slow_factor_max,
            clogs,
            crashes,
            victims,
            leader_crashes,
            down_max: promise.down_max,
            pauses: recurrence(swarm, promise.pauses, "pause_every_ms", &[2_500, 800], ms(20)..ms(1_200)),
            clocks: Clocks::draw(swarm, &promise.clocks),
            disks: Disks::draw(swarm, &promise.disks),
        }
    }
}

impl Clocks {
    fn draw(swarm: &mut Swarm, promise: &ClockPromise) -> Self {
        let most = promise.skew_max;
        let skews = [Duration::ZERO, Duration::ZERO, most / 100, most].map(Span);
        let skew_max = if most.is_zero() { Duration::ZERO } else { swarm.pick("skew_max", &skews).0 };
        let drift = promise.drift_ppm_max;
        let jumps = !promise.jump_max.is_zero();
        let jumps = rarely(swarm, jumps, "jump_every_ms", &[2_500, 1_000], Duration::ZERO..Duration::ZERO);
        Self {
            skew_max,
            drift_ppm_max: if drift > 0 { swarm.pick("drift_ppm", &[0, 0, drift / 500, drift]) } else { 0 },
            jump_max: if jumps.is_some() {
                // Even the mildest choice is a non-zero jump.
                let most = promise.jump_max;
                let least = |part: u32| (most / part).max(Duration::from_nanos(1));
                swarm.pick("jump_max", &[Span(least(100)), Span(least(10)), Span(most)]).0
            } else {
                Duration::ZERO
            },
            jumps,
        }
    }
}

impl Disks {
    fn draw(swarm: &mut Swarm, promise: &DiskPromise) -> Self {
        let mut chance = |allowed: bool, name, choices: &[u32]| {
            if allowed { swarm.pick(name, choices) } else { 0 }
        };
        let failures = chance(promise.failures, "disk_failures_ppm", &[0, 0, 1_000, 20_000]);
        let full = chance(promise.full, "disk_full_ppm", &[0, 0, 0, 2_000]);
        let rot = chance(promise.rot, "rot_ppm", &[0, 0, 300_000]);
        let misdirected_writes = chance(promise.misdirected_writes, "misdirected_ppm", &[0, 0, 2_000]);
        let lying_syncs = chance(promise.lying_syncs, "lying_syncs_ppm", &[0, 0, 50_000]);
        let late = if promise.late_completions {
            swarm.pick("completion_delay_us", &[0, 0, 500, 20_000])
        } else {
            0
        };
        let lost = [0, promise.lost_max];
        let lost_max = if promise.lost_max > 0 { swarm.pick("disks_lost_max", &lost) } else { 0 };
        Self {
            stalls: rarely(swarm, promise.stalls, "stall_every_ms", &[3_000, 1_000], ms(50)..ms(2_000)),
            completion_delay_max: Duration::from_micros(late),
            full,
            failures,
            rot,
            misdirected_writes,
            lying_syncs,
            lost_max,
        }
    }
}

fn draw_link(swarm: &mut Swarm, promise: &Promise) -> Link {
    let latency = swarm.pick("latency_ms", &[1u64, 1, 5, 20]);
    let mut chance = |allowed: bool, name, choices: &[u32]| {
        if allowed { swarm.pick(name, choices) } else { 0 }
    };
    let straggling = chance(promise.delay && promise.reordering, "straggling_ppm", &[0, 0, 20_000, 100_000]);
    Link {
        latency: Duration::from_micros(latency * 100)..Duration::from_micros(latency * 1_500),
        loss: chance(promise.loss, "loss_ppm", &[0, 0, 10_000, 50_000, 200_000]),
        duplication: chance(promise.duplication, "duplication_ppm", &[0, 0, 20_000, 200_000]),
        reordering: chance(promise.reordering, "reordering_ppm", &[0, 0, 100_000, 1_000_000]),
        corruption: chance(promise.corruption, "corruption_ppm", &[0, 0, 0, 20_000]),
        straggling,
        straggle_max: if straggling > 0 {
            ms(swarm.pick("straggle_max_ms", &[50, 500, 3_000]))
        } else {
            Duration::ZERO
        },
    }
}

fn draw_partitions(swarm: &mut Swarm, kinds: &[PartitionKind]) -> (Option<Recurrence>, Vec<PartitionKind>) {
    if kinds.is_empty() {
        return (None, Vec::new());
    }
    let every = recurrence(swarm, true, "partition_every_ms", &[2_500, 1_000, 400], ms(50)..ms(1_500));
    (every, swarm.some("partition_kinds", kinds, 400_000))
}

fn draw_crashes(
    swarm: &mut Swarm,
    promise: &Promise,
) -> (Option<Recurrence>, Vec<Victim>, Option<LeaderCrash>) {
    let crashes = recurrence(swarm, promise.crashes, "crash_every_ms", &[2_000, 800, 300], ms(1)..ms(800));
    let everybody = if promise.down_max.is_none() { &ALL_VICTIMS[..] } else { &ALL_VICTIMS[..2] };
    let victims = if crashes.is_some() { swarm.some("victims", everybody, 500_000) } else { Vec::new() };
    let chance = if promise.crashes { swarm.pick("coup_ppm", &[0, 0, 300_000, 800_000]) } else { 0 };
    let leader_crashes = (chance > 0).then(|| LeaderCrash {
        chance,
        after: Duration::ZERO..ms(swarm.pick("coup_after_ms", &[2, 10, 50, 300])),
        lasting: ms(1)..ms(swarm.pick("coup_lasting_ms", &[20, 200, 1_000])),
    });
    (crashes, victims, leader_crashes)
}

fn recurrence(
    swarm: &mut Swarm,
    allowed: bool,
    name: &'static str,
    every: &[u64],
    lasting: Range<Duration>,
) -> Option<Recurrence> {
    draw_recurrence(swarm, allowed, name, every, lasting, 2)
}

/// Enables a fault less often, so that runs without any of the many minor faults remain common.
fn rarely(
    swarm: &mut Swarm,
    allowed: bool,
    name: &'static str,
    every: &[u64],
    lasting: Range<Duration>,
) -> Option<Recurrence> {
    draw_recurrence(swarm, allowed, name, every, lasting, 6)
}

fn draw_recurrence(
    swarm: &mut Swarm,
    allowed: bool,
    name: &'static str,
    every: &[u64],
    lasting: Range<Duration>,
    never_weight: usize,
) -> Option<Recurrence> {
    if !allowed {
        return None;
    }
    let choices: Vec<String> = std::iter::repeat_n("never".to_owned(), never_weight)
        .chain(every.iter().map(u64::to_string))
        .collect();
    let millis = swarm.pick(name, &choices).parse().ok()?;
    Some(Recurrence { every: ms(millis), lasting })
}

/// A duration that implements `Display`, as swarm choices must.
#[derive(Clone, Copy)]
struct Span(Duration);

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const ALL_VICTIMS: [Victim; 3] = [Victim::One, Victim::Prominent, Victim::All];
