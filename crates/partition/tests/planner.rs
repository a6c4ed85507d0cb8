use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use quorate_core::Rng;
use quorate_partition::planner::{FailureDomain, Node, NodeState, PlanError, Planner, Usage};
use quorate_partition::{Location, Operation, PartitionMap, Plan, Scheme, Slots};

use crate::{map_on, n, p, seeds};

/// A random cluster whose nodes are numbered from 0.
#[derive(Debug)]
struct Case {
    replicas: usize,
    weights: Vec<u32>,
    zones: Vec<usize>,
    capacities: Vec<u64>,
    usage: Vec<Usage>,
    map: PartitionMap,
}

impl Case {
    fn new(rng: &mut Rng, nodes_max: usize, partitions_max: usize) -> Self {
        let (replicas, zones) = (1 + rng.index(5), 1 + rng.index(4));
        let (nodes, partitions) =
            (replicas + 1 + rng.index(nodes_max - replicas), 1 + rng.index(partitions_max));
        let heaviest = [1, 1, 3][rng.index(3)];
        let mut weights = Vec::from_iter((0..nodes).map(|_| 1 + rng.index(heaviest) as u32));
        weights[rng.index(nodes)] *= rng.index(2) as u32;
        let old = replicas + rng.index(nodes - replicas + 1);
        let map = map_on((0..partitions).map(|_| {
            let count = if rng.chance(100_000) { 1 + rng.index(old.min(4)) } else { replicas };
            let mut nodes = Vec::from_iter(0..old as u64);
            Vec::from_iter((0..count).map(|_| nodes.swap_remove(rng.index(nodes.len()))))
        }));
        let zones = (0..nodes).map(|_| rng.index(zones)).collect();
        Self {
            replicas,
            weights,
            zones,
            capacities: vec![u64::MAX; nodes],
            usage: vec![Usage::default(); partitions],
            map,
        }
    }

    fn planner(&self) -> Planner {
        let node = |i: usize| {
            Node::new(i as u64)
                .weight(self.weights[i])
                .zone(self.zones[i].to_string())
                .capacity(self.capacities[i])
        };
        Planner::new(self.replicas)
            .nodes((0..self.weights.len()).map(node))
            .usage((1..).map(p).zip(self.usage.clone()))
    }

    fn placement(&self) -> Vec<BTreeSet<usize>> {
        self.map.iter().map(|part| part.replicas().iter().map(|node| node.get() as usize).collect()).collect()
    }

    /// The most replicas in one zone.
    fn crowding(&self, nodes: &BTreeSet<usize>) -> usize {
        nodes
            .iter()
            .map(|a| nodes.iter().filter(|b| self.zones[*a] == self.zones[**b]).count())
            .max()
            .unwrap()
    }

    /// The sets of live nodes that are spread as well as possible.
    fn valid_sets(&self) -> Vec<BTreeSet<usize>> {
        let nodes = 0..self.weights.len();
        let masks = (0_u32..1 << nodes.len()).filter(|mask| mask.count_ones() as usize == self.replicas);
        let sets = masks.map(|mask| BTreeSet::from_iter(nodes.clone().filter(|node| mask >> node & 1 == 1)));
        let mut sets = Vec::from_iter(sets.filter(|set| set.iter().all(|node| self.weights[*node] > 0)));
        let zones =
            |set: &BTreeSet<usize>| BTreeSet::from_iter(set.iter().map(|node| self.zones[*node])).len();
        let spread = |set: &BTreeSet<usize>| (self.crowding(set), Reverse(zones(set)));
        let best = sets.iter().map(spread).min();
        sets.retain(|set| Some(spread(set)) == best);
        sets
    }

    /// The sum of `count² / weight`, times 6.
    fn imbalance(&self, counts: &[u32]) -> u32 {
        counts.iter().zip(&self.weights).map(|(count, weight)| 6 * count * count / weight.max(&1)).sum()
    }

