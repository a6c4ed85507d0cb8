//! A value is changed by a type that lacks some of its fields.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::{Rng, Schema};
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

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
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
    let stored = json!({ "id": 1, "stamp": 0, "new": 7 });
    assert_eq!(rewrite(&stored, |it: &mut Stamped| it.id = 2).unwrap()["new"], 7);
}

#[derive(Serialize, Deserialize)]
struct Slots {
    current: Item,
    next: Option<Item>,
    queue: Vec<Item>,
}

fn slots() -> Value {
    json!({ "current": item(1, 7), "next": item(2, 8), "queue": [item(3, 9)] })
}

#[test]
fn a_struct_that_moves_onto_another_does_not_get_its_fields() {
    assert_refused(rewrite(&slots(), |it: &mut Slots| it.current = it.next.take().unwrap()), "new");
}

#[test]
fn an_item_that_moves_out_of_a_list_does_not_lose_its_fields() {
    assert_refused(rewrite(&slots(), |it: &mut Slots| it.current = it.queue.remove(0)), "new");
}

#[test]
fn a_struct_that_moves_into_a_list_does_not_leave_its_fields_behind() {
    let archive = |it: &mut Slots| it.queue.push(std::mem::replace(&mut it.current, Item { id: 4 }));
    assert_refused(rewrite(&slots(), archive), "new");
}

#[test]
fn swapped_structs_do_not_exchange_their_fields() {
    assert_refused(rewrite(&[item(1, 7), item(2, 8)], |it: &mut [Item; 2]| it.swap(0, 1)), "new");
}

#[test]
fn a_value_that_moves_to_a_used_key_does_not_lose_its_fields() {
    let rename = |map: &mut BTreeMap<String, Item>| {
        let moved = map.remove("b").unwrap();
        map.insert("a".into(), moved);
    };
    assert_refused(rewrite(&json!({ "a": item(1, 7), "b": item(2, 8) }), rename), "new");
}

#[test]
fn one_struct_can_be_deleted_while_another_changes() {
    let change = |it: &mut Slots| {
        it.next = None;
        it.current.id = 5;
    };
    assert_eq!(
        rewrite(&slots(), change),
        Ok(json!({ "current": item(5, 7), "next": null, "queue": [item(3, 9)] }))
    );
}

#[test]
fn a_struct_that_is_deleted_and_set_again_has_no_stale_field() {
    let deleted = rewrite(&slots(), |it: &mut Slots| it.next = None).unwrap();
    let set = rewrite(&deleted, |it: &mut Slots| it.next = Some(Item { id: 2 })).unwrap();
    assert_eq!(set, json!({ "current": item(1, 7), "next": { "id": 2 }, "queue": [item(3, 9)] }));
}

#[test]
fn an_item_can_be_deleted_from_a_set_in_any_order() {
    let stored = Vec::from_iter((0..20).rev().map(|id| item(id, id)));
    let hashed = rewrite(&stored, |set: &mut HashSet<Item>| _ = set.remove(&Item { id: 19 }));
    let sorted = rewrite(&stored, |set: &mut BTreeSet<Item>| _ = set.remove(&Item { id: 19 }));
    for written in [hashed, sorted] {
        let mut items: Vec<Value> = serde_json::from_value(written.unwrap()).unwrap();
        items.sort_by_key(|item| std::cmp::Reverse(item["id"].as_u64()));
        assert_eq!(items, stored[1..]);
    }
}

#[test]
fn items_that_only_a_new_field_tells_apart_are_not_joined() {
    let stored = json!([1, [item(1, 7), item(1, 8)]]);
    let written = rewrite(&stored, |it: &mut (u8, BTreeSet<Item>)| it.0 = 2);
    assert_eq!(written, Ok(json!([2, [item(1, 7), item(1, 8)]])));
    assert_refused(rewrite(&stored, |it: &mut (u8, BTreeSet<Item>)| _ = it.1.insert(Item { id: 2 })), "new");
}

#[test]
fn a_reordered_set_of_the_same_type_is_written() {
    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Grant {
        Read {
            #[serde(default)]
            is_recursive: bool,
        },
        Write,
    }
    let stored = (1, vec![Grant::Write, Grant::Read { is_recursive: false }]);
    let written = rewrite(&stored, |it: &mut (u8, BTreeSet<Grant>)| it.0 = 2);
    assert_eq!(written, Ok(json!([2, [{ "type": "Read", "is_recursive": false }, { "type": "Write" }]])));
}

