//! Histories that are long, wide, full of crashes, or wrong in one place: what must not end in "unknown".

use quorate_check::{
    AppendList, Budget, Call, Counter, History, Kv, Model, Operation, Queue, Register, Reply, Set, Value,
    Verdict, linearizable, minimal, sequential,
};
use quorate_core::Rng;

use super::oracle::{Order, has_order_from};
use super::specs::Spec;

/// Operations that happen at moments 1000 apart and last up to `width` around these; some never return.
fn made(
    spec: Spec,
    (count, width, lost): (usize, u64, u32),
    rng: &mut Rng,
    mut call: impl FnMut(&mut Rng, i64) -> Call,
) -> Vec<Operation> {
    let mut state = spec.initial();
    let mut operations = Vec::new();
    for number in 0..count {
        let call = call(rng, number as i64);
        let moment = 1_000 * (number as u64 + width / 1_000 + 1);
        let output = match &call {
            Call::Read if matches!(spec, Spec::Register | Spec::Entry | Spec::Counter) => state[0].clone(),
            Call::Read if spec == Spec::List => Value::list(state.iter().cloned()),
            Call::Read => Value::set(state.iter().cloned()),
            Call::Dequeue => state.first().cloned().unwrap_or_default(),
            Call::Cas { expected, .. } => Value::Bool(*expected == state[0]),
            _ => Value::Nil,
        };
        let is_lost = rng.chance(lost);
        // Of what got lost half never happened.
        if !is_lost || rng.chance(500_000) {
            state = spec.step(&state, &call, Some(&output)).expect("the answer is its own");
        }
        let (invoked, at) = (moment - rng.range(0..width + 1), moment + rng.range(0..width + 1));
        let reply = if is_lost { Reply::Unknown } else { Reply::Returned { at, output } };
        operations.push(Operation { process: number as u64, key: Value::Nil, call, invoked, reply });
    }
    operations
}

/// The verdict of the history, and that of it with one more read, after all else, of `wrong`.
fn verdicts<M>(model: &M, operations: Vec<Operation>, wrong: Call, answer: Value) -> (Verdict, Verdict)
where
    M: Model<Input = Call, Output = Value>,
{
    let good: History = operations.iter().cloned().collect();
    let mut bad = good.clone();
    let last = bad.invoke(1 << 40, Value::Nil, wrong);
    bad.returned(last, answer);
    let budget = Budget { configurations: 1_000_000, ..Budget::default() };
    (linearizable(model, &good, &budget), linearizable(model, &bad, &budget))
}

fn decides<M>(model: &M, operations: Vec<Operation>, wrong: Call, answer: Value)
where
    M: Model<Input = Call, Output = Value>,
{
    let (good, bad) = verdicts(model, operations, wrong, answer);
    assert!(good.holds(), "{good:?}");
    assert!(bad.is_violated(), "{bad:?}");
}

#[test]
fn more_than_sixty_four_open_operations_are_no_trouble() {
    for seed in 0..20 {
        let mut rng = Rng::from_seed(seed);
        // Each overlaps about a hundred others.
        let operations = made(Spec::Register, (300, 50_000, 0), &mut rng, |rng, number| {
            if rng.chance(950_000) { Call::Read } else { Call::Write((number % 40).into()) }
        });
        decides(&Register::default(), operations, Call::Read, 1_000.into());
        let operations = made(Spec::Counter, (200, 40_000, 400_000), &mut rng, |rng, _| {
            if rng.chance(300_000) { Call::Read } else { Call::Increment(1) }
        });
        decides(&Counter, operations, Call::Read, 1_000.into());
    }
}

