//! Replicas are spread over nodes, then zones, then racks.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use quorate_ring::hashing::KeyHash;
use quorate_ring::movement::ReplicaMove;
use quorate_ring::{Change, Error, Location, Node, NodeId, Placement, Replicas, Ring, RingConfig, Slots};

/// Nodes with a zone and a rack each.
fn places() -> impl Strategy<Value = BTreeMap<u64, (u8, u8)>> {
    prop::collection::btree_map(0..100u64, (0..5u8, 0..4u8), 1..14)
}

fn replicas(places: &BTreeMap<u64, (u8, u8)>) -> Replicas {
    let config = RingConfig { points_per_weight: 6, ..RingConfig::default() };
    let ring = Ring::with_config(config, places.keys().copied()).expect("a ring");
    let located = places.iter().map(|(node, (zone, rack))| {
        (NodeId::new(*node), Location::new(format!("zone {zone}"), format!("rack {rack}")))
    });
    Replicas::new(ring, located).expect("all are located")
}

/// Cassandra's rule in one zone: a new rack always; a known rack only if there are more replicas than racks.
fn cassandra(walk: &[NodeId], places: &BTreeMap<u64, (u8, u8)>, zone: u8, count: usize) -> BTreeSet<NodeId> {
    let local: Vec<NodeId> = walk.iter().copied().filter(|node| places[&node.get()].0 == zone).collect();
    let racks: BTreeSet<u8> = local.iter().map(|node| places[&node.get()].1).collect();
    let mut left = count.min(local.len());
    let mut repeats = count.saturating_sub(racks.len());
    let (mut seen, mut picked) = (BTreeSet::new(), BTreeSet::new());
    for node in local {
        if left == 0 {
            break;
        }
        if !seen.insert(places[&node.get()].1) {
            if repeats == 0 {
                continue;
            }
            repeats -= 1;
        }
        picked.insert(node);
        left -= 1;
    }
    picked
}

/// The reference rule: replicas go round-robin to the zones in walk order. Each zone uses the first node of
/// each rack, then the skipped nodes.
fn dealt(walk: &[NodeId], places: &BTreeMap<u64, (u8, u8)>, count: usize) -> Vec<NodeId> {
    let place = |node: &NodeId| places[&node.get()];
    let mut zones: Vec<(u8, usize)> = Vec::new();
    for node in walk {
        if !zones.iter().any(|(zone, _)| *zone == place(node).0) {
            zones.push((place(node).0, 0));
        }
    }
    let mut left = count.min(walk.len());
    while left > 0 {
        for (zone, quota) in &mut zones {
            if left > 0 && *quota < walk.iter().filter(|node| place(node).0 == *zone).count() {
                *quota += 1;
                left -= 1;
            }
        }
    }
    let picked = zones.iter().map(|(zone, quota)| {
        let mut racks = BTreeSet::new();
        let local = walk.iter().copied().filter(|node| place(node).0 == *zone);
        let (firsts, passed): (Vec<_>, Vec<_>) = local.partition(|node| racks.insert(place(node).1));
        [firsts, passed].concat().into_iter().take(*quota).collect()
    });
    let picked: Vec<Vec<NodeId>> = picked.collect();
    (0..count.min(walk.len()))
        .flat_map(|round| picked.iter().filter_map(move |zone| zone.get(round)))
        .copied()
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn zones_get_cassandras_replicas(places in places(), key in any::<u64>(), count in 0..6usize) {
        let replicas = replicas(&places);
        let key = key.to_be_bytes();
        let walk: Vec<NodeId> = replicas.ring().walk(KeyHash::of(&key)).collect();
        for zone in places.values().map(|(zone, _)| *zone).collect::<BTreeSet<_>>() {
            let name = format!("zone {zone}");
            let picked = replicas.owners_in(&key, &[(&name, count)]).unwrap();
            let set: BTreeSet<NodeId> = picked.iter().copied().collect();
            prop_assert_eq!(set.len(), picked.len());
            prop_assert_eq!(set, cassandra(&walk, &places, zone, count));
            let more = replicas.owners_in(&key, &[(&name, count + 1)]).unwrap();
            prop_assert_eq!(&more[..picked.len()], &picked[..]);
        }
    }

    #[test]
    fn replicas_are_distinct_spread_and_prefix_stable(places in places(), key in any::<u64>()) {
        let replicas = replicas(&places);
        let key = key.to_be_bytes();
        let all = replicas.owners(&key, usize::MAX);
        prop_assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), places.len());
        prop_assert_eq!(all.first().copied(), replicas.ring().owner(&key));
        let mut sizes: BTreeMap<u8, usize> = BTreeMap::new();
        for (zone, _) in places.values() {
            *sizes.entry(*zone).or_default() += 1;
        }
        let walk: Vec<NodeId> = replicas.ring().walk(KeyHash::of(&key)).collect();
        for count in 0..=all.len() {
            prop_assert_eq!(&replicas.owners(&key, count), &all[..count]);
            prop_assert_eq!(dealt(&walk, &places, count), &all[..count]);
            let mut held: BTreeMap<u8, usize> = sizes.keys().map(|zone| (*zone, 0)).collect();
            for node in &all[..count] {
                *held.entry(places[&node.get()].0).or_default() += 1;
            }
            let most = held.values().max().copied().unwrap_or(0);
            for (zone, has) in held {
                prop_assert!(has + 1 >= most || has == sizes[&zone], "zone {} has {} of {}", zone, has, most);
            }
        }
    }
}

