//! Compares the decision procedures with the search.

use super::super::history::{History, Operation, Reply};
use super::super::model::Model;
use super::super::models::{AppendList, Call, Counter, Kv, Queue, Register};
use super::super::value::Value;
use super::blocks;
use super::minimal::last_quiescent_points;
use super::prepare::{Item, Prepared};
use super::search::{Progress, Search};
use super::shrink::Shrink;
use super::{Budget, Minimal, Verdict, decide, linearizable, minimal};

struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % sides
    }
}

/// Generates up to nine operations whose times often tie, some with unknown outcomes. The responses come from
/// running them in index order, but `respond` is asked for a wrong one in one of eight calls.
fn random_history<M>(
    model: &M,
    dice: &mut Dice,
    call: impl Fn(&mut Dice, u64) -> Call,
    respond: impl Fn(&mut Dice, &M::State, &Call, bool) -> Value,
) -> Vec<Operation>
where
    M: Model<Input = Call, Output = Value>,
{
    let count = 2 + dice.roll(8);
    let width = 1 + dice.roll(6);
    let mut state = model.initial();
    (0..count)
        .map(|number| {
            let call = call(dice, number);
            let is_wrong = dice.roll(8) == 0;
            let output = respond(dice, &state, &call, is_wrong);
            if let Some(after) = model.step(&state, &call, Some(&output)) {
                state = after;
            }
            let time = 10 + number;
            let invoked = time - dice.roll(width);
            let at = time + dice.roll(width);
            let reply = if dice.roll(6) == 0 { Reply::Unknown } else { Reply::Returned { at, output } };
            Operation { process: number, key: Value::Nil, call, invoked, reply }
        })
        .collect()
}

/// Checks the block algorithm against the search. Returns how many histories it found (valid, invalid,
/// undecided).
fn compare<M>(
    model: &M,
    seeds: u64,
    call: impl Fn(&mut Dice, u64) -> Call,
    respond: impl Fn(&mut Dice, &M::State, &Call, bool) -> Value,
) -> (u32, u32, u32)
where
    M: Model<Input = Call, Output = Value>,
{
    let mut counts = (0, 0, 0);
    for seed in 0..seeds {
        let history = random_history(model, &mut Dice(seed), &call, &respond);
        let items: Vec<Item> = (0..history.len()).map(Item::whole).collect();
        let mut search = Search::new(model, &history, Prepared::new(model, &history, &items));
        let holds = match search.run(u64::MAX, usize::MAX) {
            Progress::Done => true,
            Progress::Stuck | Progress::Paused => false,
        };
        match blocks::decide(model, &history, &items, blocks::GUESSES_MAX) {
            Some(Ok(order)) => {
                counts.0 += 1;
                assert!(holds, "seed {seed}: {order:?} of {}", describe(&history));
                assert!(
                    respects_real_time(&history, &order),
                    "seed {seed}: {order:?} of {}",
                    describe(&history)
                );
            }
            Some(Err(core)) => {
                counts.1 += 1;
                assert!(!holds, "seed {seed}: {core:?} of {}", describe(&history));
                let core: Vec<Item> = core.into_iter().map(Item::whole).collect();
                let mut search = Search::new(model, &history, Prepared::new(model, &history, &core));
                let alone = search.run(u64::MAX, usize::MAX);
                assert_eq!(alone, Progress::Stuck, "seed {seed}: {core:?} of {}", describe(&history));
            }
            None => counts.2 += 1,
        }
    }
    counts
}

fn describe(history: &[Operation]) -> String {
    let line = |(id, operation): (usize, &Operation)| {
        let from = operation.invoked;
        let to = operation.returned();
        format!("\n{id}: {from} to {to:?} {} -> {:?}", operation.call, operation.output())
    };
    history.iter().enumerate().map(line).collect()
}

