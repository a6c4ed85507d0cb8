//! Two thousand operations of up to fifty processes on one object: what a person records in a minute gets a verdict.

use quorate_check::{
    AppendList, Budget, Call, Counter, History, Kv, Model, Operation, Queue, Reply, Set, Value, Verdict,
    linearizable,
};
use quorate_core::Rng;

use super::specs::Spec;

/// What processes do that never rest: each asks, is served at some moment, and is answered some time later.
pub(crate) fn made(
    spec: Spec,
    (count, processes, lost): (usize, usize, u32),
    rng: &mut Rng,
    mut call: impl FnMut(&mut Rng, i64) -> Call,
) -> Vec<Operation> {
    let mut state = spec.initial();
    let mut operations: Vec<Operation> = Vec::new();
    // For each process what it waits for, and what that was answered once it was served.
    let mut waiting: Vec<Option<(usize, Option<Value>)>> = vec![None; processes];
    let mut moment = 0;
    while operations.len() < count || waiting.iter().any(Option::is_some) {
        moment += 1;
        let process = rng.index(processes);
        match waiting[process].take() {
            None if operations.len() < count => {
                let call = call(rng, operations.len() as i64);
                waiting[process] = Some((operations.len(), None));
                let (key, reply) = (Value::Nil, Reply::Unknown);
                operations.push(Operation { process: process as u64, key, call, invoked: moment, reply });
            }
            None => {}
            Some((id, None)) => {
                let call = operations[id].call.clone();
                let (after, output) = spec.serve(&state, &call);
                if rng.chance(lost) {
                    // Of what got lost half never happened.
                    if rng.chance(500_000) {
                        state = after;
                    }
                } else {
                    state = after;
                    waiting[process] = Some((id, Some(output)));
                }
            }
            Some((id, Some(output))) => operations[id].reply = Reply::Returned { at: moment, output },
        }
    }
    operations
}

/// The verdict on a history and on one in which an answer somewhere in the midst was changed to another's.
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
    let told: Vec<usize> = (0..operations.len())
        .filter(|id| operations[*id].output().is_some_and(|output| *output != Value::Nil))
        .collect();
    let from = rng.index(told.len() / 2);
    let (from, to) = (told[from], told[from + told.len() / 2]);
    let wrong = operations[from].output().cloned().expect("an answer that was chosen for being one");
    if let Reply::Returned { output, .. } = &mut operations[to].reply {
        *output = wrong;
    }
    (verdict, linearizable(model, &operations.into_iter().collect(), &budget))
}

type Calls = fn(&mut Rng, i64) -> Call;

/// Checks histories of 5, of 20 and of 50 processes, and that at least so many thirds of them are found to hold, and so many to
/// be violated once changed. Changes can be harmless, and what is undecided is unknown.
fn decides<M>(name: &str, model: &M, spec: Spec, lost: u32, calls: Calls, least: [usize; 2])
where
    M: Model<Input = Call, Output = Value>,
{
    let (mut found, mut runs) = ([0; 2], 0);
    for processes in [5, 20, 50] {
        for seed in 0..seeds() {
            let mut rng = Rng::from_seed(seed);
            let operations = made(spec, (2_000, processes, lost), &mut rng, calls);
            let (good, bad) = verdicts(name, model, &operations, &mut rng, seed);
            found[0] += usize::from(good.holds());
            found[1] += usize::from(bad.is_violated());
            runs += 1;
        }
    }
    println!("{name}: of {runs} {} hold, {} are violated once changed", found[0], found[1]);
    let is_enough = found.iter().zip(least).all(|(found, least)| found * 3 >= least * runs);
    assert!(
        is_enough,
        "{name}: of seeds 0..{}, {found:?} of {runs} are decided, not {least:?} thirds",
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
    let alike: Calls = |rng, _| if rng.chance(500_000) { Call::Dequeue } else { Call::Enqueue(few(rng, 20)) };
    for (name, lost, calls, least) in
        [("unique", 0, unique, [3, 3]), ("alike", 0, alike, [2, 2]), ("unique, lost", 10_000, unique, [3, 3])]
    {
        decides(&format!("queue, {name}"), &Queue, Spec::Queue, lost, calls, least);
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
    for (name, lost, calls, least) in [
        ("ones", 0, ones, [3, 3]),
        ("ones, lost", 10_000, ones, [3, 3]),
        ("more", 0, more, [2, 3]),
        ("both", 0, both, [2, 2]),
    ] {
        decides(&format!("counter, {name}"), &Counter, Spec::Counter, lost, calls, least);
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
    for (name, lost, calls, least) in [
        ("items", 0, items, [3, 1]),
        ("adds", 0, adds, [3, 3]),
        ("adds, lost", 10_000, adds, [3, 3]),
        ("all", 0, all, [1, 3]),
    ] {
        decides(&format!("set, {name}"), &Set, Spec::Set, lost, calls, least);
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
