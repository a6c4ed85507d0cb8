//! Compares all isolation levels with brute-force definitions, on histories that no realistic store produces.

use quorate_check::txn::{Access, Isolation, Ordering, Status, Transaction, Workload, serial};
use quorate_check::{Budget, Value};
use quorate_core::Rng;

use super::oracle::any_order;
use super::transactions::{cases, random};

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn adversarial_list_histories_get_no_wrong_verdict() {
    agrees(Workload::ListAppend);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn adversarial_register_histories_get_no_wrong_verdict() {
    agrees(Workload::RwRegister);
}

fn agrees(workload: Workload) {
    let mut decided = [[0; 2]; 6];
    for seed in 0..cases() {
        let all = adversarial(&mut Rng::from_seed(seed), workload);
        for (level, decided) in Isolation::ALL.into_iter().zip(&mut decided) {
            let holds = Definition { all: &all, workload, level }.holds();
            let report = workload.anomalies(&all, level.ordering());
            let is_wrong = if holds { report.refutes(level) } else { report.proves(level) };
            assert!(!is_wrong, "{level:?} is {holds}, seed {seed}: {report:?}\n{all:?}");
            decided[usize::from(holds)] += u64::from(report.refutes(level) || report.proves(level));
            if level >= Isolation::Serializable {
                let found = serial(&all, workload, level.ordering(), &Budget::default());
                assert_eq!(found.map(|found| found.is_none()), Ok(holds), "{level:?}, seed {seed}: {all:?}");
            }
        }
    }
    assert!(decided.as_flattened().iter().all(|count| count * 20 > cases()), "{decided:?}");
}

/// Mutates a plausible history: changes outcomes, moves and duplicates accesses, and replaces values at
/// random.
fn adversarial(rng: &mut Rng, workload: Workload) -> Vec<Transaction> {
    let mut all = random(rng, workload == Workload::RwRegister);
    if all.len() > 5 || rng.chance(300_000) {
        all.pop();
    }
    all.iter_mut().for_each(|transaction| transaction.process = rng.range(0..3));
    for _ in 0..rng.index(5) {
        let (one, other) = (rng.index(all.len()), rng.index(all.len()));
        let (from, to) = (rng.index(all[one].accesses.len()), rng.index(all[other].accesses.len()));
        let access = all[one].accesses[from].clone();
        match rng.index(8) {
            0 => all[one].status = Status::Aborted,
            1 => all[one].status = Status::Unknown,
            2 => all[other].accesses.insert(to, access),
            3..6 => all[one].accesses[from] = std::mem::replace(&mut all[other].accesses[to], access),
            _ => corrupt(&mut all[one].accesses[from], rng),
        }
    }
    all
}

fn corrupt(access: &mut Access, rng: &mut Rng) {
    let (Access::Read { value, .. } | Access::Append { value, .. } | Access::Write { value, .. }) = access;
    let any = if rng.chance(150_000) { Value::Nil } else { Value::Int(rng.range(1..6) as i64) };
    let Some(mut items) = value.items().map(<[Value]>::to_vec) else { return *value = any };
    let place = rng.index(items.len() + 1);
    match rng.index(3) {
        0 => items.rotate_left(place),
        1 if place < items.len() => drop(items.remove(place)),
        _ => items.insert(place, any),
    }
    *value = Value::list(items);
}

struct Definition<'a> {
    all: &'a [Transaction],
    workload: Workload,
    level: Isolation,
}

