//! A value is changed by a type that lacks some of its fields.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::Schema;
use serde_json::{Value, json};

use super::*;

/// The bytes that are stored after the change, or the refusal.
fn rewrite_under<T: Serialize + DeserializeOwned>(
    schema: Schema,
    stored: &impl Serialize,
    change: impl FnOnce(&mut T),
) -> Result<Bytes, String> {
    let stored = encode(stored);
    let mut value = CODEC.decode(&stored).expect("it decodes");
    change(&mut value);
    let written = CODEC.rewrite(&stored, &value, schema).map_err(|error| error.to_string())?;
    Ok(written.unwrap_or(stored))
}

fn rewrite<T: Serialize + DeserializeOwned>(
    stored: &impl Serialize,
    change: impl FnOnce(&mut T),
) -> Result<Value, String> {
    rewrite_under(Schema::exact(), stored, change).map(|bytes| as_json(&bytes))
}

fn as_json(bytes: &[u8]) -> Value {
    CODEC.decode(bytes).expect("it is JSON")
}

#[track_caller]
fn assert_refused(result: Result<Value, String>, field: &str) {
    let error = result.expect_err("the field would be lost");
    assert!(error.contains(&format!("`{field}`")), "{error}");
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Item {
    id: u8,
}

fn item(id: u8, new: u8) -> Value {
    json!({ "id": id, "new": new })
}

#[derive(Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    inner: T,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Open { id: u8 },
    Paid { id: u8 },
}

#[test]
fn a_field_goes_back_to_its_place() {
    #[derive(Serialize, Deserialize)]
    enum External {
        One(u8, Option<Item>),
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Item(Item),
        Other(Value),
    }
    assert_eq!(rewrite(&item(1, 0), |it: &mut Item| it.id = 2), Ok(item(2, 0)));
    assert_eq!(rewrite(&item(1, 7), |it: &mut Flat<Item>| it.inner.id = 2), Ok(item(2, 7)));
    assert_eq!(rewrite(&item(1, 7), |it| *it = Untagged::Item(Item { id: 2 })), Ok(item(2, 7)));

    let open = |id| json!({ "type": "Open", "id": id, "new": 7 });
    assert_eq!(rewrite(&open(1), |it| *it = Tagged::Open { id: 2 }), Ok(open(2)));
    let one = |id| json!({ "One": [id, item(id, 7)] });
    assert_eq!(rewrite(&one(1), |it| *it = External::One(2, Some(Item { id: 2 }))), Ok(one(2)));

    let change = |items: &mut BTreeMap<String, Item>| {
        items.insert("b".into(), Item { id: 3 });
        items.insert("c".into(), Item { id: 4 });
    };
    assert_eq!(
        rewrite(&json!({ "a": item(1, 7), "b": item(2, 8) }), change),
        Ok(json!({ "a": item(1, 7), "b": item(3, 8), "c": { "id": 4 } }))
    );
}

#[test]
fn the_unchanged_items_of_a_list_keep_their_fields() {
    let list = json!([item(1, 7), item(2, 8)]);
    let insert = |items: &mut Vec<Item>| items.insert(0, Item { id: 3 });
    assert_eq!(rewrite(&list, insert), Ok(json!([{ "id": 3 }, item(1, 7), item(2, 8)])));
    assert_eq!(rewrite(&list, |items: &mut Vec<Item>| items.reverse()), Ok(json!([item(2, 8), item(1, 7)])));
    assert_eq!(rewrite(&list, |items: &mut Vec<Item>| _ = items.remove(0)), Ok(json!([item(2, 8)])));
    assert_refused(rewrite(&list, |items: &mut Vec<Item>| items[0].id = 3), "new");

    let alike = json!([item(1, 7), item(1, 8)]);
    assert_refused(rewrite(&alike, |items: &mut Vec<Item>| _ = items.remove(0)), "new");

    let set = Vec::from_iter((0..20).map(|id| item(id, id)));
    let grown = rewrite(&set, |items: &mut HashSet<Item>| _ = items.insert(Item { id: 20 })).unwrap();
    assert!(set.iter().all(|item| grown.as_array().unwrap().contains(item)));
}

#[test]
fn a_deleted_struct_takes_its_fields_along_unless_it_may_have_moved() {
    type Pair = (Option<Item>, Option<Item>);
    let pair = json!([item(1, 7), null]);
    assert_eq!(rewrite(&pair, |pair: &mut Pair| pair.0 = None), Ok(json!([null, null])));
    assert_refused(rewrite(&pair, |pair: &mut Pair| pair.1 = pair.0.take()), "new");

    type Map = BTreeMap<String, Item>;
    let map = json!({ "a": item(1, 7) });
    assert_eq!(rewrite(&map, Map::clear), Ok(json!({})));
    assert_refused(rewrite(&map, |map: &mut Map| *map = Map::from([("b".into(), Item { id: 1 })])), "new");

    let open = json!({ "type": "Open", "id": 1, "new": 7 });
    assert_refused(rewrite(&open, |it| *it = Tagged::Paid { id: 1 }), "new");
    assert_refused(rewrite(&open, |it: &mut Flat<Tagged>| it.inner = Tagged::Paid { id: 1 }), "new");
}

