//! The work of minimization, counted in calls to the model, is near linear even if the caller sets no limit.

use std::cell::Cell;
use std::collections::VecDeque;

use quorate_check::history::{Operation, Reply};
use quorate_check::linearizability::Minimal;
use quorate_check::model::{Access, Decision, Effect, Span, Turn};
use quorate_check::models::{Queue, Set};
use quorate_check::{Budget, Call, History, Model, Register, Value, Verdict, linearizable, minimal};
use quorate_core::Rng;

struct Counted<M>(M, Cell<usize>);

impl<M> Counted<M> {
    fn count(&self) -> &M {
        self.1.set(self.1.get() + 1);
        &self.0
    }
}

impl<M: Model<Input = Call, Output = Value>> Model for Counted<M> {
    type State = M::State;
    type Input = Call;
    type Output = Value;

    fn initial(&self) -> M::State {
        self.0.initial()
    }

    fn step(&self, state: &M::State, call: &Call, output: Option<&Value>) -> Option<M::State> {
        self.count().step(state, call, output)
    }

    fn effect(&self, call: &Call, output: Option<&Value>) -> Effect {
        self.count().effect(call, output)
    }

    fn access(&self, call: &Call, output: Option<&Value>) -> Access<M::State> {
        self.0.access(call, output)
    }

    fn turn(&self, call: &Call, output: Option<&Value>) -> Turn<Value> {
        self.0.turn(call, output)
    }

    fn decide(&self, _: &[Span<'_, Call, Value>]) -> Decision {
        panic!("a full decision can take quadratic time")
    }

    fn decide_quickly(&self, operations: &[Span<'_, Call, Value>]) -> Decision {
        self.0.decide_quickly(operations)
    }
}

/// The counterexample, and the number of model calls that minimization took.
fn explain<M: Model<Input = Call, Output = Value>>(model: M, history: &History) -> (Minimal, usize) {
    let Verdict::Violated(violation) = linearizable(&model, history, &Budget::default()) else {
        panic!("the last response is wrong")
    };
    let counted = Counted(model, Cell::new(0));
    let counterexample = minimal(&counted, history, &violation, u64::MAX);
    assert_eq!(counterexample.operations.last(), Some(&(history.operations().len() - 1)));
    (counterexample, counted.1.get())
}

/// Overlapping operations on a queue, a set or a list, into which `put` puts items. The last response lacks
/// an item.
fn lossy(count: usize, put: fn(Value) -> Call) -> History {
    let is_queue = matches!(put(Value::Nil), Call::Enqueue(_));
    let (mut rng, mut history, mut items) = (Rng::from_seed(1), History::new(), VecDeque::new());
    let mut invoked = 0;
    for number in 1..=count {
        // Add a quiescent point every 64 operations.
        invoked += if number % 64 == 0 { 50 } else { 10 };
        if number == count && !is_queue {
            items.remove(items.len() / 2);
        }
        let (call, output) = if is_queue && (number == count || (items.len() > 20 && rng.index(2) == 0)) {
            (Call::Dequeue, items.remove(if number == count { 10 } else { 0 }).expect("20 items"))
        } else if !is_queue && number % (count / 10) == 0 {
            (Call::Read, Value::list(items.iter().cloned()))
        } else {
            items.push_back(Value::Int(number as i64));
            (put(Value::Int(number as i64)), Value::Nil)
        };
        let at = invoked + if number == count { 40 } else { rng.range(11..40) };
        let reply = Reply::Returned { at, output };
        history.push(Operation { process: number as u64, key: Value::Nil, call, invoked, reply });
    }
    history
}

#[test]
fn a_register_takes_a_constant_number_of_calls_for_each_operation() {
    let count = 4_000;
    let operation = |number: i64, call, output| {
        let invoked = number as u64 * 10;
        let reply = Reply::Returned { at: invoked + 15, output };
        Operation { process: invoked, key: Value::Nil, call, invoked, reply }
    };
    let writes = (0..count).map(|number| operation(number, Call::Write(number.into()), Value::Nil));
    let history = writes.chain([operation(count, Call::Read, (count / 3).into())]).collect();
    let (counterexample, calls) = explain(Register::default(), &history);
    assert!(counterexample.complete && counterexample.operations.len() == 3, "{counterexample:?}");
    assert!(calls < 12 * count as usize, "{calls}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn searches_that_give_up_are_not_repeated_at_full_length() {
    let (_, set) = explain(Set, &lossy(300, Call::Add));
    let (_, queue) = explain(Queue, &lossy(2_000, Call::Enqueue));
    assert!(set < 3_000_000 && queue < 3_000_000, "{set} and {queue} calls");
}
