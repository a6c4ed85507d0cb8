//! The laws of the merge, agreement with a naive model, and the frozen bytes.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::{StoreId, Time};
use quorate_storage::internal::wire::Reader;

use super::{Fields, Members, State, Update};
use crate::types::record::{Latest, Record, Takeover};
use crate::types::version::Stamp;
use crate::types::wire::frozen::assert_frozen;

const REPLICAS: usize = 3;

#[derive(Clone, Debug)]
enum Step {
    Add {
        at: usize,
        name: u8,
    },
    /// Writes a field at one replica, with the snapshot of another.
    Insert {
        at: usize,
        seen: usize,
        name: u8,
    },
    Remove {
        at: usize,
        seen: usize,
        name: u8,
    },
    Increment {
        at: usize,
        amount: i8,
    },
    Merge {
        at: usize,
        from: usize,
    },
    ChangeActor {
        at: usize,
    },
    /// A compaction, whose result reaches one replica.
    Compact {
        at: usize,
    },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = (0..9, 0..REPLICAS, 0..REPLICAS, 0..3_u8, any::<i8>());
    let step = step.prop_map(|(kind, at, seen, name, amount)| match kind {
        0 => Step::Add { at, name },
        1 => Step::Insert { at, seen, name: name + 3 },
        2 => Step::Remove { at, seen, name: name + 3 * (amount as u8 % 2) },
        3 => Step::Increment { at, amount },
        4 => Step::ChangeActor { at },
        5 | 6 => Step::Compact { at },
        _ => Step::Merge { at, from: seen },
    });
    prop::collection::vec(step, 0..40)
}

/// Keeps each update for ever, under the number of its step.
#[derive(Clone, Default)]
struct Model {
    added: BTreeSet<(u8, usize)>,
    removed: BTreeSet<(u8, usize)>,
    increments: BTreeSet<(usize, i8)>,
}

impl Model {
    fn living(&self, name: u8) -> Vec<(u8, usize)> {
        self.added.difference(&self.removed).filter(|(other, _)| *other == name).copied().collect()
    }

    fn merge(&mut self, other: &Self) {
        self.added.extend(&other.added);
        self.removed.extend(&other.removed);
        self.increments.extend(&other.increments);
    }
}

/// Returns the states that the replicas went through, each with its model.
fn run(steps: &[Step]) -> Vec<(State, Model)> {
    let mut states: [State; REPLICAS] = Default::default();
    let mut models: [Model; REPLICAS] = Default::default();
    let mut actors = [1, 2, 3].map(StoreId::new);
    let mut history = vec![Default::default()];
    for (number, step) in steps.iter().enumerate() {
        let (at, update) = match *step {
            Step::Add { at, name } => {
                let replaced = models[at].living(name);
                models[at].removed.extend(replaced);
                models[at].added.insert((name, number));
                (at, Some(Update::add(vec![name])))
            }
            Step::Insert { at, seen, name } => {
                let replaced = models[seen].living(name);
                models[at].removed.extend(replaced);
                models[at].added.insert((name, number));
                (at, Some(Update::insert(vec![name], number.to_string(), &snapshot(&states[seen]))))
            }
            Step::Remove { at, seen, name } => {
                let removed = models[seen].living(name);
                models[at].removed.extend(removed);
                let mut observed = snapshot(&states[seen]);
                observed.retain(|other| other[..] == [name]);
                (at, Some(Update::remove_fields(&observed)))
            }
            Step::Increment { at, amount } => {
                models[at].increments.insert((number, amount));
                (at, Some(Update::increment(amount.into())))
            }
            Step::Merge { at, from } => {
                states[at] = merged(&states[at], &states[from]);
                let other = models[from].clone();
                models[at].merge(&other);
                (at, None)
            }
            Step::ChangeActor { at } => {
                actors[at] = StoreId::new(10 + number as u128);
                (at, None)
            }
            Step::Compact { at } => {
                let lowest = states.iter().map(State::generation).min().unwrap();
                states[at] = states.iter().fold(State::default(), |all, state| merged(&all, state));
                if lowest == states[at].generation() {
                    states[at].compact(lowest);
                    states[at].start_generation();
                }
                models.clone().iter().for_each(|other| models[at].merge(other));
                (at, None)
            }
        };
        if let Some(update) = update {
            states[at].apply(&update, actors[at], number as u32, Time::from_millis(number as u64)).unwrap();
        }
        history.push((states[at].clone(), models[at].clone()));
    }
    history
}

fn merged(one: &State, other: &State) -> State {
    let mut merged = one.clone();
    merged.merge(other).unwrap();
    merged
}

fn encode(state: &State) -> Bytes {
    let mut out = BytesMut::new();
    state.encode(&mut out);
    assert_eq!(out.len(), state.encoded_len());
    out.freeze()
}

fn snapshot(state: &State) -> Fields {
    Fields::from_bytes(encode(state)).unwrap()
}

fn a_latest() -> impl Strategy<Value = Record> {
    (0..2_u64, prop::option::of(0..2_u64), any::<bool>())
        .prop_map(|(stamp, expires, has_value)| latest(stamp, expires, has_value))
}

fn latest(stamp: u64, expires: Option<u64>, has_value: bool) -> Record {
    Record::LastWriter(Latest {
        stamp: Stamp { hybrid: HybridStamp::from_u64(stamp), store: StoreId::new(2) },
        value: has_value.then(|| "v".into()),
        dependencies: Default::default(),
        expires: expires.map(Time::from_nanos),
    })
}

fn merged_records(one: &Record, other: &Record) -> Record {
    let mut merged = one.clone();
    merged.merge(other, Takeover::Whole).unwrap();
    merged
}