impl Definition<'_> {
    /// Whether the committed transactions, plus some of the unknown ones, have a valid commit order.
    fn holds(&self) -> bool {
        (0..1u32 << self.all.len()).any(|chosen| {
            let mut order = Vec::new();
            for (id, transaction) in self.all.iter().enumerate() {
                match (transaction.status, chosen & 1 << id != 0) {
                    (Status::Aborted, true) | (Status::Committed { .. }, false) => return false,
                    (_, true) => order.push(id),
                    (_, false) => {}
                }
            }
            any_order(&mut order, &|order| (0..order.len()).all(|at| self.fits(order, at)))
        })
    }

    fn fits(&self, order: &[usize], at: usize) -> bool {
        if order[at + 1..].iter().any(|later| self.precedes(*later, order[at])) {
            return false;
        }
        let Transaction { accesses, status, .. } = &self.all[order[at]];
        let mut reads = accesses.iter().enumerate().filter_map(|(place, access)| match access {
            Access::Read { key, value } if *status != Status::Unknown => Some((place, key, value)),
            _ => None,
        });
        let sees = |snapshot: usize, (place, key, value): (usize, &Value, &Value)| {
            let held = [self.held(&order[..snapshot], key), written(&accesses[..place], key)].concat();
            match self.workload {
                Workload::ListAppend => value.items() == Some(&held),
                Workload::RwRegister => value == held.last().unwrap_or(&Value::Nil),
            }
        };
        let has_no_conflict = |snapshot: usize, accesses: &[Access], key: &Value| {
            written(accesses, key).is_empty() || self.held(&order[snapshot..at], key).is_empty()
        };
        match self.level {
            Isolation::ReadUncommitted => reads.all(|read| self.sees_dirty(order, at, read)),
            Isolation::ReadCommitted => reads.all(|read @ (place, key, _)| {
                (0..=at).any(|snapshot| {
                    has_no_conflict(snapshot, &accesses[..place], key) && sees(snapshot, read)
                })
            }),
            Isolation::SnapshotIsolation => (0..=at).any(|snapshot| {
                ["x", "y"].into_iter().all(|key| has_no_conflict(snapshot, accesses, &key.into()))
                    && reads.clone().all(|read| sees(snapshot, read))
            }),
            _ => reads.all(|read| sees(at, read)),
        }
    }

    /// Whether the read returned any version at all between its transaction's earlier and later writes.
    fn sees_dirty(&self, order: &[usize], at: usize, (place, key, value): (usize, &Value, &Value)) -> bool {
        let accesses = &self.all[order[at]].accesses;
        let (own, later) = (written(&accesses[..place], key), written(&accesses[place..], key));
        let (versions, reached) = (self.held(order, key), self.held(&order[..at], key).len() + own.len());
        let versions = if later.is_empty() { &versions } else { &versions[..reached] };
        let (aborted, others): (Vec<usize>, Vec<usize>) =
            (0..self.all.len()).partition(|id| self.all[*id].status == Status::Aborted);
        let (aborted, others) = (self.held(&aborted, key), self.held(&others, key));
        match (value.items(), own.last()) {
            (Some(items), _) => {
                let stays = |item: &&Value| others.contains(item) || !aborted.contains(item);
                let items: Vec<Value> = items.iter().filter(stays).cloned().collect();
                versions.starts_with(&items) && (own.is_empty() || items.len() >= reached)
            }
            (None, Some(own)) => own == value,
            (None, None) => *value == Value::Nil || versions.contains(value) || aborted.contains(value),
        }
    }

    fn precedes(&self, first: usize, second: usize) -> bool {
        let (one, other) = (&self.all[first], &self.all[second]);
        let Status::Committed { at } = one.status else { return false };
        match self.level.ordering() {
            Ordering::Free => false,
            Ordering::Process => {
                one.process == other.process && (one.invoked, first) < (other.invoked, second)
            }
            Ordering::RealTime => at < other.invoked,
        }
    }

    fn held(&self, order: &[usize], key: &Value) -> Vec<Value> {
        order.iter().flat_map(|id| written(&self.all[*id].accesses, key)).collect()
    }
}

fn written(accesses: &[Access], object: &Value) -> Vec<Value> {
    let value = |access: &Access| match access {
        Access::Append { key, value } | Access::Write { key, value } if key == object => Some(value.clone()),
        _ => None,
    };
    accesses.iter().filter_map(value).collect()
}
