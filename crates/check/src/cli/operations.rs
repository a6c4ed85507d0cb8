use std::collections::BTreeSet;
use std::process::ExitCode;

use crate::causal::{CausalError, Causality, causal};
use crate::read::Recorded;
use crate::session::{SessionError, VersionOrder, sessions};
use crate::{
    Call, History, Minimal, Model, Operation, Reply, Value, Verdict, Violation, linearizable, minimal,
    minimal_sequential, picture, sequential,
};

use super::options::Options;
use super::{TOLD_MAX, UNKNOWN, VIOLATED, counted, draw, held, renamed, say};

pub(super) fn check<M: Model<Input = Call, Output = Value>>(
    options: &Options,
    recorded: &Recorded,
    model: &M,
) -> Result<ExitCode, String> {
    let property = options.consistency.as_deref().unwrap_or("linearizable");
    let verdict = match property {
        "linearizable" => linearizable(model, &recorded.history, &options.budget()),
        "sequential" => sequential(model, &recorded.history, &options.budget()),
        _ => return weaker(options, recorded, &from_nil(model, &recorded.history), property),
    };
    let operations = recorded.history.operations();
    let file = options.file.display();
    match &verdict {
        Verdict::Holds(witness) => {
            say!("{file}: {property} ({})", counted(operations.len(), "operation"));
            let order: Vec<usize> = witness.orders.iter().flat_map(|(_, order)| order).copied().collect();
            let shown: Vec<usize> = (0..operations.len()).collect();
            Ok(held(paint(options, recorded, &format!("{file}: {property}"), &shown, &order, None)))
        }
        Verdict::Violated(violation) => {
            say!("{file}: NOT {property} ({})", counted(operations.len(), "operation"));
            let least = if property == "linearizable" {
                minimal(model, &recorded.history, violation, EFFORT)
            } else {
                minimal_sequential(model, &recorded.history, violation, EFFORT / 10)
            };
            // What has no place among the others is the last.
            let blocked = least.operations.last().copied().unwrap_or(violation.blocked);
            let violation = &Violation { blocked, ..violation.clone() };
            tell(recorded, violation, &least);
            let title = format!("{file}: not {property}");
            draw(options, || {
                let words: History<_, _> = operations.iter().map(Operation::in_words).collect();
                picture::minimal(&title, &words, violation, &least)
            });
            Ok(ExitCode::from(VIOLATED))
        }
        Verdict::Unknown(exhausted) => {
            say!(
                "{file}: unknown; the budget of {} search states ran out{}; try a larger --budget",
                exhausted.configurations,
                at_key(&exhausted.key)
            );
            let shown: Vec<usize> = (0..operations.len()).collect();
            paint(options, recorded, &format!("{file}: unknown"), &shown, &[], None);
            Ok(ExitCode::from(UNKNOWN))
        }
    }
}

/// Rewrites initial values to nil, as the causal and session checkers require.
fn from_nil<M: Model<Input = Call, Output = Value>>(model: &M, history: &History) -> History {
    let state = model.initial();
    let is_initial = |value: &Value| model.step(&state, &Call::Read, Some(value)).is_some();
    let told_anew = |operation: &Operation| {
        let mut operation = operation.clone();
        match (&mut operation.call, &mut operation.reply) {
            (Call::Read, Reply::Returned { output: value, .. }) | (Call::Write(value), _) => {
                *value = renamed(value, is_initial);
            }
            _ => {}
        }
        operation
    };
    history.operations().iter().map(told_anew).collect()
}

/// Checks causal consistency or session guarantees.
fn weaker(
    options: &Options,
    recorded: &Recorded,
    history: &History,
    property: &str,
) -> Result<ExitCode, String> {
    let file = options.file.display();
    let causality = match property {
        "causal" => Some(Causality::Weak),
        "causal-convergent" => Some(Causality::Convergent),
        "causal-memory" => Some(Causality::Memory),
        "session" => None,
        _ => {
            return Err(format!(
                "--consistency must be linearizable, sequential, causal, causal-convergent, causal-memory or session, \
                 not {property}"
            ));
        }
    };
    let is_other =
        |one: &Operation| one.reply != Reply::Failed && !matches!(one.call, Call::Read | Call::Write(_));
    if let Some(id) = history.operations().iter().position(is_other) {
        return Err(format!(
            "{file}: cannot check {property}: line {} is neither a read nor a write; use linearizable or sequential",
            line(recorded, id)
        ));
    }
    let broken: Vec<(String, Vec<usize>)> = match causality {
        Some(causality) => causal(history, causality)
            .map_err(|error| match error {
                CausalError::NotDifferentiated(first, second) => alike(options, recorded, first, second),
                error => format!("{file}: {error}"),
            })?
            .map(|bad| (format!("{} ({})", bad.kind, bad.kind.meaning()), bad.operations))
            .into_iter()
            .collect(),
        None => sessions(history, VersionOrder::Sessions)
            .map_err(|SessionError::NotDifferentiated(first, second)| {
                alike(options, recorded, first, second)
            })?
            .into_iter()
            .map(|breach| {
                let seen = breach.seen.map(|(first, second)| [first, second]).into_iter().flatten();
                let mut told: Vec<usize> = [breach.first, breach.second].into_iter().chain(seen).collect();
                // A read may be wrong by itself.
                told.dedup();
                (breach.guarantee.to_string(), told)
            })
            .collect(),
    };
    let operations = recorded.history.operations().len();
    let count = counted(operations, "operation");
    let Some((kind, shown)) = broken.first() else {
        say!("{file}: {property} ({count})");
        let shown: Vec<usize> = (0..operations).collect();
        return Ok(held(paint(options, recorded, &format!("{file}: {property}"), &shown, &[], None)));
    };
    say!("{file}: NOT {property} ({count})");
    for (kind, operations) in broken.iter().take(TOLD_MAX) {
        say!("  {kind}:");
        for id in operations {
            say!("    {}", describe(recorded, *id));
        }
    }
    if broken.len() > TOLD_MAX {
        say!("  and {} more", broken.len() - TOLD_MAX);
    }
    let title = format!("{file}: not {property}: {kind}");
    paint(options, recorded, &title, shown, &[], shown.last().copied());
    Ok(ExitCode::from(VIOLATED))
}

