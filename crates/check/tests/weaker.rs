//! Sequential and causal consistency, session guarantees, convergence.

use std::collections::BTreeMap;

use quorate_check::causal::{BadPatternKind, Causality, causal};
use quorate_check::convergence::{additions, converged};
use quorate_check::history::{Operation, Reply};
use quorate_check::linearizability::Witness;
use quorate_check::session::{Guarantee, VersionOrder, sessions};
use quorate_check::{
    Budget, Call, History, Register, Value, Verdict, linearizable, minimal_sequential, sequential,
};
use quorate_core::Rng;

use super::random;

/// Builds a history from each process's operations in program order. The processes run concurrently.
pub(crate) fn history(processes: &[&[(&str, Call, i64)]]) -> History {
    let mut history = History::new();
    let longest = processes.iter().map(|steps| steps.len()).max().unwrap_or(0);
    for step in 0..longest {
        let mut begun = Vec::new();
        for (process, steps) in processes.iter().enumerate() {
            if let Some((key, call, output)) = steps.get(step) {
                begun.push((history.invoke(process as u64, (*key).into(), call.clone()), *output));
            }
        }
        for (id, output) in begun {
            history.returned(id, if output == 0 { Value::Nil } else { output.into() });
        }
    }
    history
}

pub(crate) fn w(key: &str, value: i64) -> (&str, Call, i64) {
    (key, Call::Write(value.into()), 0)
}

pub(crate) fn r(key: &str, value: i64) -> (&str, Call, i64) {
    (key, Call::Read, value)
}

fn bad(history: &History, causality: Causality) -> Option<BadPatternKind> {
    causal(history, causality).expect("differentiated").map(|bad| bad.kind)
}

#[test]
fn thousands_of_short_sessions_hide_no_stale_read() {
    let mut history = super::stores::registers(20_000, 5);
    assert_eq!(sessions(&history, VersionOrder::Sessions), Ok(Vec::new()));
    let write = history.operations().iter().position(|one| one.call != Call::Read).expect("half are writes");
    let (process, key) = (history.operations()[write].process, history.operations()[write].key.clone());
    let read = history.invoke(process, key, Call::Read);
    history.returned(read, Value::Nil);
    for order in [VersionOrder::Sessions, VersionOrder::Values] {
        let found = sessions(&history, order).expect("values are unique");
        assert!(found.iter().any(|one| (one.guarantee, one.second) == (Guarantee::ReadYourWrites, read)));
    }
}

#[test]
fn a_stale_read_can_be_sequentially_consistent() {
    // The read starts after the write returned, which only linearizability forbids.
    let late = history(&[&[w("x", 1)], &[r("y", 0), r("x", 0)]]);
    assert!(linearizable(&Register::default(), &late, &Budget::default()).is_violated());
    assert!(sequential(&Register::default(), &late, &Budget::default()).holds());
    // Each process missed the other's write, which no single order explains.
    let crossed = history(&[&[w("x", 1), r("y", 0)], &[w("y", 1), r("x", 0)]]);
    assert!(sequential(&Register::default(), &crossed, &Budget::default()).is_violated());
    assert_eq!(bad(&crossed, Causality::Memory), None);
}

#[test]
fn each_bad_pattern_is_named() {
    let thin = history(&[&[r("x", 9)]]);
    assert_eq!(bad(&thin, Causality::Weak), Some(BadPatternKind::ThinAirRead));
    let cyclic = history(&[&[r("x", 1), w("y", 1)], &[r("y", 1), w("x", 1)]]);
    assert_eq!(bad(&cyclic, Causality::Weak), Some(BadPatternKind::CyclicCO));
    let missed = history(&[&[w("x", 1), w("y", 1)], &[r("y", 1), r("x", 0)]]);
    assert_eq!(bad(&missed, Causality::Weak), Some(BadPatternKind::WriteCOInitRead));
    let old = history(&[&[w("x", 1), w("x", 2), w("y", 1)], &[r("y", 1), r("x", 1)]]);
    assert_eq!(bad(&old, Causality::Weak), Some(BadPatternKind::WriteCORead));
    // Two readers see two writes in opposite orders. Causal memory allows that, because each process has its
    // own order.
    let split = history(&[&[w("x", 1)], &[w("x", 2)], &[r("x", 1), r("x", 2)], &[r("x", 2), r("x", 1)]]);
    assert_eq!(bad(&split, Causality::Weak), None);
    assert_eq!(bad(&split, Causality::Convergent), Some(BadPatternKind::CyclicCF));
    assert_eq!(bad(&split, Causality::Memory), None);
    // One reader sees the writes in both orders. Only weak causal consistency allows that.
    let back = history(&[&[w("x", 1)], &[w("x", 2)], &[r("x", 1), r("x", 2), r("x", 1)]]);
    assert_eq!(bad(&back, Causality::Weak), None);
    assert_eq!(bad(&back, Causality::Memory), Some(BadPatternKind::CyclicHB));
}