#[test]
fn a_field_in_the_key_of_a_map_is_not_lost() {
    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Debug)]
    struct Wide {
        id: u8,
        #[serde(default)]
        new: u8,
    }
    type Counts<Key> = (u8, BTreeMap<Key, u8>);
    let wide = (1, BTreeMap::from([(Wide { id: 1, new: 7 }, 5)]));
    let error = rewrite_under(Schema::exact(), &wide, |it: &mut Counts<Item>| it.0 = 2).unwrap_err();
    assert!(error.contains("`new`"), "{error}");

    let narrow = (1, BTreeMap::from([(Item { id: 1 }, 5)]));
    let declared = rewrite_under(Schema::exact().removed(&["Item.new"]), &wide, |_: &mut Counts<Item>| {});
    assert_eq!(declared, Ok(encode(&narrow)));
    let widened = rewrite_under(Schema::exact(), &narrow, |it: &mut Counts<Wide>| it.0 = 2).unwrap();
    assert_eq!(CODEC.decode(&widened), Ok((2, BTreeMap::from([(Wide { id: 1, new: 0 }, 5)]))));
}

#[derive(Serialize, Deserialize)]
struct Account {
    id: u8,
    #[serde(default)]
    credit: u8,
}

#[test]
fn a_renamed_field_does_not_start_again_from_its_default() {
    let stored = json!({ "id": 1, "balance": 70 });
    assert_refused(rewrite(&stored, |it: &mut Account| it.credit += 5), "balance");
    assert_refused(rewrite(&stored, |_: &mut Account| {}), "credit");
    assert_refused(rewrite(&stored, |it: &mut Flat<Account>| it.inner.credit += 5), "balance");
    assert_refused(rewrite(&[&stored], |it: &mut Vec<Option<Account>>| it.push(None)), "balance");
}

#[test]
fn a_rollback_does_not_store_a_field_beside_its_alias() {
    // A release with `#[serde(alias = "credit")] funds` would fail at a duplicate field.
    assert_refused(rewrite(&json!({ "id": 1, "funds": 70 }), |it: &mut Account| it.credit += 5), "funds");
}

#[test]
fn the_refusal_of_a_rename_gives_the_declaration() {
    #[derive(Serialize, Deserialize)]
    struct Other {
        id: u8,
        #[serde(default)]
        other: u8,
    }
    let error = rewrite(&item(1, 7), |other: &mut Other| other.id = 2).unwrap_err();
    assert!(error.contains(r#"`Schema::exact().removed(&["Other.new"])`"#), "{error}");
}

#[test]
fn a_declared_removal_beside_an_addition_is_no_rename() {
    let add = |it: &mut Account| it.credit += 5;
    let stored = json!({ "id": 1, "balance": 70 });
    let upgraded = rewrite_under(Schema::exact().removed(&["Account.balance"]), &stored, add);
    assert_eq!(as_json(&upgraded.unwrap()), json!({ "id": 1, "credit": 5 }));
    let rolled_back = rewrite_under(Schema::exact().removed(&["Account.credit"]), &stored, add);
    assert_eq!(as_json(&rolled_back.unwrap()), json!({ "id": 1, "credit": 5, "balance": 70 }));
}

#[test]
fn older_and_newer_structs_in_one_value_are_no_rename() {
    let stored = json!({ "older": { "id": 1 }, "newer": { "id": 1, "credit": 1, "new": 7 } });
    let add = |map: &mut BTreeMap<String, Account>| map.get_mut("newer").unwrap().credit += 1;
    assert_eq!(
        rewrite(&stored, add),
        Ok(json!({ "older": { "id": 1, "credit": 0 }, "newer": { "id": 1, "credit": 2, "new": 7 } }))
    );
}

#[test]
fn an_unset_field_that_is_skipped_can_be_set_beside_a_new_one() {
    #[derive(Serialize, Deserialize)]
    struct Sparse {
        id: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<u8>,
    }
    let noted = json!({ "id": 1, "note": 2, "new": 7 });
    assert_eq!(rewrite(&item(1, 7), |it: &mut Sparse| it.note = Some(2)), Ok(noted.clone()));
    assert_eq!(rewrite(&noted, |it: &mut Flat<Sparse>| it.inner.note = None), Ok(item(1, 7)));
}

#[test]
fn a_field_is_kept_in_nested_enums() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind", content = "data")]
    enum Adjacent {
        Order(Result<Tagged, u8>),
    }
    let order = |id| json!({ "kind": "Order", "data": { "Ok": { "type": "Open", "id": id, "new": 7 } } });
    assert_eq!(rewrite(&order(1), |it| *it = Adjacent::Order(Ok(Tagged::Open { id: 2 }))), Ok(order(2)));
    assert_refused(rewrite(&order(1), |it| *it = Adjacent::Order(Ok(Tagged::Paid { id: 1 }))), "new");
}

#[test]
fn a_large_map_keeps_the_fields_of_each_value() {
    let map = |first| {
        BTreeMap::from_iter((0..300).map(|key| (key.to_string(), item(if key == 0 { first } else { 1 }, 7))))
    };
    let change = |it: &mut std::collections::HashMap<String, Item>| it.get_mut("0").unwrap().id = 2;
    assert_eq!(rewrite(&map(1), change), Ok(json!(map(2))));
}

#[derive(Serialize, Deserialize)]
struct Profile {
    logins: u8,
    #[serde(default, skip_serializing_if = "is_default")]
    theme: Item,
}

fn is_default(item: &Item) -> bool {
    *item == Item::default()
}

#[test]
fn a_struct_that_is_skipped_at_its_default_keeps_its_fields() {
    let profile = |logins| json!({ "logins": logins, "theme": item(0, 7) });
    assert_eq!(rewrite(&profile(1), |it: &mut Profile| it.logins = 2), Ok(profile(2)));
}

#[test]
fn a_skipped_struct_does_not_lose_its_fields_when_it_is_set() {
    let stored = json!({ "logins": 1, "theme": item(0, 7) });
    assert_refused(rewrite(&stored, |it: &mut Profile| it.theme.id = 2), "new");
}

#[test]
fn a_struct_that_is_reset_to_its_default_is_not_deleted() {
    let stored = json!({ "logins": 1, "theme": item(2, 7) });
    assert_refused(rewrite(&stored, |it: &mut Profile| it.theme.id = 0), "new");
}

#[test]
fn a_skipped_option_or_collection_is_deleted() {
    #[derive(Serialize, Deserialize)]
    struct Sparse {
        id: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        one: Option<Item>,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        named: BTreeMap<String, Item>,
    }
    let stored = json!({ "id": 0, "one": item(1, 7), "named": { "a": item(2, 8) }, "new": 9 });
    let clear = |it: &mut Sparse| *it = Sparse { id: 0, one: None, named: BTreeMap::new() };
    assert_eq!(rewrite(&stored, clear), Ok(item(0, 9)));
}

#[test]
fn the_last_value_of_a_map_can_be_deleted_although_it_has_an_empty_map() {
    #[derive(Serialize, Deserialize)]
    struct Labelled {
        labels: BTreeMap<String, String>,
    }
    let stored = json!({ "a": { "labels": {}, "new": 7 } });
    assert_eq!(rewrite(&stored, BTreeMap::<String, Labelled>::clear), Ok(json!({})));
}

/// A hash set or map that is written as a plain list. Each decoding gives it another order.
#[derive(Deserialize)]
struct Shuffled<T>(Vec<T>);

impl<T: Serialize> Serialize for Shuffled<T> {
    fn serialize<S: serde::Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        thread_local! {
            static RNG: RefCell<Rng> = const { RefCell::new(Rng::from_seed(1)) };
        }
        let mut items = Vec::from_iter(&self.0);
        items.sort_by_cached_key(|_| RNG.with_borrow_mut(|rng| rng.range(0..u64::MAX)));
        items.serialize(output)
    }
}

