//! Fields that a type lacks, newtypes that gain fields, and the hash of a type's layout.

use std::cell::Cell;
use std::collections::HashMap;
use std::net::IpAddr;

use quorate_codec::Schema;
use serde_json::{Value, json};

use super::*;

/// The fields that a lenient schema reports. An exact schema refuses each of them.
fn lost<T: Serialize + DeserializeOwned>(
    value: &impl Serialize,
    removed: &'static [&'static str],
) -> Vec<String> {
    let bytes = encode(value);
    let mut dropped = quorate_core::schema::Dropped::new(Schema::lenient().removed(removed));
    assert!(CODEC.decode_noting::<T>(&bytes, &mut dropped).is_ok());
    for field in &dropped.fields {
        let result = CODEC.decode_checked::<T>(&bytes, Schema::exact().removed(removed));
        let Err(error) = result else { panic!("an exact schema accepts `{field}`") };
        assert!(error.to_string().contains(&format!("`{}`", field.escape_debug())), "{error}");
    }
    dropped.fields.into_iter().collect()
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
fn a_layout_follows_the_fields_and_options_of_a_type() {
    use quorate_codec::SelfDescribing as Codec;
    type Deep<T> = Option<HashMap<IpAddr, Vec<(u8, String, Result<Tree, [Item<T>; 2]>)>>>;
    assert_eq!(Codec::layout::<Deep<u8>>(0), Codec::layout::<Deep<u64>>(0));
    assert_ne!(Codec::layout::<Deep<u8>>(0), Codec::layout::<Deep<Option<u8>>>(0));
    assert_ne!(Codec::layout::<Deep<Bare>>(0), Codec::layout::<Deep<Item<u8>>>(0));
    assert_ne!(Codec::layout::<(Bare, u8)>(0), Codec::layout::<(Bare, Option<u8>)>(0));

    assert_eq!(Codec::layout::<Item<u8>>(0), Codec::layout::<Item<u8>>(1));
    assert_ne!(Codec::layout::<Vec<u8>>(0), Codec::layout::<std::collections::BTreeSet<u8>>(0));
    assert_ne!(Codec::layout::<Item<Value>>(0), Codec::layout::<Item<Value>>(1));

    fn or_default<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
        Ok(u8::deserialize(deserializer).unwrap_or_default())
    }
    #[derive(Deserialize)]
    struct Unwrapping(#[serde(deserialize_with = "unwrapped")] u8);
    fn unwrapped<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
        Ok(u8::deserialize(deserializer).unwrap())
    }
    assert_eq!((Codec::layout::<Unwrapping>(0), Unwrapping(1).0), (Codec::layout::<u8>(0), 1));
    #[derive(Serialize, Deserialize)]
    struct Forgiving(#[serde(deserialize_with = "or_default")] u8);
    assert_eq!(Codec::layout::<Vec<Forgiving>>(0), Codec::layout::<Vec<u8>>(0));
}

fn yes() -> bool {
    true
}

#[test]
fn a_new_default_hides_no_loss() {
    #[derive(Serialize, Deserialize)]
    struct Plain {
        id: u8,
        #[serde(default = "yes")]
        active: bool,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Buffered {
        Plain(Plain),
    }
    for extra in [true, false] {
        assert_eq!(lost::<Plain>(&Item { id: 1, extra }, &[]), ["extra"]);
        assert_eq!(lost::<Buffered>(&Item { id: 1, extra }, &[]), ["extra"]);
    }
    assert_eq!(lost::<Buffered>(&Item { id: 1, extra: Some(0) }, &[]), ["extra"]);
}

#[test]
fn fields_are_seen_inside_an_alias_and_inside_a_declared_name() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Aliased {
        Item {
            id: u8,
            #[serde(alias = "extra")]
            inner: Bare,
        },
    }
    assert!(lost::<Aliased>(&Item { id: 1, extra: Bare { id: 2 } }, &[]).is_empty());
    assert_eq!(lost::<Aliased>(&Item { id: 1, extra: json!({ "id": 2, "zip": 3 }) }, &[]), ["zip"]);
    let nested = Item { id: 1, extra: json!({ "id": 2, "zip": 3 }) };
    assert_eq!(lost::<Item<Bare>>(&nested, &["extra"]), ["zip"]);
}

#[test]
fn a_field_that_the_type_writes_itself_is_not_lost() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    struct Cached {
        #[serde(skip_deserializing)]
        total: Option<Bare>,
    }
    assert!(lost::<Cached>(&Cached { total: Some(Bare { id: 1 }) }, &[]).is_empty());
}

