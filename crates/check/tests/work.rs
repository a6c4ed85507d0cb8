//! Checking and minimizing a long faulty history takes near-linear work, and gives a small, real
//! counterexample.

use std::cell::Cell;

use quorate_check::history::{Operation, Reply};
use quorate_check::linearizability::Minimal;
use quorate_check::model::{Access, Decision, Effect, Roles, Span, Turn};
use quorate_check::models::{AppendList, Counter, Kv, Lock, Queue, Set};
use quorate_check::{Budget, Call, History, Model, Register, Value, Verdict, linearizable, minimal};

use crate::faulty::{Fault, Faulty, Object};

/// Counts the operations, items and bytes that are passed to a model's methods.
struct Metered<'a, M>(&'a M, Cell<usize>);

type Spans<'s, 'a> = &'s [Span<'a, Call, Value>];

fn size(output: Option<&Value>) -> usize {
    match output {
        Some(Value::Text(text)) => 1 + text.len() / 4,
        output => 1 + output.and_then(Value::items).map_or(0, <[Value]>::len),
    }
}

impl<M> Metered<'_, M> {
    fn add(&self, work: usize) -> &M {
        self.1.set(self.1.get() + work);
        self.0
    }

    fn add_all(&self, operations: Spans<'_, '_>) -> &M {
        self.add(operations.iter().map(|span| size(span.output)).sum())
    }
}

impl<M: Model<Input = Call, Output = Value>> Model for Metered<'_, M> {
    type State = M::State;
    type Input = Call;
    type Output = Value;

    fn initial(&self) -> M::State {
        self.0.initial()
    }

    fn step(&self, state: &M::State, call: &Call, output: Option<&Value>) -> Option<M::State> {
        self.add(size(output)).step(state, call, output)
    }

    fn effect(&self, call: &Call, output: Option<&Value>) -> Effect {
        self.add(1).effect(call, output)
    }

    fn foresees(&self, state: &M::State, call: &Call, output: Option<&Value>) -> bool {
        self.add(1).foresees(state, call, output)
    }

    fn still_foresees(&self, state: &M::State, by: &Call, call: &Call, output: Option<&Value>) -> bool {
        self.add(1).still_foresees(state, by, call, output)
    }

    fn may_restore(&self, by: &Call, call: &Call, output: Option<&Value>) -> bool {
        self.add(1).may_restore(by, call, output)
    }

    fn is_blind(&self, call: &Call) -> bool {
        self.0.is_blind(call)
    }

    fn access(&self, call: &Call, output: Option<&Value>) -> Access<M::State> {
        self.add(1).access(call, output)
    }

    fn turn(&self, call: &Call, output: Option<&Value>) -> Turn<Value> {
        self.add(1).turn(call, output)
    }

    fn roles(&self, operations: Spans<'_, '_>) -> Option<Roles> {
        self.add_all(operations).roles(operations)
    }

    fn decide(&self, operations: Spans<'_, '_>) -> Decision {
        self.add_all(operations).decide(operations)
    }

    fn decide_quickly(&self, operations: Spans<'_, '_>) -> Decision {
        self.add_all(operations).decide_quickly(operations)
    }

    fn project(
        &self,
        operations: Spans<'_, '_>,
        keeps: &dyn Fn(usize) -> bool,
    ) -> Option<Vec<(usize, Option<Value>)>> {
        self.add_all(operations).project(operations, keeps)
    }
}

/// The counterexample, and the work for each unit of the history's size.
fn explain<M: Model<Input = Call, Output = Value>>(model: &M, history: &History) -> (Option<Minimal>, usize) {
    let metered = Metered(model, Cell::new(0));
    let counterexample = match linearizable(&metered, history, &Budget::default()) {
        Verdict::Violated(violation) => Some(minimal(&metered, history, &violation, u64::MAX)),
        Verdict::Holds(_) => None,
        Verdict::Unknown(_) => panic!("undecided"),
    };
    (
        counterexample,
        metered.1.get() / history.operations().iter().map(|one| size(one.output())).sum::<usize>(),
    )
}

