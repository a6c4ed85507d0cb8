//! `SelfDescribing`: what round-trips, which changes to a type it survives, its limits and its digest.

mod aliases;
mod changes;
mod digest;
mod dropped;
mod layouts;
mod limits;
mod removals;
mod rewrites;
mod round_trips;
mod unset;
mod values;

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use quorate_codec::{Codec, CodecError, SelfDescribing};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const CODEC: SelfDescribing = SelfDescribing::new();
const PREFIX: &[u8] = b"\xFFQSD\x01\xFE\xFD\xFF";

fn encode(value: &impl Serialize) -> Bytes {
    CODEC.encode(value).expect("serializable")
}

fn convert<T: DeserializeOwned>(value: &impl Serialize) -> Result<T, CodecError> {
    CODEC.decode_stored(&encode(value))
}

#[track_caller]
fn round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    assert_eq!(convert(&value), Ok(value));
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct Id(u64);

/// Every shape of serde's data model.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum Tree {
    Leaf,
    Unsigned(u8, u16, u32, u64, u128),
    Signed((i8, i16, i32, i64, i128)),
    Runs(Vec<u8>, Vec<i16>, Vec<Id>, Vec<f32>),
    Scalars { text: String, letter: char, flag: bool, float: f64, bytes: Bytes, unit: () },
    Maybe(Option<Option<Box<Tree>>>),
    List(Vec<Tree>),
    Map(BTreeMap<(Id, bool), Tree>),
}

fn trees() -> impl Strategy<Value = Tree> {
    let id = || any::<u64>().prop_map(Id);
    let leaf = prop_oneof![
        Just(Tree::Leaf),
        (any::<(u8, u16, u32, u64, u128)>(), 0..128).prop_map(|((a, b, c, d, e), shift)| Tree::Unsigned(
            a,
            b,
            c,
            d,
            e >> shift
        )),
        any::<(i8, i16, i32, i64, i128)>().prop_map(Tree::Signed),
        (vec(any::<u8>(), 0..5), vec(any::<i16>(), 0..5), vec(id(), 0..5), vec(-1e9f32..1e9, 0..5))
            .prop_map(|(a, b, c, d)| Tree::Runs(a, b, c, d)),
        (any::<(String, char, bool)>(), -1e9..1e9, vec(any::<u8>(), 0..5)).prop_map(
            |((text, letter, flag), float, bytes)| {
                Tree::Scalars { text, letter, flag, float, bytes: bytes.into(), unit: () }
            }
        ),
    ];
    leaf.prop_recursive(4, 16, 3, move |tree| {
        prop_oneof![
            prop::option::of(prop::option::of(tree.clone().prop_map(Box::new))).prop_map(Tree::Maybe),
            vec(tree.clone(), 0..3).prop_map(Tree::List),
            btree_map((id(), any::<bool>()), tree, 0..3).prop_map(Tree::Map),
        ]
    })
}
