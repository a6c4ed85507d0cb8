//! Random small histories of every model, held against a search that tries all orders.

use super::oracle::{Order, has_order};
use super::random::{self, Shape};
use super::specs::Spec;
use quorate_check::{
    AppendList, Budget, Call, CasRegister, Counter, Decision, Effect, History, Kv, Lock, Minimal, Model,
    Operation, Queue, Register, Reply, Set, Span, Value, Verdict, linearizable, minimal, minimal_sequential,
    sequential,
};
use quorate_core::Rng;

/// Histories for each model; `QUORATE_CHECK_CASES` sets another number.
fn cases() -> u64 {
    std::env::var("QUORATE_CHECK_CASES").ok().and_then(|text| text.parse().ok()).unwrap_or(4_000)
}

fn agrees<M>(name: &str, model: &M, spec: Spec, shape: &Shape)
where
    M: Model<Input = Call, Output = Value>,
{
    let (mut held, mut broken) = (0, 0);
    for seed in 0..cases() {
        let mut rng = Rng::from_seed(seed);
        let history = random::history(model, shape, &mut rng);
        let operations = history.operations();
        let expected = has_order(spec, operations, Order::RealTime);
        let verdict = linearizable(model, &history, &Budget::default());
        assert_eq!(verdict.holds(), expected, "{name}, seed {seed}: {operations:#?}\n{verdict:?}");
        decides_rightly(model, spec, operations, seed);
        match &verdict {
            Verdict::Holds(witness) => {
                held += 1;
                for (key, order) in &witness.orders {
                    is_an_order(spec, operations, key, order, seed);
                }
            }
            Verdict::Violated(violation) => {
                broken += 1;
                let least = minimal(model, &history, violation, 1_000_000);
                is_broken(model, spec, operations, &least, Order::RealTime, seed);
            }
            Verdict::Unknown(_) => panic!("{name}, seed {seed}: unknown within the budget"),
        }
        let expected = has_order(spec, operations, Order::Process);
        let verdict = sequential(model, &history, &Budget::default());
        assert_eq!(verdict.holds(), expected, "sequential {name}, seed {seed}: {operations:#?}\n{verdict:?}");
        if let Verdict::Violated(violation) = &verdict {
            let least = minimal_sequential(model, &history, violation, 1_000_000);
            is_broken(model, spec, operations, &least, Order::Process, seed);
        }
    }
    assert!(
        held * 50 > cases() && broken * 50 > cases(),
        "{name}: {held} hold, {broken} don't: no fair mixture"
    );
}

/// What the model decides without a search is so.
fn decides_rightly<M>(model: &M, spec: Spec, operations: &[Operation], seed: u64)
where
    M: Model<Input = Call, Output = Value>,
{
    for object in 0..2 {
        let is_alive = |operation: &&Operation| {
            operation.key == Value::Int(object) && !matches!(operation.reply, Reply::Failed)
        };
        let mut own: Vec<Operation> = operations.iter().filter(is_alive).cloned().collect();
        own.sort_by_key(|operation| operation.invoked);
        let mut events: Vec<(u64, bool, usize)> = Vec::new();
        for (place, operation) in own.iter().enumerate() {
            events.push((operation.invoked, false, place));
            events.extend(operation.returned().map(|at| (at, true, place)));
        }
        events.sort_unstable();
        let moment = |event: (bool, usize)| {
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
                invoked: moment((false, place)),
                returned: moment((true, place)),
            })
            .collect();
        projects_rightly(model, spec, &own, &spans, seed);
        match model.decide(&spans) {
            Decision::Impossible => {
                assert!(!has_order(spec, &own, Order::RealTime), "seed {seed}: {own:#?}");
            }
            Decision::Order(order) if spans.iter().all(|span| span.output.is_some()) => {
                let key = Value::Int(object);
                is_an_order(spec, &own, &key, &order, seed);
            }
            Decision::Order(_) | Decision::Unclear => {}
        }
    }
}

/// Every projection of a valid history is valid.
fn projects_rightly<M>(model: &M, spec: Spec, own: &[Operation], spans: &[Span<'_, Call, Value>], seed: u64)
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

/// The witness holds all that surely happened, once, in real-time order, and is legal.
fn is_an_order(spec: Spec, operations: &[Operation], key: &Value, order: &[usize], seed: u64) {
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

/// The minimal part has no order either, but has one without the answer that is blamed; and nothing that was left out
/// would explain it.
fn is_broken<M>(model: &M, spec: Spec, operations: &[Operation], least: &Minimal, order: Order, seed: u64)
where
    M: Model<Input = Call, Output = Value>,
{
    let is_explained = |ids: &[usize], answered: &[usize]| {
        let told = |(id, operation): (usize, &Operation)| match operation.output() {
            _ if !ids.contains(&id) => None,
            Some(output) if !answered.contains(&id) || least.optional.contains(&id) => {
                let changes = model.effect(&operation.call, Some(output)) != Effect::Observe;
                changes.then(|| Operation { reply: Reply::Unknown, ..operation.clone() })
            }
            _ => Some(operation.clone()),
        };
        has_order(spec, &operations.iter().enumerate().filter_map(told).collect::<Vec<_>>(), order)
    };
    let (part, all) = (&least.operations, Vec::from_iter(0..operations.len()));
    let found =
        [is_explained(part, part), is_explained(part, &part[..part.len() - 1]), is_explained(&all, part)];
    assert_eq!(found, [false, true, false], "seed {seed}: {least:?} of {operations:?}");
    assert!(least.complete, "seed {seed}: the effort is enough for a small history");
}

#[test]
fn registers_agree_with_the_oracle() {
    agrees("register", &Register::default(), Spec::Register, &random::REGISTER);
}

#[test]
fn registers_that_are_never_set_twice_alike_agree_with_the_oracle() {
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
fn entries_that_are_changed_blindly_agree_with_the_oracle() {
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
fn queues_without_items_alike_agree_with_the_oracle() {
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
    // State 1; writes of 1 and 2 are under way; then 2 is read, then 1. The write of 1 must come last, so a
    // checker that lets it happen at once, because it changes nothing now, finds no order.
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
