//! Slot tables are exactly balanced, move the fewest slots, and track the progress of a migration.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quorate_ring::movement::{SlotMove, SlotPlan};
use quorate_ring::{Change, Error, Node, NodeId, Slots};
use xxhash_rust::xxh3::xxh3_64;

fn nodes() -> impl Strategy<Value = Vec<Node>> {
    let id = prop_oneof![0..20u64, any::<u64>()];
    let weight = prop_oneof![3 => 0..4u32, 1 => 0..1_000u32];
    prop::collection::btree_map(id, weight, 0..12)
        .prop_map(|nodes| nodes.into_iter().map(Node::from).collect())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[cfg_attr(debug_assertions, ignore = "slow")]
    fn slots_balance_exactly_and_move_least(
        nodes in nodes(),
        steps in prop::collection::vec((0..20u64, 0..5u32), 1..8),
        count in 1..300u32,
        copies in 1..8u32,
    ) {
        let mut slots = Slots::with_copies(count, copies, nodes).unwrap();
        check_balance(&slots);
        for (id, weight) in steps {
            let plan = if weight == 4 {
                match slots.plan_without(NodeId::new(id)) {
                    Ok(plan) => plan,
                    Err(error) => {
                        prop_assert_eq!(error, Error::UnknownNode(NodeId::new(id)));
                        continue;
                    }
                }
            } else {
                slots.plan_with((id, weight)).unwrap()
            };
            let after = slots.apply(&plan).unwrap();
            check_balance(&after);
            prop_assert!(after.leaving().is_empty());
            let owners = plan.moves().iter().filter(|moved| moved.before.first() != moved.after.first());
            prop_assert_eq!(owners.count() as u64, fewest_moves(&slots, after.nodes()));
            prop_assert!(copies > 1 || plan.moves().len() as u64 == fewest_moves(&slots, after.nodes()));
            for slot in 0..count {
                let moved = plan.moves().iter().find(|moved| moved.slot == slot);
                let (from, to) = (holders(&slots, slot), holders(&after, slot));
                prop_assert_eq!(moved.map(|moved| (&moved.before, &moved.after)), (from != to).then_some((&from, &to)));
            }
            prop_assert_eq!(step_by_step(&slots, &plan), after.clone());
            prop_assert_eq!(Slots::decode(&after.encode()).unwrap(), after.clone());
            prop_assert!(slots.apply(&plan).is_ok());
            let stale = matches!(after.apply(&plan), Err(Error::StalePlan { .. }));
            prop_assert!(stale);
            slots = after;
        }
    }

    #[test]
    fn another_planner_can_resume_a_plan(
        nodes in nodes(),
        steps in prop::collection::vec((0..20u64, 0..5u32, any::<prop::sample::Index>()), 1..8),
        count in 1..100u32,
        copies in 1..6u32,
    ) {
        let mut slots = Slots::with_copies(count, copies, nodes).unwrap();
        for (id, weight, done) in steps {
            let change = if weight == 4 { Change::Remove(NodeId::new(id)) } else { Change::Set((id, weight).into()) };
            let Ok(plan) = slots.plan(&[change]) else { continue };
            let mut table = slots.begin(&plan).unwrap();
            for step in &plan.moves()[..done.index(plan.moves().len() + 1)] {
                table = table.moved(step).unwrap();
            }
            // Another planner continues from the encoded table, sometimes after a further change.
            slots = Slots::decode(&table.encode()).unwrap();
            prop_assert_eq!(&slots, &table);
            prop_assert_eq!(slots.nodes(), plan.nodes());
            let rest = slots.plan(&[]).unwrap();
            let owners = rest.moves().iter().filter(|moved| moved.before.first() != moved.after.first());
            prop_assert_eq!(owners.count() as u64, fewest_moves(&slots, plan.nodes()));
            let finished = slots.apply(&rest).unwrap();
            check_balance(&finished);
            prop_assert_eq!(finished.nodes(), plan.nodes());
            prop_assert!(finished.leaving().is_empty());
        }
    }
}

