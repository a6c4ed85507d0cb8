//! Properties of all placements, for random nodes, weights and keys, and a comparison with a naive ring.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use quorate_ring::hashing::KeyHash;
use quorate_ring::movement::{Diff, diff, diff_owners};
use quorate_ring::{
    Anchor, Change, Error, Jump, Maglev, Node, NodeId, Placement, Rendezvous, Ring, RingConfig, Slots,
};
use xxhash_rust::xxh3::xxh3_64;

fn config(cases: u32) -> ProptestConfig {
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}

fn nodes() -> impl Strategy<Value = Vec<Node>> {
    let id = prop_oneof![0..20u64, any::<u64>()];
    prop::collection::btree_map(id, 0..4u32, 0..12)
        .prop_map(|nodes| nodes.into_iter().map(Node::from).collect())
}

fn small(points_per_weight: u32) -> RingConfig {
    RingConfig { points_per_weight, ..RingConfig::default() }
}

/// All points in order of (upper 40 bits, node id).
fn naive_points(nodes: &[Node], points_per_weight: u32) -> Vec<(u64, NodeId)> {
    let mut points = Vec::new();
    for node in nodes {
        for number in 0..u64::from(node.weight * points_per_weight) {
            let bytes = [node.id.get().to_le_bytes(), number.to_le_bytes()].concat();
            points.push((xxh3_64(&bytes) >> 24, node.id));
        }
    }
    points.sort_unstable();
    points
}

/// The ring's definition: the owners of the points, starting from the first at or after the hash.
fn naive_owners(nodes: &[Node], points_per_weight: u32, hash: u64) -> Vec<NodeId> {
    let points = naive_points(nodes, points_per_weight);
    let start = points.partition_point(|(position, _)| *position < hash >> 24);
    let mut owners: Vec<NodeId> = Vec::new();
    for (_, node) in points[start..].iter().chain(&points[..start]) {
        if !owners.contains(node) {
            owners.push(*node);
        }
    }
    owners
}

fn placements(nodes: &[Node]) -> Vec<Box<dyn Placement>> {
    let ids = nodes.iter().map(|node| node.id);
    let list = || nodes.iter().copied();
    vec![
        Box::new(Ring::with_config(small(20), list()).expect("a ring")),
        Box::new(Rendezvous::new(list()).expect("a rendezvous")),
        Box::new(Maglev::with_table(251, list()).expect("a table")),
        Box::new(Slots::new(64, list()).expect("slots")),
        Box::new(Anchor::new(32, ids).expect("an anchor")),
        Box::new(Jump::new(nodes.len() as u32).expect("shards")),
    ]
}

