//! Plans for three replicas in five zones, at one size and at ten times the partitions and nodes.

use std::hint::black_box;

use quorate_benches::{cpu_nanos, measure, medians, selected};
use quorate_core::Rng;
use quorate_partition::planner::{Node, Planner, Usage};
use quorate_partition::{PartitionMap, Scheme};

#[derive(Clone, Copy, PartialEq)]
enum Change {
    /// A tenth of the nodes are new.
    Grow,
    /// A tenth of the nodes leave.
    Drain,
    /// Like `Grow`, but sizes and loads differ by up to a hundred times and the old nodes are unbalanced.
    Skewed,
    /// Replicas start on random nodes, whatever their zones.
    Scattered,
}

pub(crate) fn run() {
    let changes = [
        ("grow", Change::Grow),
        ("drain", Change::Drain),
        ("skewed", Change::Skewed),
        ("scattered", Change::Scattered),
    ];
    for (label, change) in changes {
        for (partitions, nodes) in [(16_384, 1000), (163_840, 10_000)] {
            let name = format!("partition/plan/{label}/partitions={partitions}/nodes={nodes}");
            if !selected(&name) {
                continue;
            }
            let (map, planner) = cluster(change, partitions, nodes);
            let plan = || planner.plan(&map).expect("the constraints can be met");
            let [nanos] = medians(5, [&mut || cpu_nanos(1, |_| drop(black_box(plan())))]);
            measure(&name, nanos / 1e6, "ms_cpu");

            let (plan, mut after) = (plan(), map.clone());
            plan.apply(&mut after).expect("the plan is valid");
            assert!(planner.plan(&after).expect("it was possible before").is_empty());
            measure(&format!("{name}/moves"), plan.operations().len() as f64, "moves");
        }
    }
}

fn cluster(change: Change, partitions: u32, nodes: u64) -> (PartitionMap, Planner) {
    let mut rng = Rng::from_seed(1);
    let node = |id: u64| Node::new(id).zone(format!("zone-{}", id % 5));
    let old = if matches!(change, Change::Grow | Change::Skewed) { nodes / 10 * 9 } else { nodes };
    let replicas = (0..partitions).map(|slot| {
        let first = rng.range(0..old);
        let second = rng.range(1..old / 2);
        let third = rng.range(old / 2..old);
        (slot.to_be_bytes(), [0, second, third].map(|offset| (first + offset) % old))
    });
    let mut map = PartitionMap::new(Scheme::HashSlots(partitions), replicas).expect("the slots ascend");
    if change != Change::Scattered {
        let balanced = Planner::new(3).nodes((0..old).map(node)).plan(&map).expect("there are enough zones");
        balanced.apply(&mut map).expect("the plan is valid");
    }
    let leaving = |id| change == Change::Drain && id >= nodes / 10 * 9;
    let planner = Planner::new(3).nodes((0..nodes).map(|id| node(id).weight(u32::from(!leaving(id)))));
    let mut skewed = || rng.range(1..11) * rng.range(1..11);
    let usage = Vec::from_iter(map.iter().map(|part| (part.id(), Usage::new(skewed() << 20, skewed()))));
    let planner = if change == Change::Skewed { planner.usage(usage) } else { planner };
    (map, planner)
}