/// Whether `order` respects real time and contains all operations that returned.
fn respects_real_time(history: &[Operation], order: &[usize]) -> bool {
    let mut latest = 0;
    let ordered = order.iter().all(|id| {
        latest = latest.max(history[*id].invoked);
        history[*id].returned().is_none_or(|at| at >= latest)
    });
    let complete = (0..history.len()).all(|id| history[id].returned().is_none() || order.contains(&id));
    ordered && complete
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn register_decisions_agree_with_the_search() {
    for values in [2, 4, 1_000] {
        let value = move |dice: &mut Dice, number| match values {
            1_000 => Value::Int(number as i64),
            _ => Value::Int(dice.roll(values) as i64),
        };
        let (holds, violated, _) = compare(
            &Register::default(),
            30_000,
            |dice, number| match dice.roll(4) {
                0 | 1 => Call::Read,
                2 => Call::Write(value(dice, number)),
                _ => {
                    let before = number.saturating_sub(1 + dice.roll(3));
                    Call::Cas { expected: value(dice, before), new: value(dice, number) }
                }
            },
            |dice, state, call, is_wrong| match call {
                Call::Read if is_wrong => Value::Int(dice.roll(8) as i64),
                Call::Read => state.clone(),
                Call::Cas { expected, .. } => Value::Bool((state == expected) != is_wrong),
                _ => Value::Nil,
            },
        );
        assert!(holds > 5_000 && violated > 1_000, "{values} values: {holds} {violated}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn string_decisions_agree_with_the_search() {
    for tokens in [2, 1_000] {
        let token = move |dice: &mut Dice, number: u64| match tokens {
            1_000 => format!("{number}"),
            _ => ["a", "b"][dice.roll(2) as usize].to_owned(),
        };
        let (holds, violated, _) = compare(
            &Kv::default(),
            30_000,
            |dice, number| match dice.roll(8) {
                0..4 => Call::Read,
                4 => Call::Write(token(dice, number).into()),
                _ => Call::Append(token(dice, number).into()),
            },
            |dice, state, call, is_wrong| match call {
                Call::Read if is_wrong => format!("{}{}", dice.roll(8), dice.roll(8)).into(),
                Call::Read => match Value::from(state.to_string().trim_matches('"')) {
                    nil if nil == Value::from("nil") => Value::from(""),
                    text => text,
                },
                _ => Value::Nil,
            },
        );
        assert!(holds > 5_000 && violated > 200, "{tokens} tokens: {holds} {violated}");
    }
}

/// Whether the counterexample has no valid order.
fn has_no_order<M>(model: &M, history: &[Operation], counterexample: &Minimal) -> bool
where
    M: Model<Input = Call, Output = Value>,
{
    let items: Vec<Item> = counterexample
        .operations
        .iter()
        .map(|id| Item { id: *id, relaxed: counterexample.optional.contains(id) })
        .collect();
    let mut search = Search::new(model, history, Prepared::new(model, history, &items));
    search.run(u64::MAX, usize::MAX) == Progress::Stuck
}

/// Checks that a counterexample has no valid order, even after a short search.
fn check_counterexamples<M>(
    model: &M,
    seeds: u64,
    call: impl Fn(&mut Dice, u64) -> Call,
    respond: impl Fn(&mut Dice, &M::State, &Call, bool) -> Value,
) where
    M: Model<Input = Call, Output = Value>,
{
    let mut violated = 0;
    for seed in 0..seeds {
        let history: History = random_history(model, &mut Dice(seed), &call, &respond).into_iter().collect();
        let operations = history.operations();
        let Verdict::Violated(found) = decide(model, operations, &Budget::default(), 1) else { continue };
        violated += 1;
        for effort in [0, 1_000_000] {
            let counterexample = minimal(model, &history, &found, effort);
            let describe =
                || format!("seed {seed}, effort {effort}: {counterexample:?} of {}", describe(operations));
            assert!(has_no_order(model, operations, &counterexample), "{}", describe());
        }
    }
    assert!(violated * 20 > seeds, "{violated} of {seeds}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn violations_found_without_a_search_have_real_counterexamples() {
    let small = |dice: &mut Dice| Value::Int(dice.roll(4) as i64);
    check_counterexamples(
        &Register::default(),
        10_000,
        |dice, _| if dice.roll(2) == 0 { Call::Read } else { Call::Write(small(dice)) },
        |dice, state, call, is_wrong| match call {
            Call::Read if is_wrong => small(dice),
            Call::Read => state.clone(),
            _ => Value::Nil,
        },
    );
    check_counterexamples(
        &Kv::default(),
        10_000,
        |dice, number| match dice.roll(8) {
            0..3 => Call::Read,
            3 => Call::Write(format!("{number}").into()),
            _ => Call::Append(format!("{number}").into()),
        },
        |dice, state, call, is_wrong| match call {
            Call::Read if is_wrong => format!("{}{}", dice.roll(8), dice.roll(8)).into(),
            Call::Read => match Value::from(state.to_string().trim_matches('"')) {
                nil if nil == Value::from("nil") => Value::from(""),
                text => text,
            },
            _ => Value::Nil,
        },
    );
}

/// Checks that a valid history is also valid from each later start point, given the states that are possible
/// there.
fn is_never_refuted<M>(model: &M, call: impl Fn(&mut Dice, u64) -> Call)
where
    M: Model<Input = Call, Output = Value>,
{
    let mut tried = 0;
    for seed in 0..30_000 {
        let respond = |_: &mut Dice, state: &M::State, call: &Call, _| legal_response(model, state, call);
        let mut history = random_history(model, &mut Dice(seed), &call, respond);
        history.sort_by_key(|operation| operation.invoked);
        let items: Vec<Item> = (0..history.len()).map(Item::whole).collect();
        let (place, quiet) = last_quiescent_points(model, &history, &items);
        let mut search = Search::new(model, &history, Prepared::new(model, &history, &items));
        if place == 0 || search.run(u64::MAX, usize::MAX) != Progress::Done {
            continue;
        }
        tried += u32::from(place != quiet);
        for place in [place, quiet].into_iter().filter(|place| *place > 0) {
            let found =
                Shrink::new(model, &history, history.len(), 1_000_000, usize::MAX).refute_from(&items, place);
            assert!(found.is_none(), "seed {seed}, from {place} on: {found:?} of {}", describe(&history));
        }
    }
    assert!(tried > 1_000, "{tried}");
}

/// The only informative response that is legal in a state.
fn legal_response<M>(model: &M, state: &M::State, call: &Call) -> Value
where
    M: Model<Input = Call, Output = Value>,
{
    let items = model.spell(state);
    let numbers: Vec<i64> = items
        .split(|character: char| !character.is_ascii_digit())
        .filter_map(|text| text.parse().ok())
        .collect();
    let lists =
        [Value::list(numbers.iter().copied()), numbers.first().map_or(Value::Nil, |first| (*first).into())];
    let fits = |output: &Value| model.step(state, call, Some(output)).is_some();
    match call {
        Call::Read | Call::Dequeue => lists.into_iter().find(fits).unwrap_or_default(),
        _ => Value::Nil,
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_valid_history_is_not_refuted_from_a_later_start_point() {
    let either = |dice: &mut Dice, first: Call, second: Call| if dice.roll(2) == 0 { first } else { second };
    is_never_refuted(&Register::default(), |dice, number| {
        either(dice, Call::Read, Call::Write((number as i64 % 4).into()))
    });
    is_never_refuted(&Counter, |dice, _| either(dice, Call::Read, Call::Increment(1)));
    is_never_refuted(&AppendList, |dice, number| {
        either(dice, Call::Read, Call::Append((number as i64).into()))
    });
    is_never_refuted(&Queue, |dice, number| {
        either(dice, Call::Dequeue, Call::Enqueue((number as i64).into()))
    });
}

#[test]
fn a_counterexample_keeps_a_stale_read_that_follows_overwritten_appends() {
    let mut history = History::new();
    let mut open: Vec<_> =
        (0..9).map(|id| history.invoke(id, Value::Nil, Call::Append(format!("p{id}.").into()))).collect();
    open.drain(..).for_each(|append| history.returned(append, Value::Nil));
    let after = [
        Call::Write("x.".into()),
        Call::Append("0.".into()),
        Call::Append("1.".into()),
        Call::Append("2.".into()),
        Call::Read,
    ];
    for call in after {
        let output = if call == Call::Read { "x.0.".into() } else { Value::Nil };
        let id = history.invoke(0, Value::Nil, call);
        history.returned(id, output);
    }
    let Verdict::Violated(found) = linearizable(&Kv::default(), &history, &Budget::default()) else {
        panic!("a read that lacks two appends")
    };
    let read = history.operations().len() - 1;
    for effort in [0, 1_000_000] {
        let counterexample = minimal(&Kv::default(), &history, &found, effort);
        assert!(counterexample.operations.contains(&read), "{counterexample:?}");
        assert!(has_no_order(&Kv::default(), history.operations(), &counterexample), "{counterexample:?}");
    }
}

#[test]
fn a_budget_ends_a_search_among_thousands_of_operations() {
    let mut history: History = (0..3_000)
        .map(|process| Operation {
            process,
            key: Value::Nil,
            call: Call::Increment(1_000 + (process * process % 9_973) as i64),
            invoked: 0,
            reply: Reply::Unknown,
        })
        .collect();
    let read = history.invoke(3_000, Value::Nil, Call::Read);
    history.returned(read, 6_000_001.into());
    let budget = Budget { configurations: 20_000, ..Budget::default() };
    let items: Vec<Item> = (0..=3_000).map(Item::whole).collect();
    let operations = history.operations();
    let mut search = Search::new(&Counter, operations, Prepared::new(&Counter, operations, &items));
    assert_eq!(search.run(budget.configurations, budget.bytes), Progress::Paused);
    assert!(search.frames.len() < 200, "{} configurations of 3,000 candidates each", search.frames.len());
    assert!(matches!(linearizable(&Counter, &history, &budget), Verdict::Unknown(_)));
}