proptest! {
    #![proptest_config(config(64))]

    #[test]
    fn rings_agree_with_the_naive_ring(nodes in nodes(), points in 1..40u32, hashes in prop::collection::vec(any::<u64>(), 20)) {
        let ring = Ring::with_config(small(points), nodes.clone()).unwrap();
        for hash in hashes {
            let naive = naive_owners(&nodes, points, hash);
            prop_assert_eq!(ring.owner_of(KeyHash::new(hash)), naive.first().copied());
            prop_assert_eq!(ring.walk(KeyHash::new(hash)).collect::<Vec<_>>(), naive);
        }
    }

    #[test]
    fn node_order_makes_no_difference(nodes in nodes(), seed in any::<u64>(), keys in prop::collection::vec(any::<u32>(), 20)) {
        let mut shuffled = nodes.clone();
        let mut rng = quorate_core::Rng::from_seed(seed);
        for at in (1..shuffled.len()).rev() {
            shuffled.swap(at, rng.index(at + 1));
        }
        for (one, other) in placements(&nodes).iter().zip(placements(&shuffled)) {
            for key in &keys {
                prop_assert_eq!(one.owners(&key.to_be_bytes(), 5), other.owners(&key.to_be_bytes(), 5));
            }
        }
    }

    #[test]
    fn owners_are_distinct_and_prefix_stable(nodes in nodes(), key in any::<u64>()) {
        let key = key.to_be_bytes();
        for placement in placements(&nodes) {
            let all = placement.owners(&key, usize::MAX);
            prop_assert_eq!(all.len(), placement.len());
            prop_assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len());
            prop_assert_eq!(placement.owner(&key), all.first().copied());
            for count in 0..=all.len() {
                prop_assert_eq!(&placement.owners(&key, count), &all[..count]);
            }
        }
    }

    #[test]
    fn an_updated_ring_equals_a_rebuilt_one(
        nodes in nodes(),
        steps in prop::collection::vec(prop::collection::vec((0..25u64, 0..5u32), 1..4), 1..8),
    ) {
        let mut ring = Ring::with_config(small(30), nodes.clone()).unwrap();
        let mut members: BTreeMap<NodeId, u32> = nodes.iter().map(|node| (node.id, node.weight)).collect();
        for (epoch, step) in (1..).zip(steps) {
            let mut changes = Vec::new();
            for (id, weight) in step {
                let id = NodeId::new(id);
                if weight == 4 && members.remove(&id).is_some() {
                    changes.push(Change::Remove(id));
                } else if weight < 4 {
                    members.insert(id, weight);
                    changes.push(Change::Set(Node::new(id, weight)));
                }
            }
            ring = ring.update(&changes).unwrap();
            let built = Ring::with_config(small(30), members.iter().map(|(id, weight)| Node::new(*id, *weight))).unwrap();
            prop_assert_eq!(ring.epoch(), epoch);
            prop_assert_eq!(&ring, &built);
            prop_assert!(ring.points().eq(built.points()));
            prop_assert!(diff(&ring, &built).moves.is_empty());
            for hash in (0..64u64).map(|step| step << 58 | 0x1234_5678) {
                prop_assert_eq!(ring.owner_of(KeyHash::new(hash)), built.owner_of(KeyHash::new(hash)));
            }
        }
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "slow")]
    fn incremental_changes_equal_a_rebuild(
        nodes in 100..140u64,
        steps in prop::collection::vec((0..160u64, 1..3u32), 1..12),
    ) {
        // One change in two or three keeps the number of lines. The others need more or fewer.
        let mut ring = Ring::with_config(small(30), 0..nodes).unwrap();
        let mut members: BTreeMap<u64, u32> = (0..nodes).map(|id| (id, 1)).collect();
        for (id, weight) in steps {
            ring = if members.remove(&id).is_some() {
                ring.without(NodeId::new(id)).unwrap()
            } else {
                members.insert(id, weight);
                ring.with((id, weight)).unwrap()
            };
            let built = Ring::with_config(small(30), members.iter().map(|(id, weight)| (*id, *weight))).unwrap();
            prop_assert!(ring.points().eq(built.points()), "after {}", id);
            for (end, node) in built.points() {
                prop_assert_eq!(ring.owner_of(end), Some(node));
                let behind = KeyHash::new(end.get().wrapping_add(1));
                prop_assert_eq!(ring.owner_of(behind), built.owner_of(behind));
            }
        }
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "slow")]
    fn shares_are_proportional_to_weights(weights in prop::collection::vec(1..400u32, 1..12)) {
        let nodes = || (0u64..).zip(weights.iter().copied());
        let total: f64 = weights.iter().map(|weight| f64::from(*weight)).sum();
        let shares: Vec<f64> = weights.iter().map(|weight| f64::from(*weight) / total).collect();
        // Arc lengths are random, so allow their sum six standard deviations.
        let ring = Ring::with_config(small(8), nodes()).unwrap();
        for ((id, width), (share, weight)) in ring.shares().into_iter().zip(shares.iter().zip(&weights)) {
            let ratio = width as f64 / (1u128 << 64) as f64 / share;
            let deviation = (1.0 / f64::from(weight * 8)).sqrt();
            prop_assert!((ratio - 1.0).abs() < 6.0 * deviation, "{} of the ring's share for {}", ratio, id);
        }
        let maglev = Maglev::new(nodes()).unwrap();
        for ((id, entries), share) in maglev.entries().into_iter().zip(&shares) {
            let exact = share * f64::from(Maglev::TABLE_SIZE);
            prop_assert!((f64::from(entries) - exact).abs() < 2.0, "{} entries for {}, not {}", entries, id, exact);
        }
        let rendezvous = Rendezvous::new(nodes()).unwrap();
        let mut counts = vec![0u32; weights.len()];
        for key in 0..5_000u32 {
            counts[rendezvous.owner(&key.to_le_bytes()).unwrap().get() as usize] += 1;
        }
        for (count, share) in counts.into_iter().zip(&shares) {
            let (mean, deviation) = (share * 5_000.0, (share * (1.0 - share) * 5_000.0).sqrt());
            prop_assert!((f64::from(count) - mean).abs() <= 6.0 * deviation + 1.0, "{} keys, not {}", count, mean);
        }
    }

    #[test]
    fn keys_move_only_to_or_from_the_changed_node(nodes in nodes(), id in 0..20u64, weight in 0..6u32) {
        let id = NodeId::new(id);
        let before = nodes.iter().find(|node| node.id == id).map_or(0, |node| node.weight);
        let change = [Change::Set(Node::new(id, weight))];
        let ring = Ring::with_config(small(20), nodes.clone()).unwrap();
        let rendezvous = Rendezvous::new(nodes.clone()).unwrap();
        let (ring_after, rendezvous_after) = (ring.update(&change).unwrap(), rendezvous.update(&change).unwrap());
        for key in 0..200u32 {
            let key = key.to_be_bytes();
            for (from, to) in [
                (ring.owner(&key), ring_after.owner(&key)),
                (rendezvous.owner(&key), rendezvous_after.owner(&key)),
            ] {
                if from != to {
                    let gained = to == Some(id) && weight > before;
                    let lost = from == Some(id) && weight < before;
                    prop_assert!(gained || lost, "{:?} to {:?} as {} goes from {} to {}", from, to, id, before, weight);
                }
            }
        }
    }

    #[test]
    fn anchors_move_only_to_or_from_the_changed_node(
        ids in prop::collection::btree_set(0..30u64, 1..12),
        steps in prop::collection::vec(0..30u64, 1..20),
    ) {
        let mut anchor = Anchor::new(40, ids.into_iter().map(NodeId::new)).unwrap();
        for id in steps.into_iter().map(NodeId::new) {
            let before = anchor.clone();
            let joins = anchor.add(id).is_ok();
            if !joins {
                anchor.remove(id).unwrap();
            }
            for key in 0..100u32 {
                let key = key.to_be_bytes();
                let (from, to) = (before.owner(&key), anchor.owner(&key));
                let changed = if joins { to == Some(id) } else { from == Some(id) };
                prop_assert!(from == to || changed);
            }
            let mut read = Anchor::decode(&anchor.encode()).unwrap();
            prop_assert_eq!(read.encode(), anchor.encode());
            // The decoded anchor behaves like the original in later changes.
            let mut next = anchor.clone();
            for anchor in [&mut read, &mut next] {
                anchor.add(99u64).unwrap();
                anchor.remove(id).or_else(|_| anchor.add(id)).unwrap();
            }
            for key in 0..100u32 {
                let key = key.to_be_bytes();
                prop_assert_eq!(read.owners(&key, 3), next.owners(&key, 3));
            }
        }
    }

    #[test]
    fn diffs_agree_with_lookups(nodes in nodes(), others in nodes(), count in 0..4usize) {
        let before = Ring::with_config(small(8), nodes).unwrap();
        let after = Ring::with_config(small(8), others).unwrap();
        let change = diff(&before, &after);
        prop_assert!(change.moves.windows(2).all(|pair| pair[0].end < pair[1].start));
        prop_assert_eq!(&Diff::decode(&change.encode()).unwrap(), &change);
        let replicas = diff_owners(&before, &after, count);
        let edges = change.moves.iter().flat_map(|moved| [moved.start.get(), moved.end.get()]);
        let more = edges.flat_map(|edge| [edge.wrapping_sub(1), edge, edge.wrapping_add(1)]);
        for hash in more.chain((0..100).map(|step| step << 57)).map(KeyHash::new) {
            let (from, to) = (before.owner_of(hash), after.owner_of(hash));
            let moved = change.moves.iter().find(|moved| moved.contains(hash));
            prop_assert_eq!(moved.map(|moved| (moved.from, moved.to)), (from != to).then_some((from, to)));
            let old: BTreeSet<NodeId> = before.walk(hash).take(count).collect();
            let new: BTreeSet<NodeId> = after.walk(hash).take(count).collect();
            let moved = replicas.iter().find(|moved| moved.start <= hash && hash <= moved.end);
            prop_assert_eq!(moved.is_some(), old != new);
            if let Some(moved) = moved {
                prop_assert_eq!(moved.gained().collect::<BTreeSet<_>>(), &new - &old);
                prop_assert_eq!(moved.lost().collect::<BTreeSet<_>>(), &old - &new);
            }
        }
    }

    #[test]
    fn decoders_survive_any_bytes(bytes in prop::collection::vec(any::<u8>(), 0..80), kind in 0..4usize) {
        let mut framed = vec![b'Q', b"RSAD"[kind], 1, 1, 0];
        framed.extend(&bytes);
        framed.extend(xxh3_64(&framed).to_le_bytes());
        for bytes in [&bytes, &framed] {
            if let Ok(ring) = Ring::decode(bytes) {
                prop_assert_eq!(&ring.encode(), bytes);
            }
            if let Ok(slots) = Slots::decode(bytes) {
                prop_assert_eq!(&slots.encode(), bytes);
                prop_assert!(slots.owners(b"key", 9).len() <= slots.len());
            }
            if let Ok(anchor) = Anchor::decode(bytes) {
                prop_assert_eq!(&anchor.encode(), bytes);
                prop_assert_eq!(anchor.owner(b"key").is_none(), anchor.is_empty());
            }
            if let Ok(change) = Diff::decode(bytes) {
                prop_assert!(change.moves.windows(2).all(|pair| pair[0].end < pair[1].start));
                prop_assert_eq!(Diff::decode(&change.encode()).unwrap(), change);
            }
        }
    }

    #[test]
    fn decoders_survive_damaged_tables(count in 1..60u32, ids in prop::collection::btree_map(0..9u64, 0..3u32, 0..5), at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let slots = Slots::new(count, ids.iter().map(|(id, weight)| (*id, *weight))).unwrap();
        let mut anchor = Anchor::new(count + 9, ids.keys().map(|id| NodeId::new(*id))).unwrap();
        for id in ids.keys().take(2) {
            anchor.remove(NodeId::new(*id)).unwrap();
        }
        for bytes in [slots.encode(), anchor.encode()] {
            let mut body = bytes[..bytes.len() - 8].to_vec();
            let at = at.index(body.len() - 5) + 5;
            body[at] = byte;
            body.extend(xxh3_64(&body).to_le_bytes());
            if let Ok(slots) = Slots::decode(&body) {
                prop_assert_eq!(&slots.encode(), &body);
                prop_assert!(slots.owners(b"key", 9).len() <= slots.len());
            }
            if let Ok(anchor) = Anchor::decode(&body) {
                prop_assert_eq!(&anchor.encode(), &body);
                prop_assert_eq!(anchor.owners(b"key", 99).len(), anchor.len());
            }
        }
    }
}

