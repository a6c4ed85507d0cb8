//! Histories that must get a verdict although they are long, highly concurrent, full of timeouts, or wrong in
//! one place.

use quorate_check::history::{Operation, Reply};
use quorate_check::models::{AppendList, Counter, Kv, Queue, Set};
use quorate_check::{
    Budget, Call, History, Model, Register, Value, Verdict, linearizable, minimal, sequential,
};
use quorate_core::Rng;

use super::oracle::{Order, has_order_from};
use super::specs::Spec;

/// Generates operations that take effect 1,000 ticks apart and extend up to `width` to either side. Some
/// never return.
fn generate(
    spec: Spec,
    (count, width, lost): (usize, u64, u32),
    rng: &mut Rng,
    mut call: impl FnMut(&mut Rng, i64) -> Call,
) -> Vec<Operation> {
    let mut state = spec.initial();
    let mut operations = Vec::new();
    for number in 0..count {
        let call = call(rng, number as i64);
        let time = 1_000 * (number as u64 + width / 1_000 + 1);
        let output = match &call {
            Call::Read if matches!(spec, Spec::Register | Spec::Entry | Spec::Counter) => state[0].clone(),
            Call::Read if spec == Spec::List => Value::list(state.iter().cloned()),
            Call::Read => Value::set(state.iter().cloned()),
            Call::Dequeue => state.first().cloned().unwrap_or_default(),
            Call::Cas { expected, .. } => Value::Bool(*expected == state[0]),
            _ => Value::Nil,
        };
        let times_out = rng.chance(lost);
        // Half of the operations that time out never take effect.
        if !times_out || rng.chance(500_000) {
            state = spec.step(&state, &call, Some(&output)).expect("the response came from this state");
        }
        let (invoked, at) = (time - rng.range(0..width + 1), time + rng.range(0..width + 1));
        let reply = if times_out { Reply::Unknown } else { Reply::Returned { at, output } };
        operations.push(Operation { process: number as u64, key: Value::Nil, call, invoked, reply });
    }
    operations
}

/// The verdicts for the history, and for a copy that ends in the call `wrong` with `response`.
fn verdicts<M>(model: &M, operations: Vec<Operation>, wrong: Call, response: Value) -> (Verdict, Verdict)
where
    M: Model<Input = Call, Output = Value>,
{
    let good: History = operations.iter().cloned().collect();
    let mut bad = good.clone();
    let last = bad.invoke(1 << 40, Value::Nil, wrong);
    bad.returned(last, response);
    let budget = Budget { configurations: 1_000_000, ..Budget::default() };
    (linearizable(model, &good, &budget), linearizable(model, &bad, &budget))
}

fn decides<M>(model: &M, operations: Vec<Operation>, wrong: Call, response: Value)
where
    M: Model<Input = Call, Output = Value>,
{
    let (good, bad) = verdicts(model, operations, wrong, response);
    assert!(good.holds(), "{good:?}");
    assert!(bad.is_violated(), "{bad:?}");
}

#[test]
fn more_than_sixty_four_concurrent_operations_are_decided() {
    for seed in 0..20 {
        let mut rng = Rng::from_seed(seed);
        // Each overlaps about a hundred others.
        let operations = generate(Spec::Register, (300, 50_000, 0), &mut rng, |rng, number| {
            if rng.chance(950_000) { Call::Read } else { Call::Write((number % 40).into()) }
        });
        decides(&Register::default(), operations, Call::Read, 1_000.into());
        let operations = generate(Spec::Counter, (200, 40_000, 400_000), &mut rng, |rng, _| {
            if rng.chance(300_000) { Call::Read } else { Call::Increment(1) }
        });
        decides(&Counter, operations, Call::Read, 1_000.into());
    }
}

