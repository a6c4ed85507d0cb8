//! A program that is ahead of its cluster tells an alias from a field that it reads but does not write.
#![expect(clippy::unwrap_used, reason = "the helpers of a test")]
#![expect(dead_code, reason = "a migration would read the fields that are not written")]

use std::collections::BTreeMap;

use quorate_codec::{Codec, SelfDescribing};
use quorate_core::Schema;
use quorate_core::schema::Dropped;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Serialize)]
struct Stored<T> {
    old: T,
}

#[derive(Serialize, Deserialize)]
struct Renamed<T> {
    #[serde(alias = "old")]
    new: T,
}

fn upgrade<T: Serialize + DeserializeOwned>(stored: &impl Serialize, schema: Schema) -> Result<(), String> {
    let codec = SelfDescribing::new();
    let mut dropped = Dropped::new(schema);
    dropped.is_upgrade = true;
    codec.decode_noting::<T>(&codec.encode(stored).unwrap(), &mut dropped).unwrap();
    dropped.check()
}

fn one() -> u64 {
    1
}

#[test]
fn a_new_field_of_the_same_type_is_no_alias() {
    #[derive(Serialize, Deserialize)]
    struct New {
        #[serde(default = "one", skip_serializing)]
        old: u64,
        #[serde(default = "one")]
        rate: u64,
        #[serde(default)]
        cents: u64,
    }
    for old in [0_u64, 7] {
        let error = upgrade::<New>(&Stored { old }, Schema::exact()).unwrap_err();
        assert!(error.contains("old"), "{error}");
    }
}

#[test]
fn an_alias_is_accepted_although_its_value_becomes_empty() {
    #[derive(Serialize)]
    struct WithNote {
        count: u64,
        note: &'static str,
    }
    #[derive(Serialize, Deserialize)]
    struct WithoutNote {
        count: u64,
    }
    let stored = Stored { old: WithNote { count: 0, note: "text" } };
    assert_eq!(upgrade::<Renamed<WithoutNote>>(&stored, Schema::exact().removed(&["note"])), Ok(()));
}

#[test]
fn an_alias_is_accepted_for_empty_and_other_values() {
    let stored = Vec::from([0_u64, 3, 0].map(|old| Stored { old }));
    assert_eq!(upgrade::<Vec<Renamed<u64>>>(&stored, Schema::exact()), Ok(()));
    assert_eq!(upgrade::<Vec<Renamed<Option<u64>>>>(&stored, Schema::exact()), Ok(()));
}

