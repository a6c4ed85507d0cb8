//! Histories of 2,000 operations by up to 50 processes on one object, as a one-minute test records, get a
//! verdict.

use quorate_check::history::{Operation, Reply};
use quorate_check::models::{AppendList, Counter, Kv, Queue, Set};
use quorate_check::{Budget, Call, History, Model, Value, Verdict, linearizable};
use quorate_core::Rng;

use super::specs::Spec;

/// Simulates closed-loop clients. Each operation is invoked, takes effect and returns at separate random
/// times.
pub(crate) fn generate(
    spec: Spec,
    (count, processes, timeouts): (usize, usize, u32),
    rng: &mut Rng,
    mut call: impl FnMut(&mut Rng, i64) -> Call,
) -> Vec<Operation> {
    let mut state = spec.initial();
    let mut operations: Vec<Operation> = Vec::new();
    // Each process's operation in flight, with its response once it has taken effect.
    let mut waiting: Vec<Option<(usize, Option<Value>)>> = vec![None; processes];
    let mut time = 0;
    while operations.len() < count || waiting.iter().any(Option::is_some) {
        time += 1;
        let process = rng.index(processes);
        match waiting[process].take() {
            None if operations.len() < count => {
                let call = call(rng, operations.len() as i64);
                waiting[process] = Some((operations.len(), None));
                let (key, reply) = (Value::Nil, Reply::Unknown);
                operations.push(Operation { process: process as u64, key, call, invoked: time, reply });
            }
            None => {}
            Some((id, None)) => {
                let call = operations[id].call.clone();
                let (after, output) = spec.serve(&state, &call);
                if rng.chance(timeouts) {
                    // Half of the operations that time out never take effect.
                    if rng.chance(500_000) {
                        state = after;
                    }
                } else {
                    state = after;
                    waiting[process] = Some((id, Some(output)));
                }
            }
            Some((id, Some(output))) => operations[id].reply = Reply::Returned { at: time, output },
        }
    }
    operations
}

/// The verdicts for a history, and for a copy in which one response is replaced by an earlier operation's.
fn verdicts<M>(
    name: &str,
    model: &M,
    operations: &[Operation],
    rng: &mut Rng,
    seed: u64,
) -> (Verdict, Verdict)
where
    M: Model<Input = Call, Output = Value>,
{
    let budget = Budget { configurations: 300_000, ..Budget::default() };
    let good: History = operations.iter().cloned().collect();
    let verdict = linearizable(model, &good, &budget);
    assert!(!verdict.is_violated(), "{name}, seed {seed}: {verdict:?}");
    let mut operations = operations.to_vec();
    let informative: Vec<usize> = (0..operations.len())
        .filter(|id| operations[*id].output().is_some_and(|output| *output != Value::Nil))
        .collect();
    let from = rng.index(informative.len() / 2);
    let (from, to) = (informative[from], informative[from + informative.len() / 2]);
    let wrong = operations[from].output().cloned().expect("an informative operation has a response");
    if let Reply::Returned { output, .. } = &mut operations[to].reply {
        *output = wrong;
    }
    (verdict, linearizable(model, &operations.into_iter().collect(), &budget))
}

type Calls = fn(&mut Rng, i64) -> Call;

/// Checks histories of 5, 20 and 50 processes. `thirds_min` gives the minimum share, in thirds, of originals
/// that are proved and of corrupted copies that are refuted. A corruption can be harmless, and a verdict can
/// be unknown.
fn decides<M>(name: &str, model: &M, spec: Spec, timeouts: u32, calls: Calls, thirds_min: [usize; 2])
where
    M: Model<Input = Call, Output = Value>,
{
    let (mut found, mut runs) = ([0; 2], 0);
    for processes in [5, 20, 50] {
        for seed in 0..seeds() {
            let mut rng = Rng::from_seed(seed);
            let operations = generate(spec, (2_000, processes, timeouts), &mut rng, calls);
            let (good, bad) = verdicts(name, model, &operations, &mut rng, seed);
            found[0] += usize::from(good.holds());
            found[1] += usize::from(bad.is_violated());
            runs += 1;
        }
    }
    println!("{name}: of {runs} {} hold, {} are violated once changed", found[0], found[1]);
    let is_enough = found.iter().zip(thirds_min).all(|(found, thirds_min)| found * 3 >= thirds_min * runs);
    assert!(
        is_enough,
        "{name}: of seeds 0..{}, {found:?} of {runs} are decided, not {thirds_min:?} thirds",
        seeds()
    );
}

