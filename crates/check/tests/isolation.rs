//! The levels of isolation, held against their definitions by operation: some order of commits explains all.

use quorate_check::txn::{
    Access, AnomalyKind, Finding, Isolation, Ordering, Status, Transaction, Workload, check, list_append,
    rw_register,
};
use quorate_check::{Budget, Value};
use quorate_core::Rng;

use super::transactions::{a, cases, g, history, kinds, r, random, w};

/// What both objects hold.
type State = [Vec<i64>; 2];

fn object(key: &Value) -> usize {
    usize::from(*key == Value::from("y"))
}

/// Whether a transaction reads, at each access, one of the states that `may_see` lets it see there, with what it did
/// itself.
fn fits(transaction: &Transaction, registers: bool, states: &[State]) -> bool {
    let mut own: State = [Vec::new(), Vec::new()];
    let is_told = matches!(transaction.status, Status::Committed { .. });
    transaction.accesses.iter().all(|access| match access {
        Access::Read { key, value } => {
            let at = object(key);
            !is_told
                || states.iter().any(|state| {
                    let held: Vec<i64> = state[at].iter().chain(&own[at]).copied().collect();
                    match (registers, held.last()) {
                        (true, None) => *value == Value::Nil,
                        (true, Some(last)) => *value == Value::Int(*last),
                        (false, _) => *value == Value::list(held),
                    }
                })
        }
        Access::Append { key, value: Value::Int(value) }
        | Access::Write { key, value: Value::Int(value) } => {
            own[object(key)].push(*value);
            true
        }
        _ => false,
    })
}

fn written(transaction: &Transaction) -> State {
    let mut own: State = [Vec::new(), Vec::new()];
    for access in &transaction.accesses {
        if let Access::Append { key, value: Value::Int(value) }
        | Access::Write { key, value: Value::Int(value) } = access
        {
            own[object(key)].push(*value);
        }
    }
    own
}

/// Whether the rest can commit one after the other, when `states` came one after the other so far.
fn extend(
    all: &[Transaction],
    registers: bool,
    level: Isolation,
    done: u32,
    states: &mut Vec<State>,
) -> bool {
    let waits = |index: usize| done & 1 << index == 0 && all[index].status != Status::Aborted;
    if !(0..all.len()).any(|index| waits(index) && matches!(all[index].status, Status::Committed { .. })) {
        return true;
    }
    (0..all.len()).filter(|index| waits(*index)).any(|index| {
        let own = written(&all[index]);
        let can_commit = match level {
            Isolation::ReadCommitted => fits(&all[index], registers, states),
            Isolation::SnapshotIsolation => (0..states.len()).any(|snapshot| {
                // Nobody who committed since the snapshot may have written what it writes.
                let last = &states[states.len() - 1];
                (0..2).all(|at| own[at].is_empty() || states[snapshot][at] == last[at])
                    && fits(&all[index], registers, &states[snapshot..=snapshot])
            }),
            _ => fits(&all[index], registers, &states[states.len() - 1..]),
        };
        if !can_commit {
            return false;
        }
        let mut next = states[states.len() - 1].clone();
        for (list, own) in next.iter_mut().zip(own) {
            list.extend(own);
        }
        states.push(next);
        let found = extend(all, registers, level, done | 1 << index, states);
        states.pop();
        found
    })
}

const LEVELS: [Isolation; 3] =
    [Isolation::ReadCommitted, Isolation::SnapshotIsolation, Isolation::Serializable];

fn is_clean(anomalies: &[quorate_check::txn::Anomaly], level: Isolation) -> bool {
    anomalies.iter().all(|anomaly| !level.forbids(anomaly.kind))
}

#[test]
fn every_level_of_lists_agrees_with_its_definition() {
    let mut broken = [0; 3];
    for seed in 0..cases() {
        let all = random(&mut Rng::from_seed(seed), false);
        let report = list_append(&all, Ordering::Free);
        for (index, level) in LEVELS.into_iter().enumerate() {
            let expected = extend(&all, false, level, 0, &mut vec![[Vec::new(), Vec::new()]]);
            let clean = is_clean(&report.anomalies, level);
            assert_eq!(clean, expected, "{}, seed {seed}: {report:#?}\n{all:#?}", level.name());
            broken[index] += u64::from(!expected);
        }
    }
    assert!(broken.iter().all(|count| count * 50 > cases()), "{broken:?} of {}", cases());
}