    /// Checks each prefix of the plan and its result, and returns the replica count of each node.
    fn check(&self, plan: &Plan) -> Vec<u32> {
        let (mut placement, valid) = (self.placement(), self.valid_sets());
        let bytes = |placement: &[BTreeSet<usize>], node| -> u64 {
            placement
                .iter()
                .zip(&self.usage)
                .filter(|(set, _)| set.contains(&node))
                .map(|(_, usage)| usage.bytes)
                .sum()
        };
        for operation in plan.operations() {
            let (Operation::Move { partition, .. }
            | Operation::AddReplica { partition, .. }
            | Operation::RemoveReplica { partition, .. }) = operation
            else {
                panic!("{operation}")
            };
            let index = partition.get() as usize - 1;
            let before = placement[index].clone();
            if let Some(to) = operation.target().map(|node| node.get() as usize) {
                assert!(placement[index].insert(to));
                assert!(bytes(&placement, to) <= self.capacities[to], "{operation} overfills in {self:?}");
            }
            assert!(operation.source().is_none_or(|from| placement[index].remove(&(from.get() as usize))));
            assert!(placement[index].len() >= before.len().min(self.replicas));
            if valid.contains(&before) {
                assert!(valid.contains(&placement[index]), "{operation} harms the spread in {self:?}");
            }
        }
        assert!(placement.iter().all(|set| valid.contains(set)), "{self:?}");
        assert!((0..self.weights.len()).all(|node| bytes(&placement, node) <= self.capacities[node]));
        let mut map = self.map.clone();
        plan.apply(&mut map).unwrap();
        assert_eq!(self.planner().plan(&map).unwrap().operations(), [], "{self:?}");
        (0..self.weights.len())
            .map(|node| placement.iter().filter(|set| set.contains(&node)).count() as u32)
            .collect()
    }
}

fn copies(plan: &Plan) -> usize {
    plan.operations().iter().filter_map(Operation::target).count()
}

#[test]
fn equal_partitions_get_the_best_balance_in_the_fewest_copies() {
    for seed in seeds(400) {
        let case = Case::new(&mut Rng::from_seed(seed), 6, 6);
        // An exhaustive search: the fewest copies for each vector of replica counts.
        let mut fewest = BTreeMap::from([(vec![0; case.weights.len()], 0)]);
        let valid = case.valid_sets();
        for old in case.placement() {
            for (counts, copies) in std::mem::take(&mut fewest) {
                for set in &valid {
                    let mut counts = counts.clone();
                    set.iter().for_each(|node| counts[*node] += 1);
                    let best = fewest.entry(counts).or_insert(usize::MAX);
                    *best = (copies + set.difference(&old).count()).min(*best);
                }
            }
        }
        let best = fewest.iter().map(|(counts, copies)| (case.imbalance(counts), *copies)).min();
        let plan = case.planner().plan(&case.map).unwrap();
        assert_eq!(Some((case.imbalance(&case.check(&plan)), copies(&plan))), best, "seed {seed}: {case:?}");
    }
}

#[test]
fn plans_are_safe_at_each_prefix_and_final() {
    let (mut planned, total) = (0, seeds(400).count());
    for seed in seeds(400) {
        let rng = &mut Rng::from_seed(seed);
        let mut case = Case::new(rng, 9, 40);
        let spread = [1, 100][rng.index(2)];
        case.usage.fill_with(|| Usage::new(1 + rng.range(0..spread), rng.range(0..spread).pow(2)));
        let share = case.usage.iter().map(|usage| usage.bytes).sum::<u64>() * case.replicas as u64
            / case.weights.len() as u64;
        case.capacities.fill_with(|| rng.range(share..3 * share + spread));
        match case.planner().plan(&case.map) {
            Ok(plan) => {
                case.check(&plan);
                planned += 1;
            }
            Err(PlanError::Capacity { .. } | PlanError::NoRoom { .. }) => {}
            Err(error) => panic!("seed {seed}: {error}"),
        }
    }
    assert!(planned * 2 > total, "{planned} of {total}");
}

