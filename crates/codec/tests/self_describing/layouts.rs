//! Carries legal changes of a struct through each layout in which serde hides or reorders its fields.
//!
//! Structs that skip fields have different shapes at one place in a value, and a `HashMap` reorders them at
//! each encoding. An exact schema must take neither for a lost field.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use quorate_codec::Schema;
use quorate_core::Rng;
use quorate_core::schema::Dropped;

use super::*;

/// A version of the struct that changes.
trait Record: Serialize + DeserializeOwned + Eq + Hash {
    fn random(rng: &mut Rng) -> Self;
}

fn small(rng: &mut Rng) -> u8 {
    (rng.next_u64() % 3) as u8
}

fn optional(rng: &mut Rng) -> Option<u8> {
    small(rng).checked_sub(1)
}

fn is_zero(number: &u8) -> bool {
    *number == 0
}

#[derive(Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Old {
    id: u8,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<u8>,
    #[serde(default, skip_serializing_if = "is_zero")]
    count: u8,
}

impl Record for Old {
    fn random(rng: &mut Rng) -> Self {
        Self { id: small(rng), note: optional(rng), count: small(rng) }
    }
}

/// Reorders the fields, and adds a plain one, a skipped one and a struct.
#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct New {
    #[serde(default, skip_serializing_if = "is_zero")]
    count: u8,
    #[serde(default)]
    plain: u8,
    id: u8,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sparse: Option<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<u8>,
    #[serde(default)]
    nested: Old,
}

impl Record for New {
    fn random(rng: &mut Rng) -> Self {
        let Old { id, note, count } = Old::random(rng);
        Self { id, note, count, plain: small(rng), sparse: optional(rng), nested: Old::random(rng) }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged<R> {
    Changed(R),
    Unchanged(Old),
    Empty,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", content = "value")]
enum Adjacent<R> {
    Changed(R),
    Unchanged(Old),
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<R> {
    Changed { record: R },
    Unchanged(Old),
}

#[derive(Serialize, Deserialize)]
struct Flat<R> {
    key: u8,
    #[serde(flatten)]
    record: R,
}

#[derive(Serialize, Deserialize)]
#[serde(bound = "R: Record")]
struct Layouts<R: Record> {
    list: Vec<R>,
    set: HashSet<R>,
    map: HashMap<String, R>,
    pairs: HashMap<u8, (R, Old)>,
    tagged: HashMap<u8, Tagged<R>>,
    adjacent: HashMap<u8, Adjacent<R>>,
    untagged: HashMap<u8, Untagged<R>>,
    flat: HashMap<u8, Flat<R>>,
}

/// Fills one layout, so that a failure names it.
fn layout<R: Record>(rng: &mut Rng) -> Layouts<R> {
    let mut layouts = Layouts {
        list: Vec::new(),
        set: HashSet::default(),
        map: HashMap::default(),
        pairs: HashMap::default(),
        tagged: HashMap::default(),
        adjacent: HashMap::default(),
        untagged: HashMap::default(),
        flat: HashMap::default(),
    };
    let chosen = rng.next_u64() % 8;
    for key in 0..=(rng.next_u64() % 6) as u8 {
        let record = R::random(rng);
        let old = Old::random(rng);
        match (chosen, small(rng)) {
            (0, _) => layouts.list.push(record),
            (1, _) => _ = layouts.set.insert(record),
            (2, _) => _ = layouts.map.insert(key.to_string(), record),
            (3, _) => _ = layouts.pairs.insert(key, (record, old)),
            (4, 0) => _ = layouts.tagged.insert(key, Tagged::Empty),
            (4, 1) => _ = layouts.tagged.insert(key, Tagged::Unchanged(old)),
            (4, _) => _ = layouts.tagged.insert(key, Tagged::Changed(record)),
            (5, 0) => _ = layouts.adjacent.insert(key, Adjacent::Unchanged(old)),
            (5, _) => _ = layouts.adjacent.insert(key, Adjacent::Changed(record)),
            (6, 0) => _ = layouts.untagged.insert(key, Untagged::Unchanged(old)),
            (6, _) => _ = layouts.untagged.insert(key, Untagged::Changed { record }),
            _ => _ = layouts.flat.insert(key, Flat { key, record }),
        }
    }
    layouts
}

/// Writes random states with one application version, and returns the refusals of another version.
fn refusals<Writer: Record, Reader: Record>(written_by: u32, read_by: u32) -> Vec<String> {
    let mut refusals = Vec::new();
    for seed in 0..CASES {
        let state = layout::<Writer>(&mut Rng::from_seed(seed));
        let (bytes, author) =
            CODEC.encode_with_author(&state, written_by, Schema::exact()).expect("the state encodes");
        let mut dropped = Dropped::new(Schema::exact());
        dropped.is_upgrade = read_by > written_by;
        dropped.author = Some(Box::new(author));
        dropped.read_by(read_by);
        CODEC.decode_noting::<Layouts<Reader>>(&bytes, &mut dropped).expect("the state decodes");
        if let Err(refusal) = dropped.check() {
            refusals
                .push(format!("{}: {refusal}", serde_json::to_string(&state).expect("the state is JSON")));
        }
    }
    refusals
}

#[test]
fn a_restart_is_never_refused() {
    assert_eq!(refusals::<New, New>(1, 1).first(), None);
}

#[test]
fn added_fields_are_never_refused() {
    assert_eq!(refusals::<Old, New>(0, 1).first(), None);
    assert_eq!(refusals::<Old, New>(0, 0).first(), None);
}

#[test]
fn a_rollback_of_added_fields_is_never_refused() {
    assert_eq!(refusals::<New, Old>(1, 0).first(), None);
}

#[test]
fn an_undeclared_removal_is_always_refused() {
    for seed in 0..CASES {
        let state = layout::<New>(&mut Rng::from_seed(seed));
        let has_new_record = serde_json::to_string(&state).unwrap().contains("plain");
        let read = CODEC.decode_checked::<Layouts<Old>>(&encode(&state), Schema::exact());
        assert_eq!(read.is_err(), has_new_record, "seed {seed}");
    }
}

#[test]
fn two_variants_that_swap_their_shapes_are_refused_although_the_bytes_are_only_reordered() {
    #[derive(Serialize, Deserialize)]
    struct With {
        id: u8,
        #[serde(default)]
        extra: u8,
    }
    #[derive(Serialize, Deserialize)]
    struct Without {
        id: u8,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Event<A, B> {
        Paid(A),
        Shipped(B),
    }
    let stored = encode(&[Event::Paid(With { id: 1, extra: 0 }), Event::Shipped(Without { id: 1 })]);
    let read = CODEC.decode_checked::<Vec<Event<Without, With>>>(&stored, Schema::exact());
    assert!(read.map(drop).unwrap_err().to_string().contains("`extra`"));
}

#[test]
fn a_field_may_be_added_to_the_fallback_of_an_untagged_enum() {
    #[derive(Serialize)]
    #[serde(untagged)]
    enum Before {
        Full { id: u8, extra: u8 },
        Short { id: u8 },
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum After {
        Full {
            id: u8,
            extra: u8,
        },
        Short {
            id: u8,
            #[serde(default)]
            added: [u8; 16],
        },
    }
    let stored = encode(&[Before::Full { id: 1, extra: 2 }, Before::Short { id: 3 }]);
    CODEC.decode_checked::<Vec<After>>(&stored, Schema::exact()).unwrap();
}

const CASES: u64 = 200;
