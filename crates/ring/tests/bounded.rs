//! Loads stay within their bounds for any request pattern.

use quorate_core::Rng;
use quorate_ring::{Bounded, Error, NodeId, Ring};

fn bound(total: u64, nodes: u64, permille: u64) -> u64 {
    (total * (1000 + permille)).div_ceil(1000 * nodes)
}

#[test]
fn no_node_exceeds_its_bound() {
    for permille in [1, 100, 250, 1000] {
        let bounded = Bounded::new(Ring::new(0..20).unwrap(), permille).unwrap();
        let mut held = Vec::new();
        let mut rng = Rng::from_seed(u64::from(permille));
        for total in 1..=2_000u64 {
            // A third of all requests are for one key.
            let key = if rng.range(0..3) == 0 { 0 } else { rng.next_u64() };
            held.push(bounded.hold(&key.to_be_bytes()).unwrap());
            let most = (0..20).map(|node| bounded.load(NodeId::new(node))).max();
            assert!(most <= Some(bound(total, 20, u64::from(permille))), "seed {permille}, {total} held");
        }
        assert_eq!(bounded.total(), 2_000);
        drop(held);
        assert!((0..20).all(|node| bounded.load(NodeId::new(node)) == 0));
    }
}

#[test]
fn bounds_follow_weights() {
    let bounded = Bounded::new(Ring::new([(1, 1), (2, 3), (3, 0)]).unwrap(), 200).unwrap();
    let held: Vec<_> = (0..400u32).map(|key| bounded.hold(&key.to_be_bytes()).unwrap()).collect();
    assert!(bounded.load(NodeId::new(1)) <= 120);
    assert!(bounded.load(NodeId::new(2)) <= 360);
    assert_eq!(bounded.load(NodeId::new(3)), 0);
    assert_eq!(bounded.bound(NodeId::new(2)), 360);
    assert_eq!(held.len(), 400);
}

#[test]
fn a_hot_key_spills_over_many_nodes() {
    // With a plain ring walk, the owner's successor would take all the overflow, up to its own bound.
    let bounded = Bounded::new(Ring::new(0..50).unwrap(), 250).unwrap();
    let background: Vec<_> = (0..5_000u32).map(|key| bounded.hold(&key.to_be_bytes()).unwrap()).collect();
    let hot: Vec<_> = (0..500).map(|_| bounded.hold(b"hot").unwrap()).collect();
    let mut spilled = std::collections::BTreeMap::new();
    for held in &hot {
        *spilled.entry(held.node()).or_insert(0u32) += 1;
    }
    assert!(spilled.len() > 10, "{spilled:?}");
    assert_eq!(background.len() + hot.len(), 5_500);
}

#[test]
fn owners_with_room_keep_their_keys() {
    let ring = Ring::new(0..10).unwrap();
    // After joins and removals, the ring's slots are not in ID order.
    let changed =
        ring.without(NodeId::new(3)).unwrap().with((5, 0)).unwrap().with(20).unwrap().with(12).unwrap();
    for ring in [ring, changed] {
        let bounded = Bounded::new(ring, 100_000).unwrap();
        for key in 0..100u32 {
            let held = bounded.hold(&key.to_be_bytes()).unwrap();
            assert_eq!(Some(held.node()), bounded.ring().owner(&key.to_be_bytes()));
        }
    }
}

#[test]
fn threads_share_one_counter() {
    let bounded = Bounded::new(Ring::new(0..8).unwrap(), 50).unwrap();
    std::thread::scope(|scope| {
        for thread in 0..4u64 {
            let bounded = &bounded;
            scope.spawn(move || {
                let mut rng = Rng::from_seed(thread);
                let mut held = Vec::new();
                for _ in 0..500 {
                    held.push(bounded.hold(&rng.range(0..20).to_be_bytes()).expect("eight nodes"));
                }
            });
        }
    });
    assert_eq!(bounded.total(), 0);
    assert!((0..8).all(|node| bounded.load(NodeId::new(node)) == 0));
}

#[test]
fn an_empty_ring_is_an_error() {
    let bounded = Bounded::new(Ring::new([(1, 0)]).unwrap(), 250).unwrap();
    assert_eq!(bounded.hold(b"key").unwrap_err(), Error::NoNode);
    assert_eq!(bounded.total(), 0);
    assert!(Bounded::new(Ring::new([1]).unwrap(), 0).is_err());
}

