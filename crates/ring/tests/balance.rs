//! Each algorithm's balance, and its key movement when a node joins or leaves. Run with `--nocapture` to
//! print the figures.

use std::collections::BTreeMap;

use quorate_ring::movement::diff;
use quorate_ring::*;

const KEYS: u32 = 1_000_000;

/// The peak-to-mean ratio of the exact shares.
fn peak(shares: impl Iterator<Item = f64> + Clone) -> f64 {
    let count = shares.clone().count() as f64;
    let sum: f64 = shares.clone().sum();
    shares.fold(0.0, f64::max) * count / sum
}

/// The peak-to-mean ratio of counted keys.
fn counted(placement: &impl Placement, keys: u32) -> f64 {
    let mut counts: BTreeMap<NodeId, u32> = BTreeMap::new();
    for key in 0..keys {
        *counts.entry(placement.owner(&key.to_le_bytes()).expect("nodes")).or_default() += 1;
    }
    f64::from(counts.values().copied().max().unwrap_or(0)) * placement.len() as f64 / f64::from(keys)
}

fn check(name: &str, peaks: [f64; 3], most: [f64; 3]) {
    println!("{name}: {peaks:.3?} of at most {most:?}");
    assert!(peaks.iter().zip(most).all(|(peak, most)| *peak <= most), "{name}: {peaks:?}");
}

const SIZES: [u64; 3] = [10, 100, 1_000];

#[test]
fn the_peak_load_of_rings_is_as_documented() {
    for (points_per_weight, most) in [(160, [1.10, 1.29, 1.27]), (1_024, [1.08, 1.10, 1.13])] {
        let config = RingConfig { points_per_weight, ..RingConfig::default() };
        let peaks = SIZES.map(|nodes| {
            let ring = Ring::with_config(config, 1..=nodes).unwrap();
            peak(ring.shares().into_iter().map(|(_, share)| share as f64).collect::<Vec<_>>().into_iter())
        });
        check(&format!("ring of {points_per_weight}"), peaks, most);
    }
}

