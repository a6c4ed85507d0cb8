//! Transaction anomalies: injected ones are found, and small random histories are compared with an oracle.

use quorate_check::txn::{
    Access, AnomalyKind, Isolation, Ordering, Report, Status, Transaction, Workload, list_append,
    rw_register, serial,
};
use quorate_check::{Budget, Value};
use quorate_core::Rng;

/// A history of committed transactions that all overlap and commit in order. Tests adjust times and outcomes
/// afterwards.
pub(crate) fn history(transactions: &[Vec<Access>]) -> Vec<Transaction> {
    let one = |(id, accesses): (usize, &Vec<Access>)| Transaction {
        process: id as u64,
        accesses: accesses.clone(),
        invoked: 1,
        status: Status::Committed { at: 100 + id as u64 },
    };
    transactions.iter().enumerate().map(one).collect()
}

pub(crate) fn r(key: &str, items: &[i64]) -> Access {
    Access::Read { key: key.into(), value: Value::list(items.iter().copied()) }
}

pub(crate) fn a(key: &str, value: i64) -> Access {
    Access::Append { key: key.into(), value: value.into() }
}

pub(crate) fn w(key: &str, value: i64) -> Access {
    Access::Write { key: key.into(), value: value.into() }
}

pub(crate) fn g(key: &str, value: i64) -> Access {
    let value = if value == 0 { Value::Nil } else { value.into() };
    Access::Read { key: key.into(), value }
}

pub(crate) fn kinds(report: &Report) -> Vec<AnomalyKind> {
    let mut kinds: Vec<AnomalyKind> = report.anomalies.iter().map(|anomaly| anomaly.kind).collect();
    kinds.dedup();
    kinds
}

fn appends(transactions: &[Vec<Access>]) -> Vec<AnomalyKind> {
    kinds(&list_append(&history(transactions), Ordering::Free))
}

fn writes(transactions: &[Vec<Access>]) -> Vec<AnomalyKind> {
    kinds(&rw_register(&history(transactions), Ordering::Free))
}

#[test]
fn dirty_writes_are_g0() {
    let read = vec![r("x", &[1, 2]), r("y", &[2, 1])];
    let found = appends(&[vec![a("x", 1), a("y", 1)], vec![a("x", 2), a("y", 2)], read]);
    assert_eq!(found.first(), Some(&AnomalyKind::G0));
}

#[test]
fn circular_information_flow_is_g1c() {
    let found = appends(&[vec![a("x", 1), r("y", &[1])], vec![a("y", 1), r("x", &[1])]]);
    assert_eq!(found, [AnomalyKind::G1c]);
    let found = writes(&[vec![w("x", 1), g("y", 1)], vec![w("y", 1), g("x", 1)]]);
    assert_eq!(found, [AnomalyKind::G1c]);
}

#[test]
fn a_read_of_an_aborted_write_is_g1a() {
    let mut aborted = history(&[vec![a("x", 1)], vec![r("x", &[1])]]);
    aborted[0].status = Status::Aborted;
    assert_eq!(kinds(&list_append(&aborted, Ordering::Free)), [AnomalyKind::G1a]);
    let mut aborted = history(&[vec![w("x", 1)], vec![g("x", 1)]]);
    aborted[0].status = Status::Aborted;
    assert_eq!(kinds(&rw_register(&aborted, Ordering::Free)), [AnomalyKind::G1a]);
}

#[test]
fn an_aborted_append_may_vanish_from_later_reads() {
    let mut all =
        history(&[vec![a("x", 1)], vec![r("x", &[1])], vec![a("x", 2), a("x", 3)], vec![r("x", &[2, 3])]]);
    all[0].status = Status::Aborted;
    let report = list_append(&all, Ordering::Free);
    assert_eq!(kinds(&report), [AnomalyKind::G1a]);
    assert!(report.proves(Isolation::ReadUncommitted));
}

#[test]
fn a_read_of_an_intermediate_version_is_g1b() {
    assert!(appends(&[vec![a("x", 1), a("x", 2)], vec![r("x", &[1])]]).contains(&AnomalyKind::G1b));
    assert!(writes(&[vec![w("x", 1), w("x", 2)], vec![g("x", 1)]]).contains(&AnomalyKind::G1b));
}

