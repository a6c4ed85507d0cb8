//! Compares the causal consistency and session guarantee checkers with their definitions.

use quorate_check::causal::{BadPatternKind, Causality, causal};
use quorate_check::history::{Operation, Reply};
use quorate_check::session::{Guarantee, SessionError, VersionOrder, sessions};
use quorate_check::{Call, History, Value};
use quorate_core::Rng;

use super::weaker::{history, r, w};

/// The causal order by its definition: the transitive closure of program order and reads-from. An unknown
/// write follows its process's earlier operations, but does not precede the later ones.
fn causal_order(operations: &[Operation]) -> Option<Vec<u32>> {
    let mut before = vec![0u32; operations.len()];
    for (at, operation) in operations.iter().enumerate() {
        for (other, earlier) in operations.iter().enumerate() {
            let same = earlier.process == operation.process
                && (earlier.invoked, other) < (operation.invoked, at)
                && earlier.reply != Reply::Unknown;
            let is_source = operation.call == Call::Read
                && earlier.key == operation.key
                && matches!(&earlier.call, Call::Write(value) if Some(value) == operation.output());
            if same || is_source {
                before[at] |= 1 << other;
            }
        }
    }
    for _ in 0..operations.len() {
        for at in 0..operations.len() {
            let others = (0..operations.len()).filter(|other| before[at] & 1 << other != 0);
            before[at] |= others.fold(0, |all, other| all | before[other]);
        }
    }
    (0..operations.len()).all(|at| before[at] & 1 << at == 0).then_some(before)
}

/// Whether the operations in `members` have an order that respects `before`, and in which each read in
/// `checked` returns the last write to its object.
fn has_legal_order(operations: &[Operation], before: &[u32], members: u32, checked: u32) -> bool {
    fn extend(
        operations: &[Operation],
        before: &[u32],
        members: u32,
        checked: u32,
        order: &mut Vec<usize>,
    ) -> bool {
        let done = order.iter().fold(0u32, |all, at| all | 1 << at);
        if done == members {
            return true;
        }
        (0..operations.len()).any(|at| {
            let is_next = members & !done & 1 << at != 0 && before[at] & members & !done == 0;
            if !is_next || (checked & 1 << at != 0 && !reads_last(operations, order, at)) {
                return false;
            }
            order.push(at);
            let found = extend(operations, before, members, checked, order);
            order.pop();
            found
        })
    }
    extend(operations, before, members, checked, &mut Vec::new())
}

fn reads_last(operations: &[Operation], order: &[usize], at: usize) -> bool {
    let operation = &operations[at];
    if operation.call != Call::Read {
        return true;
    }
    let last = order.iter().rev().find_map(|other| match &operations[*other] {
        Operation { key, call: Call::Write(value), .. } if *key == operation.key => Some(value.clone()),
        _ => None,
    });
    Some(&last.unwrap_or_default()) == operation.output()
}

/// Definitions 3, 5 and 7 of Bouajjani et al. For differentiated histories, it is enough to test the smallest
/// causal order.
pub(crate) fn is_causal(operations: &[Operation], causality: Causality) -> bool {
    let Some(before) = causal_order(operations) else { return false };
    let all = (1u32 << operations.len()) - 1;
    let past = |at: usize| before[at] | 1 << at;
    match causality {
        Causality::Weak => {
            (0..operations.len()).all(|at| has_legal_order(operations, &before, past(at), 1 << at))
        }
        Causality::Memory => (0..operations.len()).all(|at| {
            let is_own = |other: &usize| {
                operations[*other].process == operations[at].process && past(at) & 1 << *other != 0
            };
            let own = (0..operations.len()).filter(is_own).fold(0, |all, other| all | 1 << other);
            has_legal_order(operations, &before, past(at), own)
        }),
        Causality::Convergent => has_arbitration_order(operations, &before, all, &mut Vec::new()),
    }
}

/// Whether some total order respects `before` and has each read return the last write in its causal past.
fn has_arbitration_order(operations: &[Operation], before: &[u32], all: u32, order: &mut Vec<usize>) -> bool {
    let done = order.iter().fold(0u32, |all, at| all | 1 << at);
    if done == all {
        return true;
    }
    (0..operations.len()).any(|at| {
        let seen: Vec<usize> = order.iter().copied().filter(|other| before[at] & 1 << other != 0).collect();
        if done & 1 << at != 0 || before[at] & !done != 0 || !reads_last(operations, &seen, at) {
            return false;
        }
        order.push(at);
        let found = has_arbitration_order(operations, before, all, order);
        order.pop();
        found
    })
}

fn random(rng: &mut Rng) -> History {
    let mut written: Vec<(i64, i64)> = Vec::new();
    let mut history = History::new();
    for number in 1..=3 + rng.range(0..4) as i64 {
        let key = rng.range(0..2) as i64;
        let process = rng.range(0..3);
        if rng.chance(450_000) {
            written.push((key, number));
            let id = history.invoke(process, key.into(), Call::Write(number.into()));
            if !rng.chance(150_000) {
                history.returned(id, Value::Nil);
            }
        } else {
            let values: Vec<i64> =
                written.iter().filter(|(other, _)| *other == key).map(|(_, value)| *value).collect();
            let value = if values.is_empty() || rng.chance(250_000) {
                Value::Nil
            } else {
                Value::Int(values[rng.index(values.len())])
            };
            let id = history.invoke(process, key.into(), Call::Read);
            history.returned(id, value);
        }
    }
    history
}

