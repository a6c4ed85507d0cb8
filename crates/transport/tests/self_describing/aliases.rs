//! A program that is ahead of its cluster tells an alias from a field that it reads but does not write.
#![expect(clippy::unwrap_used, reason = "the helpers of a test")]

use quorate_core::Schema;
use quorate_core::schema::Dropped;
use quorate_transport::codec::{Codec, SelfDescribing};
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
    #[expect(dead_code, reason = "a migration would read it")]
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