/// Whether the history is still invalid if only the counterexample's responses are known.
fn is_real<M: Model<Input = Call, Output = Value>>(
    model: &M,
    history: &History,
    counterexample: &Minimal,
) -> bool {
    let operations = history.operations();
    let needed: Vec<_> = counterexample
        .operations
        .iter()
        .filter(|id| counterexample.optional.binary_search(id).is_err())
        .collect();
    let item = |one: &Operation| match &one.call {
        Call::Enqueue(item) => Some(item.clone()),
        _ => one.output().cloned(),
    };
    let relaxed = operations.iter().enumerate().filter_map(|(id, one)| match one.call {
        // A dequeue without its response could take any item, so a queue's other items are left out instead.
        Call::Enqueue(_) | Call::Dequeue => {
            let is_involved = counterexample.operations.iter().any(|id| item(&operations[*id]) == item(one));
            (is_involved || item(one).is_none()).then(|| one.clone())
        }
        _ if needed.contains(&&id) => Some(one.clone()),
        _ => Some(Operation { reply: Reply::Unknown, ..one.clone() }),
    });
    linearizable(model, &relaxed.collect(), &Budget::default()).is_violated()
}

fn scales<M: Model<Input = Call, Output = Value>>(model: &M, object: Object, faults: &[Fault], reads: usize) {
    for (fault, timeouts) in faults.iter().flat_map(|fault| [(*fault, 0), (*fault, 10_000)]) {
        let faulty = Faulty { object, fault, timeouts, reads };
        for count in [1_000, 10_000] {
            let history = faulty.run(2, count);
            let (counterexample, work) = explain(model, &history);
            // A stale count is minimized without dropping increments, so each of its attempts is a full pass.
            let limit =
                if (object, fault) == (Object::Counter, Fault::Stale) { 4 * WORK_MAX } else { WORK_MAX };
            assert!(work <= limit, "{faulty:?}, {count} operations: {work}");
            let Some(mut counterexample) = counterexample else {
                // An operation that timed out can have taken the item or released the lock.
                let is_excused = matches!((object, fault), (Object::Queue, Fault::Lost) | (Object::Lock, _));
                assert!(is_excused && timeouts > 0, "{faulty:?}, {count} operations: no violation");
                continue;
            };
            counterexample.optional.sort_unstable();
            assert!(
                counterexample.start.is_some() || is_real(model, &history, &counterexample),
                "{faulty:?}: {counterexample:?}"
            );
            let shown = counterexample.lines(|id| id.to_string()).len();
            match object {
                // A count depends on all increments, and the state of a lock on all its operations since a
                // quiescent point.
                Object::Counter => assert!(shown <= 12, "{faulty:?}: {shown} lines"),
                Object::Lock => {
                    assert!(counterexample.operations.len() <= 64, "{faulty:?}: {counterexample:?}")
                }
                _ => assert!(
                    counterexample.complete && counterexample.operations.len() <= 16,
                    "{faulty:?}: {counterexample:?}"
                ),
            }
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn registers_counters_and_locks_take_linear_work() {
    scales(&Register::default(), Object::Register, &[Fault::Stale, Fault::Unwritten], 0);
    scales(&Register::default(), Object::CasRegister, &[Fault::Unwritten], 0);
    scales(&Counter, Object::Counter, &[Fault::Stale, Fault::Unwritten], 0);
    scales(&Lock, Object::Lock, &[Fault::Duplicate], 0);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn queues_take_linear_work() {
    scales(&Queue, Object::Queue, &FAULTS, 0);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn sets_take_linear_work() {
    for object in [Object::Set, Object::ShrinkingSet] {
        scales(&Set, object, &[Fault::Lost, Fault::Stale, Fault::Unwritten], 20);
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn lists_take_linear_work() {
    scales(&AppendList, Object::List, &FAULTS, 20);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn appended_strings_take_linear_work() {
    scales(&Kv::default(), Object::Text, &FAULTS, 20);
    scales(&Kv::default(), Object::OverwrittenText, &[Fault::Stale, Fault::Duplicate, Fault::Unwritten], 0);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn frequent_reads_take_work_in_proportion_to_their_size() {
    scales(&Set, Object::Set, &[Fault::Lost], 200);
    scales(&AppendList, Object::List, &[Fault::Reordered], 200);
}

const FAULTS: [Fault; 5] = [Fault::Lost, Fault::Stale, Fault::Duplicate, Fault::Unwritten, Fault::Reordered];
/// The limit for both sizes, in passes over the history.
const WORK_MAX: usize = 40;