#[test]
fn causal_consistency_agrees_with_its_definitions() {
    let (mut consistent, mut violated) = ([0; 3], [0; 3]);
    for seed in 0..super::transactions::cases() {
        let history = random(&mut Rng::from_seed(seed));
        let kinds = [Causality::Weak, Causality::Convergent, Causality::Memory];
        for (index, causality) in kinds.into_iter().enumerate() {
            let expected = is_causal(history.operations(), causality);
            let found = causal(&history, causality).expect("every value is written once");
            assert_eq!(found.is_none(), expected, "{causality:?}, seed {seed}: {found:?} in {history:#?}");
            (if expected { &mut consistent } else { &mut violated })[index] += 1;
        }
    }
    assert!(violated.iter().all(|count| count * 20 > super::transactions::cases()), "{violated:?}");
    assert!(consistent.iter().all(|count| count * 20 > super::transactions::cases()), "{consistent:?}");
}

#[test]
fn an_unknown_write_causally_follows_earlier_operations_of_its_process() {
    let with_end = |is_known: bool| {
        let mut history = History::new();
        let first = history.invoke(1, "a".into(), Call::Write(1.into()));
        history.returned(first, Value::Nil);
        let second = history.invoke(1, "b".into(), Call::Write(2.into()));
        if is_known {
            history.returned(second, Value::Nil);
        }
        for (key, value) in [("b", Value::Int(2)), ("a", Value::Nil)] {
            let read = history.invoke(2, key.into(), Call::Read);
            history.returned(read, value);
        }
        history
    };
    for is_known in [true, false] {
        let bad = causal(&with_end(is_known), Causality::Weak).unwrap().expect("the first write is missed");
        assert_eq!((bad.kind, bad.operations), (BadPatternKind::WriteCOInitRead, vec![0, 3]));
    }
}

#[test]
fn causal_memory_rejects_an_initial_read_after_an_implied_write() {
    let first = [w("z", 1), w("x", 1), w("y", 1)];
    let second = [w("x", 2), r("z", 0), r("y", 1), r("x", 2)];
    let bad =
        causal(&history(&[&first, &second]), Causality::Memory).unwrap().expect("z was written before y");
    assert_eq!(bad.kind, BadPatternKind::WriteHBInitRead);
}

#[test]
fn session_guarantees_apply_across_objects() {
    let found = |processes: &[&[(&str, Call, i64)]]| {
        let violations = sessions(&history(processes), VersionOrder::Sessions).expect("differentiated");
        violations.into_iter().map(|violation| violation.guarantee).collect::<Vec<_>>()
    };
    // A session that sees the album must see the photo.
    let reader: &[_] = &[r("album", 2), r("photo", 0)];
    assert_eq!(found(&[&[w("photo", 1), w("album", 2)], reader]), [Guarantee::MonotonicWrites]);
    // A session that sees the reply must see the question.
    let replier: &[_] = &[r("question", 1), w("reply", 2)];
    let reader: &[_] = &[r("reply", 2), r("question", 0)];
    assert_eq!(found(&[&[w("question", 1)], replier, reader]), [Guarantee::WritesFollowReads]);
    let patient: &[_] = &[r("question", 0), r("reply", 2), r("question", 1)];
    assert_eq!(found(&[&[w("question", 1)], replier, patient]), []);
    let twice = history(&[&[w("x", 1)], &[w("x", 1)]]);
    assert_eq!(sessions(&twice, VersionOrder::Sessions), Err(SessionError::NotDifferentiated(0, 1)));
}

#[test]
fn only_real_write_order_violations_are_reported_up_to_the_limit() {
    let reported = |objects: usize| {
        let names: Vec<String> = (0..objects).map(|number| format!("x{number}")).collect();
        let log =
            |seen, written| names.iter().flat_map(move |name| [r(name, seen), w(name, written)]).collect();
        // The first two sessions each read the other's write before writing. The third contradicts neither.
        let logs: [Vec<_>; 3] = [log(2, 1), log(1, 2), log(1, 3)];
        let history = history(&logs.each_ref().map(|log| log.as_slice()));
        let processes: Vec<u64> = history.operations().iter().map(|operation| operation.process).collect();
        let violations = sessions(&history, VersionOrder::Sessions).expect("differentiated");
        assert!(
            violations.iter().all(|violation| processes[violation.second] < 2),
            "{objects}: {violations:?}"
        );
        violations.len()
    };
    assert_eq!([reported(1), reported(60), reported(64), reported(65), reported(200)], [1, 60, 64, 64, 64]);
}

#[test]
fn many_versions_of_one_object_are_compared_quickly() {
    let mut history = History::new();
    for number in 1..=20_000i64 {
        let write = history.invoke(number as u64 % 8, Value::Nil, Call::Write(number.into()));
        history.returned(write, Value::Nil);
        let read = history.invoke((number as u64 + 3) % 8, Value::Nil, Call::Read);
        history.returned(read, number.into());
    }
    assert_eq!(sessions(&history, VersionOrder::Sessions), Ok(Vec::new()));
    let read = history.invoke(3, Value::Nil, Call::Read);
    history.returned(read, 5.into());
    assert!(!sessions(&history, VersionOrder::Sessions).unwrap().is_empty());
}