#[test]
fn joining_and_draining_move_only_that_nodes_share() {
    let mut map = PartitionMap::from_slots(&Slots::with_copies(1000, 3, 0..9).unwrap()).unwrap();
    Planner::new(3).nodes(0..9).plan(&map).unwrap().apply(&mut map).unwrap();
    let plan = Planner::new(3).nodes(0..10).plan(&map).unwrap();
    assert!(plan.operations().iter().map(Operation::target).eq([Some(n(9)); 300]));
    plan.apply(&mut map).unwrap();
    let plan = Planner::new(3).nodes(1..10).nodes([Node::new(0).drain()]).plan(&map).unwrap();
    assert!(plan.operations().iter().map(Operation::source).eq([Some(n(0)); 300]));
}

#[test]
fn size_and_load_are_both_evened_out_and_noise_moves_nothing() {
    let rng = &mut Rng::from_seed(1);
    let mut map = map_on([[0]; 200]);
    let usage =
        Vec::from_iter((1..=200).map(|id| (p(id), Usage::new(rng.range(1..1000), rng.range(1..1000)))));
    Planner::new(1).nodes(0..4).usage(usage.clone()).plan(&map).unwrap().apply(&mut map).unwrap();
    for measure in [|usage: &Usage| usage.bytes, |usage: &Usage| usage.load] {
        let mut totals = [0; 4];
        usage.iter().for_each(|(id, usage)| {
            totals[map.get(*id).unwrap().replicas()[0].get() as usize] += measure(usage)
        });
        assert!(totals.iter().max().unwrap() * 10 < totals.iter().min().unwrap() * 13, "{totals:?}");
    }
    for _ in 0..20 {
        let noisy = usage
            .iter()
            .map(|(id, usage)| (*id, Usage::new(usage.bytes, usage.load * rng.range(95..106) / 100)));
        assert_eq!(Planner::new(1).nodes(0..4).usage(noisy).plan(&map).unwrap().operations(), []);
    }
}

#[test]
fn hot_partition_gets_a_node_of_its_own() {
    let mut map = map_on([[1], [1], [1], [2], [2], [2]]);
    let usage = (1..=6).map(|id| (p(id), Usage::new(0, if id == 1 { 1000 } else { 100 })));
    Planner::new(1).nodes([1, 2]).usage(usage).plan(&map).unwrap().apply(&mut map).unwrap();
    assert_eq!(map.iter().filter(|part| part.replicas() == map.lookup(b"").replicas()).count(), 1);
}

#[test]
fn plan_makes_room_before_it_uses_it() {
    let nodes = [Node::new(1).drain(), Node::new(2).capacity(3 << 20), Node::new(3).capacity(2 << 20)];
    let usage = [(p(1), Usage::new(3 << 20, 0)), (p(2), Usage::new(1536, 0))];
    let plan = Planner::new(1).nodes(nodes).usage(usage).plan(&map_on([[1], [2]])).unwrap();
    let text = "plan for map version 1:\n1. move p2 from node 2 to node 3 (1.5 KiB)\n2. move p1 from node 1 to node 2 (3.0 MiB)\n";
    assert_eq!(plan.to_string(), text);
}

#[test]
fn racks_can_be_the_failure_domain() {
    let nodes = [(1, "r1"), (2, "r1"), (3, "r2")]
        .map(|(id, rack)| Node::new(id).location(Location::new("east", rack)));
    let (planner, map) = (Planner::new(2).nodes(nodes), map_on([[1, 2]]));
    assert!(planner.plan(&map).unwrap().is_empty());
    assert_eq!(
        planner.failure_domain(FailureDomain::Rack).plan(&map).unwrap().operations()[0].target(),
        Some(n(3))
    );
}

#[test]
fn pinned_partitions_stay() {
    let plan = Planner::new(1).nodes([1, 2]).pin(p(1)).pin(p(2)).pin(p(4)).plan(&map_on([[1]; 4])).unwrap();
    assert_eq!(plan.operations(), [Operation::Move { partition: p(3), from: n(1), to: n(2), bytes: 0 }]);
}