fn holders(slots: &Slots, slot: u32) -> Vec<NodeId> {
    slots.holders(slot).collect()
}

/// Checks that each node's primaries and replicas are within one slot of its share, and that no node holds a
/// slot twice.
fn check_balance(slots: &Slots) {
    let live: Vec<Node> = slots.nodes().iter().copied().filter(|node| node.weight > 0).collect();
    let each = live.len().min(slots.copies() as usize);
    let mut held = vec![0u32; live.len()];
    for slot in 0..slots.slots() {
        let holders = holders(slots, slot);
        assert_eq!(holders.iter().collect::<BTreeSet<_>>().len(), each);
        for holder in &holders {
            held[live.iter().position(|node| node.id == *holder).expect("a node with a weight")] += 1;
        }
        assert_eq!(slots.owner_of_slot(slot), holders.first().copied());
    }
    if live.is_empty() {
        return;
    }
    let owned: Vec<u32> = live.iter().map(|node| slots.count(node.id)).collect();
    let count = f64::from(slots.slots());
    let near = |has: u32, share: f64| (f64::from(has) - share).abs() < 1.0 + 1e-6;
    let total: f64 = live.iter().map(|node| f64::from(node.weight)).sum();
    assert!(
        live.iter().zip(&owned).all(|(node, owned)| near(*owned, f64::from(node.weight) / total * count))
    );
    // Cap the nodes whose share would exceed one copy of each slot. The others share the rest.
    let mut shares = vec![None; live.len()];
    let mut left = count * (each - 1) as f64;
    loop {
        let open = || (0..live.len()).filter(|at| shares[*at].is_none());
        let total: f64 = open().map(|at| f64::from(live[at].weight)).sum();
        let share = |at: usize| f64::from(live[at].weight) * left / total;
        let room = |at: usize| f64::from(slots.slots() - owned[at]);
        let full: Vec<usize> = open().filter(|at| share(*at) > room(*at) + 1e-6).collect();
        if full.is_empty() {
            open().for_each(|at| assert!(near(held[at] - owned[at], share(at)), "{slots:?}"));
            return;
        }
        for at in full {
            assert_eq!(held[at], slots.slots(), "{slots:?}");
            let room = room(at);
            (shares[at], left) = (Some(room), left - room);
        }
    }
}

/// A lower bound on the ownership changes: the slots above each node's rounded-down share, less one for each
/// share that is rounded up, plus the slots without a remaining owner.
fn fewest_moves(before: &Slots, nodes: &[Node]) -> u64 {
    let total: u64 = nodes.iter().map(|node| u64::from(node.weight)).sum();
    let count = u64::from(before.slots());
    let held = |id: NodeId| u64::from(before.count(id));
    let stay: u64 = nodes.iter().map(|node| held(node.id)).sum();
    if total == 0 {
        // Every owned slot loses its owner.
        return (0..before.slots()).filter(|slot| before.owner_of_slot(*slot).is_some()).count() as u64;
    }
    let floor = |node: &Node| u64::from(node.weight) * count / total;
    let left = count - nodes.iter().map(floor).sum::<u64>();
    let above: u64 = nodes.iter().map(|node| held(node.id).saturating_sub(floor(node))).sum();
    let keeps = |node: &&Node| held(node.id) > floor(node) && u64::from(node.weight) * count % total > 0;
    above - left.min(nodes.iter().filter(keeps).count() as u64) + (count - stay)
}

/// Applies a plan slot by slot, and gives the result the epoch of a plan applied at once.
fn step_by_step(slots: &Slots, plan: &SlotPlan) -> Slots {
    let mut table = slots.begin(plan).expect("a fresh plan");
    for step in plan.moves() {
        table = table.moved(step).expect("a step of the plan");
        assert!(matches!(table.moved(step), Err(Error::SlotElsewhere { .. })), "a step is made once");
    }
    assert!(table.plan(&[]).expect("no change").moves().is_empty(), "all has moved");
    assert!(table.epoch() > slots.epoch());
    at_epoch(&table, slots.epoch() + 1)
}

