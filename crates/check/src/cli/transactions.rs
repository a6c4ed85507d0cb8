use std::collections::BTreeSet;

use crate::read::{ModelName, Recording, Transactions};
use crate::txn::{self, Access, Checked, Finding, Isolation, Transaction, Workload};
use crate::{Value, picture};

use super::options::{Options, Target};
use super::outcome::{Anomaly, CheckError, Input, NOTHING_SUCCEEDED, Outcome};
use super::{PRINTED_MAX, Progress, initial_to_nil};

pub(super) fn check(
    options: &Options,
    recording: &Recording<'_>,
    workload: Workload,
    initial: &Value,
    progress: Progress<'_>,
) -> Result<Outcome, CheckError> {
    let level = options.consistency.as_deref().unwrap_or("strict-serializable");
    let level = Isolation::named(level).ok_or_else(|| {
        let names = Isolation::ALL.map(Isolation::name).join(", ");
        format!("--consistency for transactions must be one of {names}, not {level}")
    })?;
    let read = recording.transactions(workload)?;
    let input = Input { counts: recording.counts(), size: read.transactions.len(), has_transactions: true };
    progress(Outcome::new(Finding::Unknown, level.name(), Some(input)));
    let mut transactions = with_nil_initial(&read.transactions, initial);
    if matches!(options.target, Target::Model(ModelName::Kv)) {
        read_empty_as(&mut transactions, &initial_to_nil(&Value::Nil, |value| value == initial));
    }
    let outcome = |checked: &Checked| {
        let anomalies =
            checked.report.anomalies.iter().map(|anomaly| explain(anomaly, level, &read)).collect();
        let outcome = Outcome { anomalies, ..Outcome::new(checked.finding, level.name(), Some(input)) };
        let outcome = match (checked.finding, checked.report.repeated.first()) {
            (Finding::Violated, _) => outcome,
            _ if input.counts.ok == 0 => outcome.unknown(NOTHING_SUCCEEDED),
            (Finding::Unknown, Some(key)) => outcome.unknown(format!(
                "reads of {key} are ambiguous because a value was written more than once, and no serial order was found"
            )),
            _ => match unverifiable(recording, level) {
                Some(reason) => outcome.unknown(reason),
                None => outcome,
            },
        };
        let forbidden = checked.report.anomalies.iter().find(|anomaly| level.forbids(anomaly.kind));
        let shown = forbidden.or(checked.report.anomalies.first());
        outcome.with_diagram(options, |title| picture::cycle(title, shown, &read.transactions))
    };
    let checked = Checked::by_graph(&transactions, workload, level);
    progress(outcome(&checked));
    Ok(outcome(&checked.by_search(&transactions, workload, level, &options.budget())))
}

/// Explains what the file lacks to prove `level`, if anything.
fn unverifiable(recording: &Recording<'_>, level: Isolation) -> Option<&'static str> {
    match level {
        Isolation::StrictSerializable if !recording.has_invocations() => {
            Some("real-time order needs invoke events; record them, or use --consistency serializable")
        }
        Isolation::SessionSerializable
            if recording.events().iter().any(|event| event.process == Value::Nil) =>
        {
            Some("session order needs a process in each event; record it, or use --consistency serializable")
        }
        _ => None,
    }
}

fn explain(anomaly: &txn::Anomaly, level: Isolation, read: &Transactions) -> Anomaly {
    let is_allowed = !level.forbids(anomaly.kind);
    let mut explanation = vec![format!("{anomaly}{}", if is_allowed { " (allowed)" } else { "" })];
    // The transaction that cannot be ordered is last, so omit from the front.
    let omitted = anomaly.transactions.len().saturating_sub(PRINTED_MAX);
    if omitted > 0 {
        explanation.push(format!("  ({omitted} earlier omitted)"));
    }
    for id in &anomaly.transactions[omitted..] {
        let accesses: Vec<String> = read.transactions[*id].accesses.iter().map(ToString::to_string).collect();
        explanation.push(format!("  T{id} on line {}: {}", read.lines[*id], accesses.join(", ")));
    }
    for (id, proof) in anomaly.proofs.iter().take(PRINTED_MAX) {
        explanation.push(format!("  T{id} on line {} {proof}", read.lines[*id]));
    }
    let lines = anomaly.transactions.iter().map(|id| read.lines[*id]).collect();
    Anomaly { kind: anomaly.kind.to_string(), is_allowed, lines, explanation }
}

/// Rewrites the initial value to nil, as the transaction checkers require.
fn with_nil_initial(transactions: &[Transaction], initial: &Value) -> Vec<Transaction> {
    let mut transactions = transactions.to_vec();
    for access in transactions.iter_mut().flat_map(|transaction| &mut transaction.accesses) {
        if let Access::Read { value, .. } | Access::Write { value, .. } = access {
            *value = initial_to_nil(value, |value| value == initial);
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
