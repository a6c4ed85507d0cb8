use proptest::prelude::*;
use proptest::sample::Index;
use quorate_partition::{Catalog, Command, Delta, Error, Operation, Partition, PartitionMap, Plan, Redirect};

use crate::{assert_tiled, map_on, n, p};

fn plan(map: &PartitionMap) -> Plan {
    let operations = [
        Operation::Move { partition: p(1), from: n(1), to: n(3), bytes: 9 },
        Operation::Split { partition: p(2), at: vec![1, 1] },
        Operation::Merge { left: p(3), right: p(4) },
        Operation::AddReplica { partition: p(5), to: n(3), bytes: 7 },
        Operation::RemoveReplica { partition: p(6), from: n(2) },
    ];
    Plan::new(map, operations).unwrap()
}

fn command(revision: u64, change: &[u8]) -> Vec<u8> {
    [b"O\x01", &revision.to_le_bytes()[..], change].concat()
}

/// One encoding of each type. The catalog has a running step of each kind.
fn samples() -> [Vec<u8>; 7] {
    let mut map = map_on([[1, 2]; 6]);
    let delta = map.split(p(6), b"x").unwrap();
    let submit = command(0, &[&[0], &plan(&map).encode()[2..]].concat());
    let mut catalog = Catalog::new(map.clone());
    for bytes in [submit.clone()].into_iter().chain((1..6).map(|revision| command(revision, &[1]))) {
        catalog.apply(&Command::decode(&bytes).unwrap()).unwrap();
    }
    assert_eq!(catalog.steps().count(), 5);
    let redirect = Redirect::Stale(delta.partitions().cloned().collect());
    let partition = map.lookup(b"x").encode();
    [
        partition,
        redirect.encode(),
        delta.encode(),
        map.encode(),
        plan(&map).encode(),
        submit,
        catalog.encode(),
    ]
}

/// The encodings that need version 2. The catalog has a stuck split from an earlier plan, and an overtaken
/// one.
fn extended_samples() -> [Vec<u8>; 4] {
    let mut catalog = Catalog::new(map_on([[1, 2]; 4]).with_cluster(7.into()));
    let apply = |catalog: &mut Catalog, change: &[u8]| {
        let mut bytes = command(catalog.revision(), change);
        bytes[1] = 2;
        catalog.apply(&Command::decode(&bytes).unwrap()).unwrap();
        bytes
    };
    let submit = |plan: &Plan| [&[0], &plan.encode()[2..]].concat();
    let split = Plan::split(catalog.map(), p(1), &[0, 1]).unwrap();
    for change in [&submit(&split)[..], &[1], &[5, 0, 0, 0, 0]] {
        apply(&mut catalog, change);
    }
    let operations = [
        Operation::Split { partition: p(2), at: vec![1, 1] },
        Operation::Replace { partition: p(3), from: n(1), to: n(3), bytes: 9 },
        Operation::TransferLeadership { partition: p(4), to: n(2) },
    ];
    let plan = Plan::new(catalog.map(), operations).unwrap();
    apply(&mut catalog, &submit(&plan));
    let start = apply(&mut catalog, &[4, 1, 0, 0, 0]);
    [
        Redirect::Stale(vec![catalog.map().lookup(b"").clone()]).encode(),
        plan.encode(),
        start,
        catalog.encode(),
    ]
}

#[test]
fn version_2_bytes_are_fixed_and_decode_only_whole() {
    for (bytes, kind) in extended_samples().into_iter().zip([1, 4, 5, 6]) {
        assert_eq!((bytes[1], reencode(&bytes)[kind].as_ref()), (2, Ok(&bytes)));
        assert!((0..bytes.len()).all(|length| reencode(&bytes[..length])[kind].is_err()));
    }
    assert_eq!(
        extended_samples().map(|bytes| quorate_ring::hashing::KeyHash::of(&bytes).get() as u32),
        [2093897571, 2519267389, 2088573509, 3112881281]
    );
}

