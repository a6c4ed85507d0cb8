//! Compares the session and causal checkers with their definitions, on histories that no realistic store
//! produces.

use quorate_check::causal::{Causality, causal};
use quorate_check::history::{Operation, Reply};
use quorate_check::session::{Guarantee, VersionOrder, sessions};
use quorate_check::{Call, History, Value};
use quorate_core::Rng;

use super::causality::is_causal;
use super::oracle::any_order;
use super::transactions::cases;
use super::weaker::{history, r, w};

/// Generates reads of any write, even a later, failed or unknown one, or of an unwritten value. Some values
/// are written twice.
fn adversarial(rng: &mut Rng) -> History {
    let (processes, keys) = (rng.range(2..4), rng.range(1..3));
    let mut calls: Vec<(Value, Call)> = Vec::new();
    for number in 1..rng.range(4..10) as i64 {
        let value = if rng.chance(30_000) { 1 } else { number };
        let call = if rng.chance(450_000) { Call::Write(value.into()) } else { Call::Read };
        calls.push((Value::Int(rng.range(0..keys) as i64), call));
    }
    let mut history = History::new();
    for (key, call) in &calls {
        let id = history.invoke(rng.range(0..processes), key.clone(), call.clone());
        let known = if rng.chance(200_000) { &calls } else { &calls[..id] };
        let mut values = vec![if rng.chance(30_000) { 99.into() } else { Value::Nil }];
        for (other, call) in known {
            match call {
                Call::Write(value) if other == key => values.extend([value.clone(), value.clone()]),
                _ => {}
            }
        }
        match rng.index(20) {
            0 => history.failed(id),
            1..4 => {}
            _ => history.returned(id, values.swap_remove(rng.index(values.len()))),
        }
    }
    history
}

/// Drops failed operations and reads without a response.
fn informative(history: &History) -> Vec<Operation> {
    let is_informative =
        |one: &&Operation| one.output().is_some() || (is_write(one) && one.reply == Reply::Unknown);
    history.operations().iter().filter(is_informative).cloned().collect()
}

fn is_write(operation: &Operation) -> bool {
    operation.call != Call::Read
}

fn version(operation: &Operation) -> (&Value, Option<&Value>) {
    (&operation.key, if let Call::Write(value) = &operation.call { Some(value) } else { operation.output() })
}

fn writers<'a>(all: &'a [Operation], of: &'a Operation) -> impl Iterator<Item = &'a Operation> {
    all.iter().filter(move |write| is_write(write) && version(write) == version(of))
}

fn is_ambiguous(all: &[Operation]) -> bool {
    all.iter().any(|one| writers(all, one).count() > 1)
}

/// The successful operations that precede `than` in its session.
fn earlier<'a>(all: &'a [Operation], than: &'a Operation) -> impl Iterator<Item = &'a Operation> {
    all.iter()
        .filter(|one| one.process == than.process && one.invoked < than.invoked && one.output().is_some())
}

/// The operations whose versions `to` must not precede: its session's earlier operations, and those that
/// preceded another session's write that it has read.
fn known<'a>(all: &'a [Operation], to: &'a Operation) -> impl Iterator<Item = &'a Operation> {
    let seen = earlier(all, to).filter(|_| !is_write(to)).flat_map(|read| writers(all, read));
    let seen = seen.filter(|write| write.process != to.process);
    earlier(all, to).chain(seen.flat_map(|write| earlier(all, write))).filter(|one| one.key == to.key)
}

fn satisfies_guarantees(all: &[Operation], process: u64) -> bool {
    let mut writes: Vec<usize> = (0..all.len()).filter(|id| is_write(&all[*id])).collect();
    any_order(&mut writes, &|order| {
        let rank = |one: &Operation| order.iter().position(|id| version(&all[*id]) == version(one));
        all.iter().all(|one| match one.output() {
            _ if is_write(one) => earlier(all, one).all(|other| rank(other) < rank(one)),
            Some(Value::Int(_)) if rank(one).is_none() => false,
            _ => one.process != process || known(all, one).all(|other| rank(other) <= rank(one)),
        })
    })
}

