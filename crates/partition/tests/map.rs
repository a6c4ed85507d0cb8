use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

use quorate_core::Rng;
use quorate_partition::{ClusterId, Error, Operation, PartitionMap, Plan, Redirect, Scheme, Slots};

use crate::{assert_tiled, map_on, n, p, seeds};

/// Keys with long common prefixes, zero bytes and many lengths, which the search index must tell apart.
fn key(rng: &mut Rng) -> Vec<u8> {
    let mut key = [&b""[..], b"tenant/0001/", b"tenant/0002/table/"][rng.index(3)].to_vec();
    key.extend((0..rng.index(12)).map(|_| [0, 1, 255][rng.index(3)]));
    key
}

#[test]
fn lookups_and_copies_follow_a_model_through_splits_and_merges() {
    for seed in seeds(3) {
        let mut rng = Rng::from_seed(seed);
        let mut map = PartitionMap::ranges([1]).unwrap();
        let mut model = BTreeMap::from([(vec![], p(1))]);
        let (mut follower, mut lagging, mut ids) = (map.clone(), map.clone(), BTreeSet::from([p(1)]));
        // The map grows to several leaves, and then shrinks until leaves vanish.
        for round in 0..2400 {
            let key = key(&mut rng);
            let before = map.lookup(&key).clone();
            assert_eq!(
                Some(&before.id()),
                model.range(..=key.clone()).next_back().map(|(_, id)| id),
                "seed {seed}"
            );
            let delta = if rng.chance(if round < 1300 { 950_000 } else { 50_000 }) {
                let result = map.split(before.id(), &key);
                assert_eq!(result.is_err(), model.contains_key(&key));
                let Ok(delta) = result else { continue };
                assert!(ids.insert(map.lookup(&key).id()), "an ID was reused");
                model.insert(key.clone(), map.lookup(&key).id());
                delta
            } else {
                let Some(right) = map.successor(before.id()).cloned() else { continue };
                model.remove(right.start());
                map.merge(before.id(), right.id()).unwrap()
            };
            assert!(map.lookup(&key).epoch() > before.epoch());
            follower.apply(&delta).unwrap();
            if rng.chance(10_000) {
                lagging.apply(&map.delta_since(lagging.version().saturating_sub(rng.range(0..9)))).unwrap();
                assert_tiled(&map);
                assert_tiled(&lagging);
                assert!(map.iter().map(|partition| partition.id()).eq(model.values().copied()));
                assert!(lagging == map && follower == map, "seed {seed}");
                assert_eq!(PartitionMap::decode(&map.encode()).unwrap(), map);
            }
        }
    }
}

#[test]
fn scan_touches_exactly_the_partitions_with_a_key_in_range() {
    let starts: [&[u8]; 4] = [b"", b"b", b"b\0", b"d"];
    let map = PartitionMap::new(Scheme::Range, starts.map(|start| (start, [1]))).unwrap();
    let limits = [&b""[..], b"a", b"b", b"b\0", b"c", b"d", b"e"].map(<[u8]>::to_vec);
    let keys = BTreeSet::from_iter(limits.iter().flat_map(|key| [key.clone(), [&key[..], &[0]].concat()]));
    let bounds = limits.iter().flat_map(|key| [Bound::Included(key.clone()), Bound::Excluded(key.clone())]);
    let bounds = Vec::from_iter(bounds.chain([Bound::Unbounded]));
    for range in bounds.iter().flat_map(|start| bounds.iter().map(|end| (start.clone(), end.clone()))) {
        let expected = keys.iter().filter(|key| range.contains(*key)).map(|key| map.lookup(key).id());
        let expected = Vec::from_iter(BTreeSet::from_iter(expected));
        assert_eq!(Vec::from_iter(map.scan(range.clone()).map(|part| part.id())), expected, "{range:?}");
    }
}

#[test]
fn hash_map_agrees_with_the_slot_table() {
    let slots = Slots::with_copies(1000, 2, [1, 2, 3]).unwrap();
    let map = PartitionMap::from_slots(&slots).unwrap();
    for key in (0..2000_u32).map(u32::to_le_bytes) {
        let (partition, slot) = (map.lookup(&key), slots.slot(&key));
        assert_eq!(
            (partition.slots(), partition.replicas()),
            (Some(slot..slot + 1), &slots.owners(&key, 2)[..])
        );
        assert!(partition.contains(&key));
    }
    assert_eq!((map.scan("a".."b").count(), map.scan("b".."a").count()), (1000, 0));
}

#[test]
fn hash_partition_splits_only_at_inner_slots() {
    let mut map = PartitionMap::new(Scheme::HashSlots(16), [(b"", [1])]).unwrap();
    for at in [&b"m"[..], &0_u32.to_be_bytes(), &16_u32.to_be_bytes()] {
        assert!(matches!(map.split(p(1), at), Err(Error::SplitPosition { .. })));
    }
    map.split(p(1), &4_u32.to_be_bytes()).unwrap();
    assert_eq!(map.to_string(), "p1 slots 0..4 on [1] at epoch 2\np2 slots 4..16 on [1] at epoch 2\n");
}