/// The error for writes whose values are not unique.
fn alike(options: &Options, recorded: &Recorded, first: usize, second: usize) -> String {
    let (file, first, second) = (options.file.display(), line(recorded, first), line(recorded, second));
    if first == second {
        return format!(
            "{file}: line {first} writes the initial value; this check requires unique values per key"
        );
    }
    format!(
        "{file}: lines {first} and {second} write the same value; this check requires unique values per key"
    )
}

fn at_key(key: &Value) -> String {
    if *key == Value::Nil { String::new() } else { format!(" at key {key}") }
}

fn tell(recorded: &Recorded, violation: &Violation, least: &Minimal) {
    say!("  this operation{} cannot be ordered:", at_key(&violation.key));
    say!("    {}", describe(recorded, violation.blocked));
    for difference in
        difference(recorded, violation.blocked).into_iter().chain(least.contrast(&recorded.history))
    {
        say!("    {difference}");
    }
    let part = if least.complete { "minimal counterexample" } else { "counterexample" };
    say!("  {part}:");
    for line in least.lines(|id| describe(recorded, id)) {
        say!("    {line}");
    }
}

/// Lists the missing and unexpected items of a long read.
fn difference(recorded: &Recorded, id: usize) -> Option<String> {
    let operations = recorded.history.operations();
    let read = &operations[id];
    let same: Vec<_> = operations
        .iter()
        .enumerate()
        .filter(|(_, other)| other.key == read.key && other.reply != Reply::Failed)
        .collect();
    let added = same.iter().filter_map(|(id, other)| match &other.call {
        Call::Add(item) | Call::Append(item) => Some((*id, item)),
        _ => None,
    });
    let mut lacking: Vec<_> = added
        .clone()
        .filter(|(id, _)| operations[*id].returned().is_some_and(|at| at < read.invoked))
        .collect();
    let mut strange = Vec::new();
    match read.output().filter(|_| read.call == Call::Read)? {
        Value::Text(text) => {
            // What was appended before a write was over may rightly be gone.
            let resets = same.iter().filter(|(_, other)| {
                matches!(other.call, Call::Write(_) | Call::Cas { .. })
                    && Some(other.invoked) <= read.returned()
            });
            let reset = resets.map(|(_, write)| write.returned().unwrap_or(u64::MAX)).max();
            lacking.retain(|(id, piece)| {
                Some(operations[*id].invoked) > reset
                    && matches!(piece, Value::Text(piece) if !text.contains(&**piece))
            });
        }
        list => {
            let mut told: BTreeSet<&Value> = list.items()?.iter().collect();
            strange.extend(told.difference(&added.map(|(_, item)| item).collect()).map(ToString::to_string));
            told.extend(same.iter().filter_map(|(_, other)| {
                if let Call::Remove(item) = &other.call { Some(item) } else { None }
            }));
            lacking.retain(|(_, item)| told.insert(item));
        }
    }
    let lacking: Vec<_> =
        lacking.iter().map(|(id, item)| format!("{item} (line {})", line(recorded, *id))).collect();
    let listed = |items: &[String]| {
        let more = items.len().saturating_sub(DIFFERENT_MAX);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        picture::cut_middle(&items[..items.len().min(DIFFERENT_MAX)].join(", "), LINE_MAX) + &more
    };
    match (lacking.is_empty(), strange.is_empty()) {
        (true, true) => None,
        (false, true) => Some(format!("missing: {}", listed(&lacking))),
        (true, false) => Some(format!("never added: {}", listed(&strange))),
        (false, false) => Some(format!("missing: {}; never added: {}", listed(&lacking), listed(&strange))),
    }
}

fn line(recorded: &Recorded, id: usize) -> u32 {
    recorded.lines.get(id).copied().unwrap_or_default()
}

fn describe(recorded: &Recorded, id: usize) -> String {
    let operation = recorded.history.operations()[id].in_words();
    let name = recorded.names.iter().find(|(process, _)| *process == operation.process);
    let process = name.map_or_else(|| operation.process.to_string(), |(_, name)| name.clone());
    let answer = match operation.output() {
        Some(output) => format!("-> {output}"),
        None => "-> unknown".to_owned(),
    };
    let line = line(recorded, id);
    picture::cut_middle(
        &format!("line {line:<5} process {process:<4} {} {answer}", operation.asked()),
        LINE_MAX,
    )
}

fn paint(
    options: &Options,
    recorded: &Recorded,
    title: &str,
    shown: &[usize],
    order: &[usize],
    blocked: Option<usize>,
) -> bool {
    draw(options, || {
        let operations = recorded.history.operations();
        let words: Vec<_> = shown.iter().map(|id| (*id, operations[*id].in_words())).collect();
        let shown: Vec<_> = words.iter().map(|(id, operation)| (*id, operation)).collect();
        picture::svg(title, &shown, order, blocked)
    })
}

/// Events that may be walked over to find a small part of a history that is violated: some seconds.
const EFFORT: u64 = 30_000_000;
/// A longer line is cut to 80 characters on each side of an ellipsis.
const LINE_MAX: usize = 161;
/// The maximum number of differing items to print.
const DIFFERENT_MAX: usize = 8;
