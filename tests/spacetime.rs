//! Draws a leader change in a simulated Raft cluster of five, whose leader is partitioned and then crashes.
//! `cargo run --example spacetime [FILE]` writes the SVG, by default to `target/spacetime.svg`.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_raft::Config;
use quorate_raft::status::RoleKind;
use quorate_sim::links::{Partition, PartitionKind};
use quorate_sim::traces::Trace;
use quorate_sim::{Faults, Run, Swarm};
use quorate_tests::invariants;
use quorate_tests::raft::{Cluster, Options, Task, cluster};

fn main() -> Result<(), Box<dyn Error>> {
    let file = std::env::args_os().nth(1).map_or_else(default_file, PathBuf::from);
    if let Some(folder) = file.parent() {
        std::fs::create_dir_all(folder)?;
    }
    let (picture, deposed, leader) = drawn()?;
    std::fs::write(&file, picture)?;
    println!("n{deposed} led first, n{leader} leads now: {}", file.display());
    Ok(())
}

/// Returns the picture, the first leader and the last leader.
pub(crate) fn drawn() -> Result<(String, NodeId, NodeId), Box<dyn Error>> {
    let mut run = Run { seed: SEED, swarm: Swarm::from_seed(SEED), trace: Trace::new(60) };
    let options = calm(Options::draw(&mut run.swarm));
    let mut cluster = cluster(&mut run, options, invariants::register);
    cluster.start()?;
    let deposed = elected(&mut cluster, None)?;
    cluster.ask(deposed, Task::Propose);
    pass(&mut cluster, 8)?;
    // The leader is cut off from all but one, still takes a command, and crashes.
    let witness = cluster.world.nodes().find(|node| *node != deposed).unwrap_or(deposed);
    let others = cluster.world.nodes().filter(|node| *node != deposed && *node != witness);
    let cuts = others.flat_map(|other| [(deposed, other), (other, deposed)]).collect();
    cluster.world.cut(Partition { kind: PartitionKind::Isolate, cuts });
    cluster.ask(deposed, Task::Propose);
    pass(&mut cluster, 12)?;
    cluster.world.crash(deposed)?;
    let leader = elected(&mut cluster, Some(deposed))?;
    cluster.ask(leader, Task::Propose);
    pass(&mut cluster, 8)?;
    cluster.heal()?;
    pass(&mut cluster, 14)?;
    Ok((run.trace.picture("A leader is lost, and another elected", 110), deposed, leader))
}

/// A file in Cargo's target directory.
fn default_file() -> PathBuf {
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from);
    target.join("spacetime.svg")
}

/// Options without random faults.
fn calm(mut options: Options) -> Options {
    options.nodes = 5;
    options.faults = Faults::none();
    options.wipe = None;
    options.config = Config::new(1);
    options.config.heartbeat_interval = Duration::from_millis(50);
    options.write_delay = Duration::ZERO..Duration::from_micros(50);
    options.sync_delay = Duration::from_micros(200)..Duration::from_micros(900);
    options.apply_delay = Duration::from_micros(10)..Duration::from_micros(50);
    options.wake_delay = Duration::ZERO;
    options
}

/// Runs until another node than this one is the leader.
fn elected(cluster: &mut Cluster, but: Option<NodeId>) -> Result<NodeId, Box<dyn Error>> {
    cluster.world.demand("a leader", Duration::from_secs(5), |world| {
        world.alive().any(|(id, host)| Some(id) != but && host.status().role == RoleKind::Leader)
    })?;
    let leads = |(id, host): (NodeId, &quorate_tests::raft::Host)| {
        (Some(id) != but && host.status().role == RoleKind::Leader).then_some(id)
    };
    cluster.world.alive().find_map(leads).ok_or_else(|| "no leader".into())
}

fn pass(cluster: &mut Cluster, millis: u64) -> Result<(), Box<dyn Error>> {
    Ok(cluster.world.run_until(cluster.world.now() + Duration::from_millis(millis))?)
}

const SEED: u64 = 3;
