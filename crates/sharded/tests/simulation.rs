//! The crate's own code, on a paused clock, a faulty network and disks that lose unsynced writes.
//!
//! Each seed grows the data until ranges split, adds a node, and shrinks the data until ranges merge. Most
//! seeds kill one or two nodes permanently during those steps. Some drain a node, wipe a disk, declare live
//! nodes dead, or upgrade the program or a canary. Backups run beside the steps. At the end, lost ranges are
//! recovered, and some seeds restore a backup.

mod backups;
mod faults;
mod users;
mod world;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join};
use quorate_core::NodeId;
use quorate_sharded::partition::{PartitionId, Step};
use quorate_sharded::{NodeState, RangeStatus, Status};
use quorate_sim::check::{Budget, Register};
use quorate_sim::clients::Recorder;
use quorate_sim::driver::{self, Cluster, Plan};
use quorate_sim::{Faults, Promise, Run, Seeds, Violation};
use quorate_wal::SimulatedDisk;

use self::backups::Backups;
use self::faults::{Coverage, STEPS};
use self::users::{PERMANENT, Positions, REGISTERS, User};
use self::world::{NODES, Service, World};
use crate::store::ms;

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn no_key_is_lost_or_has_two_owners_and_ranges_with_a_majority_are_repaired() {
    if std::env::var_os("QUORATE_SEED").is_some() {
        tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).without_time().init();
    }
    let (coverage, seeds) = (Coverage::default(), Seeds::from_env(0..SEEDS, REPLAY).unwrap());
    seeds.check(|run| scenario(run, &coverage));
    let coverage = coverage.into_inner().unwrap();
    println!("faults during steps: {coverage:?}");
    if seeds.range().start == 0 && seeds.range().end >= SEEDS {
        assert_eq!(
            coverage.len(),
            16,
            "each kind of step meets each fault and a backup, a range is lost, both kinds of upgrade finish, and a restore meets a fault"
        );
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_seed_replays() {
    Seeds::exactly(0..2, REPLAY).check_twice(|run| scenario(run, &Coverage::default()));
}

fn scenario(run: &mut Run, coverage: &Coverage) -> Result<(), Violation> {
    let swarm = &mut run.swarm;
    let deaths = ["first_death", "second_death"].map(|name| STEPS[swarm.number(name, 0..3) as usize]);
    let deaths = deaths[..swarm.pick("deaths", &[1, 1, 1, 1, 2, 2, 2, 2, 2, 0])].to_vec();
    let is_impatient = deaths.is_empty() && swarm.chance("impatient", 500_000);
    let world = Arc::new(World::new(swarm, is_impatient));
    let chance = swarm.pick("aimed_fault_ppm", &[20_000, 100_000, 300_000]);
    let script = Script {
        wiped: (deaths.is_empty() && !is_impatient).then(|| swarm.number("wiped_node", 1..4)),
        drained: swarm.chance("drain", 250_000).then(|| swarm.number("drained_node", 1..NODES)),
        delay: swarm.duration("delay", Duration::ZERO..ms(400)),
    };
    let upgraded = swarm.pick("upgraded_nodes", &[0, 1, NODES]);
    let (backups, restores) = (Backups::new(), swarm.chance("restore", 300_000));
    // Random faults of all kinds last for a second of some runs. The rest has jitter and reordering.
    let storm = Faults::draw_within(swarm, &Promise { reordering: true, ..driver::promise() });
    let storm_at =
        swarm.chance("storm", 200_000).then(|| swarm.duration("storm_at", Duration::ZERO..ms(3000)));
    let mut calm = Faults::none();
    (calm.link.latency, calm.link.reordering) = (ms(0)..ms(3), storm.link.reordering);
    let (trace, plan) = (run.trace.clone(), Plan { nodes: NODES as _, ..Plan::default() });
    driver::simulate(run, &plan, Service(world.clone()), async |cluster| {
        cluster.invariant("no key has two owners", move |_| {
            world.overlap.lock().unwrap().take().map_or(Ok(()), Err)
        });
        let (recorder, positions) = (Recorder::new(), Positions::default());
        let user = |id| User {
            cluster: &cluster,
            recorder: &recorder,
            positions: &positions,
            id,
            rng: cluster.rng(),
            connection: None,
        };
        let (mut operator, mut first, mut second, mut archivist) = (user(0), user(1), user(2), user(3));
        let fill =
            async |bytes| drop(join_all(PERMANENT.map(async |key| user(0).resize(key, bytes).await)).await);
        cluster.demand("the cluster forms", PATIENCE, fill(1)).await?;
        cluster.unleash(calm.clone());
        let weather = async {
            if let Some(at) = storm_at {
                cluster.pass(at).await;
                cluster.unleash(storm);
                cluster.pass(ms(1000)).await;
                cluster.unleash(calm);
            }
            std::future::pending().await
        };
        let upgrade = async {
            if upgraded > 0 { faults::upgrade(&cluster, upgraded == 1, coverage).await } else { Ok(()) }
        };
        let survive = async {
            tokio::select! {
                biased;
                result = try_join(script.run(&mut operator, fill), upgrade) => result?.0,
                violation = backups.take(&mut archivist, coverage) => return Err(violation),
                violation = faults::inject(&cluster, chance, coverage) => return Err(violation),
                violation = first.work() => return Err(violation),
                violation = second.work() => return Err(violation),
                () = faults::kill(&cluster, deaths, coverage) => {}
                () = weather => {}
            }
            faults::end(&cluster).await?;
            check_recovery(&mut operator).await
        };
        let lost = survive.await;
        recorder.demand_linearizable(&Register::default(), &Budget::default(), &trace)?;
        let lost = match lost {
            // Nothing is repaired without the metadata.
            Err(stall)
                if stall.detail.starts_with("timed out")
                    && cluster.program().0.has_lost_metadata(script.drained) =>
            {
                return Ok(());
            }
            lost => lost?,
        };
        if !lost.is_empty() && cluster.program().0.can_recover() {
            count(coverage, "range", "lost");
            recover(&mut operator, lost).await?;
        }
        if restores { backups.restore(&mut operator, coverage).await } else { Ok(()) }
    })
}

/// What the operator does. None of it repairs anything.
struct Script {
    /// The node that loses its disk during the first split.
    wiped: Option<u64>,
    drained: Option<u64>,
    delay: Duration,
}

impl Script {
    async fn run(&self, operator: &mut User<'_>, fill: impl AsyncFn(u64)) -> Result<(), Violation> {
        let cluster = operator.cluster;
        let world = &cluster.program().0;
        let until = async |holds: &dyn Fn(&Status) -> bool| {
            drop(world.status.subscribe().wait_for(|it| holds(it)).await)
        };
        let script = async {
            cluster.demand("writes succeed", PATIENCE, fill(100)).await?;
            if let Some(node) = self.wiped {
                cluster.pass(self.delay).await;
                cluster.crash(node);
                world.disks.lock().unwrap().insert(node.into(), SimulatedDisk::new(node));
                cluster.start(node).await?;
            }
            cluster.demand("ranges split", PATIENCE, until(&|status| status.ranges.len() > 1)).await?;
            world.off.send_modify(|off| off.clear());
            cluster.demand("a node joins", PATIENCE, until(&|status| status.node(NODES).is_some())).await?;
            cluster.pass(self.delay).await;
            if let Some(node) = self.drained {
                let drain = async {
                    while operator.client().await.drain(node).await.is_err() {
                        operator.connection = None;
                    }
                };
                cluster.demand("a node is drained", PATIENCE, drain).await?;
            }
            cluster.demand("writes succeed", PATIENCE, fill(1)).await?;
            cluster.demand("ranges merge", PATIENCE, until(&|status| status.ranges.len() == 1)).await
        };
        let is_any_lost = |status: &Status| status.ranges.iter().any(|range| is_lost(world, status, range));
        tokio::select! {
            biased;
            result = script => result,
            () = until(&is_any_lost) => Ok(()),
        }
    }
}

/// Whether half of the range's nodes have died permanently. During a move, the new node may already vote.
fn is_lost(world: &World, status: &Status, range: &RangeStatus) -> bool {
    let added = status.steps.iter().filter_map(|step| match step {
        Step::AddReplica { partition, node } | Step::RemoveReplica { partition, node } => {
            (partition.id() == range.partition.id()).then_some(node)
        }
        _ => None,
    });
    let nodes = std::collections::BTreeSet::from_iter(range.partition.replicas().iter().chain(added));
    2 * nodes.iter().filter(|node| world.dead.borrow().contains(node)).count() >= nodes.len()
}

/// Each range is on three live nodes and serves, or is lost and reported. Live nodes store only what they are
/// assigned. Returns the lost ranges.
async fn check_recovery(operator: &mut User<'_>) -> Result<Vec<PartitionId>, Violation> {
    let cluster = operator.cluster;
    let world = &cluster.program().0;
    world.off.send_modify(|off| off.clear());
    let is_live = |node: &NodeId| !world.dead.borrow().contains(node);
    let is_settled = |status: &Status| {
        let is_done = |range: &RangeStatus| match range.partition.replicas() {
            _ if is_lost(world, status, range) => !range.has_majority || range.is_stuck,
            replicas => {
                replicas.len() == 3
                    && replicas.iter().all(is_live)
                    && range.leader.is_some()
                    && !range.is_stuck
            }
        };
        let mut staying =
            status.nodes.iter().filter(|node| is_live(&node.id) && node.state != NodeState::Removed);
        status.ranges.iter().all(is_done)
            && staying.all(|node| stored(cluster, node.id) == Some(1 + node.replicas))
    };
    let (mut latest, deadline) = (None, cluster.now() + PATIENCE);
    let status = loop {
        match operator.server().await.survey().await {
            Ok(status) if is_settled(&status) => break status,
            status => latest = status.ok().or(latest),
        }
        if cluster.now() > deadline {
            let servers = cluster.nodes().iter().filter_map(|node| {
                Some((node, stored(cluster, *node), cluster.node(*node)?.server()?.health()))
            });
            let detail = format!(
                "timed out with {:?} dead: {latest:?}; {:?}",
                *world.dead.borrow(),
                Vec::from_iter(servers)
            );
            return Err(Violation::new("each range that keeps a majority is repaired", detail));
        }
        cluster.pass(ms(300)).await;
    };
    let lost = Vec::from_iter(status.ranges.iter().filter(|range| is_lost(world, &status, range)));
    let is_kept = |key: &&str| lost.iter().all(|range| !range.partition.contains(key.as_bytes()));
    let read_all = async {
        for key in REGISTERS.into_iter().filter(is_kept) {
            while !operator.read(key).await? {}
        }
        for key in PERMANENT.into_iter().filter(is_kept) {
            let slots = loop {
                if let Ok((slots, _)) = operator.client().await.query(key, ()).await {
                    break slots;
                }
                operator.connection = None;
            };
            slots.get(key).ok_or_else(|| Violation::new("no key is lost", format!("{key} is missing")))?;
        }
        Ok(())
    };
    cluster.demand("the surviving ranges serve", PATIENCE, read_all).await??;
    Ok(lost.iter().map(|range| range.partition.id()).collect())
}

/// Recovers the lost ranges from their last copies, which may lack any write. Each range then gets three live
/// nodes.
async fn recover(operator: &mut User<'_>, lost: Vec<PartitionId>) -> Result<(), Violation> {
    let cluster = operator.cluster;
    let world = &cluster.program().0;
    // A copy may replay a split that the others have undone.
    world.stop_checking_ownership();
    let is_whole = |range: &RangeStatus| {
        range.leader.is_some()
            && !range.is_stuck
            && range.partition.replicas().iter().all(|it| !world.dead.borrow().contains(it))
    };
    let mut latest = None;
    let recover = async {
        for range in lost {
            while let Err(error) = operator.server().await.recover_range(range).await {
                if error.to_string().contains("there is no range") {
                    break;
                }
                latest = Some(format!("{error}"));
            }
        }
        let mut next = Some(String::new());
        while let Some(start) = &next {
            match operator.client().await.query(start, ()).await {
                Ok((slots, end)) => {
                    assert!(
                        slots.keys().all(|key| end.as_ref().is_none_or(|end| key < end)),
                        "{slots:?} before {end:?}"
                    );
                    next = end;
                }
                Err(error) => (latest, operator.connection) = (Some(format!("{error}")), None),
            }
        }
        loop {
            match operator.server().await.survey().await {
                Ok(status) if status.ranges.iter().all(is_whole) => return,
                status => latest = Some(format!("{status:?}")),
            }
            cluster.pass(ms(300)).await;
        }
    };
    let result = cluster.demand("lost ranges are recovered", PATIENCE, recover).await;
    result.map_err(|violation| {
        Violation::new("lost ranges are recovered", format!("{}: {latest:?}", violation.detail))
    })
}

fn count(coverage: &Coverage, kind: &'static str, fault: &'static str) {
    *coverage.lock().unwrap().entry((kind, fault)).or_default() += 1;
}

/// The number of Raft groups in the log of a node that is ready.
fn stored(cluster: &Cluster<Service>, node: NodeId) -> Option<usize> {
    let process = cluster.node(node)?;
    let server = process.server()?;
    let is_drained = server.state().node(node).is_some_and(|it| it.state == NodeState::Draining);
    (is_drained || server.health().is_ok()).then(|| process.log.groups().len())
}

const PATIENCE: Duration = Duration::from_secs(60);
const SEEDS: u64 = 40;
const REPLAY: &str = "cargo test --release -p quorate-sharded --test integration simulation::no_key";