#[test]
fn read_skew_is_g_single() {
    let writer = vec![a("x", 1), a("y", 1)];
    let found = appends(&[writer, vec![r("x", &[]), r("y", &[1])], vec![r("x", &[1])]]);
    assert_eq!(found, [AnomalyKind::GSingle]);
    assert_eq!(writes(&[vec![w("x", 1), w("y", 1)], vec![g("x", 0), g("y", 1)]]), [AnomalyKind::GSingle]);
}

#[test]
fn write_skew_is_g2() {
    let read = vec![r("x", &[1]), r("y", &[1])];
    let found = appends(&[vec![r("x", &[]), a("y", 1)], vec![r("y", &[]), a("x", 1)], read]);
    assert_eq!(found, [AnomalyKind::G2]);
    assert_eq!(writes(&[vec![g("x", 0), w("y", 1)], vec![g("y", 0), w("x", 1)]]), [AnomalyKind::G2]);
}

#[test]
fn two_updates_of_one_version_are_a_lost_update() {
    let found = appends(&[vec![r("x", &[]), a("x", 1)], vec![r("x", &[]), a("x", 2)], vec![r("x", &[1, 2])]]);
    assert!(found.contains(&AnomalyKind::LostUpdate) && found.contains(&AnomalyKind::GSingle), "{found:?}");
    let found = writes(&[vec![g("x", 0), w("x", 1)], vec![g("x", 0), w("x", 2)]]);
    assert!(found.contains(&AnomalyKind::LostUpdate), "{found:?}");
}

#[test]
fn impossible_reads_have_their_own_anomaly_kinds() {
    assert_eq!(appends(&[vec![r("x", &[9])]]), [AnomalyKind::ThinAirRead]);
    assert_eq!(writes(&[vec![g("x", 9)]]), [AnomalyKind::ThinAirRead]);
    let split = [vec![a("x", 1)], vec![a("x", 2)], vec![r("x", &[1])], vec![r("x", &[2])]];
    assert_eq!(appends(&split), [AnomalyKind::IncompatibleOrder]);
    assert_eq!(appends(&[vec![a("x", 1), r("x", &[])]]), [AnomalyKind::Internal]);
    let twice = [vec![a("x", 1)], vec![r("x", &[1, 1])]];
    assert_eq!(appends(&twice), [AnomalyKind::Duplicate]);
    assert!(writes(&[vec![w("x", 1), g("x", 2)], vec![w("x", 2)]]).contains(&AnomalyKind::Internal));
}

#[test]
fn a_stale_read_violates_only_real_time_and_process_order() {
    let mut stale = history(&[vec![a("x", 1)], vec![r("x", &[])], vec![r("x", &[1])]]);
    stale[1].invoked = 200;
    stale[1].status = Status::Committed { at: 201 };
    assert_eq!(kinds(&list_append(&stale, Ordering::Free)), []);
    assert_eq!(kinds(&list_append(&stale, Ordering::RealTime)), [AnomalyKind::GSingle]);
    // The anomaly is found even if no read ever saw the item.
    stale.truncate(2);
    assert_eq!(kinds(&list_append(&stale, Ordering::RealTime)), [AnomalyKind::GSingle]);
    stale[1].process = 0;
    assert_eq!(kinds(&list_append(&stale, Ordering::Process)), [AnomalyKind::GSingle]);
}

#[test]
fn a_cycle_has_one_edge_per_transaction() {
    let writer = vec![a("x", 1), a("y", 1)];
    let report =
        list_append(&history(&[writer, vec![r("x", &[]), r("y", &[1])], vec![r("x", &[1])]]), Ordering::Free);
    let anomaly = &report.anomalies[0];
    assert_eq!(anomaly.transactions.len(), anomaly.edges.len());
    let text = anomaly.to_string();
    assert!(text.contains("-rw(\"x\")->") && text.contains("-wr(\"y\")->"), "{text}");
}