#[test]
fn the_peak_load_of_tables_is_as_documented() {
    let peaks = SIZES.map(|nodes| {
        let maglev = Maglev::new(1..=nodes).unwrap();
        peak(
            maglev
                .entries()
                .into_iter()
                .map(|(_, entries)| f64::from(entries))
                .collect::<Vec<_>>()
                .into_iter(),
        )
    });
    check("maglev", peaks, [1.001, 1.002, 1.01]);
    let peaks = SIZES.map(|nodes| {
        let slots = Slots::new(16_384, 1..=nodes).unwrap();
        peak(slots.nodes().iter().map(|node| f64::from(slots.count(node.id))))
    });
    check("slots", peaks, [1.001, 1.002, 1.04]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn the_peak_load_of_hashed_placements_is_within_random_variation() {
    // With 1,000 keys per node the deviation is 3.2%. Its maximum over 10, 100 and 1,000 nodes is about 5, 8
    // and 10%.
    let most = [1.06, 1.10, 1.14];
    let keys = |nodes: u64| (nodes * 1_000) as u32;
    check("rendezvous", SIZES.map(|nodes| counted(&Rendezvous::new(1..=nodes).unwrap(), keys(nodes))), most);
    check(
        "anchor",
        SIZES.map(|nodes| counted(&Anchor::new(nodes as u32 * 2, 1..=nodes).unwrap(), keys(nodes))),
        most,
    );
    check("jump", SIZES.map(|nodes| counted(&Jump::new(nodes as u32).unwrap(), keys(nodes))), most);
}

#[test]
fn shares_are_proportional_to_weights() {
    let weights = [(1u64, 100), (2, 200), (3, 50), (4, 400), (5, 250)];
    let placements: [(&str, Box<dyn Placement>, f64); 4] = [
        (
            "ring",
            Box::new(
                Ring::with_config(RingConfig { points_per_weight: 40, ..RingConfig::default() }, weights)
                    .unwrap(),
            ),
            0.06,
        ),
        ("rendezvous", Box::new(Rendezvous::new(weights).unwrap()), 0.0),
        ("maglev", Box::new(Maglev::new(weights).unwrap()), 0.0),
        ("slots", Box::new(Slots::new(16_384, weights).unwrap()), 0.0),
    ];
    // Apart from the tables' granularity, the deviations are random. Chi-square with four degrees of freedom
    // exceeds 18.5 with probability 0.001, and the keys are fixed.
    let chi_square_max = 18.5;
    for (name, placement, tolerance) in &placements {
        let mut counts: BTreeMap<u64, f64> = BTreeMap::new();
        for key in 0..300_000u32 {
            *counts.entry(placement.owner(&key.to_le_bytes()).unwrap().get()).or_default() += 1.0 / 300_000.0;
        }
        let mut chi_square = 0.0;
        for (id, weight) in weights {
            let share = f64::from(weight) / 1000.0;
            let ratio = counts[&id] / share;
            chi_square += (ratio - 1.0).powi(2) * share * 300_000.0;
            assert!(
                *tolerance == 0.0 || (ratio - 1.0).abs() < *tolerance,
                "{name}: node {id} has {ratio} of its share"
            );
        }
        println!("{name}: chi-square {chi_square:.1}");
        assert!(*tolerance > 0.0 || chi_square < chi_square_max, "{name}: chi-square {chi_square}");
    }
}

/// The share of a million keys that move, over the ideal share; they may move to or from `node` only.
fn moved(
    before: &dyn Fn(&[u8]) -> Option<NodeId>,
    after: &dyn Fn(&[u8]) -> Option<NodeId>,
    node: u64,
    ideal: f64,
) -> f64 {
    let mut count = 0u32;
    for key in 0..KEYS {
        let key = key.to_le_bytes();
        let (from, to) = (before(&key), after(&key));
        if from != to {
            assert!([from, to].contains(&Some(NodeId::new(node))), "{from:?} to {to:?}");
            count += 1;
        }
    }
    f64::from(count) / f64::from(KEYS) / ideal
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn movement_is_within_five_percent_of_the_ideal() {
    let near = |name: &str, ratio: f64| {
        println!("{name}: {ratio:.3} of the ideal");
        assert!((ratio - 1.0).abs() < 0.05, "{name} moved {ratio} of the ideal");
    };
    let rendezvous = Rendezvous::new(1..=10).unwrap();
    let joined = rendezvous.with(11).unwrap();
    near("rendezvous", moved(&|key| rendezvous.owner(key), &|key| joined.owner(key), 11, 1.0 / 11.0));
    let mut anchor = Anchor::new(200, 1..=100u64).unwrap();
    let before = anchor.clone();
    anchor.add(101u64).unwrap();
    near("anchor joins", moved(&|key| before.owner(key), &|key| anchor.owner(key), 101, 1.0 / 101.0));
    anchor.remove(NodeId::new(50)).unwrap();
    let (all, less) = (before, anchor.clone());
    let mut back = anchor;
    back.add(50u64).unwrap();
    near("anchor leaves", moved(&|key| back.owner(key), &|key| less.owner(key), 50, 1.0 / 101.0));
    assert_eq!(all.owner(b"key").is_some(), back.owner(b"key").is_some());
    let ring = Ring::with_config(RingConfig::EVEN, 1..=20).unwrap();
    let (joined, left) = (ring.with(21).unwrap(), ring.without(NodeId::new(7)).unwrap());
    near("ring joins", moved(&|key| ring.owner(key), &|key| joined.owner(key), 21, 1.0 / 21.0));
    near("ring leaves", moved(&|key| ring.owner(key), &|key| left.owner(key), 7, 1.0 / 20.0));
}

/// A join or leave moves exactly the node's share, so this also bounds the movement of each such change.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn every_node_of_an_even_ring_has_its_share_within_five_percent() {
    for nodes in SIZES {
        for (node, share) in Ring::with_config(RingConfig::EVEN, 1..=nodes).unwrap().shares() {
            let ratio = share as f64 / 2f64.powi(64) * nodes as f64;
            assert!((ratio - 1.0).abs() < 0.05, "{node} of {nodes} has {ratio} of the ideal");
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn rings_of_160_points_move_the_ideal_share_on_average() {
    let ring = Ring::new(1..=100).unwrap();
    let shares = (101..=160).map(|node| diff(&ring, &ring.with(node).unwrap()).share() * 101.0);
    let shares: Vec<f64> = shares.collect();
    let mean = shares.iter().sum::<f64>() / shares.len() as f64;
    let deviation =
        (shares.iter().map(|share| (share - mean).powi(2)).sum::<f64>() / shares.len() as f64).sqrt();
    println!("sixty joins: mean {mean:.3}, deviation {deviation:.3} of the ideal");
    assert!((mean - 1.0).abs() < 0.05, "{mean}");
    assert!(deviation < 0.12, "{deviation}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn rings_take_sixteen_bytes_a_point() {
    for nodes in 2..=500 {
        let ring = Ring::new(0..nodes).unwrap();
        let bytes = ring.memory() as f64 / ring.points().len() as f64;
        assert!(bytes <= 16.0, "{bytes} bytes a point with {nodes} nodes");
    }
    // Updates keep a few surplus lines, and the slots of removed nodes.
    let mut ring = Ring::new(0..300).unwrap();
    for node in 0..298 {
        ring = ring.without(NodeId::new(node)).unwrap();
        let bytes = ring.memory() as f64 / ring.points().len() as f64;
        assert!(bytes <= 16.0, "{bytes} bytes a point after node {node} left");
    }
}

#[test]
fn shrinking_rings_free_the_memory_of_removed_nodes() {
    // Lookups read a second cache line while there are over 65,536 slots.
    let config = RingConfig { points_per_weight: 2, ..RingConfig::default() };
    let large = Ring::with_config(config, 0..70_000).unwrap();
    let leave: Vec<Change> = (0..5_000).map(|node| Change::Remove(NodeId::new(node))).collect();
    let (shrunk, built) = (large.update(&leave).unwrap(), Ring::with_config(config, 5_000..70_000).unwrap());
    assert_eq!(shrunk, built);
    assert_eq!(shrunk.memory(), built.memory());
}

#[test]
fn very_unequal_weights_fill_tables_quickly() {
    // A naive round-robin would take a billion rounds over a thousand nodes.
    let nodes = (0..1_000u64).map(|id| (id, if id == 0 { u32::MAX } else { 1 + id as u32 % 7 }));
    let maglev = Maglev::new(nodes).unwrap();
    let entries = maglev.entries();
    assert_eq!(entries[0].1, Maglev::TABLE_SIZE);
    let nodes = (0..1_000u64).map(|id| (id, if id == 0 { 1_000_000 } else { 1_000 }));
    let entries = Maglev::new(nodes).unwrap().entries();
    // The heavy node takes an entry in each round and the others in every thousandth, until the table fills
    // in round 33,000.
    assert_eq!(entries[0].1, 33_000);
    assert!(entries[1..].iter().all(|(_, own)| (32..=33).contains(own)));
}