/// Transactions that read each register before they write it, so that the order of versions is known.
fn updates(rng: &mut Rng) -> Vec<Transaction> {
    let mut versions: [Vec<i64>; 2] = [vec![0], vec![0]];
    let stale = [0, 200_000, 500_000][rng.index(3)];
    let mut all = Vec::new();
    for id in 0..2 + rng.index(4) as u64 {
        let is_aborted = rng.chance(80_000);
        let mut accesses = Vec::new();
        let first = rng.index(2);
        for at in if rng.chance(600_000) { vec![first, 1 - first] } else { vec![first] } {
            let key = ["x", "y"][at];
            let back = if rng.chance(stale) { rng.index(3) } else { 0 };
            let seen = versions[at][versions[at].len().saturating_sub(back + 1)];
            accesses.push(g(key, seen));
            if rng.chance(500_000) {
                let value = id as i64 * 2 + at as i64 + 1;
                accesses.push(w(key, value));
                if !is_aborted {
                    versions[at].push(value);
                }
            }
        }
        let status = if is_aborted { Status::Aborted } else { Status::Committed { at: 100 + id } };
        all.push(Transaction { process: id, accesses, invoked: 1, status });
    }
    all
}

#[test]
fn registers_that_are_read_before_they_are_written_hide_nothing() {
    let mut broken = [0; 3];
    for seed in 0..cases() {
        let all = updates(&mut Rng::from_seed(seed));
        let report = rw_register(&all, Ordering::Free);
        for (index, level) in LEVELS.into_iter().enumerate() {
            let expected = extend(&all, true, level, 0, &mut vec![[Vec::new(), Vec::new()]]);
            let clean = is_clean(&report.anomalies, level);
            assert_eq!(clean, expected, "{}, seed {seed}: {report:#?}\n{all:#?}", level.name());
            broken[index] += u64::from(!expected);
        }
    }
    assert!(broken[1] * 10 > cases() && broken[2] * 10 > cases(), "{broken:?} of {}", cases());
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_level_is_proved_only_where_it_holds() {
    let mut proved = [0; 6];
    for seed in 0..cases() {
        for registers in [false, true] {
            let mut all = random(&mut Rng::from_seed(seed), registers);
            // Nobody looks at the end, so that the last versions have no known order.
            all.retain(|transaction| transaction.process != 99);
            let workload = if registers { Workload::RwRegister } else { Workload::ListAppend };
            let report = workload.anomalies(&all, Ordering::Free);
            for (index, level) in LEVELS.into_iter().enumerate() {
                let holds = extend(&all, registers, level, 0, &mut vec![[Vec::new(), Vec::new()]]);
                let told = format!("{}, seed {seed}: {report:#?}\n{all:#?}", level.name());
                let is_wrong = if holds { report.refutes(level) } else { report.proves(level) };
                assert!(!is_wrong, "{told}");
                let must_decide = !registers && level != Isolation::SnapshotIsolation;
                assert!(!must_decide || report.proves(level) == holds, "{told}");
                proved[index + 3 * usize::from(registers)] += u64::from(report.proves(level));
            }
        }
    }
    assert!(proved[..4].iter().all(|count| count * 4 > cases()), "{proved:?} of {}", cases());
    assert!(proved[4..].iter().all(|count| count * 10 > cases()), "{proved:?} of {}", cases());
}

/// Up to eight transactions with blind writes, which read a random earlier state.
fn blind(rng: &mut Rng, registers: bool) -> Vec<Transaction> {
    let mut states: Vec<State> = vec![[Vec::new(), Vec::new()]];
    let mut all = Vec::new();
    for id in 0..3 + rng.index(6) {
        let mut seen = states[states.len().saturating_sub(1 + rng.index(3))].clone();
        let mut next = states[states.len() - 1].clone();
        let accesses = (0..=rng.index(3)).map(|place| {
            let (at, value) = (rng.index(2), (id * 3 + place + 1) as i64);
            let key = ["x", "y"][at];
            if rng.chance(500_000) {
                return if registers {
                    g(key, seen[at].last().copied().unwrap_or(0))
                } else {
                    r(key, &seen[at])
                };
            }
            seen[at].push(value);
            next[at].push(value);
            if registers { w(key, value) } else { a(key, value) }
        });
        let accesses = accesses.collect();
        states.push(next);
        let status = if rng.chance(100_000) && id > 0 {
            Status::Unknown
        } else {
            Status::Committed { at: rng.range(2..99) }
        };
        all.push(Transaction { process: id as u64, accesses, invoked: 1, status });
    }
    all
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_check_decides_what_the_dependencies_leave_open() {
    let mut searched = [0; 2];
    for seed in 0..cases() {
        let workload = if seed % 4 == 0 { Workload::ListAppend } else { Workload::RwRegister };
        let registers = workload == Workload::RwRegister;
        let all = blind(&mut Rng::from_seed(seed), registers);
        for level in [Isolation::SnapshotIsolation, Isolation::Serializable] {
            let report = workload.anomalies(&all, Ordering::Free);
            if !report.refutes(level) && !report.proves(level) {
                let holds = extend(&all, registers, level, 0, &mut vec![[Vec::new(), Vec::new()]]);
                let expected = if holds { Finding::Proved } else { Finding::Violated };
                let found = check(&all, workload, level, &Budget::default()).finding;
                assert_eq!(found, expected, "{}, seed {seed}: {all:#?}", level.name());
                searched[usize::from(holds)] += 1;
            }
        }
    }
    assert!(searched.iter().all(|count| count * 1_000 > cases()), "{searched:?} of {}", cases());
}

#[test]
fn rivals_that_nobody_read_may_have_broken_a_snapshot() {
    let skewed = [vec![r("x", &[]), a("y", 1), a("z", 1)], vec![r("y", &[]), a("x", 1), a("z", 2)]];
    let report = list_append(&history(&skewed), Ordering::Free);
    assert!(report.proves(Isolation::ReadCommitted) && report.refutes(Isolation::Serializable));
    assert!(!report.proves(Isolation::SnapshotIsolation) && !report.refutes(Isolation::SnapshotIsolation));
}

#[test]
fn what_was_read_happened_with_all_that_its_transaction_did() {
    let mut all = history(&[vec![a("x", 1), a("y", 1)], vec![r("x", &[1]), r("y", &[])]]);
    all[0].status = Status::Unknown;
    assert_eq!(kinds(&list_append(&all, Ordering::Free)), [AnomalyKind::GSingle]);
    let mut all = history(&[vec![w("x", 1), w("y", 1)], vec![g("x", 1), g("y", 0)]]);
    all[0].status = Status::Unknown;
    assert_eq!(kinds(&rw_register(&all, Ordering::Free)), [AnomalyKind::GSingle]);
}

#[test]
fn registers_that_are_written_once_hide_nothing() {
    let skewed = [vec![g("x", 0), w("y", 1)], vec![g("y", 0), w("x", 1)]];
    let report = rw_register(&history(&skewed), Ordering::Free);
    assert!(report.proves(Isolation::SnapshotIsolation) && report.refutes(Isolation::Serializable));
    // Of two who wrote without looking nobody knows who was first.
    let blind = [vec![w("x", 1)], vec![w("x", 2)]];
    assert!(!rw_register(&history(&blind), Ordering::Free).proves(Isolation::SnapshotIsolation));
}

#[test]
fn a_long_fork_is_no_snapshot() {
    let forked =
        [vec![a("x", 1)], vec![a("y", 1)], vec![r("x", &[1]), r("y", &[])], vec![r("x", &[]), r("y", &[1])]];
    let forked: Vec<_> = forked.into_iter().chain([vec![r("x", &[1]), r("y", &[1])]]).collect();
    let report = list_append(&history(&forked), Ordering::Free);
    assert!(kinds(&report).contains(&AnomalyKind::GNonAdjacent), "{report:#?}");
    assert!(Isolation::SnapshotIsolation.forbids(AnomalyKind::GNonAdjacent));
    assert!(!Isolation::ReadCommitted.forbids(AnomalyKind::GNonAdjacent));
}

#[test]
fn a_read_that_can_not_be_repeated_is_read_committed() {
    let lists = [vec![a("x", 1)], vec![r("x", &[1]), r("x", &[1, 2])], vec![a("x", 2)]];
    let report = list_append(&history(&lists), Ordering::Free);
    assert!(kinds(&report).contains(&AnomalyKind::NonRepeatableRead), "{report:#?}");
    assert!(is_clean(&report.anomalies, Isolation::ReadCommitted), "{report:#?}");
    let registers = [vec![w("x", 1)], vec![g("x", 1), g("x", 2)], vec![w("x", 2)]];
    let report = rw_register(&history(&registers), Ordering::Free);
    assert!(kinds(&report).contains(&AnomalyKind::NonRepeatableRead), "{report:#?}");
    assert!(is_clean(&report.anomalies, Isolation::ReadCommitted), "{report:#?}");
    // What a later read sees counts as well.
    let mut taken_back = history(&[vec![w("x", 1)], vec![g("x", 1), g("x", 2)], vec![w("x", 2)]]);
    taken_back[2].status = Status::Aborted;
    assert!(kinds(&rw_register(&taken_back, Ordering::Free)).contains(&AnomalyKind::G1a));
}

#[test]
fn a_process_did_what_it_saw_before_what_is_unknown() {
    let mut all =
        history(&[vec![a("a", 1)], vec![a("b", 2)], vec![r("b", &[2]), r("a", &[])], vec![r("a", &[1])]]);
    all[1].process = all[0].process;
    all[1].invoked = 200;
    all[1].status = Status::Unknown;
    assert_eq!(kinds(&list_append(&all, Ordering::Process)), [AnomalyKind::GSingle]);
    assert_eq!(kinds(&list_append(&all, Ordering::Free)), []);
}

#[test]
fn a_hundred_writers_after_one_version_are_all_told_apart() {
    for writers in [2, 10, 100, 300] {
        let mut all: Vec<Vec<Access>> = (1..=writers).map(|value| vec![w("x", value)]).collect();
        all.last_mut().expect("some writers").push(w("y", 1));
        // One reader of the initial version writes too, and saw what the last writer did.
        all.push(vec![g("y", 1), g("x", 0), w("x", 9_999)]);
        all.push(vec![g("x", 0)]);
        let found = kinds(&rw_register(&history(&all), Ordering::Free));
        assert!(found.contains(&AnomalyKind::GSingle), "{writers} writers: {found:?}");
        // Nor does a long fork in the same component hide it: who forks saw the last writer and is seen by the reader.
        let fork = [
            vec![g("y", 1), g("p", 1), g("q", 0), w("z", 1)],
            vec![g("p", 0), g("q", 1)],
            vec![w("p", 1)],
            vec![w("q", 1)],
        ];
        all[writers as usize].insert(0, g("z", 1));
        all.splice(0..0, fork);
        let found = kinds(&rw_register(&history(&all), Ordering::Free));
        assert!(found.contains(&AnomalyKind::GSingle), "{writers} writers and a fork: {found:?}");
    }
    // And all who read one version and wrote the next are before each other.
    let rivals: Vec<Vec<Access>> = (1..=200).map(|value| vec![g("x", 0), w("x", value)]).collect();
    assert!(kinds(&rw_register(&history(&rivals), Ordering::Free)).contains(&AnomalyKind::G2));
}

#[test]
fn a_cycle_passes_each_transaction_once() {
    // The first and the second saw each other. In the cycle of all but the second anti-dependencies meet, unless it is
    // walked by way of the second.
    let all = [
        vec![w("m", 1), g("n", 1), w("k", 1), g("l", 0)],
        vec![g("m", 1), w("n", 1)],
        vec![w("l", 1), w("o", 1)],
        vec![g("k", 0), g("o", 1)],
    ];
    let report = rw_register(&history(&all), Ordering::Free);
    assert_eq!(kinds(&report), [AnomalyKind::G1c, AnomalyKind::G2], "{report:#?}");
    for anomaly in &report.anomalies {
        let mut once = anomaly.transactions.clone();
        once.sort_unstable();
        once.dedup();
        assert_eq!(once.len(), anomaly.transactions.len(), "{anomaly:?}");
        assert_eq!(anomaly.edges.len(), anomaly.transactions.len(), "{anomaly:?}");
    }
}

#[test]
fn a_read_skew_behind_many_write_skews_is_found() {
    for skews in [3, 16, 100] {
        let mut all = Vec::new();
        for number in 0..skews {
            let (x, y) = (format!("x{number}"), format!("y{number}"));
            all.push(vec![r(&x, &[]), a(&y, 1)]);
            all.push(vec![r(&y, &[]), a(&x, 1)]);
            all.push(vec![r(&x, &[1]), r(&y, &[1])]);
        }
        all.push(vec![a("p", 1), a("q", 1)]);
        all.push(vec![r("p", &[1]), r("q", &[])]);
        all.push(vec![r("q", &[1])]);
        let report = list_append(&history(&all), Ordering::Free);
        assert!(kinds(&report).contains(&AnomalyKind::GSingle), "{skews} write skews: {:?}", kinds(&report));
        assert!(report.complete);
    }
}