/// Whether some serial order produces all reads, by brute force.
fn has_order(transactions: &[Transaction], registers: bool, real_time: bool) -> bool {
    fn extend(
        all: &[Transaction],
        registers: bool,
        real_time: bool,
        done: u32,
        state: &[Vec<i64>; 2],
    ) -> bool {
        let is_pending = |index: usize| done & 1 << index == 0;
        let must_commit =
            |index: usize| is_pending(index) && matches!(all[index].status, Status::Committed { .. });
        if !(0..all.len()).any(must_commit) {
            return true;
        }
        (0..all.len()).filter(|index| is_pending(*index) && all[*index].status != Status::Aborted).any(
            |index| {
                let precedes = |other: usize| {
                    must_commit(other)
                        && matches!(all[other].status, Status::Committed { at } if at < all[index].invoked)
                };
                if real_time && (0..all.len()).any(|other| other != index && precedes(other)) {
                    return false;
                }
                let mut state = state.clone();
                let committed = matches!(all[index].status, Status::Committed { .. });
                let fits = all[index].accesses.iter().all(|access| match access {
                    Access::Read { key, value } => {
                        let held = &state[usize::from(*key == Value::from("y"))];
                        let expected = match (registers, held.last()) {
                            (true, None) => Value::Nil,
                            (true, Some(last)) => Value::Int(*last),
                            (false, _) => Value::list(held.iter().copied()),
                        };
                        !committed || expected == *value
                    }
                    Access::Append { key, value: Value::Int(value) }
                    | Access::Write { key, value: Value::Int(value) } => {
                        state[usize::from(*key == Value::from("y"))].push(*value);
                        true
                    }
                    _ => false,
                });
                fits && extend(all, registers, real_time, done | 1 << index, &state)
            },
        )
    }
    extend(transactions, registers, real_time, 0, &[Vec::new(), Vec::new()])
}

/// Generates up to six transactions on two objects. Each read returns the current state of a serial run, or a
/// slightly stale one.
pub(crate) fn random(rng: &mut Rng, registers: bool) -> Vec<Transaction> {
    let mut states: [Vec<i64>; 2] = [Vec::new(), Vec::new()];
    let mut aborted_writes: [Vec<i64>; 2] = [Vec::new(), Vec::new()];
    let stale = [0, 150_000, 400_000][rng.index(3)];
    let mut fresh = 0;
    let mut all = Vec::new();
    for id in 0..2 + rng.index(4) as u64 {
        let lost = rng.index(12);
        let mut accesses = Vec::new();
        for _ in 0..=rng.index(3) {
            let object = rng.index(2);
            let key = Value::from(["x", "y"][object]);
            if rng.chance(500_000) {
                let back = if rng.chance(stale) { rng.index(3) } else { 0 };
                let length = states[object].len().saturating_sub(back);
                let seen = &states[object][..length];
                let value = match registers {
                    true => seen.last().map_or(Value::Nil, |last| Value::Int(*last)),
                    false => Value::list(seen.iter().copied()),
                };
                accesses.push(Access::Read { key, value });
            } else {
                fresh += 1;
                let value = Value::Int(fresh);
                let lists = if lost == 0 { &mut aborted_writes } else { &mut states };
                lists[object].push(fresh);
                accesses.push(if registers {
                    Access::Write { key, value }
                } else {
                    Access::Append { key, value }
                });
            }
        }
        let moment = 100 + id * 20;
        let status = match lost {
            0 => Status::Aborted,
            1 => Status::Unknown,
            _ => Status::Committed { at: moment + rng.range(0..50) },
        };
        all.push(Transaction { process: id, accesses, invoked: moment - rng.range(0..50), status });
    }
    if !registers {
        // A final read reveals the order of all versions.
        let accesses = vec![r("x", &states[0]), r("y", &states[1])];
        all.push(Transaction {
            process: 99,
            accesses,
            invoked: 1_000,
            status: Status::Committed { at: 1_001 },
        });
    }
    all
}

pub(crate) fn cases() -> u64 {
    std::env::var("QUORATE_CHECK_CASES").ok().and_then(|text| text.parse().ok()).unwrap_or(4_000)
}

#[test]
fn list_append_agrees_with_the_oracle() {
    let (mut valid, mut invalid) = (0, 0);
    for seed in 0..cases() {
        let all = random(&mut Rng::from_seed(seed), false);
        for level in [Isolation::Serializable, Isolation::StrictSerializable] {
            let expected = has_order(&all, false, level == Isolation::StrictSerializable);
            let report = list_append(&all, level.ordering());
            let clean = report.anomalies.iter().all(|anomaly| !level.forbids(anomaly.kind));
            assert_eq!(clean, expected, "{}, seed {seed}: {report:#?}\n{all:#?}", level.name());
            *(if expected { &mut valid } else { &mut invalid }) += 1;
        }
    }
    assert!(
        valid * 10 > cases() && invalid * 10 > cases(),
        "unbalanced sample: {valid} valid, {invalid} invalid"
    );
}