#[test]
fn impossible_constraints_are_named() {
    let error = |planner: Planner| planner.plan(&map_on([[1, 2]])).unwrap_err().to_string();
    let sized = |capacities: [u64; 3]| {
        let nodes = (1..).zip(capacities).map(|(id, bytes)| Node::new(id).capacity(bytes));
        Planner::new(2).nodes(nodes).usage([(p(1), Usage::new(10, 0))])
    };
    let zoned = [(1, "east"), (2, "east"), (3, "west")].map(|(id, zone)| Node::new(id).zone(zone));
    for (planner, message) in [
        (Planner::new(0).nodes([1, 2]), "`replicas` is 0"),
        (Planner::new(2).nodes([1, 2]).tolerance(f64::NAN), "`tolerance` is NaN"),
        (Planner::new(2), "only 0 have a positive weight"),
        (Planner::new(3).nodes([1, 2]), "3 replicas need as many nodes, but only 2"),
        (Planner::new(2).nodes([1, 2, 1]), "node 1 is listed twice"),
        (Planner::new(2).nodes([1, 3]), "node 2 holds p1 but is not listed"),
        (Planner::new(2).nodes(zoned.clone()).nodes([4]), "node 4 has no location"),
        (
            Planner::new(3).nodes(zoned.clone()).replicas_per_domain_max(1),
            r#"["east", "west"] with at most 1"#,
        ),
        (Planner::new(2).nodes(zoned).pin(p(1)), "p1 is pinned, but the failure domain"),
        (Planner::new(2).nodes([2, 3]).nodes([Node::new(1).drain()]).pin(p(1)), "node 1 is drained"),
        (Planner::new(2).nodes([1, 2]).pin(p(7)), "p7 is not in the map"),
        (sized([10, 5, 4]), "need 20 bytes, but the nodes' capacity is 19"),
        (sized([10, 9, 9]), "capacity for 10 more bytes of p1"),
        (sized([10, 9, 10]).pin(p(1)), "node 2 is over its capacity"),
    ] {
        let error = error(planner);
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn extreme_numbers_do_not_overflow() {
    let usage = [(p(1), Usage::new(u64::MAX, u64::MAX)), (p(2), Usage::new(1, u64::MAX))];
    let planner = Planner::new(1).nodes([Node::new(1), Node::new(2).weight(u32::MAX)]).usage(usage);
    assert!(planner.plan(&map_on([[1], [1]])).unwrap().to_string().contains("to node 2"));
}

fn balanced(partitions: u32, planner: &Planner) -> PartitionMap {
    let slots = (0..partitions).map(|slot| (slot.to_be_bytes(), [0, 1, 2]));
    let mut map = PartitionMap::new(Scheme::HashSlots(partitions), slots).unwrap();
    planner.plan(&map).unwrap().apply(&mut map).unwrap();
    map
}

#[test]
fn a_trickle_of_usage_or_one_busy_partition_moves_nothing() {
    for nodes in [4, 7, 10, 50] {
        let planner = Planner::new(3).nodes(0..nodes);
        let map = balanced(300, &planner);
        let moves = |bytes, first| {
            let usage = (1..=300).map(|id| (p(id), Usage::new(bytes, 0))).chain([(p(1), first)]);
            planner.clone().usage(usage).plan(&map).unwrap().operations().len()
        };
        assert_eq!([1, 20, 10_000].map(|load| moves(512 << 20, Usage::new(512 << 20, load))), [0; 3]);
        assert_eq!(
            [(0, 1), (20, 0), (10 << 20, 0)].map(|(bytes, load)| moves(0, Usage::new(bytes, load))),
            [0; 3]
        );
        assert_eq!(moves(1, Usage::new(10 << 20, 0)), 0);
        let load = |it: &quorate_partition::Partition| if it.replicas().contains(&n(0)) { 1000 } else { 0 };
        let busy_node = map.iter().map(|it| (it.id(), Usage::new(512 << 20, load(it))));
        assert!(!planner.clone().usage(busy_node).plan(&map).unwrap().is_empty());
    }
}

#[test]
fn leaders_are_balanced_after_growth() {
    let planner = |nodes| Planner::new(3).nodes(0..nodes).balance_leaders(true);
    let mut map = balanced(120, &planner(3));
    for nodes in [6, 7, 20] {
        planner(nodes).plan(&map).unwrap().apply(&mut map).unwrap();
        for node in 0..nodes {
            let led = map.iter().filter(|partition| partition.replicas()[0] == n(node)).count() as u64;
            assert!(
                (120 / nodes..=120_u64.div_ceil(nodes)).contains(&led),
                "node {node} of {nodes} leads {led}"
            );
        }
        assert_eq!(planner(nodes).plan(&map).unwrap().operations(), []);
    }
}

#[test]
fn four_replicas_use_all_three_zones() {
    let mut map = map_on([[0, 3, 1, 4]; 30]);
    let planner = Planner::new(4).nodes((0..9).map(|id| Node::new(id).zone((id % 3).to_string())));
    planner.plan(&map).unwrap().apply(&mut map).unwrap();
    assert!(
        map.iter().all(|it| BTreeSet::from_iter(it.replicas().iter().map(|node| node.get() % 3)).len() == 3)
    );
}

#[test]
fn the_weakest_partitions_come_first_and_one_that_fits_nowhere_is_reported() {
    let map = map_on([[1, 3, 4, 5, 6], [1, 3, 4, 5, 6], [1, 2, 4, 5, 6]]);
    let nodes = (1..=8).map(|id| match id {
        1 | 2 => Node::new(id).state(NodeState::Dead),
        7 | 8 => Node::new(id).capacity(10),
        _ => Node::new(id),
    });
    let usage = [(p(1), Usage::new(100, 0)), (p(2), Usage::new(1, 0)), (p(3), Usage::new(1, 0))];
    let proposal = Planner::new(5).nodes(nodes).usage(usage).propose(&map).unwrap();
    assert_eq!(proposal.problems, [PlanError::NoRoom { partition: p(1), bytes: 100 }]);
    let repairs = proposal.plan.operations().iter().filter(|it| matches!(it, Operation::Replace { .. }));
    assert_eq!(Vec::from_iter(repairs.map(|it| it.partitions()[0].get())), [3, 2, 3]);
}

#[test]
fn node_states_are_respected_and_each_repairable_partition_is_repaired() {
    use NodeState::{Cordoned, Dead, Down, Draining, Up};
    for seed in seeds(400) {
        let rng = &mut Rng::from_seed(seed);
        let Case { replicas, weights, mut map, .. } = Case::new(rng, 9, 30);
        let states = Vec::from_iter(
            weights.iter().map(|_| [Up, Up, Up, Up, Cordoned, Draining, Down, Dead][rng.index(8)]),
        );
        let state = |node: &quorate_partition::NodeId| states[node.get() as usize];
        let nodes = (0..).zip(&states).map(|(id, state)| Node::new(id).state(*state));
        let planner = Planner::new(replicas).nodes(nodes).balance_leaders(true);
        let (plan, before) = (planner.propose(&map).unwrap().plan, map.clone());
        assert!(plan.operations().iter().filter_map(Operation::target).all(|node| state(&node) == Up));
        plan.apply(&mut map).unwrap();
        for (old, new) in before.iter().zip(map.iter()) {
            let live = old.replicas().iter().filter(|node| !matches!(state(node), Down | Dead)).count();
            let is_whole = new.replicas().len() == replicas
                && new.replicas().iter().all(|node| !matches!(state(node), Draining | Dead));
            let has_spare =
                (0..states.len() as u64).map(n).any(|it| state(&it) == Up && !new.replicas().contains(&it));
            assert!(
                if 2 * live > old.replicas().len() { is_whole || !has_spare } else { old == new },
                "seed {seed}: {new}"
            );
        }
        assert_eq!(planner.propose(&map).unwrap().plan.operations(), [], "seed {seed}");
    }
}
