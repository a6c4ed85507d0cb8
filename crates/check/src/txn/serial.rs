use std::collections::BTreeSet;

use super::super::history::{History, Operation, Reply};
use super::super::linear::intern::FastMap;
use super::super::linear::{Budget, Exhausted, Minimal, Verdict, linearizable, minimal_with_format};
use super::super::model::{Effect, Model};
use super::super::sequential::sequential;
use super::super::value::Value;
use super::contents::{Contents, ObjectState};
use super::level::{Checked, Finding, unique};
use super::versions::Found;
use super::{
    Access, Anomaly, AnomalyKind, Isolation, Ordering, Status, Transaction, Workload, contradiction,
};

/// Checks serializability by searching for a serial order that respects `ordering`.
///
/// Returns `None` if one exists, or else an anomaly with transactions that cannot be ordered. Values need not
/// be unique. Keys connected by transactions are checked as one object, with each transaction as one
/// operation.
///
/// # Errors
///
/// Fails if `budget` runs out. The problem is NP-complete. With repeated values or in an invalid history, a
/// few dozen unknown outcomes can be enough; prefer [`check`](super::check).
#[doc(alias = "serializability")]
pub fn serial(
    transactions: &[Transaction],
    workload: Workload,
    ordering: Ordering,
    budget: &Budget,
) -> Result<Option<Anomaly>, Exhausted> {
    let level = match ordering {
        Ordering::Free => Isolation::Serializable,
        Ordering::Process => Isolation::SessionSerializable,
        Ordering::RealTime => Isolation::StrictSerializable,
    };
    let is_proved = match Checked::by_graph(transactions, workload, level).finding {
        Finding::NoAnomalyFound => matches!(unique(transactions, workload, level, budget), Found::Order),
        finding => finding == Finding::Proved,
    };
    if is_proved { Ok(None) } else { exhaustive(transactions, workload, ordering, budget) }
}

/// Searches through the states of all keys, which needs no unique values.
pub(super) fn exhaustive(
    transactions: &[Transaction],
    workload: Workload,
    ordering: Ordering,
    budget: &Budget,
) -> Result<Option<Anomaly>, Exhausted> {
    let objects = Objects::new(transactions, workload);
    let operation = |transaction: &Transaction| {
        let (invoked, latest) = match ordering {
            Ordering::Free => (0, Some(u64::MAX)),
            Ordering::Process | Ordering::RealTime => (transaction.invoked, None),
        };
        let reply = match transaction.status {
            Status::Committed { at } => {
                Reply::Returned { at: latest.unwrap_or(at), output: transaction.accesses.clone() }
            }
            Status::Aborted => Reply::Failed,
            Status::Unknown => Reply::Unknown,
        };
        let process = transaction.process;
        let call = transaction.accesses.clone();
        Operation { process, key: objects.group(transaction), call, invoked, reply }
    };
    let history: History<Vec<Access>, Vec<Access>> = transactions.iter().map(operation).collect();
    let verdict = match ordering {
        Ordering::Process => sequential(&objects, &history, budget),
        Ordering::Free | Ordering::RealTime => linearizable(&objects, &history, budget),
    };
    let counterexample = match verdict {
        Verdict::Holds(_) => return Ok(None),
        Verdict::Unknown(exhausted) => return Err(exhausted),
        Verdict::Violated(violation) if ordering == Ordering::Process => Minimal::whole(&violation),
        Verdict::Violated(violation) => {
            let spell = |state: &Contents, ids: &[usize]| {
                objects.describe(state, ids.iter().flat_map(|id| &transactions[*id].accesses))
            };
            minimal_with_format(
                &objects,
                &history,
                &violation,
                &Budget { configurations: EFFORT, ..*budget },
                spell,
            )
        }
    };
    let lines_text = counterexample.lines(|id| format!("T{id}")).join("; ");
    let detail = format!("no serial order matches the reads of: {lines_text}");
    Ok(Some(contradiction(AnomalyKind::NoOrder, counterexample.operations, detail)))
}

