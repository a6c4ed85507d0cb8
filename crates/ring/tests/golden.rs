//! Placements that must never change. A failure means that two versions would disagree on a key's owner.

use std::fmt::Write;

use quorate_ring::hashing::{KeyHash, PlacementId};
use quorate_ring::movement::{Diff, diff};
use quorate_ring::*;

/// The published value for the empty input and the two-byte ones around it are those of the reference
/// implementation's `XXH3_64bits` with seed 0.
#[test]
fn key_hashes_are_frozen() {
    assert_eq!(PlacementId::V1.name(), "quorate-ring/xxh3-64/1");
    assert_eq!(PlacementId::from_code(PlacementId::V1.code()), Some(PlacementId::V1));
    assert_eq!(PlacementId::from_code(0), None);
    assert_eq!(KeyHash::of(b"").get(), 0x2d06_8005_38d3_94c2);
    let lengths = [1usize, 3, 4, 8, 9, 16, 17, 21, 128, 129, 240, 241, 512, 1024, 5000];
    let mut hashes = String::new();
    for len in lengths {
        let key: Vec<u8> = (0..len).map(|at| (at * 7 + len) as u8).collect();
        writeln!(hashes, "{len} {:016x}", KeyHash::of(&key).get()).unwrap();
    }
    assert_eq!(hashes, include_str!("golden/hashes.txt"));
}

/// Owners of numbered keys on nodes of unlike ids and weights, by every algorithm.
fn owners() -> String {
    let nodes = [(1, 1), (2, 2), (7, 1), (500, 3), (u64::MAX, 1), (9, 0)];
    let ids = || nodes.iter().map(|(id, _)| NodeId::new(*id));
    let ring = Ring::new(nodes).expect("a ring");
    let mut anchor = Anchor::new(16, ids()).expect("an anchor");
    for id in [7, 500] {
        anchor.remove(NodeId::new(id)).expect("a member");
    }
    anchor.add(12u64).expect("room");
    let slots = Slots::new(16_384, [1, 2, 3]).expect("slots");
    let slots = slots.apply(&slots.plan_with((4, 2)).expect("a plan")).expect("a fresh plan");
    let placements: [(&str, Box<dyn Placement>); 9] = [
        ("ring", Box::new(ring.clone())),
        ("ring even", Box::new(Ring::new(1..=100).expect("a ring"))),
        ("rendezvous", Box::new(Rendezvous::new(nodes).expect("a rendezvous"))),
        ("rendezvous even", Box::new(Rendezvous::new(1..=100).expect("a rendezvous"))),
        ("maglev", Box::new(Maglev::new(nodes).expect("a table"))),
        ("maglev even", Box::new(Maglev::new(1..=100).expect("a table"))),
        ("anchor", Box::new(anchor)),
        ("jump", Box::new(Jump::new(100).expect("shards"))),
        ("slots", Box::new(slots)),
    ];
    let mut text = String::new();
    for (name, placement) in &placements {
        writeln!(text, "{name}").expect("a string");
        for key in 0..12u32 {
            let owners: Vec<u64> =
                placement.owners(format!("key {key}").as_bytes(), 3).into_iter().map(NodeId::get).collect();
            writeln!(text, "  key {key} {owners:?}").expect("a string");
        }
    }
    for (end, node) in ring.points().take(20) {
        writeln!(text, "point {:016x} {node}", end.get()).expect("a string");
    }
    text
}

#[test]
fn owners_are_frozen() {
    assert_eq!(owners(), include_str!("golden/owners.txt"));
}

/// All owners of many keys, as one hash for each algorithm.
#[test]
fn many_owners_are_frozen() {
    let nodes = || (1..=300u64).map(|id| (id * id, 1 + (id % 3) as u32));
    let even = || (1..=300u64).map(NodeId::new);
    let placements: [(&str, Box<dyn Placement>); 6] = [
        ("ring", Box::new(Ring::new(nodes()).unwrap())),
        ("rendezvous", Box::new(Rendezvous::new(nodes()).unwrap())),
        ("rendezvous even", Box::new(Rendezvous::new(even()).unwrap())),
        ("maglev", Box::new(Maglev::new(nodes()).unwrap())),
        ("anchor", Box::new(Anchor::new(600, even()).unwrap())),
        ("jump", Box::new(Jump::new(300).unwrap())),
    ];
    let mut text = String::new();
    for (name, placement) in &placements {
        let mut bytes = Vec::new();
        for key in 0..2_000u32 {
            bytes.extend(placement.owner(&key.to_le_bytes()).map_or(0, NodeId::get).to_le_bytes());
        }
        writeln!(text, "{name} {:016x}", KeyHash::of(&bytes).get()).unwrap();
    }
    assert_eq!(text, include_str!("golden/many.txt"));
}

