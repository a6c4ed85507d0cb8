//! A ring over the user's own node type.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use proptest::prelude::*;
use quorate_ring::hashing::{KeyHash, PlacementId};
use quorate_ring::{Error, HashRing, Location, Node, Ring, RingConfig};

const NAMES: [&str; 3] = ["10.0.0.1:6379", "10.0.0.2:6379", "[::1]:6379"];

fn addresses() -> HashRing<SocketAddr> {
    HashRing::new(NAMES.map(|name| name.parse().expect("an address"))).expect("distinct")
}

#[test]
fn placement_is_that_of_the_hashed_names_for_any_node_type() {
    let (names, addresses) = (HashRing::new(NAMES.into_iter().rev()).unwrap(), addresses());
    let ids = NAMES.map(|name| KeyHash::of(name.as_bytes()).get());
    let ring = Ring::new(ids).unwrap();
    for key in (0..200).map(|key| format!("user:{key}")) {
        let owner = ring.owner(key.as_bytes()).unwrap();
        let name = NAMES[ids.iter().position(|id| *id == owner.get()).unwrap()];
        assert_eq!(names.get(&key), Some(&name));
        assert_eq!(addresses.get(key.as_str()).unwrap().to_string(), name);
        assert_eq!((names.id(name), names.node(owner)), (Some(owner), Some(&name)));
    }
}

#[test]
fn a_rejected_change_leaves_the_ring_alone() {
    assert_eq!(HashRing::new(["a", "b", "a"]), Err(Error::DuplicateName("a".into())));
    let mut ring = HashRing::new(["a"]).unwrap();
    assert!(matches!(ring.add_weighted("b", u32::MAX), Err(Error::TooManyPoints { .. })));
    assert_eq!(ring.remove("b"), None);
    assert_eq!(ring, HashRing::new(["a"]).unwrap());
    assert_eq!(ring.remove("a"), Some("a"));
    assert_eq!((ring.get("key"), &ring), (None, &HashRing::default()));
}

#[test]
fn serde_keeps_the_placement() {
    let json = r#"{"config":{"points_per_weight":160,"placement":"quorate-ring/xxh3-64/1"},"nodes":[{"node":"a","weight":1}]}"#;
    let ring = HashRing::new(["a".to_owned()]).unwrap();
    assert_eq!(serde_json::to_string(&ring).unwrap(), json);
    assert_eq!(serde_json::from_str::<HashRing<String>>(r#"{"nodes":[{"node":"a"}]}"#).unwrap(), ring);
    // A format without field names depends on the order and number of the fields.
    let values = (ring, Node::from((7, 2)), Location::new("east", "b"));
    let bytes = bincode::serde::encode_to_vec(values, bincode::config::standard()).unwrap();
    assert_eq!(bytes, b"\xa0\x16quorate-ring/xxh3-64/1\x01\x01a\x01\x07\x02\x04east\x01b");

    let mut ring = addresses();
    ring.add_weighted(NAMES[0].parse().unwrap(), 0).unwrap();
    let sent = (ring, Node::from((7, 2)), Location::new("east", "a"));
    let json = serde_json::to_string(&sent).unwrap();
    assert_eq!(serde_json::from_str(&json).ok(), Some(sent.clone()));
    let bytes = bincode::serde::encode_to_vec(&sent, bincode::config::standard()).unwrap();
    let read = bincode::serde::decode_from_slice(&bytes, bincode::config::standard()).ok();
    assert_eq!(read, Some((sent, bytes.len())));
}

#[test]
fn serde_rejects_invalid_rings() {
    for (json, cause) in [
        (r#"{"nodes":[{"node":"a"},{"node":"a"}]}"#, r#"duplicate node name "a""#),
        (r#"{"nodes":[{"node":"a","weight":100000}]}"#, "16000000 virtual nodes"),
        (r#"{"nodes":[{"node":"a","mass":2}]}"#, "mass"),
        (r#"{"nodes":["a"]}"#, "expected a map with `node`"),
        (r#"{"config":{"points_per_weight":0},"nodes":[]}"#, "points_per_weight"),
        (r#"{"config":{"placement":"v9"},"nodes":[]}"#, "v9"),
    ] {
        let error = serde_json::from_str::<HashRing<String>>(json).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_ring_too_large_to_read_back_is_not_serialized() {
    let ring = HashRing::with_config(RingConfig::EVEN, [("a", 700)]).unwrap();
    let error = serde_json::to_string(&ring).unwrap_err().to_string();
    assert!(error.contains("4480000 virtual nodes"), "{error}");
}

#[test]
fn a_placement_id_is_padded_and_parsed() {
    assert_eq!(format!("{:>23}", PlacementId::V1), " quorate-ring/xxh3-64/1");
    assert_eq!(PlacementId::V1.to_string().parse(), Ok(PlacementId::V1));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_history_places_like_a_new_ring(changes in prop::collection::vec((0..12u8, prop::option::of(0..3u32)), 0..40)) {
        let config = RingConfig { points_per_weight: 6, ..RingConfig::default() };
        let (mut ring, mut model) = (HashRing::with_config(config, []).unwrap(), BTreeMap::new());
        for (node, weight) in changes {
            if let Some(weight) = weight {
                ring.add_weighted(node, weight).unwrap();
                model.insert(node, weight);
            } else {
                prop_assert_eq!(ring.remove(node), model.remove(&node).map(|_| node));
            }
            let fresh = HashRing::with_config(config, model.clone()).unwrap();
            let owners = fresh.ring().owners(&[node], usize::MAX);
            let expected: Vec<_> = owners.into_iter().filter_map(|id| fresh.node(id)).collect();
            prop_assert_eq!(ring.get([node]), expected.first().copied());
            prop_assert_eq!(ring.replicas([node]).collect::<Vec<_>>(), expected);
            prop_assert_eq!(&ring.nodes().map(|(node, weight)| (*node, weight)).collect::<BTreeMap<_, _>>(), &model);
            let json = serde_json::to_string(&ring).unwrap();
            prop_assert_eq!(serde_json::from_str::<HashRing<u8>>(&json).unwrap(), fresh);
        }
    }
}

#[test]
fn check_config_agrees_with_the_constructor() {
    use quorate_core::Checkable;
    use quorate_ring::{Ring, RingConfig};

    for (points_per_weight, is_valid) in [(0, false), (1, true), (65_536, true), (65_537, false)] {
        let config = RingConfig { points_per_weight, ..RingConfig::default() };
        assert_eq!(Ring::with_config(config, 1..=1).is_ok(), is_valid);
        let rejected = config.check().err().map(|error| error.value().to_owned());
        assert_eq!(rejected, (!is_valid).then(|| points_per_weight.to_string()));
    }
}
