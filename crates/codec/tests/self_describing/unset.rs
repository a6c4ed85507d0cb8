//! In a command, request or event, an unknown field that is `None` is no value.

use quorate_core::Schema;
use quorate_core::schema::Misfit;
use serde_json::{Map, json};

use super::*;

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Old {
    id: u8,
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct New {
    id: u8,
    limit: Option<u8>,
}

#[derive(Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    inner: T,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged<T> {
    Only(T),
}

fn new(limit: Option<u8>) -> New {
    New { id: 1, limit }
}

fn is_accepted<T: Serialize + DeserializeOwned>(request: &impl Serialize) -> bool {
    CODEC.decode_request::<T>(&encode(request), Schema::exact()).is_ok()
}

#[test]
fn only_none_is_dropped_from_inside_flatten_and_tag() {
    for limit in [None, Some(0)] {
        assert_eq!(is_accepted::<Flat<Old>>(&Flat { inner: new(limit) }), limit.is_none());
        assert_eq!(is_accepted::<Tagged<Old>>(&Tagged::Only(new(limit))), limit.is_none());
    }
}

#[test]
fn none_is_dropped_beside_a_required_field_of_the_same_name() {
    #[derive(Serialize, Deserialize)]
    struct Required {
        #[serde(deserialize_with = "Option::deserialize")]
        limit: Option<u8>,
    }
    for limit in [None, Some(0)] {
        assert_eq!(is_accepted::<(Required, Old)>(&(Required { limit: None }, new(limit))), limit.is_none());
    }
}

#[test]
fn a_value_is_found_behind_any_number_of_unset_fields() {
    let mut request = Map::from_iter((0..300).map(|number| (format!("field{number}"), json!(null))));
    request.insert("id".into(), json!(1));
    assert!(is_accepted::<Flat<Old>>(&request));
    request.insert("last".into(), json!(false));
    assert!(!is_accepted::<Flat<Old>>(&request));
}

#[test]
fn the_comparison_of_names_refuses_what_the_decoder_refuses() {
    type Command<T> = (T, BTreeMap<T, Option<u8>>);
    let shapes = SelfDescribing::shapes::<Command<Old>>();
    for (limit, key, is_fit) in [(None, None, true), (Some(0), None, false), (None, Some(new(None)), false)] {
        let command: Command<New> = (new(limit), BTreeMap::from_iter(key.map(|key| (key, None))));
        let misfits = SelfDescribing::misfits(&encode(&command), &shapes);
        assert_eq!(!misfits.contains(&Misfit::UnknownField("limit".into())), is_fit);
        assert_eq!(is_accepted::<Command<Old>>(&command), is_fit);
    }
}