proptest! {
    #[test]
    fn the_merge_is_idempotent_commutative_and_associative(steps in steps(), picks: [prop::sample::Index; 3]) {
        let history = run(&steps);
        let [a, b, c] = picks.map(|pick| &pick.get(&history).0);
        prop_assert_eq!(&merged(a, a), a);
        prop_assert_eq!(merged(a, b), merged(b, a));
        prop_assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)));
    }

    /// One of the two states may be older than several compactions.
    #[test]
    fn merged_states_agree_with_a_model_that_forgets_nothing(steps in steps(), pick: prop::sample::Index) {
        let history = run(&steps);
        let (old, old_model) = pick.get(&history);
        let (last, last_model) = history.last().unwrap();
        let state = merged(last, old);
        let mut model = last_model.clone();
        model.merge(old_model);
        let fields = snapshot(&state);
        for name in 0..6 {
            prop_assert_eq!(fields.get_all([name]).len(), model.living(name).len());
        }
        prop_assert_eq!(state.count(), model.increments.iter().map(|(_, amount)| i128::from(*amount)).sum::<i128>());
        prop_assert_eq!(State::decode(&mut Reader::new(encode(&state))), Ok(state));
        prop_assert_eq!(Fields::from_bytes(fields.to_bytes()), Ok(fields));
    }

    #[test]
    fn expiring_values_merge_in_any_order(a in a_latest(), b in a_latest(), c in a_latest()) {
        prop_assert_eq!(merged_records(&a, &b), merged_records(&b, &a));
        prop_assert_eq!(merged_records(&merged_records(&a, &b), &c), merged_records(&a, &merged_records(&b, &c)));
    }

    #[test]
    fn damaged_bytes_are_rejected_or_decode_again(steps in steps(), at: prop::sample::Index, byte: u8) {
        let state = run(&steps).pop().unwrap().0;
        let update = Update::insert("a", "b", &snapshot(&state));
        for bytes in [encode(&state), update.encode()] {
            let mut bytes = bytes.to_vec();
            *at.get_mut(&mut bytes) = byte;
            if let Ok(update) = Update::decode(bytes.clone().into()) {
                prop_assert_eq!(Update::decode(update.encode()), Ok(update));
            }
            if let Ok(state) = State::decode(&mut Reader::new(bytes.into())) {
                prop_assert_eq!(State::decode(&mut Reader::new(encode(&state))), Ok(state));
            }
        }
    }
}

#[test]
fn a_snapshot_from_before_a_purge_removes_no_later_addition() {
    let add = |random| {
        let mut state = State::default();
        state.apply(&Update::add("book"), StoreId::new(1), random, Time::ZERO).unwrap();
        state
    };
    let old = Members::from_bytes(encode(&add(1))).unwrap();
    let mut state = add(2);
    state.apply(&Update::remove_members(&old), StoreId::new(1), 3, Time::ZERO).unwrap();
    assert_eq!(snapshot(&state).len(), 1);
}

#[test]
fn the_value_that_was_written_last_wins_whichever_writer_has_it() {
    for [first, second] in [[1, 2], [2, 1]] {
        let write = |state: &mut State, actor, value: &'static str, millis| {
            let update = Update::insert("address", value, &snapshot(state));
            state.apply(&update, StoreId::new(actor), 0, Time::from_millis(millis)).unwrap();
        };
        let [mut one, mut other] = [State::default(), State::default()];
        // The number of a writer's updates does not count.
        write(&mut one, first, "oldest", 1);
        write(&mut one, first, "old", 2);
        write(&mut other, second, "new", 3);
        let fields = snapshot(&merged(&one, &other));
        assert_eq!(fields.get_all("address").len(), 2);
        assert_eq!(fields.get("address").unwrap(), "new");
        assert_eq!(fields.iter().next().unwrap().1, "new");
    }
}

#[test]
fn updates_and_records_of_format_2_are_frozen() {
    const WRITER: &str = "070000001120f58c14a1f22601000000";
    let mut state = State::default();
    state.apply(&Update::increment(5), StoreId::new(1), 7, Time::from_millis(9000)).unwrap();
    state.start_generation();
    state.compact(1);
    state.apply(&Update::add("a"), StoreId::new(1), 7, Time::from_millis(9000)).unwrap();
    state.apply(&Update::increment(-1), StoreId::new(1), 7, Time::from_millis(9000)).unwrap();
    assert_frozen(
        "01",
        Update::encode,
        |bytes| Update::decode(bytes).unwrap(),
        &[
            (Update::add("a"), "05 00000000 01 01000000 61 00000000 0000000000000000"),
            (
                Update::insert("a", "b", &snapshot(&state)),
                &format!("06 01000000 {WRITER} 0100000000000000 01 01000000 61 01000000 62 0000000000000000"),
            ),
            (Update::increment(-1), "07 00000000 00 ffffffffffffffff"),
        ],
    );
    assert_frozen(
        "02",
        Record::encode,
        |bytes| Record::decode(&bytes).unwrap(),
        &[
            (
                Record::Crdt(Box::new(state)),
                &format!(
                    "01 01 01000000 01000000 0100000000000000 05000000000000000000000000000000 09000000 \
                     01000000 {WRITER} 0200000000000000 ffffffffffffffffffffffffffffffff 00000000 \
                     01000000 {WRITER} 0100000000000000 01000000 61 00000000 f27f7c82"
                ),
            ),
            (
                latest(1, Some(3), true),
                "02 0100000000000000 02000000000000000000000000000000 0300000000000000 0000 01 76 93a3c189",
            ),
        ],
    );
}
