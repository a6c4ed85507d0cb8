//! serde types around the clocks, in a binary format that describes itself.

use std::fmt::Debug;

use quorate_clocks::bounded::Interval;
use quorate_clocks::delivery::{CausalMessage, Missing};
use quorate_clocks::hybrid::{HybridStamp, UniqueStamp};
use quorate_clocks::lamport::LamportStamp;
use quorate_clocks::vector::Retired;
use quorate_clocks::{Dot, DottedSet, IntervalTreeClock, LamportClock, VectorClock, VersionVector};
use quorate_core::{NodeId, StoreId, Time};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const ACTOR: StoreId = StoreId::new(7);

fn read_back<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    let mut form = Vec::new();
    ciborium::into_writer(value, &mut form).expect("a form");
    assert_eq!(&ciborium::from_reader::<T, _>(&form[..]).expect("its own"), value);
    let text = serde_json::to_string(value).expect("text");
    assert_eq!(&serde_json::from_str::<T>(&text).expect("its own"), value);
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(tag = "type")]
enum Tagged<T> {
    Message { value: T },
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(untagged)]
enum Untagged<T> {
    Message { value: T },
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
struct Flattened<T> {
    id: u8,
    #[serde(flatten)]
    message: Tagged<T>,
}

fn read_back_in_each<T: Serialize + DeserializeOwned + PartialEq + Debug + Clone>(value: &T) {
    read_back(value);
    read_back(&Tagged::Message { value: value.clone() });
    read_back(&Untagged::Message { value: value.clone() });
    read_back(&Flattened { id: 1, message: Tagged::Message { value: value.clone() } });
}

fn vector(actors: u128) -> VersionVector {
    VersionVector::from_counts((0..actors).map(|actor| (StoreId::new(actor), 1))).expect("few")
}

fn retired(mut vector: VersionVector) -> Retired {
    for (actor, _) in vector.clone().iter() {
        vector.retire(actor).expect("known");
    }
    let mut retired = Retired::new();
    retired.settle([&vector]).expect("few");
    retired
}

#[test]
fn tagged_untagged_and_flattened_types_hold_every_form() {
    let mut set = DottedSet::new();
    set.put(&VersionVector::new(), ACTOR, 7u8).expect("room");
    read_back_in_each(&HybridStamp::new(1_700_000_000_000, 7).expect("in range"));
    read_back_in_each(&UniqueStamp::new(HybridStamp::MAX, NodeId::new(1)));
    read_back_in_each(&LamportStamp { time: 3, node: NodeId::new(1) });
    read_back_in_each(&LamportClock::new(NodeId::new(1)));
    read_back_in_each(&Interval::new(Time::from_nanos(1), Time::from_nanos(2)).expect("in order"));
    read_back_in_each(&Dot::new(ACTOR, 3).expect("in range"));
    read_back_in_each(&Missing { actor: ACTOR, first: 1, last: 2 });
    read_back_in_each(&vector(3));
    read_back_in_each(&VectorClock::resume(ACTOR, vector(3)));
    read_back_in_each(&retired(vector(3)));
    read_back_in_each(&IntervalTreeClock::seed());
    read_back_in_each(&set);
    read_back_in_each(&CausalMessage::new(StoreId::new(1), vector(3), 7u8).expect("counts itself"));
}

#[test]
fn forms_of_any_length_are_read_back() {
    let many = vector(3_000);
    read_back(&VectorClock::resume(ACTOR, many.clone()));
    read_back(&retired(many.clone()));
    read_back(&many);
    read_back(&crowded_tree());
}

/// Every other one of 8,192 parts of the interval has had an event.
fn crowded_tree() -> IntervalTreeClock {
    let mut parts = vec![IntervalTreeClock::seed()];
    for _ in 0..13 {
        let forks: Vec<_> = parts.iter_mut().map(|part| part.fork().expect("room")).collect();
        parts.extend(forks);
    }
    parts.truncate(4_096);
    parts.iter_mut().for_each(|part| part.event().expect("an owner"));
    while parts.len() > 1 {
        let half = parts.split_off(parts.len() / 2);
        parts.iter_mut().zip(&half).for_each(|(part, other)| part.merge(other).expect("room"));
    }
    let tree = parts.remove(0);
    assert!(tree.to_bytes().len() > 4_096, "{} bytes", tree.to_bytes().len());
    tree
}