#[test]
fn a_long_history_of_one_process_takes_little_memory() {
    let count = 10_000i64;
    let budget = Budget { bytes: 1 << 26, ..Budget::default() };
    let run = |calls: Vec<(Call, Value)>| {
        let mut history = History::new();
        for (call, output) in calls {
            let id = history.invoke(0, Value::Nil, call);
            history.returned(id, output);
        }
        history
    };
    let with_read = |call: fn(i64) -> Call, all: Value| {
        run((0..count).map(|number| (call(number), Value::Nil)).chain([(Call::Read, all)]).collect())
    };
    let appends = with_read(|number| Call::Append(number.into()), Value::list(0..count));
    assert!(linearizable(&AppendList, &appends, &budget).holds());
    assert!(sequential(&AppendList, &appends, &budget).holds());
    let adds = with_read(|number| Call::Add(number.into()), Value::set(0..count));
    assert!(linearizable(&Set, &adds, &budget).holds());
    assert!(sequential(&Set, &adds, &budget).holds());
    let text: String = (0..count).map(|number| format!("x{number} ")).collect();
    let texts = with_read(|number| Call::Append(format!("x{number} ").into()), text.into());
    assert!(linearizable(&Kv::default(), &texts, &budget).holds());
    let puts = (0..count).map(|number| (Call::Enqueue(number.into()), Value::Nil));
    let queue = run(puts.chain((0..count).map(|number| (Call::Dequeue, number.into()))).collect());
    assert!(linearizable(&Queue, &queue, &budget).holds());
    assert!(sequential(&Queue, &queue, &budget).holds());
}

#[test]
fn thin_air_reads_are_refuted_without_trying_all_orders() {
    for seed in 0..5 {
        let mut rng = Rng::from_seed(seed);
        let operations = generate(Spec::Queue, (1_000, 10_000, 0), &mut rng, |rng, number| {
            if rng.chance(500_000) { Call::Dequeue } else { Call::Enqueue(number.into()) }
        });
        decides(&Queue, operations, Call::Dequeue, 5_000.into());
        let operations =
            generate(Spec::Counter, (400, 5_000, 80_000), &mut rng, |rng, _| match rng.index(3) {
                0 => Call::Read,
                1 => Call::Increment(rng.range(0..4) as i64),
                _ => Call::Increment(-1),
            });
        decides(&Counter, operations, Call::Read, 1_000_000.into());
        let operations = generate(Spec::Register, (600, 5_000, 50_000), &mut rng, |rng, number| {
            let value = rng.range(0..5) as i64;
            match rng.index(3) {
                0 => Call::Read,
                1 => Call::Write(number.into()),
                _ => Call::Cas { expected: (number - value).into(), new: number.into() },
            }
        });
        decides(&Register::default(), operations, Call::Read, 99_999.into());
        let operations =
            generate(Spec::Set, (300, 5_000, 50_000), &mut rng, |rng, number| match rng.index(3) {
                0 => Call::Read,
                1 => Call::Remove((number - 7).into()),
                _ => Call::Add(number.into()),
            });
        decides(&Set, operations, Call::Contains(Value::Int(99_999)), true.into());
        let operations = generate(Spec::List, (300, 5_000, 50_000), &mut rng, |rng, number| {
            if rng.chance(300_000) { Call::Read } else { Call::Append(number.into()) }
        });
        decides(&AppendList, operations, Call::Read, Value::list([99_999i64]));
    }
}

#[test]
fn a_non_text_value_may_be_appended_to_an_absent_entry() {
    let mut history = History::new();
    let append = history.invoke(1, Value::Nil, Call::Append(5.into()));
    history.returned(append, Value::Nil);
    let read = history.invoke(1, Value::Nil, Call::Read);
    history.returned(read, 5.into());
    let verdict = linearizable(&Kv::default(), &history, &Budget::default());
    assert!(verdict.holds(), "{verdict:?}");
    let late = history.invoke(1, Value::Nil, Call::Read);
    history.returned(late, 6.into());
    assert!(linearizable(&Kv::default(), &history, &Budget::default()).is_violated());
}

#[test]
fn a_stale_read_after_many_unknown_writes_is_refuted_within_the_budget() {
    for seed in 0..5 {
        let mut rng = Rng::from_seed(seed);
        // Two dozen writes of different values that may or may not have happened at any time since.
        let operations = generate(Spec::Register, (800, 2_500, 30_000), &mut rng, |rng, number| {
            if rng.chance(400_000) { Call::Read } else { Call::Write(number.into()) }
        });
        let stale = operations.iter().find_map(|operation| match (&operation.call, &operation.reply) {
            (Call::Write(value), Reply::Returned { .. }) => Some(value.clone()),
            _ => None,
        });
        // A compare-and-set keeps the zone algorithm from deciding the history.
        let mut operations = operations;
        let mut again = operations[0].clone();
        again.call = Call::Cas { expected: (-1).into(), new: (-2).into() };
        again.reply = Reply::Returned { at: again.invoked + 1, output: Value::Bool(false) };
        operations.push(again);
        let stale = stale.expect("some write returned");
        let (good, bad) = verdicts(&Register::default(), operations, Call::Read, stale);
        assert!(!good.is_violated() && bad.is_violated(), "{good:?}, {bad:?}");
    }
}