#[test]
fn sessions_agree_with_their_definition() {
    let mut counts = [0; 2];
    for seed in 0..cases() {
        let history = adversarial(&mut Rng::from_seed(seed));
        let all = informative(&history);
        let expected =
            (!is_ambiguous(&all)).then(|| (0..3).all(|process| satisfies_guarantees(&all, process)));
        let found = sessions(&history, VersionOrder::Sessions);
        assert_eq!(found.as_ref().ok().map(Vec::is_empty), expected, "seed {seed}: {found:?} in {all:?}");
        counts[usize::from(expected == Some(true))] += 1;
        let kinds = [Causality::Convergent, Causality::Memory];
        let is_implied = kinds.into_iter().any(|causality| causal(&history, causality) == Ok(None));
        assert!(!is_implied || expected == Some(true), "seed {seed}: {found:?} in {all:?}");
    }
    assert!(counts.iter().all(|count| count * 5 > cases()), "{counts:?}");
}

#[test]
fn sessions_by_values_agree_with_their_definition() {
    for seed in 0..cases() {
        let history = adversarial(&mut Rng::from_seed(seed));
        let mut all = informative(&history);
        all.retain(|one| one.output().is_some());
        let expected = all.iter().all(|one| known(&all, one).all(|other| version(other) <= version(one)));
        let found = sessions(&history, VersionOrder::Values).expect("values need not differ");
        assert!(is_ambiguous(&all) || found.is_empty() == expected, "seed {seed}: {found:?} in {all:?}");
    }
}

#[test]
fn causality_of_adversarial_histories_agrees_with_its_definitions() {
    for seed in 0..cases() {
        let history = adversarial(&mut Rng::from_seed(seed));
        let all = informative(&history);
        for causality in [Causality::Weak, Causality::Convergent, Causality::Memory] {
            let expected = (!is_ambiguous(&all)).then(|| is_causal(&all, causality));
            let found = causal(&history, causality).ok().map(|bad| bad.is_none());
            assert_eq!(found, expected, "{causality:?}, seed {seed}: {all:?}");
        }
    }
}

#[test]
fn a_session_does_not_return_to_a_version_that_it_has_left() {
    let back = history(&[&[w("x", 1)], &[w("x", 2)], &[r("x", 1), r("x", 2), r("x", 1)]]);
    let found = sessions(&back, VersionOrder::Sessions).expect("differentiated");
    let found: Vec<_> =
        found.iter().map(|violation| (violation.guarantee, violation.first, violation.second)).collect();
    assert_eq!(found, [(Guarantee::MonotonicReads, 3, 4)]);
}

#[test]
fn a_value_restored_by_compare_and_set_is_not_a_violation() {
    let back = ("x", Call::Cas { expected: 2.into(), new: 1.into() }, 0);
    let history = history(&[&[w("x", 1), w("x", 2), back, r("x", 1)]]);
    assert_eq!(sessions(&history, VersionOrder::Sessions), Ok(Vec::new()));
}

#[test]
fn a_missed_write_of_another_session_is_reported_once() {
    let stale = history(&[&[w("x", 1), w("y", 1)], &[r("y", 1), r("x", 0), r("x", 0), r("x", 0)]]);
    for order in [VersionOrder::Sessions, VersionOrder::Values] {
        let found = sessions(&stale, order).expect("differentiated");
        let found: Vec<_> = found.iter().map(|violation| (violation.guarantee, violation.seen)).collect();
        assert_eq!(found, [(Guarantee::MonotonicWrites, Some((1, 3)))], "{order:?}");
    }
}

#[test]
fn rewriting_a_value_that_was_read_is_valid_only_if_values_are_versions() {
    let again = history(&[&[r("x", 5), w("x", 5)]]);
    assert_eq!(sessions(&again, VersionOrder::Values), Ok(Vec::new()));
    let found = sessions(&again, VersionOrder::Sessions).expect("differentiated");
    assert_eq!(found[0].guarantee, Guarantee::WritesFollowReads);
}

#[test]
fn a_chain_through_several_writers_is_left_to_the_causal_checker() {
    let chain = history(&[&[w("x", 1), w("y", 1)], &[r("y", 1), w("z", 1)], &[r("z", 1), r("x", 0)]]);
    assert_eq!(sessions(&chain, VersionOrder::Sessions), Ok(Vec::new()));
    assert!(causal(&chain, Causality::Weak).expect("differentiated").is_some());
}
