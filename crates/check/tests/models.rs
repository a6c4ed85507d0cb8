//! Compares the checkers with a brute-force oracle, on small random histories of every model.

use super::oracle::{Order, has_order};
use super::random::{self, Shape};
use super::specs::Spec;
use quorate_check::history::{Operation, Reply};
use quorate_check::linearizability::Minimal;
use quorate_check::model::{Decision, Effect, Span};
use quorate_check::models::{AppendList, CasRegister, Counter, Kv, Lock, Queue, Set};
use quorate_check::{
    Budget, Call, History, Model, Register, Value, Verdict, linearizable, minimal, minimal_sequential,
    sequential,
};
use quorate_core::Rng;

/// The number of histories per model. `QUORATE_CHECK_CASES` overrides it.
fn cases() -> u64 {
    std::env::var("QUORATE_CHECK_CASES").ok().and_then(|text| text.parse().ok()).unwrap_or(4_000)
}

fn agrees<M>(name: &str, model: &M, spec: Spec, shape: &Shape)
where
    M: Model<Input = Call, Output = Value>,
{
    let (mut valid, mut invalid) = (0, 0);
    for seed in 0..cases() {
        let mut rng = Rng::from_seed(seed);
        let history = random::history(model, shape, &mut rng);
        let operations = history.operations();
        let expected = has_order(spec, operations, Order::RealTime);
        let verdict = linearizable(model, &history, &Budget::default());
        assert_eq!(verdict.holds(), expected, "{name}, seed {seed}: {operations:#?}\n{verdict:?}");
        check_decision(model, spec, operations, seed);
        match &verdict {
            Verdict::Holds(witness) => {
                valid += 1;
                for (key, order) in &witness.orders {
                    check_witness(spec, operations, key, order, seed);
                }
            }
            Verdict::Violated(violation) => {
                invalid += 1;
                let counterexample = minimal(model, &history, violation, 1_000_000);
                check_counterexample(model, spec, operations, &counterexample, Order::RealTime, seed);
            }
            Verdict::Unknown(_) => panic!("{name}, seed {seed}: unknown within the budget"),
        }
        let expected = has_order(spec, operations, Order::Process);
        let verdict = sequential(model, &history, &Budget::default());
        assert_eq!(verdict.holds(), expected, "sequential {name}, seed {seed}: {operations:#?}\n{verdict:?}");
        if let Verdict::Violated(violation) = &verdict {
            let counterexample = minimal_sequential(model, &history, violation, 1_000_000);
            check_counterexample(model, spec, operations, &counterexample, Order::Process, seed);
        }
    }
    assert!(
        valid * 50 > cases() && invalid * 50 > cases(),
        "{name}: unbalanced sample: {valid} valid, {invalid} invalid"
    );
}

/// Checks the result of the model's decision procedure against the oracle.
fn check_decision<M>(model: &M, spec: Spec, operations: &[Operation], seed: u64)
where
    M: Model<Input = Call, Output = Value>,
{
    for object in 0..2 {
        let is_relevant = |operation: &&Operation| {
            operation.key == Value::Int(object) && !matches!(operation.reply, Reply::Failed)
        };
        let mut own: Vec<Operation> = operations.iter().filter(is_relevant).cloned().collect();
        own.sort_by_key(|operation| operation.invoked);
        let mut events: Vec<(u64, bool, usize)> = Vec::new();
        for (place, operation) in own.iter().enumerate() {
            events.push((operation.invoked, false, place));
            events.extend(operation.returned().map(|at| (at, true, place)));
        }
        events.sort_unstable();
        let time = |event: (bool, usize)| {
            events
                .iter()
                .position(|(_, ends, place)| (*ends, *place) == event)
                .map_or(u64::MAX, |at| at as u64)
        };
        let spans: Vec<Span<'_, Call, Value>> = own
            .iter()
            .enumerate()
            .map(|(place, operation)| Span {
                call: &operation.call,
                output: operation.output(),
                invoked: time((false, place)),
                returned: time((true, place)),
            })
            .collect();
        check_projection(model, spec, &own, &spans, seed);
        match model.decide(&spans) {
            Decision::Impossible => {
                assert!(!has_order(spec, &own, Order::RealTime), "seed {seed}: {own:#?}");
            }
            Decision::Order(order) if spans.iter().all(|span| span.output.is_some()) => {
                let key = Value::Int(object);
                check_witness(spec, &own, &key, &order, seed);
            }
            Decision::Order(_) | Decision::Unclear => {}
        }
    }
}