#[test]
fn sequential_consistency_implies_causal_consistency() {
    let mut seen = 0;
    for seed in 0..3_000 {
        let mut rng = Rng::from_seed(seed);
        let history = random::history(&Register::default(), &random::UNIQUE_REGISTER, &mut rng);
        if sequential(&Register::default(), &history, &Budget::default()).holds() {
            seen += 1;
            for causality in [Causality::Weak, Causality::Convergent, Causality::Memory] {
                assert_eq!(causal(&history, causality), Ok(None), "seed {seed}: {history:#?}");
            }
        }
    }
    assert!(seen > 300, "{seen}");
}

#[test]
fn a_value_that_is_written_twice_is_rejected() {
    assert!(causal(&history(&[&[w("x", 1), w("x", 1)]]), Causality::Weak).is_err());
    assert!(causal(&history(&[&[("x", Call::Dequeue, 0)]]), Causality::Weak).is_err());
}

#[test]
fn the_pair_that_violates_a_session_guarantee_is_reported() {
    let found = |processes: &[&[(&str, Call, i64)]], order| {
        let violations = sessions(&history(processes), order).expect("differentiated");
        violations
            .into_iter()
            .map(|violation| (violation.guarantee, violation.first, violation.second))
            .collect::<Vec<_>>()
    };
    let by_value = |steps: &[(&str, Call, i64)]| found(&[steps], VersionOrder::Values);
    assert_eq!(by_value(&[w("x", 5), r("x", 3)]), [(Guarantee::ReadYourWrites, 0, 1)]);
    assert_eq!(by_value(&[r("x", 5), r("x", 3)]), [(Guarantee::MonotonicReads, 0, 1)]);
    assert_eq!(by_value(&[w("x", 5), w("x", 3)]), [(Guarantee::MonotonicWrites, 0, 1)]);
    assert_eq!(by_value(&[r("x", 5), w("x", 3)]), [(Guarantee::WritesFollowReads, 0, 1)]);
    assert_eq!(by_value(&[w("x", 5), r("y", 3), r("x", 7), w("x", 8), r("x", 9)]), []);
    // The writer's program order puts 2 before 1.
    let reader: &[_] = &[r("x", 1), r("x", 2)];
    let violations = found(&[&[w("x", 2), w("x", 1)], reader], VersionOrder::Sessions);
    assert_eq!(violations.len(), 1);
    assert_eq!(violations[0].0, Guarantee::MonotonicReads);
    assert_eq!(found(&[&[w("x", 2)], &[w("x", 1)], reader], VersionOrder::Sessions), []);
    let missed = found(&[&[w("x", 1), r("x", 0)]], VersionOrder::Sessions);
    assert_eq!(missed, [(Guarantee::ReadYourWrites, 0, 1)]);
}

