//! `txn::check`: exact on small histories, and decisive on long ones.

use quorate_check::Budget;
use quorate_check::txn::{AnomalyKind, Finding, Isolation, Status, Workload, check, serial};

use super::stores::Store;
use super::transactions::{a, g, history, kinds, r, w};

const SERIAL: Store =
    Store { workload: Workload::RwRegister, has_snapshots: false, lag: 0, keys: 5, timeouts: 20_000 };

#[test]
fn correct_stores_are_proved_despite_timeouts_and_stale_snapshots() {
    for (seed, (workload, keys)) in
        (0..).zip([(Workload::RwRegister, 5), (Workload::RwRegister, 50), (Workload::ListAppend, 50)])
    {
        let store = Store { workload, keys, ..SERIAL };
        for (store, level) in [
            (store, Isolation::StrictSerializable),
            (store, Isolation::SessionSerializable),
            (Store { lag: 5, ..store }, Isolation::Serializable),
            (Store { has_snapshots: true, ..store }, Isolation::SnapshotIsolation),
            (Store { has_snapshots: true, lag: 5, ..store }, Isolation::SnapshotIsolation),
        ] {
            let checked = check(&store.run(seed, 1_000), workload, level, &Budget::default());
            assert_eq!(checked.finding, Finding::Proved, "{store:?}, {level:?}: {:?}", checked.report);
        }
    }
}

#[test]
fn ten_thousand_transactions_are_proved_within_a_tenth_of_the_budget() {
    let (all, budget) = (SERIAL.run(1, 10_000), Budget { configurations: 1_000_000, ..Budget::default() });
    assert!(all.iter().filter(|one| one.status == Status::Unknown).count() > 100);
    let level = Isolation::StrictSerializable;
    assert_eq!(serial(&all, Workload::RwRegister, level.ordering(), &budget), Ok(None));
}

#[test]
fn a_violation_that_no_known_dependency_shows_is_found_after_a_long_history() {
    let torn = [vec![w("x", 1), w("y", 1)], vec![w("x", 2), w("y", 2)], vec![g("x", 1), g("y", 2)]];
    let mut all = SERIAL.run(2, 1_000);
    all.extend(history(&torn));
    for (level, kind) in [
        (Isolation::SnapshotIsolation, AnomalyKind::NoSnapshotOrder),
        (Isolation::Serializable, AnomalyKind::NoOrder),
    ] {
        let checked = check(&all, Workload::RwRegister, level, &Budget::default());
        assert_eq!((checked.finding, kinds(&checked.report)), (Finding::Violated, vec![kind]));
        assert_eq!(checked.report.anomalies[0].transactions, [1_000, 1_001, 1_002]);
    }
}

#[test]
fn unread_appends_conflict_only_if_their_transactions_must_overlap() {
    let level = Isolation::SnapshotIsolation;
    let finding = |all: &[_]| check(&history(all), Workload::ListAppend, level, &Budget::default()).finding;
    let (left, right) = (vec![r("p", &[]), a("q", 1)], vec![r("q", &[]), a("p", 1)]);
    assert_eq!(finding(&[left.clone(), right.clone(), vec![r("q", &[]), a("p", 2)]]), Finding::Proved);
    let both = [[left, vec![a("s", 1)]].concat(), [right, vec![a("s", 2)]].concat()];
    assert_eq!(finding(&both), Finding::Violated);
}

#[test]
fn a_pass_without_a_proof_says_so() {
    let budget = Budget { configurations: 3, ..Budget::default() };
    let finding = check(&SERIAL.run(3, 200), Workload::RwRegister, Isolation::Serializable, &budget).finding;
    assert_eq!(finding, Finding::NoAnomalyFound);
    assert!(finding.passes());
}

#[test]
fn without_a_commit_the_verdict_is_unknown() {
    let mut all = history(&[vec![w("x", 1)], vec![w("x", 2)]]);
    (all[0].status, all[1].status) = (Status::Aborted, Status::Unknown);
    for level in Isolation::ALL {
        assert_eq!(check(&all, Workload::RwRegister, level, &Budget::default()).finding, Finding::Unknown);
    }
}