fn seeds() -> u64 {
    std::env::var("QUORATE_BUSY_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(2)
}

fn few(rng: &mut Rng, count: u64) -> Value {
    Value::Int(rng.range(0..count) as i64)
}

fn token(rng: &mut Rng) -> Value {
    format!("x{} ", rng.range(0..20)).into()
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn busy_queues_are_decided() {
    let unique: Calls =
        |rng, number| if rng.chance(500_000) { Call::Dequeue } else { Call::Enqueue(number.into()) };
    let repeated: Calls =
        |rng, _| if rng.chance(500_000) { Call::Dequeue } else { Call::Enqueue(few(rng, 20)) };
    for (name, timeouts, calls, thirds_min) in [
        ("unique", 0, unique, [3, 3]),
        ("repeated", 0, repeated, [2, 2]),
        ("unique, timeouts", 10_000, unique, [3, 3]),
    ] {
        decides(&format!("queue, {name}"), &Queue, Spec::Queue, timeouts, calls, thirds_min);
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn busy_counters_are_decided() {
    let ones: Calls = |rng, _| if rng.chance(500_000) { Call::Read } else { Call::Increment(1) };
    let more: Calls =
        |rng, _| if rng.chance(500_000) { Call::Read } else { Call::Increment(1 + rng.range(0..5) as i64) };
    let both: Calls =
        |rng, _| if rng.chance(500_000) { Call::Read } else { Call::Increment(rng.range(0..7) as i64 - 3) };
    for (name, timeouts, calls, thirds_min) in [
        ("ones", 0, ones, [3, 3]),
        ("ones, timeouts", 10_000, ones, [3, 3]),
        ("more", 0, more, [2, 3]),
        ("both", 0, both, [2, 2]),
    ] {
        decides(&format!("counter, {name}"), &Counter, Spec::Counter, timeouts, calls, thirds_min);
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn busy_sets_are_decided() {
    let items: Calls = |rng, _| match rng.index(3) {
        0 => Call::Contains(few(rng, 50)),
        1 => Call::Remove(few(rng, 50)),
        _ => Call::Add(few(rng, 50)),
    };
    let adds: Calls =
        |rng, number| if rng.chance(300_000) { Call::Read } else { Call::Add((number / 2).into()) };
    let all: Calls = |rng, number| match rng.index(6) {
        0 => Call::Read,
        1 => Call::Remove((number - rng.range(0..200) as i64).into()),
        _ => Call::Add(number.into()),
    };
    for (name, timeouts, calls, thirds_min) in [
        ("items", 0, items, [3, 1]),
        ("adds", 0, adds, [3, 3]),
        ("adds, timeouts", 10_000, adds, [3, 3]),
        ("all", 0, all, [1, 3]),
    ] {
        decides(&format!("set, {name}"), &Set, Spec::Set, timeouts, calls, thirds_min);
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn busy_lists_and_texts_are_decided() {
    let items: Calls = |rng, _| if rng.chance(500_000) { Call::Read } else { Call::Append(few(rng, 20)) };
    decides("list", &AppendList, Spec::List, 0, items, [3, 3]);
    let texts: Calls = |rng, _| if rng.chance(500_000) { Call::Read } else { Call::Append(token(rng)) };
    let puts: Calls = |rng, _| match rng.index(40) {
        0 => Call::Write(token(rng)),
        1..20 => Call::Read,
        _ => Call::Append(token(rng)),
    };
    decides("kv, tokens", &Kv::default(), Spec::Entry, 0, texts, [3, 3]);
    decides("kv, tokens and puts", &Kv::default(), Spec::Entry, 0, puts, [1, 1]);
}