#[test]
fn invalid_maps_are_refused() {
    let field = |result| match result {
        Err(Error::Config(error)) => error.field().to_owned(),
        other => panic!("{other:?}"),
    };
    let ranges = |starts: &[&str]| PartitionMap::new(Scheme::Range, starts.iter().map(|start| (start, [1])));
    assert_eq!(field(ranges(&[])), "partitions");
    for starts in [&["a"][..], &["", ""], &["", "b", "a"], &["", "a", "a"]] {
        assert_eq!(field(ranges(starts)), "start");
    }
    assert_eq!(field(PartitionMap::ranges([1, 1])), "replicas");
    assert_eq!(field(PartitionMap::ranges(0..0)), "replicas");
    assert_eq!(field(PartitionMap::new(Scheme::HashSlots(0), [("", [1])])), "scheme");
}

#[test]
fn invalid_changes_leave_the_map_unchanged() {
    let mut map = map_on([[1], [2], [1]]);
    assert_eq!(map.split(p(9), b"x"), Err(Error::UnknownPartition(p(9))));
    assert!(matches!(map.split(p(1), &[1]), Err(Error::SplitPosition { .. })));
    assert_eq!(map.merge(p(1), p(3)), Err(Error::NotAdjacent { left: p(1), right: p(3) }));
    assert_eq!(map.merge(p(1), p(2)), Err(Error::NotColocated { left: p(1), right: p(2) }));
    assert!(map.set_replicas(p(1), 0..0).is_err());
    assert_eq!(map, map_on([[1], [2], [1]]));
}

#[test]
fn deltas_out_of_order_or_from_another_map_do_no_harm() {
    let base = PartitionMap::ranges([1]).unwrap();
    let (mut map, mut copy, mut fork) = (base.clone(), base.clone(), base.clone());
    let (first, second) = (map.split(p(1), b"m").unwrap(), map.split(p(2), b"t").unwrap());
    assert_eq!(copy.apply(&second), Err(Error::DeltaGap { since: 2, version: 1 }));
    [&first, &second, &first, &second].into_iter().for_each(|delta| copy.apply(delta).unwrap());
    assert_eq!(copy, map);

    fork.split(p(1), b"g").unwrap();
    let before = fork.clone();
    assert!(matches!(fork.apply(&second), Err(Error::Inconsistent { .. })));
    assert_eq!(fork, before);
    assert!(matches!(base.with_cluster(ClusterId::new(7)).apply(&first), Err(Error::WrongCluster { .. })));
    let mut hashed = PartitionMap::new(Scheme::HashSlots(4), [("", [1])]).unwrap();
    assert!(matches!(hashed.apply(&first), Err(Error::WrongScheme { .. })));

    let (mut ours, mut theirs) = (map_on([[1], [1]]), map_on([[1], [1]]));
    ours.set_replicas(p(1), [2]).unwrap();
    theirs.set_replicas(p(2), [3]).unwrap();
    assert!(matches!(ours.apply(&theirs.set_replicas(p(1), [3]).unwrap()), Err(Error::Inconsistent { .. })));
}

#[test]
fn former_owner_redirects_at_any_epoch() {
    let mut map = PartitionMap::ranges([1]).unwrap();
    map.split(p(1), b"m").unwrap();
    map.set_replicas(p(2), [2]).unwrap();
    let (left, right) = (map.lookup(b"a"), map.lookup(b"z"));
    for epoch in 0..5 {
        assert_eq!(left.check(b"z", epoch), Err(Redirect::Stale(vec![left.clone()])));
        assert!(map.check(n(1), b"z", epoch).is_err());
    }
    assert_eq!(map.check(n(2), b"z", 2), Err(Redirect::Stale(vec![right.clone()])));
    assert_eq!(map.check(n(2), b"z", 3), Ok(right));
    assert_eq!(map.check(n(2), b"z", 4), Err(Redirect::Unavailable));
}

#[test]
fn merge_plan_moves_the_right_partition_first() {
    let mut map = map_on([vec![1, 2, 3], vec![3, 4]]);
    let plan = Plan::merge(&map, p(1), p(2)).unwrap();
    let text = "plan for map version 1:\n1. move p2 from node 4 to node 1\n2. add a replica of p2 on node 2\n3. merge p2 into p1\n";
    assert_eq!(plan.to_string(), text);
    plan.apply(&mut map).unwrap();
    assert_eq!(map.to_string(), "p1 [\"\", end) on [1, 2, 3] at epoch 5\n");
    assert_eq!(plan.apply(&mut map), Err(Error::StalePlan { planned: 1, version: 5 }));
}

#[test]
fn plans_that_cannot_run_are_refused() {
    let map = map_on([[1]]);
    let moving =
        |from, to| Plan::new(&map, [Operation::Move { partition: p(1), from: n(from), to: n(to), bytes: 0 }]);
    assert_eq!(moving(1, 1), Err(Error::AlreadyReplica { partition: p(1), node: n(1) }));
    assert_eq!(moving(2, 2), Err(Error::NotReplica { partition: p(1), node: n(2) }));
    assert!(Plan::new(&map, [Operation::RemoveReplica { partition: p(1), from: n(1) }]).is_err());
    let mut other = map.clone().with_cluster(ClusterId::new(7));
    assert!(matches!(moving(1, 2).unwrap().apply(&mut other), Err(Error::WrongCluster { .. })));
}
