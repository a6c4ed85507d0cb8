use std::collections::BTreeSet;

use crate::causal::{CausalError, Causality, causal_within};
use crate::linear::minimal_spelt;
use crate::read::Recorded;
use crate::session::{SessionError, VersionOrder, sessions};
use crate::txn::Finding;
use crate::{
    Budget, Call, Counts, Exhausted, History, Minimal, Model, Operation, Reply, Value, Verdict, Violation,
    linearizable, minimal_sequential, picture, sequential,
};

use super::options::Options;
use super::outcome::{Anomaly, Input, NOTHING_SUCCEEDED, Outcome, Refusal};
use super::{Progress, TOLD_MAX, renamed};

/// A check of single operations.
pub(super) struct Check<'a> {
    options: &'a Options,
    recorded: &'a Recorded,
    input: Input,
    progress: Progress<'a>,
}

impl<'a> Check<'a> {
    pub(super) fn new(
        options: &'a Options,
        recorded: &'a Recorded,
        counts: Counts,
        progress: Progress<'a>,
    ) -> Self {
        let input = Input { counts, size: recorded.history.operations().len(), has_transactions: false };
        Self { options, recorded, input, progress }
    }

    pub(super) fn run<M: Model<Input = Call, Output = Value>>(&self, model: &M) -> Result<Outcome, Refusal> {
        (self.progress)(self.outcome(Finding::Unknown));
        let (history, budget) = (&self.recorded.history, self.options.budget());
        let verdict = match self.options.property() {
            "linearizable" => linearizable(model, history, &budget),
            "sequential" => sequential(model, history, &budget),
            _ => return self.weaker(&from_nil(model, history)),
        };
        Ok(match verdict {
            Verdict::Holds(witness) => {
                let order: Vec<usize> = witness.orders.into_iter().flat_map(|(_, order)| order).collect();
                self.paint(self.passed(), None, &order)
            }
            Verdict::Violated(violation) => self.explain(model, &violation),
            Verdict::Unknown(Exhausted { key, configurations }) => {
                let (limit, flag) = if configurations < budget.configurations {
                    (format!("{} bytes", budget.bytes), "--memory-limit")
                } else {
                    (format!("{configurations} search states"), "--budget")
                };
                let reason = format!("the budget of {limit} ran out{}; try a larger {flag}", at_key(&key));
                self.paint(self.outcome(Finding::Unknown).unknown(reason), None, &[])
            }
        })
    }

    fn outcome(&self, finding: Finding) -> Outcome {
        Outcome::new(finding, self.options.property(), Some(self.input))
    }

    /// The outcome if no violation exists.
    fn passed(&self) -> Outcome {
        let outcome = self.outcome(Finding::Proved);
        // A failed compare-and-set can count as a response, and a read of nil as none.
        let is_vacuous = self.input.counts.ok == 0 || self.recorded.history.counts().ok == 0;
        if is_vacuous { outcome.unknown(NOTHING_SUCCEEDED) } else { outcome }
    }

    fn explain<M: Model<Input = Call, Output = Value>>(&self, model: &M, violation: &Violation) -> Outcome {
        let (recorded, history) = (self.recorded, &self.recorded.history);
        let outcome = |least: &Minimal| {
            // What has no place among the others is the last.
            let blocked = least.operations.last().copied().unwrap_or(violation.blocked);
            let violation = &Violation { blocked, ..violation.clone() };
            let anomaly = self.anomaly("no-order", &least.operations, tell(recorded, violation, least));
            Outcome { anomalies: vec![anomaly], ..self.outcome(Finding::Violated) }.drawn(
                self.options,
                |title| {
                    let words: History<_, _> = history.operations().iter().map(Operation::in_words).collect();
                    picture::minimal(title, &words, violation, least)
                },
            )
        };
        if self.options.time_limit.is_some() {
            (self.progress)(outcome(&Minimal::whole(violation)));
        }
        outcome(&if self.options.property() == "linearizable" {
            let budget = Budget { configurations: EFFORT, ..self.options.budget() };
            minimal_spelt(model, history, violation, &budget, |state, _| model.spell(state))
        } else {
            minimal_sequential(model, history, violation, EFFORT / 10)
        })
    }

    fn anomaly(&self, kind: &str, ids: &[usize], explanation: Vec<String>) -> Anomaly {
        let lines = ids.iter().map(|id| line(self.recorded, *id)).collect();
        Anomaly { kind: kind.to_owned(), is_allowed: false, lines, explanation }
    }

    /// Checks causal consistency or session guarantees.
    fn weaker(&self, history: &History) -> Result<Outcome, Refusal> {
        let broken = self.broken(history)?;
        let Some((_, _, shown)) = broken.first() else { return Ok(self.paint(self.passed(), None, &[])) };
        let mut outcome = self.outcome(Finding::Violated);
        for (kind, heading, ids) in broken.iter().take(TOLD_MAX) {
            let operations = ids.iter().map(|id| format!("  {}", describe(self.recorded, *id)));
            let explanation = [format!("{heading}:")].into_iter().chain(operations).collect();
            outcome.anomalies.push(self.anomaly(kind, ids, explanation));
        }
        if let Some(last) = outcome.anomalies.last_mut().filter(|_| broken.len() > TOLD_MAX) {
            last.explanation.push(format!("and {} more", broken.len() - TOLD_MAX));
        }
        Ok(self.paint(outcome, Some((&broken[0].1, shown)), &[]))
    }