/// The objects, grouped so that no transaction spans two groups.
struct Objects<'a> {
    workload: Workload,
    numbers: FastMap<&'a Value, usize>,
    /// Each object's group, and its index in that group.
    places: Vec<(usize, usize)>,
    /// How many objects the largest group has.
    width: usize,
}

impl<'a> Objects<'a> {
    fn new(transactions: &'a [Transaction], workload: Workload) -> Self {
        let mut numbers: FastMap<&Value, usize> = FastMap::default();
        // A union-find forest of the objects.
        let mut parents: Vec<usize> = Vec::new();
        for transaction in transactions {
            let mut group = None;
            for access in &transaction.accesses {
                let next = parents.len();
                let number = *numbers.entry(access.key()).or_insert(next);
                if number == next {
                    parents.push(next);
                }
                let root = root(&mut parents, number);
                parents[root] = *group.get_or_insert(root);
            }
        }
        let mut sizes = vec![0; parents.len()];
        let place = |number| {
            let group = root(&mut parents, number);
            sizes[group] += 1;
            (group, sizes[group] - 1)
        };
        let places = (0..numbers.len()).map(place).collect();
        Self { workload, numbers, places, width: sizes.into_iter().max().unwrap_or(0) }
    }

    fn place(&self, access: &Access) -> Option<(usize, usize)> {
        self.numbers.get(access.key()).map(|number| self.places[*number])
    }

    /// Formats the state of the accessed objects as a map.
    fn describe<'b>(&self, state: &Contents, accesses: impl Iterator<Item = &'b Access>) -> String {
        let keys: BTreeSet<&Value> = accesses.map(Access::key).collect();
        let held = keys.into_iter().filter_map(|key| {
            let (_, number) = self.places[*self.numbers.get(key)?];
            Some(format!("{key} {}", state.of(number)))
        });
        format!("{{{}}}", held.collect::<Vec<_>>().join(", "))
    }

    fn group(&self, transaction: &Transaction) -> Value {
        let place = transaction.accesses.first().and_then(|access| self.place(access));
        place.map_or(Value::Nil, |(group, _)| Value::Int(group as i64))
    }
}

fn root(parents: &mut [usize], mut number: usize) -> usize {
    while parents[number] != number {
        parents[number] = parents[parents[number]];
        number = parents[number];
    }
    number
}

impl Model for Objects<'_> {
    type State = Contents;
    type Input = Vec<Access>;
    type Output = Vec<Access>;

    fn initial(&self) -> Contents {
        Contents::new(self.workload, self.width)
    }

    fn step(&self, state: &Contents, input: &Vec<Access>, output: Option<&Vec<Access>>) -> Option<Contents> {
        // Most responses are illegal in most states, so validate before copying the state.
        let mut changed: Vec<(usize, ObjectState)> = Vec::new();
        for access in output.unwrap_or(input) {
            let (_, number) = self.place(access)?;
            let own = changed.iter().position(|(other, _)| *other == number);
            let held = own.map_or_else(|| state.of(number), |place| &changed[place].1);
            let after = held.after(access, output.is_some())?;
            match own {
                Some(place) => changed[place].1 = after,
                None => changed.push((number, after)),
            }
        }
        let mut state = state.successor(input.len());
        for (number, held) in changed {
            if *state.of(number) != held {
                state.set(number, held);
            }
        }
        Some(state)
    }

    fn effect(&self, input: &Vec<Access>, _: Option<&Vec<Access>>) -> Effect {
        let reads = input.iter().all(|access| matches!(access, Access::Read { .. }));
        if reads { Effect::Observe } else { Effect::Any }
    }

    fn weight(&self, state: &Contents) -> usize {
        state.weight()
    }
}

/// The number of events that minimization may visit.
const EFFORT: u64 = 3_000_000;