#[test]
fn a_thin_air_read_is_a_session_violation() {
    let found = |history: &History, order| {
        let violations = sessions(history, order).expect("differentiated");
        violations
            .into_iter()
            .map(|violation| (violation.guarantee, violation.first, violation.second))
            .collect::<Vec<_>>()
    };
    let thin = history(&[&[r("x", 7)], &[w("y", 7)]]);
    assert_eq!(found(&thin, VersionOrder::Sessions), [(Guarantee::NoThinAir, 0, 0)]);
    assert_eq!(found(&thin, VersionOrder::Values), [], "the system gave the values");
    // An unknown write may be read, but a failed one may not. The effect of other calls is not known.
    let seen = |call: Call, is_failed: bool| {
        let mut history = History::new();
        let other = history.invoke(1, Value::Nil, call);
        if is_failed {
            history.failed(other);
        }
        let read = history.invoke(2, Value::Nil, Call::Read);
        history.returned(read, 7.into());
        found(&history, VersionOrder::Sessions)
    };
    let cas = Call::Cas { expected: Value::Nil, new: 7.into() };
    assert_eq!(seen(Call::Write(7.into()), false), []);
    assert_eq!(seen(cas.clone(), false), []);
    assert_eq!(seen(Call::Write(7.into()), true), [(Guarantee::NoThinAir, 1, 1)]);
    assert_eq!(seen(cas, true), [(Guarantee::NoThinAir, 1, 1)]);
}

#[test]
fn divergent_replicas_and_lost_items_are_reported() {
    let holds = |x: i64| BTreeMap::from([(Value::from("x"), Value::from(x))]);
    assert_eq!(converged([(1, holds(1)), (2, holds(1)), (3, holds(1))]), Ok(()));
    let divergence = converged([(1, holds(1)), (2, BTreeMap::new())]).unwrap_err();
    assert_eq!((divergence.first, divergence.second), ((1, 1.into()), (2, Value::Nil)));
    let mut history = History::new();
    for item in 1..=4i64 {
        let add = history.invoke(1, Value::Nil, Call::Add(item.into()));
        match item {
            1 | 2 => history.returned(add, Value::Nil),
            4 => history.failed(add),
            _ => {}
        }
    }
    let report = additions(&history, &Value::set([2i64, 3, 4, 5]));
    assert_eq!(report.lost, [Value::Int(1)]);
    assert_eq!(report.recovered, [Value::Int(3)]);
    assert_eq!(report.unexpected, [Value::Int(4), Value::Int(5)]);
    assert!(!report.is_sound());
}

#[test]
fn a_sequential_consistency_counterexample_is_itself_invalid() {
    let model = Register::default();
    let is_violated = |history: &History| sequential(&model, history, &Budget::default()).is_violated();
    let mut violated = 0;
    for seed in 0..5_000 {
        let shape = if seed % 2 == 0 { &random::UNIQUE_REGISTER } else { &random::REGISTER };
        let history = random::history(&model, shape, &mut Rng::from_seed(seed));
        let Verdict::Violated(found) = sequential(&model, &history, &Budget::default()) else { continue };
        violated += 1;
        let counterexample = minimal_sequential(&model, &history, &found, 1_000_000);
        assert!(counterexample.complete, "seed {seed}: {counterexample:?}");
        let matters =
            |id: &usize| counterexample.operations.contains(id) && !counterexample.optional.contains(id);
        let relax = |(id, operation): (usize, &Operation)| match operation.reply {
            Reply::Returned { .. } if !matters(&id) => {
                Operation { reply: Reply::Unknown, ..operation.clone() }
            }
            _ => operation.clone(),
        };
        let whole: Vec<Operation> = history.operations().iter().enumerate().map(relax).collect();
        let part: History = counterexample.operations.iter().map(|id| whole[*id].clone()).collect();
        let is_wrong = is_violated(&part) && is_violated(&whole.into_iter().collect());
        assert!(is_wrong, "seed {seed}: {counterexample:?} of {history:?}");
    }
    assert!(violated > 500, "{violated}");
}

#[test]
fn a_linearizable_history_is_proved_sequential_within_a_small_budget() {
    let (mut history, mut rng) = (History::new(), Rng::from_seed(1));
    let mut held = vec![Value::Nil; 10];
    for number in 0..2_000i64 {
        let key = rng.index(held.len());
        let call = if rng.chance(500_000) { Call::Read } else { Call::Write(number.into()) };
        if let Call::Write(value) = &call {
            held[key] = value.clone();
        }
        let id = history.invoke(rng.range(0..20), Value::Int(key as i64), call);
        history.returned(id, held[key].clone());
    }
    let budget = Budget { configurations: 50_000, ..Budget::default() };
    let orders = vec![(Value::Nil, (0..2_000).collect())];
    assert_eq!(sequential(&Register::default(), &history, &budget), Verdict::Holds(Witness { orders }));
}
