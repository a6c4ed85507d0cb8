use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

use super::*;

fn digest(value: &(impl Serialize + ?Sized)) -> u64 {
    CODEC.digest(value).expect("serializable")
}

#[test]
fn the_digest_is_frozen() {
    let scalars =
        Tree::Scalars { text: "a".into(), letter: 'b', flag: true, float: 0.5, bytes: "c".into(), unit: () };
    let map = Tree::Map([((Id(1), false), Tree::Maybe(Some(None)))].into());
    let tree = Tree::List(vec![Tree::Leaf, Tree::Signed((0, 1, -1, i64::MIN, i128::MIN)), scalars, map]);
    assert_eq!(digest(&(tree, BTreeSet::from([1, 2]), (), f64::NAN)), 3_903_582_555_849_914_618);
}

#[test]
fn order_counts_only_in_ordered_collections() {
    let set = || (0..100).collect::<HashSet<u32>>();
    assert_eq!(digest(&set()), digest(&set()));
    assert_eq!(digest(&set()), digest(&(0..100).collect::<BTreeSet<u64>>()));
    let map = || (0..100).map(|n| (n, set())).collect::<HashMap<u32, _>>();
    assert_eq!(digest(&map()), digest(&map()));

    assert_ne!(digest(&vec![1, 2]), digest(&vec![2, 1]));
    assert_eq!(digest(&vec![1, 2]), digest(&[1, 2][..]));
    assert_eq!(digest(&vec![1, 2]), digest(&VecDeque::from([1, 2])));
    assert_ne!(digest(&[1, 2]), digest(&[2, 1]));
    assert_ne!(digest(&BTreeMap::from([(1, 3), (2, 4)])), digest(&BTreeMap::from([(1, 4), (2, 3)])));
}

#[test]
fn a_set_in_a_flattened_enum_has_no_order() {
    #[derive(Serialize)]
    enum Members {
        Known { ids: HashSet<u32> },
    }
    #[derive(Serialize)]
    struct Group {
        #[serde(flatten)]
        members: Members,
    }
    let group = || Group { members: Members::Known { ids: (0..100).collect() } };
    assert_eq!(digest(&group()), digest(&group()));
}

#[test]
fn an_added_field_counts_once_it_is_set() {
    #[derive(Serialize)]
    struct Old {
        a: u8,
        b: u8,
    }
    #[derive(Default, Serialize)]
    struct Added {
        count: u64,
        limit: Option<u64>,
        list: Vec<u8>,
        others: (bool, f32, String, Checksum, BTreeMap<u8, u8>),
    }
    #[derive(Default, Serialize)]
    struct Checksum([u8; 4]);
    #[derive(Default, Serialize)]
    struct New {
        nested: Added,
        b: u64,
        #[serde(flatten)]
        flat: Added,
        a: i16,
        #[serde(flatten)]
        map: BTreeMap<String, u8>,
    }
    let new = || New { a: 1, b: 2, ..New::default() };
    let old = digest(&Old { a: 1, b: 2 });
    assert_eq!(digest(&new()), old);
    for changed in [
        New { a: 2, b: 1, ..new() },
        New { nested: Added { limit: Some(0), ..Added::default() }, ..new() },
        New { flat: Added { list: vec![0], ..Added::default() }, ..new() },
        New { map: [("key".into(), 0)].into(), ..new() },
    ] {
        assert_ne!(digest(&changed), old);
    }
}

#[test]
fn equality_ignores_only_the_order_of_maps_and_sets() {
    let sets = || (0..50).map(|n| (n, (n..300).collect())).collect::<HashMap<u32, HashSet<u32>>>();
    let maps = || (0..50).map(|n| (n, if n < 25 { Ok(n) } else { Err(n) }));
    assert_eq!(CODEC.equal(&sets(), &sets()), Ok(true));
    assert_eq!(CODEC.equal::<HashMap<_, _>>(&maps().collect(), &maps().collect()), Ok(true));
    assert_eq!(CODEC.equal::<HashMap<_, _>>(&maps().collect(), &maps().skip(1).collect()), Ok(false));
    assert_eq!(CODEC.equal(&vec![1, 2], &vec![2, 1]), Ok(false));
}

proptest! {
    #[test]
    fn digests_are_equal_if_and_only_if_values_are(a in trees(), b in trees()) {
        prop_assert_eq!(digest(&a) == digest(&b), a == b);
        prop_assert_eq!(CODEC.equal(&a, &b), Ok(a == b));
        prop_assert_eq!(digest(&a), digest(&convert::<Tree>(&a).unwrap()));
    }
}
