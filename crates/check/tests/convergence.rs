//! Compares the convergence checks with their definitions.

use std::collections::BTreeMap;

use quorate_check::convergence::{Additions, Divergence, additions, converged};
use quorate_check::history::Reply;
use quorate_check::{Call, History, Value};
use quorate_core::Rng;

use super::oracle::any_order;
use super::transactions::cases;

#[test]
fn replicas_have_converged_exactly_if_no_two_differ() {
    // Every way for three replicas to hold two objects.
    let choices = [None, Some(Value::Nil), Some(1.into()), Some(2.into())];
    let keys = [Value::from("x"), Value::from("y")];
    for case in 0..4usize.pow(6) {
        let named = |replica: usize, key: usize| choices[(case >> (4 * replica + 2 * key)) % 4].clone();
        let held = |replica, key| named(replica, key).unwrap_or(Value::Nil);
        let state = |replica| -> BTreeMap<_, _> {
            (0..2).filter_map(|key| Some((keys[key].clone(), named(replica, key)?))).collect()
        };
        match converged((0..3).map(|replica| (replica, state(replica)))) {
            Ok(()) => assert!(
                (0..2).all(|key| held(0, key) == held(1, key) && held(1, key) == held(2, key)),
                "case {case}"
            ),
            Err(Divergence { key, first, second }) => {
                let key = usize::from(key == keys[1]);
                assert_ne!(first.1, second.1, "case {case}");
                assert_eq!([held(first.0, key), held(second.0, key)], [first.1, second.1], "case {case}");
            }
        }
    }
}

/// Whether some order of the acknowledged calls and any of the unknown ones leaves the item in the state
/// `present`.
fn may_end(history: &History, item: &Value, present: bool) -> bool {
    let all = history.operations();
    let concerns = |id: &usize| matches!(&all[*id].call, Call::Add(one) | Call::Remove(one) if one == item);
    (0..1 << all.len()).any(|chosen: u32| {
        let took_effect = |id: &usize| match all[*id].reply {
            Reply::Returned { .. } => true,
            Reply::Failed => false,
            Reply::Unknown => chosen >> id & 1 == 1,
        };
        let mut ids: Vec<usize> = (0..all.len()).filter(concerns).filter(took_effect).collect();
        any_order(&mut ids, &|order| {
            present == order.last().is_some_and(|id| matches!(all[*id].call, Call::Add(_)))
        })
    })
}

#[test]
fn a_final_set_is_sound_exactly_if_some_order_of_its_calls_produces_it() {
    let items = [0, 1, 2].map(Value::Int);
    let mut sound = 0;
    for seed in 0..cases() {
        let (mut history, mut rng) = (History::new(), Rng::from_seed(seed));
        for process in 0..rng.range(0..7) {
            let call = if rng.chance(750_000) { Call::Add } else { Call::Remove };
            let id = history.invoke(process, Value::Nil, call(items[rng.index(3)].clone()));
            match rng.index(4) {
                0 => history.failed(id),
                1 => {}
                _ => history.returned(id, Value::Nil),
            }
        }
        let finally: Vec<Value> = items.iter().filter(|_| rng.chance(500_000)).cloned().collect();
        let mut expected = Additions::default();
        for item in items.clone() {
            let (present, add) = (finally.contains(&item), Call::Add(item.clone()));
            let is_acknowledged =
                history.operations().iter().any(|one| one.call == add && one.output().is_some());
            match (present, may_end(&history, &item, present)) {
                (false, false) => expected.lost.push(item),
                (true, false) => expected.unexpected.push(item),
                (true, true) if !is_acknowledged => expected.recovered.push(item),
                _ => {}
            }
        }
        assert_eq!(additions(&history, &Value::set(finally)), expected, "seed {seed}: {history:?}");
        sound += u64::from(expected.is_sound());
    }
    assert!((cases() / 10..cases() * 9 / 10).contains(&sound), "{sound}");
}