#[test]
fn replica_diffs_agree_with_lookups() {
    let places: BTreeMap<u64, (u8, u8)> = (0..9).map(|id| (id, (id as u8 % 3, id as u8 % 2))).collect();
    let before = replicas(&places);
    // One node leaves, one joins and one changes its zone.
    let mut moved = places;
    moved.remove(&4);
    moved.insert(20, (1, 1));
    moved.insert(7, (0, 1));
    let after = replicas(&moved);
    let moves = before.diff(&after, 3);
    let share: f64 = moves.iter().map(ReplicaMove::share).sum();
    assert!(share > 0.1 && share < 1.0, "{share}");
    let edges = moves.iter().flat_map(|moved| [moved.start, moved.end]);
    let steps = (0..512u64).map(|step| KeyHash::new(step << 55 | 0x1234));
    for hash in edges.chain(steps) {
        let set = |replicas: &Replicas| replicas.owners_of(hash, 3).into_iter().collect::<BTreeSet<_>>();
        let moved = moves.iter().find(|moved| moved.start <= hash && hash <= moved.end);
        assert_eq!(moved.is_some(), set(&before) != set(&after), "{hash:?}");
        if let Some(moved) = moved {
            assert_eq!(moved.after, after.owners_of(hash, 3));
        }
    }
    assert!(before.diff(&before, 3).is_empty());
}

#[test]
fn unplaced_nodes_and_repeated_zones_are_errors() {
    let ring = || Ring::new([1, 2]).unwrap();
    let place = |node| (NodeId::new(node), Location::new("east", "a"));
    assert_eq!(Replicas::new(ring(), [place(1)]).unwrap_err(), Error::NoZone(NodeId::new(2)));
    assert_eq!(
        Replicas::new(ring(), [place(1), place(1)]).unwrap_err(),
        Error::DuplicateNode(NodeId::new(1))
    );
    let replicas = Replicas::new(ring(), [place(1), place(2), place(3)]).unwrap();
    assert!(replicas.owners_in(b"key", &[("west", 1), ("west", 1)]).is_err());
    assert!(replicas.owners_in(b"key", &[("east", 1), ("east", 1)]).is_err());
    assert_eq!(replicas.owners_in(b"key", &[("east", 9)]).unwrap().len(), 2);
}

/// Nodes 0 to 3 are in the east, and 4 to 7 in the west.
fn zone(node: NodeId) -> &'static str {
    if node.get() < 4 { "east" } else { "west" }
}

/// The two ways to empty the west.
fn west_drained_or_removed() -> [Vec<Change>; 2] {
    let west = || (4..8).map(NodeId::new);
    [west().map(|node| Change::Set(Node::new(node, 0))).collect(), west().map(Change::Remove).collect()]
}

#[test]
fn an_empty_or_drained_zone_leaves_the_replicas_of_the_others() {
    let located = |ring| {
        let places = (0..8).map(NodeId::new).map(|node| (node, Location::new(zone(node), node.to_string())));
        Replicas::new(ring, places).unwrap()
    };
    let before = located(Ring::new(0..8).unwrap());
    let counts = [("west", 2), ("east", 2)];
    for changes in west_drained_or_removed() {
        let after = located(before.ring().update(&changes).unwrap());
        assert_eq!((after.nodes_in("east"), after.nodes_in("west")), (4, 0));
        for key in (0..100u8).map(|key| [key]) {
            assert_eq!(
                after.owners_in(&key, &counts).unwrap(),
                before.owners_in(&key, &counts).unwrap()[2..]
            );
            // Replication sizes its quorums by this list, so the other zones must make up the count.
            assert_eq!(Placement::owners(&after, &key, 3).len(), 3);
        }
    }
    let drained = located(Ring::new((0..8).map(|node| (node, 0))).unwrap());
    assert_eq!(drained.owners_in(b"key", &counts), Ok(Vec::new()));
    assert!(drained.owners(b"key", 3).is_empty());
}

#[test]
fn slots_move_their_copies_out_of_an_empty_or_drained_zone() {
    for changes in west_drained_or_removed() {
        let slots = Slots::with_copies(64, 3, 0..8).unwrap();
        let slots = slots.in_zones((0..8).map(NodeId::new).map(|node| (node, zone(node)))).unwrap();
        let slots = slots.apply(&slots.plan(&changes).unwrap()).unwrap();
        for slot in 0..64 {
            assert_eq!(slots.holders(slot).map(zone).collect::<Vec<_>>(), ["east"; 3]);
        }
    }
}