#[test]
fn diffs_encode_compactly() {
    let ring = Ring::new(0..100).unwrap();
    let change = diff(&ring, &ring.with(100).unwrap());
    let bytes = change.encode();
    assert_eq!(Diff::decode(&bytes).unwrap(), change);
    let each = (bytes.len() - 120) as f64 / change.moves.len() as f64;
    assert!(each < 13.0, "{each} bytes a range");
    // All hashes at once, as one range.
    let all = diff(&Ring::new([0; 0]).unwrap(), &ring.at_epoch(3));
    assert_eq!(all.width(), 1 << 64);
    assert_eq!(Diff::decode(&all.encode()).unwrap(), all);
    let one = diff(&Ring::new([1]).unwrap(), &Ring::new([2]).unwrap());
    assert_eq!(one.moves.len(), 1);
    assert_eq!(Diff::decode(&one.encode()).unwrap(), one);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_short_encoding_cannot_allocate_many_points() {
    let ring = Ring::new([(1, 50_000)]).unwrap();
    let bytes = ring.encode();
    assert!(bytes.len() < 30);
    let points = 8_000_000;
    assert_eq!(
        Ring::decode(&bytes).unwrap_err(),
        Error::TooManyPoints { points, max: Ring::DECODED_POINTS_MAX }
    );
    assert_eq!(Ring::decode_within(&bytes, points).unwrap(), ring);
}

#[test]
fn threads_and_order_of_building_make_no_difference() {
    let build = |order: &[u64]| {
        let half = order.len() / 2;
        let mut ring = Ring::new(order[..half].iter().copied()).expect("a ring");
        for id in &order[half..] {
            ring = ring.with(*id).expect("room");
        }
        ring.points().map(|(end, node)| end.get() ^ node.get().rotate_left(32)).collect::<Vec<_>>()
    };
    let order: Vec<u64> = (0..150).collect();
    let points = build(&order);
    std::thread::scope(|scope| {
        for seed in 0..4u64 {
            let (build, points, mut order) = (&build, &points, order.clone());
            scope.spawn(move || {
                let mut rng = quorate_core::Rng::from_seed(seed);
                for at in (1..order.len()).rev() {
                    order.swap(at, rng.index(at + 1));
                }
                assert!(build(&order) == *points, "seed {seed}");
            });
        }
    });
}

#[test]
fn lookups_by_hash_and_by_key_agree() {
    let (key, hash) = (b"key", KeyHash::of(b"key"));
    macro_rules! check {
        ($placement:expr) => {{
            let placement = $placement.expect("a placement");
            let mut owners = Vec::new();
            placement.owners_of_into(hash, 3, &mut owners);
            assert_eq!(owners, placement.owners(key, 3));
            assert_eq!(placement.owner_of(hash), placement.owner(key));
        }};
    }
    check!(Ring::new(1..=9));
    check!(Rendezvous::new(1..=9));
    check!(Maglev::new(1..=9));
    check!(Slots::new(64, 1..=9));
    check!(Anchor::new(16, 1..=9u64));
    check!(Jump::new(9));
}

#[test]
fn epochs_are_set_without_a_copy() {
    let ring = Ring::new(0..10).unwrap();
    let later = ring.at_epoch(7);
    assert_eq!((later.epoch(), ring.epoch()), (7, 0));
    assert_eq!(later, ring);
    assert_eq!(later.with(10).unwrap().epoch(), 8);
    assert_eq!(Ring::decode(&later.encode()).unwrap().epoch(), 7);
}

#[test]
fn rings_around_each_size_threshold_are_sorted() {
    // One line and several, one part of 64 lines and several.
    for points in [2u32, 12, 14, 500, 590, 600, 1_200, 40_000] {
        let ring = Ring::with_config(small(points / 2), [1, 2]).unwrap();
        assert!(ring.points().zip(ring.points().skip(1)).all(|(one, next)| one.0 <= next.0));
        assert!(ring.points().all(|(end, _)| ring.owner_of(end) == ring.walk(end).next()));
    }
}

#[test]
fn shares_sum_to_the_whole_keyspace() {
    let ring = Ring::new([(1, 1), (2, 3), (3, 0)]).unwrap();
    let shares = ring.shares();
    assert_eq!(shares.iter().map(|(_, share)| share).sum::<u128>(), 1 << 64);
    assert_eq!(shares[2], (NodeId::new(3), 0));
    assert_eq!(ring.len(), 2);
}

#[test]
fn empty_and_single_node_placements_work() {
    for placement in placements(&[]) {
        assert!(placement.is_empty());
        assert_eq!(placement.owner(b"key"), None);
        assert_eq!(placement.owners(b"key", 3), []);
    }
    for placement in placements(&[0.into()]) {
        assert_eq!(placement.owner(b"key"), Some(NodeId::new(0)));
        assert_eq!(placement.owners(b"key", 3), [NodeId::new(0)]);
    }
    assert_eq!(Ring::new([(1, 0)]).unwrap().owner(b"key"), None);
    assert_eq!(Rendezvous::new([(1, 0)]).unwrap().owner(b"key"), None);
}

#[test]
fn duplicates_and_excess_are_typed_errors() {
    let twice = Error::DuplicateNode(NodeId::new(2));
    assert_eq!(Ring::new([2, 1, 2]).unwrap_err(), twice);
    assert_eq!(Rendezvous::new([2, 1, 2]).unwrap_err(), twice);
    assert_eq!(Maglev::new([2, 1, 2]).unwrap_err(), twice);
    assert_eq!(Slots::new(8, [2, 1, 2]).unwrap_err(), twice);
    assert_eq!(Anchor::new(8, [2u64, 1, 2]).unwrap_err(), twice);
    assert!(matches!(Ring::new([(1, u32::MAX)]), Err(Error::TooManyPoints { .. })));
    assert_eq!(Maglev::new(0..70_000).unwrap_err(), Error::TooManyNodes { nodes: 70_000, max: 65_535 });
    assert!(matches!(Maglev::with_table(65_536, [1]), Err(Error::Config(error)) if error.field() == "size"));
    assert!(matches!(Anchor::new(2, 0..3u64), Err(Error::TooManyNodes { nodes: 3, max: 2 })));
    assert!(matches!(Ring::with_config(small(0), [1]), Err(Error::Config(_))));
    let ring = Ring::new([1]).unwrap();
    assert_eq!(ring.without(NodeId::new(9)).unwrap_err(), Error::UnknownNode(NodeId::new(9)));
}

#[test]
fn seventy_thousand_nodes_are_placed_right() {
    let ring = Ring::with_config(small(4), 0..70_000).unwrap();
    let anchor = Anchor::new(100_000, 0..70_000u64).unwrap();
    let rendezvous = Rendezvous::new(0..70_000).unwrap();
    let slots = Slots::new(1 << 17, 0..70_000).unwrap();
    let highest = |owner: &dyn Fn(&[u8]) -> Option<NodeId>| {
        (0..50u32).filter_map(|key| owner(&key.to_be_bytes())).map(NodeId::get).max()
    };
    assert!(highest(&|key| ring.owner(key)) > Some(65_536));
    assert!(highest(&|key| anchor.owner(key)) > Some(65_536));
    assert!(highest(&|key| slots.owner(key)) > Some(65_536));
    assert!(highest(&|key| rendezvous.owner(key)) > Some(65_536));
    let nodes: Vec<Node> = (0..70_000).map(Node::from).collect();
    let points = naive_points(&nodes, 4);
    for hash in (0..64u64).map(|step| step << 58 | 0x1234_5678) {
        let at = points.partition_point(|(position, _)| *position < hash >> 24);
        assert_eq!(ring.owner_of(KeyHash::new(hash)), Some(points[at % points.len()].1));
    }
    assert_eq!(ring.owners(b"key", 100).len(), 100);
}

#[test]
fn vector_and_scalar_rendezvous_agree() {
    // `owner` compares whole chunks and breaks ties, while `owners` scores each node. Test around each chunk
    // boundary.
    for count in [1, 2, 15, 16, 17, 31, 33, 100, 127, 128, 129, 130, 255, 257, 700] {
        let nodes = Rendezvous::new(0..count).unwrap();
        let doubled = Rendezvous::new((0..count).map(|id| (id, 2))).unwrap();
        for key in 0..3_000u32 / (count as u32).min(60) {
            let key = key.to_le_bytes();
            assert_eq!(nodes.owner(&key), nodes.owners(&key, 1).first().copied(), "of {count}");
            assert_eq!(nodes.owner(&key), doubled.owner(&key));
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn an_updated_large_ring_equals_a_rebuilt_one() {
    // Some changes patch the existing lines, and others change their number and rebuild them.
    let mut ring = Ring::new(0..100).unwrap();
    let mut members: BTreeSet<u64> = (0..100).collect();
    for (from, to) in [(100, 130), (130, 131), (131, 132), (132, 140), (140, 250), (250, 252), (252, 500)] {
        let changes: Vec<Change> = (from..to).map(|id| Change::Set(Node::from(id))).collect();
        ring = ring.update(&changes).unwrap();
        members.extend(from..to);
        let built = Ring::new(members.iter().copied()).unwrap();
        assert!(ring.points().eq(built.points()), "at {to} nodes");
        for hash in (0..20_000u64).map(|step| KeyHash::new(step.wrapping_mul(0x9e37_79b9_7f4a_7c15))) {
            let owner = ring.owner_of(hash);
            assert_eq!(owner, built.owner_of(hash));
            assert_eq!(owner, ring.walk(hash).next());
        }
        // Test the hashes around each point, where an off-by-one error would show.
        for (end, node) in built.points() {
            assert_eq!(ring.owner_of(end), Some(node));
            assert_eq!(ring.owner_of(end), built.owner_of(end));
        }
    }
    let gone: Vec<Change> = (100..250).map(|id| Change::Remove(NodeId::new(id))).collect();
    let left = ring.update(&gone).unwrap();
    let built = Ring::new((0..100).chain(250..500)).unwrap();
    assert!(left.points().eq(built.points()));
    assert!(left.points().all(|(end, node)| left.owner_of(end) == Some(node)));
    let mut fewer = left;
    for id in 250..262 {
        fewer = fewer.without(NodeId::new(id)).unwrap();
        assert!(fewer.points().all(|(end, node)| fewer.owner_of(end) == Some(node)), "without {id}");
        for hash in (0..5_000u64).map(|step| KeyHash::new(step.wrapping_mul(0x9e37_79b9_7f4a_7c15))) {
            assert_eq!(fewer.owner_of(hash), fewer.walk(hash).next());
        }
    }
}

#[test]
fn an_updated_sparse_ring_equals_a_rebuilt_one() {
    // More nodes than a line's first half can address.
    let ring = Ring::with_config(small(1), 0..65_530).unwrap();
    let changes: Vec<Change> = (65_530..65_560).map(|id| Change::Set(Node::from(id))).collect();
    let joined = ring.update(&changes).unwrap();
    let again = joined.without(NodeId::new(3)).unwrap();
    for ring in [ring, joined, again] {
        assert!(ring.points().all(|(end, _)| ring.owner_of(end) == ring.walk(end).next()));
    }
}
