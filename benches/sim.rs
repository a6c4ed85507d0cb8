//! Simulation speed for a five-node Raft cluster: under random faults with simulated disks, clients and
//! invariants, and idle. There is no peer, because other simulators run whole async runtimes.

use std::time::Duration;

use cpu_time::ProcessTime;
use quorate_benches::{measure, medians};
use quorate_core::Time;
use quorate_sim::traces::Trace;
use quorate_sim::{Faults, Run, Seeds, Swarm, Violation};
use quorate_tests::invariants;
use quorate_tests::raft::{Options, cluster};

fn main() {
    let mut starts = (0..).map(|turn| turn * SEEDS);
    let mut first_seed = || starts.next().expect("the range is endless");
    let [busy] = medians(TURNS, [&mut || events_a_second(first_seed())]);
    measure("sim/raft/nodes=5/swarm", busy, "events/s");
    let [idle] = medians(TURNS, [&mut || idle_times_real(first_seed())]);
    measure("sim/raft/nodes=5/idle", idle, "times_real");
}

/// Chaos and recovery of five nodes with 200 operations of clients a second, all invariants on.
fn events_a_second(first_seed: u64) -> f64 {
    let began = ProcessTime::now();
    let summary =
        Seeds::exactly(first_seed..first_seed + SEEDS, "cargo bench -p quorate-benches --bench sim")
            .run(busy);
    let spent = began.elapsed().as_secs_f64();
    summary.map_or_else(|failure| panic!("{failure}"), |summary| summary.events as f64 / spent)
}

fn busy(run: &mut Run) -> Result<(), Violation> {
    let mut options = Options::draw(&mut run.swarm);
    options.nodes = 5;
    options.chaos = Duration::from_secs(10);
    options.burst_max = 1;
    options.client_interval = Duration::from_millis(5);
    let mut cluster = cluster(run, options, invariants::register);
    cluster.start()?;
    cluster.chaos()?;
    cluster.heal()?;
    cluster.settle()
}

/// How many times faster than real time an idle cluster runs, its invariants on.
fn idle_times_real(seed: u64) -> f64 {
    let mut run = Run { seed, swarm: Swarm::from_seed(seed), trace: Trace::new(0) };
    let mut options = Options::draw(&mut run.swarm);
    options.nodes = 5;
    options.faults = Faults::none();
    options.wipe = None;
    options.config = quorate_raft::Config::new(1);
    let mut cluster = cluster(&mut run, options, invariants::register);
    cluster.start().expect("a quiet cluster starts");
    let simulated = Duration::from_secs(IDLE_SECONDS);
    let began = ProcessTime::now();
    cluster.world.run_until(Time::ZERO + simulated).expect("a quiet cluster breaks nothing");
    simulated.as_secs_f64() / began.elapsed().as_secs_f64()
}

const TURNS: usize = 5;
const SEEDS: u64 = 40;
const IDLE_SECONDS: u64 = 2_000;