#[test]
fn a_transaction_sees_its_own_writes_in_program_order() {
    assert_eq!(appends(&[vec![r("x", &[1]), a("x", 1)]]), [AnomalyKind::Internal]);
    assert_eq!(writes(&[vec![g("x", 1), w("x", 1)]]), [AnomalyKind::Internal]);
    assert_eq!(appends(&[vec![r("x", &[]), a("x", 1)], vec![r("x", &[1])]]), []);
    let reversed = [vec![a("x", 2), a("x", 1)], vec![a("x", 3)], vec![r("x", &[1, 2, 3])]];
    assert_eq!(appends(&reversed), [AnomalyKind::IncompatibleOrder]);
    let (mut valid, mut invalid) = (0, 0);
    for seed in 0..cases() {
        let mut rng = Rng::from_seed(seed);
        let mut all = random(&mut rng, false);
        let shuffled = rng.index(all.len());
        let accesses = &mut all[shuffled].accesses;
        let (one, other) = (rng.index(accesses.len()), rng.index(accesses.len()));
        accesses.swap(one, other);
        let expected = has_order(&all, false, false);
        let report = list_append(&all, Ordering::Free);
        let clean = report.anomalies.iter().all(|anomaly| !Isolation::Serializable.forbids(anomaly.kind));
        assert_eq!(clean, expected, "seed {seed}: {report:#?}\n{all:#?}");
        *(if expected { &mut valid } else { &mut invalid }) += 1;
    }
    assert!(
        valid * 10 > cases() && invalid * 10 > cases(),
        "unbalanced sample: {valid} valid, {invalid} invalid"
    );
}

#[test]
fn rw_register_neither_refutes_valid_histories_nor_proves_invalid_ones() {
    let (mut refuted, mut proved) = (0, 0);
    for seed in 0..cases() {
        let all = random(&mut Rng::from_seed(seed), true);
        for level in [Isolation::Serializable, Isolation::StrictSerializable] {
            let report = rw_register(&all, level.ordering());
            if report.anomalies.iter().any(|anomaly| level.forbids(anomaly.kind)) {
                refuted += 1;
                let has = has_order(&all, true, level == Isolation::StrictSerializable);
                assert!(!has, "{}, seed {seed}: {report:#?}\n{all:#?}", level.name());
            } else if report.proves(level) {
                proved += 1;
                let has = has_order(&all, true, level == Isolation::StrictSerializable);
                assert!(has, "{}, seed {seed}: {report:#?}\n{all:#?}", level.name());
            }
        }
    }
    assert!(refuted * 20 > cases(), "{refuted} of {} were refuted", cases());
    assert!(proved * 20 > cases(), "{proved} of {} were proved", cases());
}

/// Like [`random`], but with few values, so that some are written more than once.
fn repeated(rng: &mut Rng, registers: bool) -> Vec<Transaction> {
    let mut all = random(rng, registers);
    for value in all.iter_mut().flat_map(|transaction| &mut transaction.accesses) {
        let (Access::Read { value, .. } | Access::Append { value, .. } | Access::Write { value, .. }) = value;
        let few =
            |value: &Value| if let Value::Int(number) = value { (number % 2).into() } else { value.clone() };
        *value = match &*value {
            Value::List(items) => Value::List(items.iter().map(few).collect()),
            other => few(other),
        };
    }
    all
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn repeated_values_cause_no_false_anomaly_and_are_decided_by_a_search() {
    for registers in [false, true] {
        let workload = if registers { Workload::RwRegister } else { Workload::ListAppend };
        let (mut valid, mut invalid) = (0, 0);
        for seed in 0..cases() {
            let all = repeated(&mut Rng::from_seed(seed), registers);
            for level in [Isolation::Serializable, Isolation::StrictSerializable] {
                let has = has_order(&all, registers, level == Isolation::StrictSerializable);
                let report = workload.anomalies(&all, level.ordering());
                let refuted = report.anomalies.iter().any(|anomaly| level.forbids(anomaly.kind));
                assert!(!(refuted && has), "{}, seed {seed}: {report:#?}\n{all:#?}", level.name());
                let found = serial(&all, workload, level.ordering(), &Budget::default());
                let found = found.expect("a budget for small histories");
                assert_eq!(found.is_none(), has, "{}, seed {seed}: {found:#?}\n{all:#?}", level.name());
                *(if has { &mut valid } else { &mut invalid }) += 1;
            }
        }
        assert!(
            valid * 20 > cases() && invalid * 20 > cases(),
            "unbalanced sample: {valid} valid, {invalid} invalid"
        );
    }
}