/// The same table with another epoch, which here is one byte after the five-byte header.
fn at_epoch(slots: &Slots, epoch: u64) -> Slots {
    let bytes = slots.encode();
    let wide = bytes[5..].iter().take_while(|byte| **byte >= 0x80).count() + 1;
    let mut body =
        [&bytes[..5], &[u8::try_from(epoch).expect("few epochs")], &bytes[5 + wide..bytes.len() - 8]]
            .concat();
    body.extend(xxh3_64(&body).to_le_bytes());
    Slots::decode(&body).expect("an encoding")
}

#[test]
fn a_node_holds_a_slot_only_after_its_transfer() {
    let slots = Slots::with_copies(1024, 3, 1..=5).unwrap();
    let plan = slots.plan_with(6).unwrap();
    let mut table = slots.begin(&plan).unwrap();
    let all = |table: &Slots| (0..1024).map(|slot| holders(table, slot)).collect::<Vec<_>>();
    assert_eq!(all(&table), all(&slots));
    for step in &plan.moves()[..20] {
        let mut expected = all(&table);
        expected[step.slot as usize] = step.after.clone();
        table = table.moved(step).unwrap();
        assert_eq!(all(&table), expected);
    }
}

#[test]
fn slots_are_copied_to_joining_nodes_and_away_from_leaving_ones() {
    for (count, copies, nodes) in [(1024, 2, 3), (1024, 3, 5), (16_384, 3, 100), (999, 4, 7)] {
        let slots = Slots::with_copies(count, copies, 1..=nodes).unwrap();
        let sent = |plan: &SlotPlan| plan.moves().iter().flat_map(SlotMove::gained).collect::<Vec<_>>();
        let joins = sent(&slots.plan_with(nodes + 1).unwrap());
        let to_others = joins.iter().filter(|node| node.get() <= nodes).count();
        println!("{count} slots of {copies}, {nodes} nodes: {} copies, {to_others} to others", joins.len());
        assert!(to_others * 100 <= joins.len(), "{to_others} of {}", joins.len());
        // Each slot of the removed node needs one new holder. Existing replicas are preferred as owners.
        let held = (0..count).filter(|slot| holders(&slots, *slot).contains(&NodeId::new(2))).count();
        let leaves = sent(&slots.plan_without(NodeId::new(2)).unwrap()).len();
        println!("  one leaves that held {held}: {leaves} copies");
        assert!(leaves * 100 <= held * 110, "{leaves} for {held}");
    }
}

