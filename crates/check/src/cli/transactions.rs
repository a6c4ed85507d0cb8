use std::collections::BTreeSet;
use std::process::ExitCode;

use crate::read::{ModelName, Recording};
use crate::txn::{self, Access, Anomaly, Isolation, Ordering, Transaction, Workload};
use crate::{Budget, Exhausted, Value, picture};

use super::options::{Options, What};
use super::{TOLD_MAX, UNKNOWN, VIOLATED, counted, draw, held, renamed, say};

pub(super) fn check(
    options: &Options,
    recording: &Recording<'_>,
    workload: Workload,
    initial: &Value,
) -> Result<ExitCode, String> {
    let file = options.file.display();
    let level = options.consistency.as_deref().unwrap_or("strict-serializable");
    let level = Isolation::named(level).ok_or_else(|| {
        let names = Isolation::ALL.map(Isolation::name).join(", ");
        format!("--consistency for transactions must be one of {names}, not {level}")
    })?;
    let read = recording.transactions(workload).map_err(|error| format!("{file}: {error}"))?;
    let mut checked = from_nil(&read.transactions, initial);
    if matches!(options.what, What::Model(ModelName::Kv)) {
        read_empty_as(&mut checked, &renamed(&Value::Nil, |value| value == initial));
    }
    let mut report = workload.anomalies(&checked, level.ordering());
    let order = if report.refutes(level) || report.proves(level) {
        Ok(None)
    } else {
        order(&checked, workload, level, &options.budget())
    };
    if let Ok(Some(anomaly)) = &order {
        report.anomalies.push(anomaly.clone());
    }
    for anomaly in &report.anomalies {
        let allowed = if level.forbids(anomaly.kind) { "" } else { " (allowed)" };
        say!("  {anomaly}{allowed}");
        // What has no place among the others is the last.
        let untold = anomaly.transactions.len().saturating_sub(TOLD_MAX);
        if untold > 0 {
            say!("    ({untold} earlier omitted)");
        }
        for id in &anomaly.transactions[untold..] {
            let accesses: Vec<String> =
                read.transactions[*id].accesses.iter().map(ToString::to_string).collect();
            say!("    T{id} on line {}: {}", read.lines[*id], accesses.join(", "));
        }
        for (id, proof) in anomaly.proofs.iter().take(TOLD_MAX) {
            say!("    T{id} on line {} {proof}", read.lines[*id]);
        }
    }
    let (name, count) = (level.name(), read.transactions.len());
    let verdict = match &order {
        _ if report.refutes(level) => format!("not {name}"),
        Ok(_) => name.to_owned(),
        Err(_) => "unknown".to_owned(),
    };
    let title = format!("{file}: {verdict}");
    let is_drawn = draw(options, || picture::cycle(&title, report.anomalies.first(), &read.transactions));
    if report.refutes(level) {
        say!("{file}: NOT {name} ({})", counted(count, "transaction"));
        return Ok(ExitCode::from(VIOLATED));
    }
    if order.is_ok() {
        say!("{file}: {name} ({})", counted(count, "transaction"));
        return Ok(held(is_drawn));
    }
    let why = match report.repeated.first() {
        Some(object) => {
            format!("reads of {object} are ambiguous because a value was written more than once")
        }
        None => "the reads do not determine the order of writes".to_owned(),
    };
    say!("{file}: unknown; {why}, and no serial order of the {count} transactions was found");
    Ok(ExitCode::from(UNKNOWN))
}

/// The transactions as if every register had held nil at first.
fn from_nil(transactions: &[Transaction], initial: &Value) -> Vec<Transaction> {
    let mut transactions = transactions.to_vec();
    for access in transactions.iter_mut().flat_map(|transaction| &mut transaction.accesses) {
        if let Access::Read { value, .. } | Access::Write { value, .. } = access {
            *value = renamed(value, |value| value == initial);
        }
    }
    transactions
}

/// Treats a read of the empty string as `absent`, unless that string is written to the key.
fn read_empty_as(transactions: &mut [Transaction], absent: &Value) {
    let empty = Value::from("");
    let emptied: BTreeSet<Value> = transactions
        .iter()
        .flat_map(|transaction| &transaction.accesses)
        .filter_map(|access| match access {
            Access::Write { key, value } if *value == empty => Some(key.clone()),
            _ => None,
        })
        .collect();
    for access in transactions.iter_mut().flat_map(|transaction| &mut transaction.accesses) {
        match access {
            Access::Read { key, value } if *value == empty && !emptied.contains(key) => {
                *value = absent.clone()
            }
            _ => {}
        }
    }
}

/// Looks for an order of all transactions: an anomaly if there is none where the level demands one. With an order in real
/// time every level holds.
fn order(
    transactions: &[Transaction],
    workload: Workload,
    level: Isolation,
    budget: &Budget,
) -> Result<Option<Anomaly>, Exhausted> {
    let unknown = Exhausted { key: Value::Nil, configurations: 0 };
    let serial = |ordering| txn::serial(transactions, workload, ordering, budget);
    match (serial(Ordering::RealTime), level) {
        (Ok(None), _) => Ok(None),
        (found, Isolation::StrictSerializable) => found,
        (_, Isolation::Serializable | Isolation::SessionSerializable) => serial(level.ordering()),
        (Err(exhausted), _) => Err(exhausted),
        (Ok(Some(_)), _) => match serial(Ordering::Free) {
            // Weaker levels may hold without any order.
            Ok(Some(_)) => Err(unknown),
            found => found,
        },
    }
}