/// The fallback node for a full owner, and the spread of replicas over zones and racks.
#[test]
fn fallback_and_replica_choices_are_frozen() {
    let mut text = String::new();
    // With almost no slack most nodes are full, which exercises the scan that follows the hashed attempts.
    for (nodes, slack_permille) in [(10, 250), (100, 1)] {
        let bounded = Bounded::new(Ring::new(0..nodes).unwrap(), slack_permille).unwrap();
        let held: Vec<_> = (0..nodes * 2).map(|_| bounded.hold(b"hot").unwrap()).collect();
        let chosen: Vec<u64> = held.iter().map(|held| held.node().get()).collect();
        writeln!(text, "bounded by {slack_permille} {chosen:?}").unwrap();
    }
    let place = |node: u64| Location::new(["a", "b", "c"][node as usize % 7 / 3], format!("{}", node % 2));
    let places = (0..14).map(|node| (NodeId::new(node), place(node)));
    let replicas = Replicas::new(Ring::new(0..14).unwrap(), places).unwrap();
    let ids = |owners: Vec<NodeId>| owners.into_iter().map(NodeId::get).collect::<Vec<_>>();
    for key in 0..8u32 {
        let key = format!("key {key}");
        let (spread, within) = (
            replicas.owners(key.as_bytes(), 7),
            replicas.owners_in(key.as_bytes(), &[("b", 3), ("a", 2)]).unwrap(),
        );
        writeln!(text, "{key} {:?} {:?}", ids(spread), ids(within)).unwrap();
    }
    assert_eq!(text, include_str!("golden/choices.txt"));
}

#[test]
fn encodings_are_frozen() {
    let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let ring = Ring::new([(1, 1), (300, 200)]).unwrap().with(2).unwrap();
    let slots = Slots::new(64, [1, 2]).unwrap();
    let mut anchor = Anchor::new(5, [10u64, 20, 30]).unwrap();
    anchor.remove(NodeId::new(20)).unwrap();
    let config = RingConfig { points_per_weight: 1, ..RingConfig::default() };
    let few = Ring::with_config(config, [1, 300]).unwrap();
    let change = diff(&few, &few.with(2).unwrap());
    let encodings = [ring.encode(), slots.encode(), anchor.encode(), change.encode()];
    let text = encodings.map(|bytes| hex(bytes) + "\n").concat();
    assert_eq!(text, include_str!("golden/encodings.txt"));
    assert_eq!(Ring::decode(&ring.encode()).unwrap(), ring);
    assert_eq!(Ring::decode(&ring.encode()).unwrap().epoch(), 1);
    assert_eq!(Diff::decode(&change.encode()).unwrap(), change);
}

/// Different versions of the crate compare these digests.
#[test]
fn digests_are_frozen() {
    let nodes = || [(300, 200), (1, 1)];
    let ring = Ring::new(nodes()).unwrap();
    let digests = [
        ring.digest(),
        Rendezvous::new(nodes()).unwrap().digest(),
        Maglev::new(nodes()).unwrap().digest(),
        Jump::new(3).unwrap().digest(),
    ];
    let frozen = [0x5798_449a_ef3e_937e, 0x28fd_0466_4c07_e2d1, 0x0be3_b89a_8839_4a65, 0xa71c_34ee_3e24_f9fa];
    assert_eq!(digests, frozen);
    assert_eq!(ring.with((2, 0)).unwrap().digest(), ring.digest(), "it has the same owners");
    let others = [
        ring.with(2).unwrap().digest(),
        Rendezvous::new([(300, 200), (1, 2)]).unwrap().digest(),
        Maglev::with_table(251, nodes()).unwrap().digest(),
        Jump::new(4).unwrap().digest(),
    ];
    assert!(others.iter().all(|other| !digests.contains(other)));
}

/// A plan's choices are not frozen, but encoded tables must stay readable.
#[test]
fn tables_of_slots_are_read_as_they_were_written() {
    let table = include_str!("golden/slots.txt").trim();
    let bytes: Vec<u8> =
        (0..table.len()).step_by(2).map(|at| u8::from_str_radix(&table[at..at + 2], 16).unwrap()).collect();
    let slots = Slots::decode(&bytes).unwrap();
    assert_eq!(slots.encode(), bytes);
    let holders = |slot| slots.holders(slot).map(NodeId::get).collect::<Vec<_>>();
    let text = (0..slots.slots()).map(|slot| format!("{:?}", holders(slot))).collect::<Vec<_>>().join(" ");
    assert_eq!(text, "[1, 2] [2, 300] [2, 1] [2, 1] [2, 300] [300, 2]");
    assert_eq!((slots.epoch(), slots.copies(), slots.leaving()), (2, 2, &[NodeId::new(300)][..]));
    assert_eq!(slots.nodes(), [(1, 1), (2, 3), (7, 0)].map(Node::from));
}

#[test]
fn corruption_and_later_versions_are_different_errors() {
    let bytes = Ring::new([1, 2, 3]).unwrap().encode();
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x10;
        assert!(matches!(Ring::decode(&damaged), Err(Error::Encoding { .. })), "byte {at}");
        assert!(matches!(Ring::decode(&bytes[..at]), Err(Error::Encoding { .. })), "cut at {at}");
    }
    let reseal = |at: usize, byte: u8| {
        let mut body = bytes[..bytes.len() - 8].to_vec();
        body[at] = byte;
        let sum = KeyHash::of(&body).get().to_le_bytes();
        Ring::decode(&[body, sum.to_vec()].concat()).map_err(|error| error.to_string())
    };
    assert_eq!(
        reseal(2, 2).unwrap_err(),
        "cannot read the encoding at byte 2: a later version of the format; check its source, type and release"
    );
    assert_eq!(
        reseal(3, 9).unwrap_err(),
        "cannot read the encoding at byte 3: a placement that this version does not know; check its source, \
         type and release"
    );
    assert_eq!(
        reseal(1, b'S').unwrap_err(),
        "cannot read the encoding at byte 0: not an encoding of this type; check its source, type and release"
    );
}