#[test]
fn owned_requests_outlive_their_ring() {
    let bounded = Bounded::new(Ring::new(0..4).unwrap(), 250).unwrap();
    let held = bounded.hold_owned(b"key").unwrap();
    let node = held.node();
    assert_eq!(bounded.load(node), 1);
    let after = bounded.with_ring(bounded.ring().clone());
    drop(bounded);
    assert_eq!((after.load(node), after.total()), (1, 1));
    std::thread::spawn(move || drop(held)).join().unwrap();
    assert_eq!((after.load(node), after.total()), (0, 0));
}

#[test]
fn a_long_request_retains_only_its_own_node() {
    let mut bounded = Bounded::new(Ring::new(0..8).unwrap(), 250).unwrap();
    let mut held = Vec::new();
    for left in 0..4 {
        held.push(bounded.hold_owned(b"key").unwrap());
        bounded = bounded.with_ring(bounded.ring().without(NodeId::new(left)).unwrap());
    }
    for node in (0..4).map(NodeId::new) {
        let busy = held.iter().any(|held| held.node() == node);
        assert_eq!(bounded.is_drained(node), !busy, "{node}");
    }
    assert!(held.iter().any(|held| held.node().get() >= 4), "none was held on a node that stayed");
    assert_eq!(bounded.total(), 4);
    drop(held);
    assert!((0..4).all(|node| bounded.is_drained(NodeId::new(node))));
}

#[test]
fn loads_carry_over_to_a_new_ring() {
    let before = Bounded::new(Ring::new(0..4).unwrap(), 250).unwrap();
    let held: Vec<_> = (0..40u32).map(|key| before.hold(&key.to_be_bytes()).unwrap()).collect();
    let loads = [0, 1, 2, 3].map(|node| before.load(NodeId::new(node)));
    let after = before.with_ring(before.ring().without(NodeId::new(3)).unwrap().with(4).unwrap());
    assert_eq!([0, 1, 2].map(|node| after.load(NodeId::new(node))), loads[..3]);
    assert_eq!((after.load(NodeId::new(4)), after.total()), (0, 40));
    let back = after.with_ring(before.ring().clone());
    assert_eq!([0, 1, 2, 3].map(|node| back.load(NodeId::new(node))), loads);
    let new = after.hold(b"key").unwrap();
    assert_eq!((after.total(), before.total()), (41, 41));
    drop((held, new));
    assert_eq!([0, 1, 2, 4].map(|node| after.load(NodeId::new(node))), [0; 4]);
    assert_eq!(back.load(NodeId::new(3)) + after.total(), 0);
}

#[test]
fn removed_nodes_report_their_requests_in_flight() {
    let before = Bounded::new(Ring::new(0..4).unwrap(), 250).unwrap();
    let held: Vec<_> = (0..40u32).map(|key| before.hold(&key.to_be_bytes()).unwrap()).collect();
    let drained = before.with_ring(before.ring().with((3, 0)).unwrap());
    let gone = drained.with_ring(drained.ring().without(NodeId::new(3)).unwrap());
    for after in [&drained, &gone] {
        assert_eq!(after.load(NodeId::new(3)), before.load(NodeId::new(3)));
        assert_eq!(after.bound(NodeId::new(3)), 0);
    }
    assert!(gone.load(NodeId::new(3)) > 0);
    drop(held);
    assert_eq!([&drained, &gone].map(|after| after.load(NodeId::new(3))), [0, 0]);
}

#[test]
fn requests_placed_by_an_old_ring_count_on_removed_nodes() {
    let node = NodeId::new(3);
    let before = Bounded::new(Ring::new(0..4).unwrap(), 250).unwrap();
    let after = before.with_ring(before.ring().without(node).unwrap());
    assert!(!after.is_drained(node), "a thread may have the one before still");
    let late =
        (0..100u32).map(|key| before.hold(&key.to_le_bytes()).unwrap()).find(|held| held.node() == node);
    assert!(late.is_some());
    assert_eq!((after.load(node), after.total()), (1, 1));
    // A node that rejoins keeps its load.
    assert_eq!(after.with_ring(before.ring().clone()).load(node), 1);
    drop(late);
    assert!(!after.is_drained(node));
    drop(before);
    assert!(after.is_drained(node));
    assert!(!after.is_drained(NodeId::new(0)), "it takes requests");
    assert!(after.with_ring(after.ring().clone()).is_drained(node));
}