#[test]
fn a_list_in_hash_order_hides_no_field() {
    type Value = (Item, Shuffled<(u8, String)>, Shuffled<u16>);
    let stored = (item(1, 7), [(1, "a"), (2, "b"), (3, "c")], vec![1_u16, 300]);
    for _ in 0..32 {
        assert_eq!(rewrite(&stored, |it: &mut Value| it.0.id = 2).unwrap()[0], item(2, 7));
    }
}

#[test]
fn no_other_item_is_deleted_from_a_list_in_hash_order() {
    let stored = Vec::from_iter((0..4).map(|id| item(id, id)));
    for _ in 0..32 {
        let written = rewrite(&stored, |it: &mut Shuffled<Item>| _ = it.0.remove(0));
        let Ok(written) = written else {
            assert_refused(written, "new");
            continue;
        };
        let mut items: Vec<Value> = serde_json::from_value(written).unwrap();
        items.sort_by_key(|item| item["id"].as_u64());
        assert_eq!(items, stored[1..]);
    }
}

#[test]
fn a_value_that_the_type_replaces_by_a_default_is_kept() {
    #[derive(Serialize, Deserialize)]
    struct Tolerant {
        id: u8,
        #[serde(deserialize_with = "or_zero")]
        new: u8,
    }
    fn or_zero<'de, D: serde::Deserializer<'de>>(input: D) -> Result<u8, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Any {
            Number(u8),
            Other(serde::de::IgnoredAny),
        }
        Ok(if let Any::Number(number) = Any::deserialize(input)? { number } else { 0 })
    }
    let stored = |id| json!({ "id": id, "new": "text" });
    assert_eq!(rewrite(&stored(1), |it: &mut Tolerant| it.id = 2), Ok(stored(2)));
}

#[test]
fn a_declared_field_is_dropped_from_a_skipped_struct() {
    let stored = json!({ "logins": 1, "theme": { "id": 0, "gone": 7 } });
    let written = rewrite_under(Schema::exact().removed(&["gone"]), &stored, |_: &mut Profile| {});
    assert_eq!(as_json(&written.unwrap()), json!({ "logins": 1 }));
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