#[cfg(feature = "serde")]
#[test]
fn serde_keeps_each_type_and_the_cluster_of_a_descriptor() {
    fn check<T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + std::fmt::Debug>(value: T) -> T {
        let copy = serde_json::from_str(&serde_json::to_string(&value).unwrap()).unwrap();
        assert_eq!(value, copy);
        copy
    }
    let [redirect, plan, command, catalog] = extended_samples();
    check((
        Redirect::decode(&redirect).unwrap(),
        Plan::decode(&plan).unwrap(),
        Command::decode(&command).unwrap(),
    ));
    let map = check(check(Catalog::decode(&catalog).unwrap()).map().clone());
    check(map.delta_since(0));
    assert_eq!(check(map.lookup(b"").clone()).cluster(), 7.into());
    assert!(serde_json::from_str::<Catalog>("[67, 1]").is_err());
}

/// Decodes `bytes` as each type, and uses what it gets.
fn reencode(bytes: &[u8]) -> [Result<Vec<u8>, Error>; 7] {
    let delta = |delta: Delta| {
        let mut map = map_on([[1, 2]; 6]);
        let _ = map.apply(&delta);
        assert_tiled(&map);
        delta.encode()
    };
    let catalog = |mut catalog: Catalog| {
        let bytes = catalog.encode();
        for index in 0..10 {
            let finish = command(catalog.revision(), &[2, index / 2, 0, 0, 0]);
            let _ = Command::decode(&finish).and_then(|command| catalog.apply(&command));
            assert_tiled(catalog.map());
        }
        bytes
    };
    [
        Partition::decode(bytes).map(|value| value.encode()),
        Redirect::decode(bytes).map(|value| value.encode()),
        Delta::decode(bytes).map(delta),
        PartitionMap::decode(bytes).inspect(assert_tiled).map(|value| value.encode()),
        Plan::decode(bytes).map(|value| value.encode()),
        Command::decode(bytes).map(|value| value.encode()),
        Catalog::decode(bytes).map(catalog),
    ]
}

#[test]
fn each_encoding_decodes_only_whole_as_its_own_type_and_version() {
    for (kind, mut bytes) in samples().into_iter().enumerate() {
        for (other, result) in reencode(&bytes).into_iter().enumerate() {
            assert_eq!(result.ok(), (other == kind).then(|| bytes.clone()));
        }
        assert!((0..bytes.len()).all(|length| reencode(&bytes[..length])[kind].is_err()));
        assert!(reencode(&[&bytes[..], &[0]].concat())[kind].is_err());
        bytes[1] = 3;
        assert_eq!(reencode(&bytes)[kind], Err(Error::FormatVersion(3)));
    }
    for redirect in [Redirect::NotLeader(None), Redirect::NotLeader(Some(n(3))), Redirect::Unavailable] {
        assert_eq!(Redirect::decode(&redirect.encode()), Ok(redirect));
    }
}

#[test]
fn version_1_bytes_are_fixed() {
    let expected = b"P\x01\0\0\0\0\x07\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0x\0\0\0\0\
                     \x02\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0";
    assert_eq!(samples()[0], expected);
    let hashes = samples().map(|bytes| quorate_ring::hashing::KeyHash::of(&bytes).get() as u32);
    assert_eq!(hashes, [1169113611, 1918761673, 4212985550, 3493403638, 1660057379, 2907193958, 3640654302]);
}

#[test]
fn duplicate_command_is_rejected() {
    let mut catalog = Catalog::decode(&samples()[6]).unwrap();
    let finish = Command::decode(&command(6, &[2, 0, 0, 0, 0])).unwrap();
    catalog.apply(&finish).unwrap();
    let before = catalog.clone();
    assert_eq!(catalog.apply(&finish), Err(Error::StaleCommand { revision: 7 }));
    assert_eq!(catalog, before);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn damaged_bytes_never_panic_or_break_the_map(
        kind in 0..11_usize,
        damage in prop::collection::vec((any::<Index>(), prop_oneof![0..9_u8, any::<u8>()]), 1..4),
    ) {
        let mut bytes = samples().into_iter().chain(extended_samples()).nth(kind).unwrap();
        for (index, byte) in damage {
            *index.get_mut(&mut bytes) = byte;
        }
        let _ = reencode(&bytes);
    }
}
