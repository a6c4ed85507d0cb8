//! Clusters converge after loss, partitions, pauses, clock faults, restarts, new addresses, leaves and
//! duplicate IDs.

mod process;

use std::time::Duration;

use quorate_membership::swim::Input;
use quorate_membership::{Config, Liveness};
use quorate_sim::links::{Partition, PartitionKind};
use quorate_sim::{Faults, NodeId, Rng, Run, Seeds, Time, Violation, World};

use self::process::{Bug, Process};

const REPLAY: &str =
    "cargo test --release -p quorate-membership --test integration simulation::clusters_converge";
const PROBE: Duration = Duration::from_millis(100);

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn clusters_converge() {
    Seeds::from_env(0..100, REPLAY).unwrap().check(|run| scenario(run, None));
}

#[test]
fn runs_are_deterministic() {
    Seeds::exactly(0..5, REPLAY).check_twice(|run| scenario(run, None));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn injected_bugs_are_caught() {
    for bug in [
        Bug::KeepsOldAddresses,
        Bug::ContactsSeedsOnlyOnce,
        Bug::IgnoresSyncResponses,
        Bug::RestartLooksLikeTheOldProcess,
        Bug::LosesFailedEvents,
    ] {
        let result = Seeds::exactly(0..100, REPLAY).with_shrink_runs(0).run(|run| scenario(run, Some(bug)));
        assert!(result.is_err(), "{bug:?} was not caught");
    }
}

fn scenario(run: &mut Run, bug: Option<Bug>) -> Result<(), Violation> {
    let size = run.swarm.pick("nodes", &[2, 3, 5, 8, 12]);
    let mut config = Config::default().with_seeds(["1:0"]).with_probe_interval(PROBE);
    config.tombstone_retention = PROBE * run.swarm.pick("retention_probes", &[10, 36_000]);
    // The host after the last runs a second process with the last one's ID.
    let duplicate = run.swarm.chance("duplicate", 200_000).then_some(NodeId::new(size + 1));
    let mut rng = run.swarm.rng().fork();
    let mut world = World::new(&mut run.swarm, &run.trace, move |start| {
        let id = start.node.min(NodeId::new(size));
        Ok(Process::new(start, id, config.clone(), bug))
    });
    (1..=size).map(NodeId::new).chain(duplicate).try_for_each(|host| world.add(host))?;

    world.unleash(Faults::draw(&mut run.swarm));
    for _ in 0..5 {
        world.run_until(world.now() + rng.duration(Duration::ZERO..PROBE * 15))?;
        operate(&mut world, &mut rng)?;
    }
    let hosts: Vec<_> = world.nodes().collect();
    for host in &hosts {
        world.task(*host, Duration::ZERO, Input::SetMetadata("last".into()));
    }
    world.heal()?;

    if let Some(duplicate) = duplicate {
        settle(&mut world, "duplicates stop competing", 400, |_| true)?;
        world.crash(if rng.chance(500_000) { duplicate } else { NodeId::new(size) })?;
    }
    settle(&mut world, "views converge after the faults", 600, views_agree)?;

    // The seed may be among those that never return.
    world.crash(hosts[rng.index(hosts.len())])?;
    world.task(hosts[rng.index(hosts.len())], Duration::ZERO, Input::Leave);
    settle(&mut world, "crashed and departed members are dropped", 400, views_agree)
}

/// Does one thing that an operator or a long outage would.
fn operate(world: &mut World<Process>, rng: &mut Rng) -> Result<(), Violation> {
    let hosts: Vec<_> = world.nodes().collect();
    let host = hosts[rng.index(hosts.len())];
    match rng.index(5) {
        0 => {
            let restarting: Vec<_> = hosts.iter().filter(|_| rng.chance(850_000)).collect();
            restarting.iter().try_for_each(|host| world.crash(**host))?;
            for host in restarting {
                world.run_until(world.now() + rng.duration(Duration::ZERO..PROBE))?;
                world.start(*host)?;
            }
        }
        1 => {
            let kind = PartitionKind::ALL[rng.index(PartitionKind::ALL.len())];
            world.cut(Partition::draw(kind, &hosts, rng));
            world.run_until(world.now() + rng.duration(Duration::ZERO..PROBE * 100))?;
        }
        2 => {
            world.task(host, Duration::ZERO, Input::Leave);
            world.run_until(world.now() + PROBE * 15)?;
            // A pause may have held the task back, and the crash cancels it.
            world.crash(host)?;
        }
        3 => drop(world.task(host, Duration::ZERO, Input::SetMetadata(rng.next_u64().to_string().into()))),
        _ => world.crash(host)?,
    }
    Ok(())
}

/// Demands that `holds` is true, and that no node reports an event, for longer than a sync interval.
fn settle(
    world: &mut World<Process>,
    name: &str,
    within_probes: u32,
    holds: fn(&World<Process>) -> bool,
) -> Result<(), Violation> {
    let (mut events, mut since, mut next_check) = (0, world.now(), Time::ZERO);
    world
        .demand(name, PROBE * within_probes, |world| {
            if world.now() < next_check {
                return false;
            }
            next_check = world.now() + PROBE * 5;
            let total = world.alive().map(|(_, process)| process.events).sum();
            if total != events || !holds(world) {
                (events, since) = (total, world.now());
            }
            world.now() - since > PROBE * 35
        })
        // Without a running node there is nothing to check, and no event to check it at.
        .or_else(|violation| if running(world).next().is_none() { Ok(()) } else { Err(violation) })
}

fn running(world: &World<Process>) -> impl Iterator<Item = &Process> {
    world.alive().map(|(_, process)| process).filter(|process| !process.has_left)
}

/// Each snapshot and event stream shows exactly the running nodes, as they see themselves, and none is
/// suspected.
fn views_agree(world: &World<Process>) -> bool {
    let own = |process: &Process| process.core.members().member(process.id).cloned();
    let truth: Vec<_> = running(world).filter_map(own).collect();
    running(world).all(|process| {
        process.core.members()[..] == truth[..]
            && process.view.values().eq(truth.iter().filter(|member| member.id() != process.id))
            && !truth.iter().any(|member| process.core.is_suspected(member.id()))
    })
}
