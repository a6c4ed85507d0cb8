//! Faults that are aimed at splits, merges and moves. These are short, so random timing alone would miss
//! them.

use std::collections::BTreeMap;
use std::sync::Mutex;

use quorate_core::{NodeId, Rng};
use quorate_sharded::partition::Step;
use quorate_sim::Violation;
use quorate_sim::driver::Cluster;
use quorate_sim::links::{Partition, PartitionKind};

use super::count;
use super::world::{NODES, Service};
use crate::store::ms;

/// How many faults of each kind began during each kind of step.
pub(super) type Coverage = Mutex<BTreeMap<(&'static str, &'static str), u64>>;

pub(super) const STEPS: [&str; 3] = ["split", "move", "merge"];

/// Waits until a step has just advanced. Returns its kind and its nodes.
pub(super) async fn next_step(
    cluster: &Cluster<Service>,
    rng: &mut Rng,
    chance: u32,
) -> (&'static str, Vec<NodeId>) {
    let world = &cluster.program().0;
    loop {
        world.advanced.notified().await;
        if !rng.chance(chance) {
            continue;
        }
        cluster.pass(ms(rng.range(0..8))).await;
        let steps = &world.status.borrow().steps;
        return match steps.get(rng.index(steps.len().max(1))) {
            Some(Step::Split { left, .. }) => ("split", left.replicas().to_vec()),
            Some(Step::Merge { merged, .. }) => ("merge", merged.replicas().to_vec()),
            Some(Step::AddReplica { partition, node } | Step::RemoveReplica { partition, node }) => {
                ("move", [partition.replicas(), &[*node]].concat())
            }
            _ => continue,
        };
    }
}

/// Kills a node of a running step permanently, in a step of each of the given kinds.
pub(super) async fn kill(cluster: &Cluster<Service>, mut kinds: Vec<&'static str>, coverage: &Coverage) {
    let (world, mut rng) = (&cluster.program().0, cluster.rng());
    while !kinds.is_empty() {
        let (kind, mut nodes) = next_step(cluster, &mut rng, 600_000).await;
        while let Some(index) = kinds.iter().position(|other| *other == kind) {
            kinds.remove(index);
            nodes.retain(|node| !world.dead.borrow().contains(node));
            // Some second deaths spare the range of the first.
            let victim =
                if rng.chance(250_000) { rng.range(1..NODES).into() } else { nodes[rng.index(nodes.len())] };
            world.dead.send_modify(|dead| _ = dead.insert(victim));
            cluster.crash(victim);
            count(coverage, kind, "death");
            if rng.chance(500_000) {
                break;
            }
        }
    }
    std::future::pending().await
}

/// Injects up to two passing faults into each kind of step.
pub(super) async fn inject(cluster: &Cluster<Service>, chance: u32, coverage: &Coverage) -> Violation {
    let (mut injected, mut rng) = (BTreeMap::<_, u32>::new(), cluster.rng());
    loop {
        let (step, _) = next_step(cluster, &mut rng, chance).await;
        let earlier = injected.entry(step).or_default();
        *earlier += 1;
        if *earlier > 2 {
            continue;
        }
        let fault = ["crash", "partition"][rng.index(2)];
        count(coverage, step, fault);
        let lasting = rng.duration(ms(5)..ms(600));
        if fault == "partition" {
            let kind = PartitionKind::ALL[rng.index(PartitionKind::ALL.len())];
            let cut = cluster.cut(Partition::draw(kind, cluster.nodes(), &mut rng));
            cluster.pass(lasting).await;
            cluster.heal_fault(cut);
        } else if let Err(violation) = cut_power(cluster, &mut rng, lasting).await {
            return violation;
        }
    }
}

/// Restarts the nodes on the newer program in turn, each when a step has advanced or after a pause. A canary
/// goes back instead.
pub(super) async fn upgrade(
    cluster: &Cluster<Service>,
    is_canary: bool,
    coverage: &Coverage,
) -> Result<(), Violation> {
    let (world, mut rng) = (&cluster.program().0, cluster.rng());
    let first = rng.range(0..NODES);
    for turn in 0..if is_canary { 2 } else { NODES } {
        let _ = tokio::time::timeout(ms(800), next_step(cluster, &mut rng, 300_000)).await;
        let node = NodeId::new((first + if is_canary { 0 } else { turn }) % NODES + 1);
        cluster.crash(node);
        if !world.upgraded.lock().unwrap().insert(node) {
            world.upgraded.lock().unwrap().remove(&node);
        }
        cluster.start(node).await?;
    }
    count(coverage, "upgrade", if is_canary { "rolled back" } else { "complete" });
    Ok(())
}

/// Ends all faults, and starts the nodes that are down.
pub(super) async fn end(cluster: &Cluster<Service>) -> Result<(), Violation> {
    // A disk may have been about to fail.
    let failing = cluster.program().0.failing.lock().unwrap().clone();
    failing.into_iter().for_each(|node| cluster.crash(node));
    cluster.heal().await
}

/// Crashes one node or several, often between a write and its sync.
async fn cut_power(
    cluster: &Cluster<Service>,
    rng: &mut Rng,
    lasting: std::time::Duration,
) -> Result<(), Violation> {
    let (world, first) = (&cluster.program().0, rng.range(0..NODES));
    let victims = Vec::from_iter(
        (0..[1, 1, 2, NODES][rng.index(4)]).map(|next| NodeId::new((first + next) % NODES + 1)),
    );
    for node in victims.iter().filter(|node| cluster.node(**node).is_some()) {
        let disk = &world.disks.lock().unwrap()[node];
        disk.stop_after(disk.operations() + rng.range(0..4));
        world.failing.lock().unwrap().insert(*node);
    }
    cluster.pass(ms(rng.range(1..6))).await;
    victims.iter().for_each(|node| cluster.crash(*node));
    cluster.pass(lasting).await;
    for node in victims {
        cluster.start(node).await?;
    }
    Ok(())
}