#[test]
fn an_owner_of_all_slots_leaves_the_copies_to_others() {
    let one = Slots::with_copies(2, 2, [(2, 3)]).unwrap();
    let two = one.apply(&one.plan_with(1).unwrap()).unwrap();
    assert_eq!([0, 1].map(|slot| holders(&two, slot)), [[2, 1]; 2].map(|ids| ids.map(NodeId::new).to_vec()));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn large_tables_and_unequal_weights_are_planned_quickly() {
    // Positions that no node with a deficit can take need a search, which must not scan all slots each time.
    for weights in [[500, 1, 1, 1, 1, 1], [40, 30, 20, 5, 4, 1], [3, 3, 3, 1, 1, 1]] {
        for copies in [2, 3, 5] {
            let nodes = (0u64..).zip(weights).map(Node::from);
            let slots = Slots::with_copies(1 << 16, copies, nodes).unwrap();
            check_balance(&slots);
            check_balance(&slots.apply(&slots.plan_without(NodeId::new(1)).unwrap()).unwrap());
        }
    }
}

#[test]
fn one_nodes_slots_are_replicated_on_all_others() {
    let slots = Slots::with_copies(16_384, 2, 1..=10).unwrap();
    for owner in 1..=10 {
        let mut seconds = [0; 11];
        for slot in (0..16_384).filter(|slot| slots.owner_of_slot(*slot) == Some(NodeId::new(owner))) {
            seconds[holders(&slots, slot)[1].get() as usize] += 1;
        }
        // Each of nine takes 182 on average.
        assert!(seconds.iter().all(|second| *second < 250), "of {owner}: {seconds:?}");
    }
}

#[test]
fn plans_for_other_tables_are_refused() {
    let one = Slots::new(8, [1, 2]).unwrap();
    let other = Slots::new(8, [3, 4]).unwrap();
    let plan = one.plan_with(5).unwrap();
    assert_eq!(other.apply(&plan).unwrap_err(), Error::StalePlan { planned: 0, epoch: 0 });
    assert_eq!(other.begin(&plan).unwrap_err(), Error::StalePlan { planned: 0, epoch: 0 });
    let step = &plan.moves()[0];
    assert_eq!(
        other.moved(step).unwrap_err(),
        Error::SlotElsewhere { slot: step.slot, holders: holders(&other, step.slot) }
    );
    // Node 5 is no member until the plan has begun.
    assert_eq!(one.moved(step).unwrap_err(), Error::UnknownNode(NodeId::new(5)));
    assert!(one.moved(&SlotMove { slot: 8, ..step.clone() }).is_err());
    let nobody = SlotMove { after: Vec::new(), ..step.clone() };
    assert!(
        matches!(one.begin(&plan).unwrap().moved(&nobody), Err(Error::Config(error)) if error.field() == "after")
    );
    let copied = Slots::with_copies(8, 3, 1..=4).unwrap();
    let before = holders(&copied, 0);
    let fewer = SlotMove { slot: 0, after: before[..2].to_vec(), before };
    assert!(matches!(copied.moved(&fewer), Err(Error::Config(error)) if error.field() == "after"));
    let twice = [1, 2].map(NodeId::new).to_vec();
    assert!(matches!(one.moved(&SlotMove { after: twice, ..step.clone() }), Err(Error::Config(_))));
    assert!(matches!(Slots::with_copies(8, 17, [1]), Err(Error::Config(error)) if error.field() == "copies"));
}

#[test]
fn tables_have_one_encoding() {
    let reseal = |rest: &[u8]| {
        let mut bytes = vec![b'Q', b'S', 1, 1, 0];
        bytes.extend(rest);
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        Slots::decode(&bytes).map_err(|error| error.to_string())
    };
    let refused = |rest: &[u8], reason: &str| {
        let error = reseal(rest).unwrap_err();
        assert!(error.contains(&format!(": {reason};")), "{error}");
    };
    // Epoch 0, nodes 1 and 2 with weights 1 and 0, no leaving nodes, and four single-copy slots in one run of
    // node 1.
    assert!(reseal(&[0, 2, 1, 1, 1, 0, 0, 4, 1, 4, 1]).is_ok());
    refused(&[0, 2, 1, 1, 1, 0, 0, 4, 1, 2, 1, 2, 1], "adjacent runs of slots have the same node");
    refused(&[0, 2, 1, 1, 1, 0, 0, 4, 1, 4, 3], "a slot's node index is out of range");
    // Node 3 is leaving and holds two slots, or holds none, or is also a member.
    let leaving = reseal(&[0, 1, 1, 1, 1, 3, 4, 1, 2, 1, 2, 2]).unwrap();
    assert_eq!(leaving.leaving(), [NodeId::new(3)]);
    let idle = "a leaving node is also a member or holds no slot";
    refused(&[0, 1, 1, 1, 1, 3, 4, 1, 4, 1], idle);
    refused(&[0, 1, 1, 1, 1, 1, 4, 1, 2, 1, 2, 2], idle);
    // Nodes 1 and 2 in zones 0 and 1; a zone for only one; an empty zone 0; and an empty zone list, which is
    // never encoded.
    let table = [0, 2, 1, 1, 1, 0, 0, 4, 1, 4, 1];
    let zones = |zones: &[u8]| [&table, zones].concat();
    assert!(reseal(&zones(&[2, 1, 0, 1, 1])).is_ok());
    refused(&zones(&[1, 1, 0]), "a member without a zone");
    refused(&zones(&[2, 1, 1, 1, 2]), "zone numbers are not consecutive from 0");
    refused(&zones(&[0]), "zone numbers are not consecutive from 0");
    // Two slots of two copies.
    let twice = "a slot's replica list has a duplicate or a gap";
    assert!(reseal(&[0, 2, 1, 1, 1, 1, 0, 2, 2, 1, 1, 1, 2, 2, 1]).is_ok());
    refused(&[0, 2, 1, 1, 1, 1, 0, 2, 2, 1, 1, 1, 2, 2, 2], twice);
    refused(&[0, 2, 1, 1, 1, 1, 0, 2, 2, 1, 1, 1, 0, 2, 2], twice);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[cfg_attr(debug_assertions, ignore = "slow")]
    fn copies_are_in_different_zones(
        zones in prop::collection::vec(0..4u32, 12),
        members in prop::collection::btree_set(0..12u64, 0..12),
        steps in prop::collection::vec((0..12u64, any::<bool>()), 1..6),
        count in 1..200u32,
        copies in 1..8u32,
    ) {
        let zone = |node: NodeId| zones[node.get() as usize];
        let named = (0..12).map(NodeId::new).map(|node| (node, zone(node).to_string()));
        let slots = Slots::with_copies(count, copies, members).unwrap().in_zones(named).unwrap();
        let mut slots = slots.apply(&slots.plan(&[]).unwrap()).unwrap();
        check_zones(&slots, zone);
        for (id, joins) in steps {
            let id = NodeId::new(id);
            let change = if joins { Change::Set(id.into()) } else { Change::Remove(id) };
            let Ok(plan) = slots.plan(&[change]) else { continue };
            let owners = plan.moves().iter().filter(|moved| moved.before.first() != moved.after.first());
            prop_assert_eq!(owners.count() as u64, fewest_moves(&slots, plan.nodes()));
            slots = slots.apply(&plan).unwrap();
            check_zones(&slots, zone);
            prop_assert!(slots.plan(&[]).unwrap().moves().is_empty());
            prop_assert_eq!(Slots::decode(&slots.encode()).unwrap(), slots.clone());
        }
    }
}

/// Regression cases in which a finished plan left a slot to move, because the rounding of shares depends on
/// the assignment.
#[test]
fn a_finished_plan_with_zones_needs_no_further_moves() {
    let check = |count, copies, zones: &[u32], weights: &[u32], steps: &[(u64, u32)]| {
        let zones = (0..).map(NodeId::new).zip(zones.iter().map(u32::to_string));
        let members = (0..).zip(weights.iter().copied()).filter(|(_, weight)| *weight > 0);
        let slots = Slots::with_copies(count, copies, members).unwrap().in_zones(zones).unwrap();
        let mut slots = slots.apply(&slots.plan(&[]).unwrap()).unwrap();
        for (id, weight) in steps {
            let id = NodeId::new(*id);
            let change = if *weight == 0 { Change::Remove(id) } else { Change::Set(Node::new(id, *weight)) };
            slots = slots.apply(&slots.plan(&[change]).unwrap()).unwrap();
            assert_eq!(slots.plan(&[]).unwrap().moves(), []);
        }
    };
    check(14, 4, &[1, 0, 1, 2, 0, 2, 0, 2], &[1, 1, 1, 2, 2, 0, 0, 2], &[(7, 2), (1, 0)]);
    check(8, 5, &[2, 3, 3, 0, 2, 1, 0, 0, 2], &[1, 1, 1, 1, 3, 3, 1, 3, 0], &[(4, 3), (7, 0)]);
}

/// Checks that no zone has two more copies of a slot than a zone with a spare node, and that a zone's equally
/// weighted nodes hold about equally many.
fn check_zones(slots: &Slots, zone: impl Fn(NodeId) -> u32) {
    let nodes: Vec<NodeId> = slots.nodes().iter().map(|node| node.id).collect();
    let size = |of: u32| nodes.iter().filter(|node| zone(**node) == of).count();
    let mut others = vec![0u32; 12];
    for slot in 0..slots.slots() {
        let holders = holders(slots, slot);
        assert_eq!(holders.iter().collect::<BTreeSet<_>>().len(), nodes.len().min(slots.copies() as usize));
        let held = |of: u32| holders.iter().filter(|node| zone(**node) == of).count();
        let most = (0..4).map(held).max().unwrap_or(0);
        assert!((0..4).all(|zone| held(zone) + 1 >= most || held(zone) == size(zone)), "{holders:?}");
        holders.iter().skip(1).for_each(|node| others[node.get() as usize] += 1);
    }
    for one in &nodes {
        for other in nodes.iter().filter(|other| zone(**other) == zone(*one)) {
            let (one, other) = (others[one.get() as usize], others[other.get() as usize]);
            assert!(one.abs_diff(other) <= 2 + slots.slots() / 5, "{others:?} {slots:?}");
        }
    }
}

#[test]
fn zones_must_be_given_for_all_members_or_none() {
    let slots = Slots::with_copies(8, 2, [1, 2]).unwrap();
    let zone = |node| (NodeId::new(node), "east");
    assert_eq!(slots.in_zones([zone(1)]).unwrap_err(), Error::NoZone(NodeId::new(2)));
    assert_eq!(slots.in_zones([zone(1), zone(1)]).unwrap_err(), Error::DuplicateNode(NodeId::new(1)));
    let placed = slots.in_zones([1, 2, 3].map(zone)).unwrap();
    assert!(placed.plan_with(3).is_ok());
    assert_eq!(placed.plan_with(4).unwrap_err(), Error::NoZone(NodeId::new(4)));
    assert!(placed.in_zones::<&str>([]).unwrap().plan_with(4).is_ok());
}

#[test]
fn zones_cost_few_copies() {
    for (count, copies, nodes, zones) in
        [(1024, 2, 6, 2), (1024, 3, 9, 3), (16_384, 3, 100, 3), (999, 2, 12, 4)]
    {
        let named = (0..=nodes).map(|node| (NodeId::new(node), (node % zones).to_string()));
        let slots = Slots::with_copies(count, copies, 0..nodes).unwrap().in_zones(named).unwrap();
        let slots = slots.apply(&slots.plan(&[]).unwrap()).unwrap();
        let sent = |plan: &SlotPlan| plan.moves().iter().flat_map(SlotMove::gained).count();
        let share = (count * copies) as usize / (nodes as usize + 1);
        let joins = sent(&slots.plan_with(nodes).unwrap());
        let held = (0..count).filter(|slot| holders(&slots, *slot).contains(&NodeId::new(2))).count();
        let leaves = sent(&slots.plan_without(NodeId::new(2)).unwrap());
        println!(
            "{count} slots of {copies}, {nodes} nodes in {zones} zones: {joins} of {share}, {leaves} of {held}"
        );
        check_level(&slots, zones);
        assert!(joins * 100 <= share * 110, "{joins} copies for who joins, whose share is {share}");
        assert!(leaves * 100 <= held * 110, "{leaves} copies for who leaves, who held {held}");
    }
}

/// Checks that the nodes of each zone, derived from their IDs, hold equally many non-primary replicas.
fn check_level(slots: &Slots, zones: u64) {
    let mut others = vec![0u32; slots.nodes().len()];
    for slot in 0..slots.slots() {
        slots.holders(slot).skip(1).for_each(|node| others[node.get() as usize] += 1);
    }
    for zone in 0..zones as usize {
        let of = || others.iter().skip(zone).step_by(zones as usize);
        assert!(of().max() <= of().min().map(|least| least + 1).as_ref(), "{others:?}");
    }
}