#[test]
fn a_long_history_of_one_process_takes_little_room() {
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
fn what_came_from_nowhere_is_refuted_without_trying_all_orders() {
    for seed in 0..5 {
        let mut rng = Rng::from_seed(seed);
        let operations = made(Spec::Queue, (1_000, 10_000, 0), &mut rng, |rng, number| {
            if rng.chance(500_000) { Call::Dequeue } else { Call::Enqueue(number.into()) }
        });
        decides(&Queue, operations, Call::Dequeue, 5_000.into());
        let operations = made(Spec::Counter, (400, 5_000, 80_000), &mut rng, |rng, _| match rng.index(3) {
            0 => Call::Read,
            1 => Call::Increment(rng.range(0..4) as i64),
            _ => Call::Increment(-1),
        });
        decides(&Counter, operations, Call::Read, 1_000_000.into());
        let operations = made(Spec::Register, (600, 5_000, 50_000), &mut rng, |rng, number| {
            let value = rng.range(0..5) as i64;
            match rng.index(3) {
                0 => Call::Read,
                1 => Call::Write(number.into()),
                _ => Call::Cas { expected: (number - value).into(), new: number.into() },
            }
        });
        decides(&Register::default(), operations, Call::Read, 99_999.into());
        let operations = made(Spec::Set, (300, 5_000, 50_000), &mut rng, |rng, number| match rng.index(3) {
            0 => Call::Read,
            1 => Call::Remove((number - 7).into()),
            _ => Call::Add(number.into()),
        });
        decides(&Set, operations, Call::Contains(Value::Int(99_999)), true.into());
        let operations = made(Spec::List, (300, 5_000, 50_000), &mut rng, |rng, number| {
            if rng.chance(300_000) { Call::Read } else { Call::Append(number.into()) }
        });
        decides(&AppendList, operations, Call::Read, Value::list([99_999i64]));
    }
}

#[test]
fn what_is_no_text_may_be_appended_to_an_absent_entry() {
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
fn many_crashes_before_a_stale_read_do_not_multiply() {
    for seed in 0..5 {
        let mut rng = Rng::from_seed(seed);
        // Two dozen writes of different values that may or may not have happened at any time since.
        let operations = made(Spec::Register, (800, 2_500, 30_000), &mut rng, |rng, number| {
            if rng.chance(400_000) { Call::Read } else { Call::Write(number.into()) }
        });
        let stale = operations.iter().find_map(|operation| match (&operation.call, &operation.reply) {
            (Call::Write(value), Reply::Returned { .. }) => Some(value.clone()),
            _ => None,
        });
        // A compare-and-set keeps the search from being decided by zones.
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
fn queues_of_items_alike_are_searched_by_the_order_of_takings() {
    for seed in 0..5 {
        let mut rng = Rng::from_seed(seed);
        let operations = made(Spec::Queue, (1_000, 2_000, 0), &mut rng, |rng, number| match rng.index(4) {
            0 | 1 => Call::Dequeue,
            2 => Call::Enqueue(Value::Int(rng.range(0..3) as i64)),
            _ => Call::Enqueue((number + 10).into()),
        });
        decides(&Queue, operations, Call::Dequeue, 5_000.into());
    }
}

#[test]
fn puts_among_appends_do_not_blind_the_search() {
    for seed in 0..5 {
        let mut rng = Rng::from_seed(seed);
        let operations = made(Spec::Entry, (600, 4_000, 0), &mut rng, |rng, number| match rng.index(20) {
            0..9 => Call::Read,
            9..12 => Call::Write(format!("p{number} ").into()),
            _ => Call::Append(format!("x{number} ").into()),
        });
        decides(&Kv::default(), operations, Call::Read, "never written ".into());
    }
}

#[test]
fn of_a_long_history_only_what_follows_a_quiet_moment_is_told() {
    let mut seen = 0;
    for seed in 0..300 {
        let mut rng = Rng::from_seed(seed);
        // A hundred operations in twos, so that the last two leave up to two values; then a few at once. In some runs a
        // write never ends, and may come at last.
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
        let least = minimal(&Register::default(), &history, &violation, 1_000_000);
        let start = least.start.clone().expect("nothing was under way before the last few");
        // Among the last few there may be a quiet moment too.
        assert!(least.operations.iter().all(|id| *id >= 100) && least.complete, "seed {seed}: {least:?}");
        let part: Vec<Operation> = least
            .operations
            .iter()
            .map(|id| {
                let mut operation = history.operations()[*id].clone();
                if least.optional.contains(id) {
                    operation.reply = Reply::Unknown;
                }
                operation
            })
            .collect();
        for held in &start.held {
            let held = Value::Int(held.parse().expect("a register of integers"));
            let has = has_order_from(Spec::Register, &[held], &part, Order::RealTime);
            assert!(!has, "seed {seed}: {least:?}");
        }
    }
    assert!(seen > 50, "{seen}");
}