    /// The name, description and operations of each violation of a weaker model.
    fn broken(&self, history: &History) -> Result<Vec<(String, String, Vec<usize>)>, String> {
        let (property, recorded) = (self.options.property(), self.recorded);
        let causality = match property {
            "causal" => Some(Causality::Weak),
            "causal-convergent" => Some(Causality::Convergent),
            "causal-memory" => Some(Causality::Memory),
            "session" => None,
            _ => {
                return Err(format!(
                    "--consistency must be linearizable, sequential, causal, causal-convergent, causal-memory or \
                     session, not {property}"
                ));
            }
        };
        let is_other =
            |one: &Operation| one.reply != Reply::Failed && !matches!(one.call, Call::Read | Call::Write(_));
        if let Some(id) = history.operations().iter().position(is_other) {
            return Err(format!(
                "cannot check {property}: line {} is neither a read nor a write; use linearizable or sequential",
                line(recorded, id)
            ));
        }
        if let Some(causality) = causality {
            let found =
                causal_within(history, causality, self.options.budget().bytes).map_err(
                    |error| match error {
                        CausalError::NotDifferentiated(first, second) => alike(recorded, first, second),
                        error => format!("{error}, or a larger --memory-limit"),
                    },
                )?;
            let told = found.map(|bad| {
                (bad.kind.to_string(), format!("{} ({})", bad.kind, bad.kind.meaning()), bad.operations)
            });
            return Ok(told.into_iter().collect());
        }
        let found = sessions(history, VersionOrder::Sessions)
            .map_err(|SessionError::NotDifferentiated(first, second)| alike(recorded, first, second))?;
        let told = found.into_iter().map(|breach| {
            let seen = breach.seen.map(|(first, second)| [first, second]).into_iter().flatten();
            let mut told: Vec<usize> = [breach.first, breach.second].into_iter().chain(seen).collect();
            // A read may be wrong by itself.
            told.dedup();
            (breach.guarantee.to_string(), breach.guarantee.to_string(), told)
        });
        Ok(told.collect())
    }

    /// Draws a violation's operations and blames the last, or else draws the whole history in `order`.
    fn paint(&self, outcome: Outcome, violation: Option<(&str, &[usize])>, order: &[usize]) -> Outcome {
        outcome.drawn(self.options, |title| {
            let operations = self.recorded.history.operations();
            let (title, shown, blocked) = match violation {
                Some((kind, ids)) => (format!("{title}: {kind}"), ids.to_vec(), ids.last().copied()),
                None => (title.to_owned(), (0..operations.len()).collect(), None),
            };
            let words: Vec<_> = shown.iter().map(|id| (*id, operations[*id].in_words())).collect();
            let shown: Vec<_> = words.iter().map(|(id, operation)| (*id, operation)).collect();
            picture::svg(&title, &shown, order, blocked)
        })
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

/// The error for writes whose values are not unique.
fn alike(recorded: &Recorded, first: usize, second: usize) -> String {
    let (first, second) = (line(recorded, first), line(recorded, second));
    if first == second {
        return format!("line {first} writes the initial value; this check requires unique values per key");
    }
    format!("lines {first} and {second} write the same value; this check requires unique values per key")
}

fn at_key(key: &Value) -> String {
    if *key == Value::Nil { String::new() } else { format!(" at key {key}") }
}

fn tell(recorded: &Recorded, violation: &Violation, least: &Minimal) -> Vec<String> {
    let indented = |line: String| format!("  {line}");
    let mut lines = vec![format!("this operation{} cannot be ordered:", at_key(&violation.key))];
    lines.push(indented(describe(recorded, violation.blocked)));
    lines.extend(difference(recorded, violation.blocked).map(indented));
    lines.extend(least.contrast(&recorded.history).into_iter().map(indented));
    lines.push(if least.complete { "minimal counterexample:" } else { "counterexample:" }.to_owned());
    lines.extend(least.lines(|id| describe(recorded, id)).into_iter().map(indented));
    lines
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
    let (mut strange, mut at_least) = (Vec::new(), "");
    match read.output().filter(|_| read.call == Call::Read)? {
        Value::Text(text) => {
            // What was appended before a write was over may rightly be gone.
            let resets = same.iter().filter(|(_, other)| {
                matches!(other.call, Call::Write(_) | Call::Cas { .. })
                    && Some(other.invoked) <= read.returned()
            });
            let reset = resets.map(|(_, write)| write.returned().unwrap_or(u64::MAX)).max();
            // Pieces mostly follow each other, so the search starts near the last one.
            let (mut from, mut misses) = (0usize, 0);
            lacking.retain(|(id, piece)| {
                let Value::Text(piece) = piece else { return false };
                misses < MISSES_MAX && Some(operations[*id].invoked) > reset && {
                    let near = (from.saturating_sub(NEAR_BYTES + NEAR_PIECES * piece.len())..=from)
                        .find(|at| text.is_char_boundary(*at));
                    let near = near.and_then(|near| Some(near + text[near..].find(&**piece)?));
                    let found = near.or_else(|| text.find(&**piece));
                    from = found.unwrap_or(from);
                    misses += usize::from(found.is_none());
                    found.is_none()
                }
            });
            at_least = if misses < MISSES_MAX { "" } else { "at least " };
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
        let more = if more > 0 { format!(" and {at_least}{more} more") } else { String::new() };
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

/// Events that may be walked over to find a small part of a history that is violated: some seconds.
const EFFORT: u64 = 30_000_000;
/// A longer line is cut to 80 characters on each side of an ellipsis.
const LINE_MAX: usize = 161;
/// The maximum number of differing items to print.
const DIFFERENT_MAX: usize = 8;
/// How far before its predecessor an appended piece is expected at most: so many bytes, and so many times its length.
const NEAR_BYTES: usize = 256;
const NEAR_PIECES: usize = 16;
/// The maximum number of missing pieces to look for. Each takes a pass over the whole string.
const MISSES_MAX: usize = 100;
