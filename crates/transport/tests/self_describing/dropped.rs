//! Fields that a type lacks, newtypes that gain fields, and the hash of a type's layout.

use std::collections::HashMap;
use std::net::IpAddr;

use quorate_transport::codec::Schema;
use serde_json::{Value, json};

use super::*;

/// The fields that a strict schema names.
fn lost<T: Serialize + DeserializeOwned>(
    value: &impl Serialize,
    removed: &'static [&'static str],
) -> Vec<String> {
    let Err(error) = CODEC.decode_checked::<T>(&encode(value), Schema::strict().removed(removed)) else {
        return Vec::new();
    };
    assert!(CODEC.decode_checked::<T>(&encode(value), Schema::lenient()).is_ok());
    let message = error.to_string();
    let finding = message.split(';').next().unwrap_or_default();
    finding.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[derive(Default, Serialize, Deserialize)]
struct Item<T> {
    id: u8,
    extra: T,
}

#[derive(Default, Serialize, Deserialize)]
struct Bare {
    id: u8,
}

#[test]
fn only_a_field_that_holds_data_is_lost() {
    fn is_lost(extra: impl Serialize) -> bool {
        let value = vec![Item { id: 1, extra }];
        assert!(lost::<Vec<Bare>>(&value, &["extra"]).is_empty());
        lost::<Vec<Bare>>(&value, &[]) == ["extra"]
    }
    assert!(is_lost(1) && is_lost("a") && is_lost(Some(0)) && is_lost(vec![0]) && is_lost(Tree::Leaf));
    assert!(is_lost(BTreeMap::from([("a", 0)])) && is_lost(Bare { id: 1 }));
    assert!(
        !is_lost(0)
            && !is_lost("")
            && !is_lost(None::<u8>)
            && !is_lost(Vec::<u8>::new())
            && !is_lost(Bare::default())
    );
}

#[test]
fn fields_are_seen_inside_flatten_tag_and_untagged() {
    #[derive(Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        bare: Bare,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Item {
            #[serde(alias = "id")]
            number: u8,
        },
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Bare(Bare),
    }
    let item = json!({ "id": 1, "extra": { "id": 2, "inner": 3 }, "empty": 0 });
    assert_eq!(lost::<Flat>(&item, &[]), ["extra"]);
    assert_eq!(lost::<Untagged>(&item, &[]), ["extra"]);
    assert!(lost::<Flat>(&item, &["extra"]).is_empty());
    let tagged = |extra| {
        HashMap::<_, _>::from_iter((1..9).map(|id| (id, json!({ "kind": "Item", "id": id, "extra": extra }))))
    };
    assert_eq!(lost::<HashMap<u8, Tagged>>(&tagged(1), &[]), ["extra"]);
    assert!(lost::<HashMap<u8, Tagged>>(&tagged(0), &[]).is_empty());
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
struct Grown<T> {
    #[serde(rename = "(newtype)")]
    value: T,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    count: Option<u8>,
}

#[test]
fn a_map_does_not_decode_as_a_struct_with_none_of_its_keys() {
    #[derive(Debug, Default, Deserialize)]
    #[serde(default)]
    struct Named {
        entries: BTreeMap<String, u8>,
    }
    assert!(convert::<Named>(&BTreeMap::from([("a", 0)])).unwrap_err().to_string().contains("is a map"));
    assert!(convert::<Named>(&BTreeMap::<String, u8>::new()).unwrap().entries.is_empty());
}

#[test]
fn a_layout_follows_the_type_and_not_the_value() {
    fn of<T: Serialize + DeserializeOwned>(value: Option<T>) -> u64 {
        CODEC.layout(value.as_ref()).unwrap()
    }
    type Deep<T> = Option<HashMap<IpAddr, Vec<(u8, String, Result<Tree, [Item<T>; 2]>)>>>;
    assert_eq!(of::<Deep<u8>>(None), of::<Deep<u64>>(None));
    assert_ne!(of::<Deep<u8>>(None), of::<Deep<Option<u8>>>(None));
    assert_ne!(of::<Deep<Bare>>(None), of::<Deep<Item<u8>>>(None));
    assert_eq!(of(Some(Vec::<Item<u8>>::new())), of(Some(vec![Item { id: 1, extra: 2u8 }])));

    #[derive(Default, Serialize, Deserialize)]
    struct Flat<T> {
        #[serde(flatten)]
        inner: T,
    }
    assert_ne!(of(Some(Flat::<Bare>::default())), of(Some(Flat::<Item<u8>>::default())));
    assert_ne!(of(Some(Flat::<Item<Option<u8>>>::default())), of(Some(Flat::<Item<u8>>::default())));
    assert_eq!(of(Some(Flat::<Bare>::default())), of(Some(Flat { inner: Bare { id: 9 } })));
}

proptest! {
    #[test]
    fn a_newtype_gains_a_field_and_is_stored_as_before_until_that_is_set(tree in trees(), numbers: Vec<u8>, count: Option<u8>) {
        let grown = |count| Vec::from_iter(numbers.iter().map(|&value| Grown { value, count }));
        prop_assert_eq!(encode(&grown(None)), encode(&numbers));
        prop_assert_eq!(encode(&Grown { value: &tree, count: None }), encode(&tree));
        round_trip((grown(count), Some(Grown { value: Some(tree), count })));
    }

    #[test]
    fn any_value_can_be_dropped_and_an_unchanged_type_drops_none(tree in trees(), keys in vec("[a-c]{0,2}", 0..4)) {
        prop_assert_eq!(lost::<Bare>(&Item { id: 1, extra: &tree }, &[]), ["extra"]);
        prop_assert!(lost::<Tree>(&tree, &[]).is_empty());
        let nested = keys.iter().fold(json!(1), |inner, key| json!({ key: inner, "z": [key] }));
        prop_assert!(lost::<HashMap<String, Value>>(&HashMap::<_, _>::from_iter(keys.iter().map(|key| (key, &nested))), &[]).is_empty());
    }
}