/// Defines types that derive serde.
macro_rules! types {
    ($($item:item)*) => { $(#[derive(Serialize, Deserialize)] $item)* };
}

types! {
    struct Old<T> { id: u8, old: T }
    struct Alias<T> { id: u8, #[serde(alias = "old")] new: T }
    struct ReadOnly<T: Default> { id: u8, #[serde(default, skip_serializing)] old: T, #[serde(default)] other: T }
    struct Flat<T> { outer: u8, #[serde(flatten)] inner: T }
    #[derive(Default)]
    struct Pair { number: u64, text: String }
}

fn old<T>(old: T) -> Old<T> {
    Old { id: 1, old }
}

#[track_caller]
fn assert_lost<T: Serialize + DeserializeOwned>(stored: &impl Serialize) {
    let error = upgrade::<T>(stored, Schema::exact()).unwrap_err();
    assert!(error.contains("field `old`;"), "{error}");
}

#[track_caller]
fn assert_kept<T: Serialize + DeserializeOwned>(stored: &impl Serialize) {
    assert_eq!(upgrade::<T>(stored, Schema::exact()), Ok(()));
}

#[test]
fn a_field_that_is_not_written_is_lost_whatever_it_holds() {
    let pair = || old(Pair { number: 7, text: "text".into() });
    assert_lost::<ReadOnly<bool>>(&old(false));
    assert_lost::<ReadOnly<String>>(&old(""));
    assert_lost::<ReadOnly<Vec<u64>>>(&old(vec![1_u64; 9]));
    assert_lost::<(Vec<ReadOnly<Pair>>, Vec<Old<Pair>>)>(&([pair(), pair()], [pair(), pair()]));
    assert_eq!(upgrade::<ReadOnly<Pair>>(&pair(), Schema::exact().removed(&["ReadOnly.old"])), Ok(()));
    assert_eq!(upgrade::<ReadOnly<Pair>>(&pair(), Schema::exact().removed(&["old"])), Ok(()));
}

#[test]
fn a_field_that_is_not_written_is_lost_at_any_place() {
    types! {
        #[serde(deny_unknown_fields)]
        struct Closed { id: u8, #[serde(default, skip_serializing)] old: u64, #[serde(default)] text: String }
        #[serde(tag = "type")]
        enum Tagged<A, B> { A(A), B(B) }
        struct Gaining { #[serde(default)] old: u64 }
        struct Empty {}
    }
    assert_lost::<Closed>(&old(7));
    for number in [0, 7] {
        assert_lost::<Flat<ReadOnly<u64>>>(&Flat { outer: 1, inner: old(number) });
        assert_lost::<Alias<ReadOnly<u64>>>(&old(old(number)));
    }
    let variants = [Tagged::A(old(7)), Tagged::B(old(8))];
    assert_lost::<Vec<Tagged<Old<u64>, ReadOnly<u64>>>>(&variants);
    assert_lost::<Vec<Tagged<Alias<u64>, ReadOnly<u64>>>>(&variants);
    assert_kept::<Vec<Tagged<Alias<u64>, Old<u64>>>>(&variants);
    assert_lost::<Vec<Tagged<ReadOnly<u64>, Gaining>>>(&[Tagged::A(old(7)), Tagged::B(Empty {})]);
}

#[test]
fn a_field_that_is_written_under_another_name_is_kept() {
    types! {
        #[serde(untagged)]
        enum Either<T> { Full(T), Bare { id: u8 } }
        #[derive(Default)]
        enum Mode { #[default] Plain }
        struct WithMode { #[serde(default)] mode: Mode }
        struct Both { id: u8, old: Option<u64>, new: Option<u64> }
        #[serde(from = "Both")]
        struct Converted { id: u8, new: u64 }
    }
    impl From<Both> for Converted {
        fn from(both: Both) -> Self {
            Self { id: both.id, new: both.new.or(both.old).unwrap_or(0) }
        }
    }
    for number in [0, 7] {
        assert_kept::<Flat<Option<Alias<u64>>>>(&Flat { outer: 1, inner: old(number) });
        assert_kept::<Either<Alias<u64>>>(&old(number));
        assert_kept::<Alias<Alias<u64>>>(&old(old(number)));
        assert_kept::<Converted>(&old(number));
    }
    assert_kept::<Alias<WithMode>>(&old(WithMode { mode: Mode::Plain }));
    let map = std::collections::HashMap::<_, _>::from_iter((0..1000).map(|key| (key.to_string(), key)));
    assert_kept::<Alias<std::collections::HashMap<String, u64>>>(&old(map));
}

#[test]
fn an_alias_may_hold_structs_of_many_shapes() {
    types! {
        struct Sparse {
            id: u8,
            name: String,
            #[serde(skip_serializing_if = "Option::is_none")] a: Option<u8>,
            #[serde(skip_serializing_if = "Option::is_none")] b: Option<u8>,
            #[serde(skip_serializing_if = "Option::is_none")] c: Option<u8>,
            #[serde(skip_serializing_if = "Option::is_none")] d: Option<u8>,
            #[serde(skip_serializing_if = "Option::is_none")] e: Option<u8>,
            #[serde(skip_serializing_if = "Option::is_none")] f: Option<u8>,
        }
    }
    let sparse = |id: u8| {
        let bit = |number: u8| (id & (1 << number) != 0).then_some(number);
        Sparse { id, name: id.to_string(), a: bit(0), b: bit(1), c: bit(2), d: bit(3), e: bit(4), f: bit(5) }
    };
    assert_kept::<Alias<Vec<Sparse>>>(&old(Vec::from_iter((0..64).map(sparse))));
}

/// A walk over the state for each key would take minutes.
#[test]
fn a_large_map_is_renamed_or_removed_in_linear_time() {
    types! {
        struct Without { id: u8 }
    }
    let stored = old(BTreeMap::from_iter((0..100_000).map(|key| (key.to_string(), key))));
    assert_kept::<Alias<BTreeMap<String, u64>>>(&stored);
    assert_eq!(upgrade::<Without>(&stored, Schema::exact().removed(&["old"])), Ok(()));
}
