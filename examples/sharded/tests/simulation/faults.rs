//! Faults that are aimed at splits, merges and moves. These are short, so random timing alone would miss them.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use quorate_core::{NodeId, Rng};
use quorate_partition::Step;
use quorate_sim::driver::Cluster;
use quorate_sim::{Partition, PartitionKind, Violation};

use super::world::Store;

/// How many faults of each kind began during each kind of step.
pub(super) type Coverage = Mutex<BTreeMap<(&'static str, &'static str), u64>>;

/// Injects up to two faults into each kind of step, each just after a step has advanced.
pub(super) async fn inject(cluster: &Cluster<Store>, chance: u32, coverage: &Coverage) -> Violation {
    let (world, mut rng) = (&cluster.program().0, cluster.rng());
    let mut injected = BTreeMap::<_, u32>::new();
    loop {
        world.advanced.notified().await;
        if !rng.chance(chance) {
            continue;
        }
        cluster.pass(Duration::from_millis(rng.range(0..8))).await;
        let step = match world.metadata.borrow().catalog().and_then(|catalog| catalog.steps().next()) {
            None => continue,
            Some((_, Step::Split { .. })) => "split",
            Some((_, Step::Merge { .. })) => "merge",
            Some(_) => "move",
        };
        let count = injected.entry(step).or_default();
        *count += 1;
        if *count > 2 {
            continue;
        }
        let fault = ["crash", "partition"][rng.index(2)];
        *coverage.lock().unwrap().entry((step, fault)).or_default() += 1;
        let lasting = rng.duration(Duration::from_millis(5)..Duration::from_millis(600));
        if fault == "partition" {
            let kind = PartitionKind::ALL[rng.index(PartitionKind::ALL.len())];
            let cut = cluster.cut(Partition::draw(kind, cluster.nodes(), &mut rng));
            cluster.pass(lasting).await;
            cluster.mend(cut);
        } else if let Err(violation) = cut_power(cluster, &mut rng, lasting).await {
            return violation;
        }
    }
}

/// Crashes one node or several, often between a write and its sync.
async fn cut_power(cluster: &Cluster<Store>, rng: &mut Rng, lasting: Duration) -> Result<(), Violation> {
    let (world, first) = (&cluster.program().0, rng.range(0..4));
    let victims =
        Vec::from_iter((0..[1, 1, 2, 4][rng.index(4)]).map(|next| NodeId::new((first + next) % 4 + 1)));
    for node in victims.iter().filter(|node| cluster.node(**node).is_some()) {
        let disk = &world.disks.lock().unwrap()[node];
        disk.stop_after(disk.operations() + rng.range(0..4));
        world.failing.lock().unwrap().insert(*node);
    }
    cluster.pass(Duration::from_millis(rng.range(1..6))).await;
    victims.iter().for_each(|node| cluster.crash(*node));
    cluster.pass(lasting).await;
    for node in victims {
        cluster.start(node).await?;
    }
    Ok(())
}