/// Every projection of a valid history is valid.
fn check_projection<M>(model: &M, spec: Spec, own: &[Operation], spans: &[Span<'_, Call, Value>], seed: u64)
where
    M: Model<Input = Call, Output = Value>,
{
    let kept = Rng::from_seed(!seed).range(0..256);
    let Some(projection) = model.project(spans, &|place| kept >> place & 1 == 1) else { return };
    let project = |(place, output): (usize, Option<Value>)| {
        let reply = own[place].returned().zip(output).map(|(at, output)| Reply::Returned { at, output });
        Operation { reply: reply.unwrap_or(Reply::Unknown), ..own[place].clone() }
    };
    let left: Vec<Operation> = projection.into_iter().map(project).collect();
    let is_valid = |operations| has_order(spec, operations, Order::RealTime);
    assert!(is_valid(&left) || !is_valid(own), "seed {seed}: {left:#?} of {own:#?}");
}

/// Checks that the witness is legal, respects real time, and has each successful operation once.
fn check_witness(spec: Spec, operations: &[Operation], key: &Value, order: &[usize], seed: u64) {
    let mut state = spec.initial();
    for (place, id) in order.iter().enumerate() {
        let operation = &operations[*id];
        assert_eq!(operation.key, *key);
        state = spec
            .step(&state, &operation.call, operation.output())
            .unwrap_or_else(|| panic!("seed {seed}: {operation:?} is illegal in the witness {order:?}"));
        for later in &order[place + 1..] {
            let too_late = operations[*later].returned().is_some_and(|end| end < operation.invoked);
            assert!(!too_late && later != id, "seed {seed}: {order:?} is not in real-time order");
        }
    }
    for (id, operation) in operations.iter().enumerate() {
        if operation.key == *key && matches!(operation.reply, Reply::Returned { .. }) {
            assert!(order.contains(&id), "seed {seed}: {id} is missing in {order:?}");
        }
    }
}

/// Checks that the counterexample is invalid, that it is valid without the blamed response, and that the
/// omitted operations cannot make it valid.
fn check_counterexample<M>(
    model: &M,
    spec: Spec,
    operations: &[Operation],
    counterexample: &Minimal,
    order: Order,
    seed: u64,
) where
    M: Model<Input = Call, Output = Value>,
{
    let is_valid_with = |ids: &[usize], responses: &[usize]| {
        let relax = |(id, operation): (usize, &Operation)| match operation.output() {
            _ if !ids.contains(&id) => None,
            Some(output) if !responses.contains(&id) || counterexample.optional.contains(&id) => {
                let changes = model.effect(&operation.call, Some(output)) != Effect::Observe;
                changes.then(|| Operation { reply: Reply::Unknown, ..operation.clone() })
            }
            _ => Some(operation.clone()),
        };
        has_order(spec, &operations.iter().enumerate().filter_map(relax).collect::<Vec<_>>(), order)
    };
    let (part, all) = (&counterexample.operations, Vec::from_iter(0..operations.len()));
    let found =
        [is_valid_with(part, part), is_valid_with(part, &part[..part.len() - 1]), is_valid_with(&all, part)];
    assert_eq!(found, [false, true, false], "seed {seed}: {counterexample:?} of {operations:?}");
    assert!(counterexample.complete, "seed {seed}: the effort is enough for a small history");
}

#[test]
fn registers_agree_with_the_oracle() {
    agrees("register", &Register::default(), Spec::Register, &random::REGISTER);
}

#[test]
fn registers_with_unique_writes_agree_with_the_oracle() {
    agrees("register", &Register::default(), Spec::Register, &random::UNIQUE_REGISTER);
}

#[test]
fn cas_registers_agree_with_the_oracle() {
    agrees("cas-register", &CasRegister::default(), Spec::Register, &random::CAS_REGISTER);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn maps_agree_with_the_oracle() {
    agrees("kv", &Kv::default(), Spec::Entry, &random::KV);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn entries_with_blind_writes_agree_with_the_oracle() {
    agrees("kv", &Kv::default(), Spec::Entry, &random::BLIND_KV);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn strings_of_overlapping_pieces_agree_with_the_oracle() {
    agrees("kv", &Kv::default(), Spec::Entry, &random::PIECES_KV);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn counters_agree_with_the_oracle() {
    agrees("counter", &Counter, Spec::Counter, &random::COUNTER);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn queues_agree_with_the_oracle() {
    agrees("queue", &Queue, Spec::Queue, &random::QUEUE);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn queues_with_unique_items_agree_with_the_oracle() {
    agrees("queue", &Queue, Spec::Queue, &random::UNIQUE_QUEUE);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn sets_agree_with_the_oracle() {
    agrees("set", &Set, Spec::Set, &random::SET);
}

#[test]
fn locks_agree_with_the_oracle() {
    agrees("lock", &Lock, Spec::Lock, &random::LOCK);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn append_lists_agree_with_the_oracle() {
    agrees("append-list", &AppendList, Spec::List, &random::APPEND_LIST);
}

#[test]
fn a_write_of_the_value_already_held_is_not_a_read() {
    // The state is 1, and writes of 1 and 2 are in flight. Then 2 is read, and then 1. The write of 1 must
    // come last, so a checker that linearizes it at once, because it changes nothing yet, finds no order.
    let mut history = History::new();
    let first = history.invoke(0, Value::Nil, Call::Write(1.into()));
    history.returned(first, Value::Nil);
    let again = history.invoke(1, Value::Nil, Call::Write(1.into()));
    let other = history.invoke(2, Value::Nil, Call::Write(2.into()));
    for value in [2, 1] {
        let read = history.invoke(3, Value::Nil, Call::Read);
        history.returned(read, value.into());
    }
    history.returned(again, Value::Nil);
    history.returned(other, Value::Nil);
    let verdict = linearizable(&CasRegister::default(), &history, &Budget::default());
    assert!(verdict.holds(), "{verdict:?}");
}