#[test]
fn a_field_that_only_another_struct_keeps_is_lost() {
    #[derive(Serialize, Deserialize)]
    struct Other {
        name: u8,
        extra: Option<u8>,
    }
    let item = |extra| Item { id: 1, extra };
    assert_eq!(lost::<(Bare, Other)>(&(item(3), json!({ "name": 1 })), &[]), ["extra"]);
    assert_eq!(lost::<(Item<u8>, Bare)>(&(item(3), item(4)), &[]), ["extra"]);
}

#[test]
fn a_rename_is_suspected_only_if_the_value_fits_a_missing_field() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        id: u8,
        #[serde(default)]
        nickname: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bonus: Option<u8>,
    }
    fn is_rename(extra: impl Serialize) -> bool {
        let mut dropped = quorate_core::schema::Dropped::default();
        CODEC.decode_noting::<Old>(&encode(&Item { id: 1, extra }), &mut dropped).unwrap();
        assert!(dropped.fields.contains("extra"));
        dropped.may_be_renamed
    }
    assert!(is_rename("a") && is_rename(Some(1)));
    assert!(!is_rename(Tree::Leaf) && !is_rename(true));
}

#[test]
fn a_marked_newtype_cannot_hold_another() {
    let inner = || Grown { value: 1, count: Some(2) };
    assert!(CODEC.encode(&Grown { value: inner(), count: None }).is_err());
    round_trip(Grown { value: vec![inner(), inner()], count: None });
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

#[test]
fn a_loss_is_found_in_one_variant_of_many_and_under_many_keys() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Old {
        Created { note: u8 },
        Updated { note: u8 },
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum New {
        Created {
            note: u8,
            by: Option<u8>,
        },
        Updated {
            #[serde(default = "yes")]
            is_new: bool,
        },
    }
    let events = [Old::Created { note: 1 }, Old::Updated { note: 2 }, Old::Created { note: 3 }];
    assert_eq!(lost::<Vec<New>>(&events, &[]), ["note"]);

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Users {
        All(BTreeMap<String, Bare>),
    }
    let users = BTreeMap::from_iter((0..100).map(|user| (user.to_string(), Item { id: 0, extra: 1 })));
    assert_eq!(lost::<Users>(&users, &[]), ["extra"]);
}

#[test]
fn an_upgrade_with_an_alias_or_a_marked_newtype_drops_nothing() {
    fn upgrade<T: Serialize + DeserializeOwned>(old: &impl Serialize) -> bool {
        let mut dropped = quorate_core::schema::Dropped { is_upgrade: true, ..Default::default() };
        CODEC.decode_noting::<T>(&encode(old), &mut dropped).is_ok() && dropped.is_empty()
    }
    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Aliased {
        #[serde(alias = "id")]
        number: Option<u8>,
    }
    #[derive(Serialize, Deserialize)]
    struct Marked<T> {
        #[serde(rename = "(newtype)")]
        value: T,
        count: Option<u8>,
    }
    let old = [Bare { id: 0 }, Bare { id: 1 }];
    assert!(upgrade::<Vec<Aliased>>(&old) && upgrade::<Vec<Marked<Bare>>>(&old));
    assert!(upgrade::<Marked<BTreeMap<String, u8>>>(&BTreeMap::from([("a", 1)])));
}

#[test]
fn the_check_does_not_return_a_value_that_it_has_serialized() {
    #[derive(Serialize, Deserialize)]
    struct Once {
        #[serde(serialize_with = "taken")]
        number: Cell<u64>,
    }
    #[derive(Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        once: Once,
    }
    fn taken<S: serde::Serializer>(number: &Cell<u64>, serializer: S) -> Result<S::Ok, S::Error> {
        number.take().serialize(serializer)
    }

    let bytes = encode(&Flat { once: Once { number: Cell::new(7) } });
    assert_eq!(CODEC.decode_checked::<Flat>(&bytes, Schema::exact()).unwrap().once.number.get(), 7);
}

#[test]
fn an_exact_schema_does_not_look_at_a_fields_value() {
    fn refuses<T: Serialize + DeserializeOwned>(value: &impl Serialize) -> bool {
        assert!(CODEC.decode_checked::<T>(&encode(value), Schema::exact().removed(&["extra"])).is_ok());
        let result = CODEC.decode_checked::<T>(&encode(value), Schema::exact());
        result.is_err_and(|error| error.to_string().contains("`extra`"))
    }
    #[derive(Serialize, Deserialize)]
    struct Flat<T> {
        #[serde(flatten)]
        inner: T,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged<T> {
        One(T),
    }
    for extra in [json!(false), json!(0), json!(""), json!(null), json!([]), json!({}), json!(1)] {
        let item = || Item { id: 0, extra: extra.clone() };
        assert!(refuses::<Vec<Bare>>(&vec![item()]), "{extra}");
        assert!(refuses::<Flat<Bare>>(&Flat { inner: item() }), "{extra}");
        assert!(refuses::<Tagged<Bare>>(&Tagged::One(item())), "{extra}");
        assert!(!refuses::<Flat<Item<Value>>>(&Flat { inner: item() }), "{extra}");
    }
}

#[test]
fn an_exact_schema_accepts_a_field_that_the_type_reads_but_does_not_write_again() {
    #[derive(Serialize, Deserialize)]
    struct Sparse {
        #[serde(alias = "id")]
        number: u8,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        extra: Option<u8>,
    }
    #[derive(Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        inner: Sparse,
    }
    let bytes = encode(&Item { id: 0, extra: None::<u8> });
    CODEC.decode_checked::<Sparse>(&bytes, Schema::exact()).unwrap();
    CODEC.decode_checked::<Flat>(&bytes, Schema::exact()).unwrap();
}