#[test]
fn a_field_that_is_not_read_is_kept() {
    #[derive(Serialize, Deserialize)]
    struct Unread {
        id: u8,
        #[serde(skip_deserializing)]
        new: u8,
    }
    #[derive(Serialize, Deserialize)]
    struct Sparse {
        id: u8,
        #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
        new: Option<u8>,
    }
    assert_eq!(rewrite(&item(1, 7), |it: &mut Unread| it.id = 2), Ok(item(2, 7)));
    assert_eq!(rewrite(&item(1, 7), |it: &mut Sparse| it.id = 2), Ok(item(2, 7)));
    assert_eq!(rewrite(&item(1, 7), |it: &mut Unread| it.new = 8), Ok(item(1, 8)));
    assert_refused(rewrite(&vec![item(1, 7)], |it: &mut Vec<Unread>| it[0].id = 2), "new");
}

#[test]
fn a_field_that_is_read_and_not_written_is_refused_unless_it_is_declared() {
    #[derive(Serialize, Deserialize)]
    struct ReadOnly {
        id: u8,
        #[serde(default, skip_serializing)]
        new: u8,
    }
    assert_refused(rewrite(&item(1, 7), |it: &mut ReadOnly| it.id = 2), "new");
    assert_refused(rewrite(&item(1, 7), |it: &mut Flat<ReadOnly>| it.inner.id = 2), "new");
    assert!(CODEC.check_written::<ReadOnly>(&encode(&item(1, 7)), Schema::exact()).is_err());

    let schema = Schema::exact().removed(&["ReadOnly.new"]);
    let moved = rewrite_under(schema, &item(1, 7), |it: &mut ReadOnly| it.id += it.new);
    assert_eq!(as_json(&moved.unwrap()), json!({ "id": 8 }));
}

#[test]
fn a_declared_field_is_dropped_from_a_value_that_is_otherwise_unchanged() {
    let stored = json!([{ "id": 1, "gone": 0, "new": 7 }]);
    for removed in [&["gone"], &["Item.gone"]] {
        let written = rewrite_under(Schema::exact().removed(removed), &stored, |_: &mut Vec<Item>| {});
        assert_eq!(as_json(&written.unwrap()), json!([item(1, 7)]));
    }
    let unchanged = vec![Item { id: 1 }];
    assert_eq!(
        CODEC.rewrite(&encode(&stored), &unchanged, Schema::exact().removed(&["Other.gone"])),
        Ok(None)
    );
}

#[test]
fn a_field_that_the_type_writes_in_another_form_needs_no_place() {
    #[derive(Serialize, Deserialize)]
    struct Converted {
        #[serde(default, alias = "id")]
        number: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<u8>,
        weights: BTreeMap<String, f64>,
    }
    #[derive(Serialize)]
    struct Stored {
        id: u8,
        note: Option<u8>,
        weights: BTreeMap<String, f32>,
    }
    let weights = BTreeMap::from_iter((0..300).map(|key| (key.to_string(), 0.5)));
    let stored = vec![Stored { id: 0, note: None, weights: weights.clone() }];
    let written = rewrite(&stored, |it: &mut Vec<Converted>| it[0].number = 2);
    assert_eq!(written, Ok(json!([{ "number": 2, "weights": weights }])));
}

#[test]
fn a_field_inside_an_alias_is_not_lost() {
    #[derive(Serialize, Deserialize)]
    struct Aliased {
        #[serde(alias = "old")]
        item: Item,
    }
    assert_refused(rewrite(&json!({ "old": item(1, 7) }), |it: &mut Aliased| it.item.id = 2), "new");
}

#[test]
fn a_generated_default_hides_no_field() {
    fn next() -> u64 {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        NEXT.fetch_add(1, Ordering::Relaxed)
    }
    #[derive(Serialize, Deserialize)]
    struct Stamped {
        id: u8,
        #[serde(skip_deserializing, default = "next")]
        stamp: u64,
    }
    assert_eq!(rewrite(&item(1, 7), |it: &mut Stamped| it.id = 2).unwrap()["new"], 7);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_value_is_carried(known in trees(), changed in trees(), unknown in trees()) {
        #[derive(Serialize, Deserialize)]
        struct Old {
            known: Tree,
        }
        #[derive(Serialize, Deserialize, PartialEq, Debug)]
        struct New {
            unknown: Tree,
            known: Tree,
        }
        let stored = New { unknown, known };
        let written = rewrite_under(Schema::exact(), &stored, |old: &mut Old| old.known = changed.clone());
        prop_assert_eq!(CODEC.decode(&written.unwrap()), Ok(New { known: changed, ..stored }));
    }

    #[test]
    fn a_damaged_value_causes_no_panic(tree in trees(), at: prop::sample::Index, byte: u8) {
        let mut stored = encode(&(json!({ "id": 1, "new": [2] }), tree)).to_vec();
        let at = at.index(stored.len());
        stored[at] = byte;
        if let Ok(Some(written)) = CODEC.rewrite(&stored, &(Item { id: 2 }, Tree::Leaf), Schema::exact()) {
            prop_assert_eq!(CODEC.decode::<(Item, Tree)>(&written).unwrap().0.id, 2);
        }
    }
}
