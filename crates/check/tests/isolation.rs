//! Compares the isolation checkers with operational definitions: some commit order must produce all reads.

use quorate_check::txn::{
    Access, AnomalyKind, Finding, Isolation, Ordering, Status, Transaction, Workload, check, list_append,
    rw_register,
};
use quorate_check::{Budget, Value};
use quorate_core::Rng;

use super::transactions::{a, cases, g, history, kinds, r, random, w};

/// The values written to each of the two objects.
type State = [Vec<i64>; 2];

fn object(key: &Value) -> usize {
    usize::from(*key == Value::from("y"))
}

/// Whether each read of a transaction returns one of `states` plus the transaction's own earlier writes.
fn fits(transaction: &Transaction, registers: bool, states: &[State]) -> bool {
    let mut own: State = [Vec::new(), Vec::new()];
    let is_committed = matches!(transaction.status, Status::Committed { .. });
    transaction.accesses.iter().all(|access| match access {
        Access::Read { key, value } => {
            let at = object(key);
            !is_committed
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

/// Whether the remaining transactions can commit in some order. `states` holds the state after each commit so
/// far.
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
                // First committer wins: no commit since the snapshot may have written the same object.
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
    let mut violated = [0; 3];
    for seed in 0..cases() {
        let all = random(&mut Rng::from_seed(seed), false);
        let report = list_append(&all, Ordering::Free);
        for (index, level) in LEVELS.into_iter().enumerate() {
            let expected = extend(&all, false, level, 0, &mut vec![[Vec::new(), Vec::new()]]);
            let clean = is_clean(&report.anomalies, level);
            assert_eq!(clean, expected, "{}, seed {seed}: {report:#?}\n{all:#?}", level.name());
            violated[index] += u64::from(!expected);
        }
    }
    assert!(violated.iter().all(|count| count * 50 > cases()), "{violated:?} of {}", cases());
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
fn read_modify_write_registers_hide_no_anomaly() {
    let mut violated = [0; 3];
    for seed in 0..cases() {
        let all = updates(&mut Rng::from_seed(seed));
        let report = rw_register(&all, Ordering::Free);
        for (index, level) in LEVELS.into_iter().enumerate() {
            let expected = extend(&all, true, level, 0, &mut vec![[Vec::new(), Vec::new()]]);
            let clean = is_clean(&report.anomalies, level);
            assert_eq!(clean, expected, "{}, seed {seed}: {report:#?}\n{all:#?}", level.name());
            violated[index] += u64::from(!expected);
        }
    }
    assert!(violated[1] * 10 > cases() && violated[2] * 10 > cases(), "{violated:?} of {}", cases());
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_level_is_proved_only_where_it_holds() {
    let mut proved = [0; 6];
    for seed in 0..cases() {
        for registers in [false, true] {
            let mut all = random(&mut Rng::from_seed(seed), registers);
            // Drop the final read, so that the last versions have no known order.
            all.retain(|transaction| transaction.process != 99);
            let workload = if registers { Workload::RwRegister } else { Workload::ListAppend };
            let report = workload.anomalies(&all, Ordering::Free);
            for (index, level) in LEVELS.into_iter().enumerate() {
                let holds = extend(&all, registers, level, 0, &mut vec![[Vec::new(), Vec::new()]]);
                let context = format!("{}, seed {seed}: {report:#?}\n{all:#?}", level.name());
                let is_wrong = if holds { report.refutes(level) } else { report.proves(level) };
                assert!(!is_wrong, "{context}");
                let must_decide = !registers && level != Isolation::SnapshotIsolation;
                assert!(!must_decide || report.proves(level) == holds, "{context}");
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
fn the_search_decides_levels_that_the_dependency_graph_leaves_open() {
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
fn unread_appends_on_a_cycle_leave_snapshot_isolation_undecided() {
    let skewed = [vec![r("x", &[]), a("y", 1), a("z", 1)], vec![r("y", &[]), a("x", 1), a("z", 2)]];
    let report = list_append(&history(&skewed), Ordering::Free);
    assert!(report.proves(Isolation::ReadCommitted) && report.refutes(Isolation::Serializable));
    assert!(!report.proves(Isolation::SnapshotIsolation) && !report.refutes(Isolation::SnapshotIsolation));
}

#[test]
fn an_observed_unknown_transaction_commits_all_its_writes() {
    let mut all = history(&[vec![a("x", 1), a("y", 1)], vec![r("x", &[1]), r("y", &[])]]);
    all[0].status = Status::Unknown;
    assert_eq!(kinds(&list_append(&all, Ordering::Free)), [AnomalyKind::GSingle]);
    let mut all = history(&[vec![w("x", 1), w("y", 1)], vec![g("x", 1), g("y", 0)]]);
    all[0].status = Status::Unknown;
    assert_eq!(kinds(&rw_register(&all, Ordering::Free)), [AnomalyKind::GSingle]);
}

#[test]
fn registers_that_are_written_once_hide_no_anomaly() {
    let skewed = [vec![g("x", 0), w("y", 1)], vec![g("y", 0), w("x", 1)]];
    let report = rw_register(&history(&skewed), Ordering::Free);
    assert!(report.proves(Isolation::SnapshotIsolation) && report.refutes(Isolation::Serializable));
    // The order of two blind writes is unknown.
    let blind = [vec![w("x", 1)], vec![w("x", 2)]];
    assert!(!rw_register(&history(&blind), Ordering::Free).proves(Isolation::SnapshotIsolation));
}

#[test]
fn a_long_fork_violates_snapshot_isolation() {
    let forked =
        [vec![a("x", 1)], vec![a("y", 1)], vec![r("x", &[1]), r("y", &[])], vec![r("x", &[]), r("y", &[1])]];
    let forked: Vec<_> = forked.into_iter().chain([vec![r("x", &[1]), r("y", &[1])]]).collect();
    let report = list_append(&history(&forked), Ordering::Free);
    assert!(kinds(&report).contains(&AnomalyKind::GNonAdjacent), "{report:#?}");
    assert!(Isolation::SnapshotIsolation.forbids(AnomalyKind::GNonAdjacent));
    assert!(!Isolation::ReadCommitted.forbids(AnomalyKind::GNonAdjacent));
}

#[test]
fn read_committed_allows_non_repeatable_reads() {
    let lists = [vec![a("x", 1)], vec![r("x", &[1]), r("x", &[1, 2])], vec![a("x", 2)]];
    let report = list_append(&history(&lists), Ordering::Free);
    assert!(kinds(&report).contains(&AnomalyKind::NonRepeatableRead), "{report:#?}");
    assert!(is_clean(&report.anomalies, Isolation::ReadCommitted), "{report:#?}");
    let registers = [vec![w("x", 1)], vec![g("x", 1), g("x", 2)], vec![w("x", 2)]];
    let report = rw_register(&history(&registers), Ordering::Free);
    assert!(kinds(&report).contains(&AnomalyKind::NonRepeatableRead), "{report:#?}");
    assert!(is_clean(&report.anomalies, Isolation::ReadCommitted), "{report:#?}");
    // The second read is checked for anomalies too.
    let mut aborted_writes = history(&[vec![w("x", 1)], vec![g("x", 1), g("x", 2)], vec![w("x", 2)]]);
    aborted_writes[2].status = Status::Aborted;
    assert!(kinds(&rw_register(&aborted_writes, Ordering::Free)).contains(&AnomalyKind::G1a));
}

#[test]
fn an_unknown_transaction_follows_earlier_commits_of_its_process() {
    let mut all =
        history(&[vec![a("a", 1)], vec![a("b", 2)], vec![r("b", &[2]), r("a", &[])], vec![r("a", &[1])]]);
    all[1].process = all[0].process;
    all[1].invoked = 200;
    all[1].status = Status::Unknown;
    assert_eq!(kinds(&list_append(&all, Ordering::Process)), [AnomalyKind::GSingle]);
    assert_eq!(kinds(&list_append(&all, Ordering::Free)), []);
}

#[test]
fn cycles_are_found_among_hundreds_of_writers_after_one_version() {
    for writers in [2, 10, 100, 300] {
        let mut all: Vec<Vec<Access>> = (1..=writers).map(|value| vec![w("x", value)]).collect();
        all.last_mut().expect("some writers").push(w("y", 1));
        // One reader of the initial version also writes, and it observed the last writer.
        all.push(vec![g("y", 1), g("x", 0), w("x", 9_999)]);
        all.push(vec![g("x", 0)]);
        let found = kinds(&rw_register(&history(&all), Ordering::Free));
        assert!(found.contains(&AnomalyKind::GSingle), "{writers} writers: {found:?}");
        // A long fork in the same component must not hide the G-single. One side of the fork reads from the
        // last writer, and the reader reads from that side.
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
    // Transactions that all read one version and overwrite it anti-depend on each other.
    let writers_of_one_version: Vec<Vec<Access>> =
        (1..=200).map(|value| vec![g("x", 0), w("x", value)]).collect();
    assert!(
        kinds(&rw_register(&history(&writers_of_one_version), Ordering::Free)).contains(&AnomalyKind::G2)
    );
}

#[test]
fn a_cycle_passes_each_transaction_once() {
    // The first two transactions read from each other. The cycle through the first, third and fourth has
    // adjacent anti-dependencies, unless it detours through the second.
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