#[test]
fn the_mark_of_a_newer_version_is_frozen_and_changes_no_value() {
    let marked = SelfDescribing::mark_as_newer(&encode(&Bare { id: 1 })).unwrap();
    assert_eq!(marked[8..], *b"\xEC\xE9\x68\x02\0\0\0\0\0\0\0\0id\x01\xEE");
    assert_eq!(CODEC.decode::<Bare>(&marked).unwrap().id, 1);
    let value = json!([[1, 2, 3], { "key": "text" }]);
    assert_eq!(
        CODEC.decode::<Value>(&SelfDescribing::mark_as_newer(&encode(&value)).unwrap()).unwrap(),
        value
    );
    assert_eq!(SelfDescribing::mark_as_newer(&encode(&[1, 2, 3])), None);
}

#[test]
fn an_author_and_a_vocabulary_are_frozen() {
    use quorate_core::schema::{Author, Vocabulary};

    let schema = Schema::exact().removed(&["r"]);
    let author = Author::new(2, schema, [("s", 3)].into());
    assert_eq!(author.to_bytes(), b"\x02\0\0\0\x01\0\0\0\x01\0\0\0r\x01\0\0\0\x01\0\0\0s\x03\0\0\0\0\0\0\0");
    assert_eq!(Author::from_bytes(&author.to_bytes()), Ok(author));
    let vocabulary = Vocabulary::new(2, schema, SelfDescribing::shapes::<Bare>());
    let head = b"\x02\0\0\0\x01\x01\0\0\0\x01\0\0\0r";
    let bare = b"\x02\0\0\0\x03\x01\0\0\0\x02\0\0\0id\x01\0\0\0\x01\0\0\0\x02\0\0\0\0\0\0\0\0\0\0\0";
    let id = b"\x0F\0\0\0\0\0\0\0\0\0\0\0\0";
    assert_eq!(vocabulary.to_bytes(), [&head[..], bare, id].concat());
    assert!(!vocabulary.hides_scalars());
    let released = b"\x01\0\0\0\x03\x01\0\0\0\x02\0\0\0id\x01\0\0\0\xFF\xFF\xFF\xFF\x01\0\0\0\0\0\0\0";
    assert!(Vocabulary::from_bytes(&[&head[..], released].concat()).unwrap().hides_scalars());
    assert_eq!(Vocabulary::from_bytes(&vocabulary.to_bytes()), Ok(vocabulary));
}

proptest::proptest! {
    #[test]
    fn a_damaged_vocabulary_or_command_causes_no_panic(edits: Vec<(proptest::sample::Index, u8)>) {
        use quorate_core::schema::{Author, Vocabulary};

        type Command = Vec<Item<Option<Tree>>>;
        let mut vocabulary = Vocabulary::new(0, Schema::exact(), SelfDescribing::shapes::<Command>()).to_bytes();
        let mut command = encode(&vec![Item { id: 1, extra: Some(Tree::Leaf) }]).to_vec();
        for (at, byte) in edits.into_iter().take(3) {
            let lengths = (vocabulary.len(), command.len());
            vocabulary[at.index(lengths.0)] = byte % 32;
            command[at.index(lengths.1)] = byte;
        }
        let _ = Author::from_bytes(&vocabulary);
        if let Some(marked) = SelfDescribing::mark_as_newer(&command) {
            proptest::prop_assert_eq!(CODEC.decode::<Command>(&marked).is_ok(), CODEC.decode::<Command>(&command).is_ok());
        }
        if let Ok(vocabulary) = Vocabulary::from_bytes(&vocabulary) {
            SelfDescribing::misfits(&command, &vocabulary.shapes);
        }
    }
}