#[test]
fn queues_with_repeated_items_are_searched_in_dequeue_order() {
    for seed in 0..5 {
        let mut rng = Rng::from_seed(seed);
        let operations =
            generate(Spec::Queue, (1_000, 2_000, 0), &mut rng, |rng, number| match rng.index(4) {
                0 | 1 => Call::Dequeue,
                2 => Call::Enqueue(Value::Int(rng.range(0..3) as i64)),
                _ => Call::Enqueue((number + 10).into()),
            });
        decides(&Queue, operations, Call::Dequeue, 5_000.into());
    }
}

#[test]
fn writes_among_appends_do_not_defeat_lookahead() {
    for seed in 0..5 {
        let mut rng = Rng::from_seed(seed);
        let operations =
            generate(Spec::Entry, (600, 4_000, 0), &mut rng, |rng, number| match rng.index(20) {
                0..9 => Call::Read,
                9..12 => Call::Write(format!("p{number} ").into()),
                _ => Call::Append(format!("x{number} ").into()),
            });
        decides(&Kv::default(), operations, Call::Read, "never written ".into());
    }
}

#[test]
fn a_counterexample_of_a_long_history_starts_at_a_quiescent_point() {
    let mut seen = 0;
    for seed in 0..300 {
        let mut rng = Rng::from_seed(seed);
        // A hundred writes in concurrent pairs, so that the last pair leaves two possible values. A few
        // concurrent operations follow. In some runs, one write never returns and can take effect last.
        let mut operations = Vec::new();
        let lost = (seed % 3 == 0).then(|| Operation {
            process: 20,
            key: Value::Nil,
            call: Call::Write(8.into()),
            invoked: 2_000,
            reply: Reply::Unknown,
        });
        for number in 0..100u64 {
            let (invoked, at) = (100 * (number / 2), 100 * (number / 2) + 50);
            let call = Call::Write(Value::Int(number as i64 % 7));
            let reply = Reply::Returned { at, output: Value::Nil };
            operations.push(Operation { process: number % 2, key: Value::Nil, call, invoked, reply });
        }
        let tail: Vec<Operation> = (0..5)
            .map(|number| {
                let invoked = 10_000 + rng.range(0..60);
                let at = invoked + rng.range(0..60);
                let value = Value::Int(rng.range(0..9) as i64);
                let (call, output) = match rng.index(3) {
                    0 => (Call::Write(value), Value::Nil),
                    1 => {
                        (Call::Cas { expected: value, new: Value::Int(4) }, Value::Bool(rng.chance(500_000)))
                    }
                    _ => (Call::Read, value),
                };
                Operation {
                    process: 10 + number,
                    key: Value::Nil,
                    call,
                    invoked,
                    reply: Reply::Returned { at, output },
                }
            })
            .collect();
        let history: History = operations.iter().chain(&tail).chain(&lost).cloned().collect();
        let tail: Vec<Operation> = tail.into_iter().chain(lost).collect();
        let verdict = linearizable(&Register::default(), &history, &Budget::default());
        let last = [98i64 % 7, 99 % 7].map(Value::Int);
        let from = |value: &Value| {
            has_order_from(Spec::Register, std::slice::from_ref(value), &tail, Order::RealTime)
        };
        assert_eq!(verdict.holds(), last.iter().any(from), "seed {seed}: {tail:#?}");
        let Verdict::Violated(violation) = verdict else { continue };
        seen += 1;
        let counterexample = minimal(&Register::default(), &history, &violation, 1_000_000);
        let start = counterexample.start.clone().expect("nothing was in flight before the last few");
        // The last few operations may contain a quiescent point too.
        assert!(
            counterexample.operations.iter().all(|id| *id >= 100) && counterexample.complete,
            "seed {seed}: {counterexample:?}"
        );
        let part: Vec<Operation> = counterexample
            .operations
            .iter()
            .map(|id| {
                let mut operation = history.operations()[*id].clone();
                if counterexample.optional.contains(id) {
                    operation.reply = Reply::Unknown;
                }
                operation
            })
            .collect();
        for held in &start.held {
            let held = Value::Int(held.parse().expect("a register of integers"));
            let has = has_order_from(Spec::Register, &[held], &part, Order::RealTime);
            assert!(!has, "seed {seed}: {counterexample:?}");
        }
    }
    assert!(seen > 50, "{seen}");
}