#[test]
fn an_exact_schema_notices_a_field_that_moves_between_structs_of_one_path() {
    #[derive(Serialize, Deserialize)]
    struct With {
        id: u8,
        #[serde(default)]
        extra: u8,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged<A, B> {
        Paid(A),
        Shipped(B),
    }
    fn assert_refused<T: Serialize + DeserializeOwned>(value: &impl Serialize) {
        let error = CODEC.decode_checked::<T>(&encode(value), Schema::exact()).map(drop).unwrap_err();
        assert!(error.to_string().contains("`extra`"), "{error}");
    }
    assert_refused::<Vec<Tagged<Bare, With>>>(&[
        Tagged::Paid(With { id: 1, extra: 2 }),
        Tagged::Shipped(Bare { id: 3 }),
    ]);
    assert_refused::<(Bare, With)>(&(With { id: 1, extra: 2 }, Bare { id: 3 }));
}

#[test]
fn a_rollback_notices_a_rename_although_another_struct_skips_that_name() {
    #[derive(Serialize, Deserialize)]
    struct Sparse {
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<u8>,
    }
    #[derive(Serialize, Deserialize)]
    struct Old {
        other: Sparse,
        note: Option<u8>,
    }
    #[derive(Serialize)]
    struct New {
        other: Sparse,
        comment: Option<u8>,
    }
    let new = New { other: Sparse { note: None }, comment: Some(1) };
    let (bytes, author) = CODEC.encode_with_author(&new, 1, Schema::exact()).unwrap();
    let mut dropped = quorate_core::schema::Dropped::new(Schema::exact());
    dropped.author = Some(Box::new(author));
    dropped.read_by(0);
    CODEC.decode_noting::<Old>(&bytes, &mut dropped).unwrap();
    assert!(dropped.check().unwrap_err().contains("`note`"));
}

#[test]
fn an_exact_schema_reads_an_unchanged_untagged_enum_in_a_reordered_map() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Entry {
        Full { id: u8, extra: u8 },
        Short { id: u8 },
    }
    let entry = |id| if id % 2 == 0 { Entry::Full { id, extra: id } } else { Entry::Short { id } };
    let entries: HashMap<u8, Entry> = (0..40).map(|id| (id, entry(id))).collect();
    #[derive(Serialize, Deserialize)]
    struct Grown {
        entries: HashMap<u8, Entry>,
        #[serde(default)]
        added: u8,
    }
    #[derive(Serialize)]
    struct Stored {
        entries: HashMap<u8, Entry>,
    }
    CODEC.decode_checked::<Grown>(&encode(&Stored { entries }), Schema::exact()).unwrap();
}

#[test]
fn a_rollback_accepts_the_declared_removal_of_a_struct_with_a_skipped_field() {
    #[derive(Default, Serialize, Deserialize)]
    struct Address {
        #[serde(skip_serializing_if = "Option::is_none")]
        floor: Option<u8>,
    }
    #[derive(Serialize, Deserialize)]
    struct Old {
        id: u8,
        #[serde(default)]
        address: Address,
    }
    let schema = Schema::exact().removed(&["address"]);
    let (bytes, author) = CODEC.encode_with_author(&Bare { id: 1 }, 1, schema).unwrap();
    let mut dropped = quorate_core::schema::Dropped::new(schema);
    dropped.author = Some(Box::new(author));
    dropped.read_by(0);
    CODEC.decode_noting::<Old>(&bytes, &mut dropped).unwrap();
    assert_eq!(dropped.check(), Ok(()));
}

#[test]
fn an_upgrade_tells_a_skipped_alias_from_a_field_that_is_never_written() {
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        id: u8,
        #[serde(alias = "extra", skip_serializing_if = "Option::is_none")]
        note: Option<u8>,
    }
    #[derive(Serialize, Deserialize)]
    struct ReadOnly {
        id: u8,
        #[serde(skip_serializing)]
        #[serde(rename = "extra")]
        _extra: Option<u8>,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<u8>,
    }
    fn upgrade<T: Serialize + DeserializeOwned>() -> Result<(), String> {
        let stored = vec![Item { id: 1, extra: None }, Item { id: 2, extra: Some(3u8) }];
        let mut dropped = quorate_core::schema::Dropped::new(Schema::exact());
        dropped.is_upgrade = true;
        CODEC.decode_noting::<Vec<T>>(&encode(&stored), &mut dropped).unwrap();
        dropped.check()
    }
    assert_eq!(upgrade::<Renamed>(), Ok(()));
    assert!(upgrade::<ReadOnly>().unwrap_err().contains("`extra`"));
}

#[test]
fn a_vocabulary_reaches_past_an_enum_whose_first_variant_has_data() {
    #[derive(Serialize, Deserialize)]
    enum Target {
        User { id: u8 },
    }
    #[derive(Serialize, Deserialize)]
    enum Old {
        Pay,
    }
    #[derive(Serialize)]
    enum New {
        Refund,
    }
    let command = encode(&(Target::User { id: 1 }, New::Refund));
    let misfits = SelfDescribing::misfits(&command, &SelfDescribing::shapes::<(Target, Old)>());
    assert_eq!(Vec::from_iter(misfits), [quorate_core::schema::Misfit::UnknownVariant("Refund".into())]);
}
