use std::collections::BTreeSet;

use crate::causal::{CausalError, Causality, causal_within};
use crate::history::{Counts, Operation, Reply};
use crate::linear::{Exhausted, Minimal, Violation, minimal_with_format};
use crate::read::Recorded;
use crate::session::{SessionError, VersionOrder, sessions};
use crate::txn::Finding;
use crate::{
    Budget, Call, History, Model, Value, Verdict, linearizable, minimal_sequential, picture, sequential,
};

use super::options::Options;
use super::outcome::{Anomaly, CheckError, Input, NOTHING_SUCCEEDED, Outcome};
use super::{PRINTED_MAX, Progress, initial_to_nil};

/// A check of a non-transactional history.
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

    pub(super) fn run<M: Model<Input = Call, Output = Value>>(
        &self,
        model: &M,
    ) -> Result<Outcome, CheckError> {
        (self.progress)(self.outcome(Finding::Unknown));
        let history = &self.recorded.history;
        let budget = self.options.budget();
        let verdict = match self.options.property() {
            "linearizable" => linearizable(model, history, &budget),
            "sequential" => sequential(model, history, &budget),
            _ => return self.check_weaker(&with_nil_initial(model, history)),
        };
        Ok(match verdict {
            Verdict::Holds(witness) => {
                let order: Vec<usize> = witness.orders.into_iter().flat_map(|(_, order)| order).collect();
                self.draw(self.passed(), None, &order)
            }
            Verdict::Violated(violation) => self.explain(model, &violation),
            Verdict::Unknown(Exhausted { key, configurations }) => {
                let (limit, flag) = if configurations < budget.configurations {
                    (format!("{} bytes", budget.bytes), "--memory-limit")
                } else {
                    (format!("{configurations} search states"), "--budget")
                };
                let reason = format!("the budget of {limit} ran out{}; try a larger {flag}", at_key(&key));
                self.draw(self.outcome(Finding::Unknown).unknown(reason), None, &[])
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
        let recorded = self.recorded;
        let history = &self.recorded.history;
        let outcome = |counterexample: &Minimal| {
            // A counterexample lists the operation that cannot be ordered last.
            let blocked = counterexample.operations.last().copied().unwrap_or(violation.blocked);
            let violation = &Violation { blocked, ..violation.clone() };
            let anomaly = self.anomaly(
                "no-order",
                &counterexample.operations,
                explanation_lines(recorded, violation, counterexample),
            );
            Outcome { anomalies: vec![anomaly], ..self.outcome(Finding::Violated) }.with_diagram(
                self.options,
                |title| {
                    let words: History<_, _> = history.operations().iter().map(Operation::in_words).collect();
                    picture::minimal(title, &words, violation, counterexample)
                },
            )
        };
        if self.options.time_limit.is_some() {
            (self.progress)(outcome(&Minimal::whole(violation)));
        }
        outcome(&if self.options.property() == "linearizable" {
            let budget = Budget { configurations: EFFORT, ..self.options.budget() };
            minimal_with_format(model, history, violation, &budget, |state, _| model.spell(state))
        } else {
            minimal_sequential(model, history, violation, EFFORT / 10)
        })
    }

    fn anomaly(&self, kind: &str, ids: &[usize], explanation: Vec<String>) -> Anomaly {
        let lines = ids.iter().map(|id| line(self.recorded, *id)).collect();
        Anomaly { kind: kind.to_owned(), is_allowed: false, lines, explanation }
    }

    /// Checks causal consistency or session guarantees.
    fn check_weaker(&self, history: &History) -> Result<Outcome, CheckError> {
        let violations = self.violations(history)?;
        let Some((_, _, shown)) = violations.first() else { return Ok(self.draw(self.passed(), None, &[])) };
        let mut outcome = self.outcome(Finding::Violated);
        for (kind, heading, ids) in violations.iter().take(PRINTED_MAX) {
            let operations = ids.iter().map(|id| format!("  {}", describe(self.recorded, *id)));
            let explanation = [format!("{heading}:")].into_iter().chain(operations).collect();
            outcome.anomalies.push(self.anomaly(kind, ids, explanation));
        }
        if let Some(last) = outcome.anomalies.last_mut().filter(|_| violations.len() > PRINTED_MAX) {
            last.explanation.push(format!("and {} more", violations.len() - PRINTED_MAX));
        }
        Ok(self.draw(outcome, Some((&violations[0].1, shown)), &[]))
    }

    /// The name, description and operations of each violation of a weaker model.
    fn violations(&self, history: &History) -> Result<Vec<(String, String, Vec<usize>)>, String> {
        let property = self.options.property();
        let recorded = self.recorded;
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
                        CausalError::NotDifferentiated(first, second) => {
                            duplicate_write_error(recorded, first, second)
                        }
                        error => format!("{error}, or a larger --memory-limit"),
                    },
                )?;
            let described = found.map(|bad| {
                (bad.kind.to_string(), format!("{} ({})", bad.kind, bad.kind.meaning()), bad.operations)
            });
            return Ok(described.into_iter().collect());
        }
        let found = sessions(history, VersionOrder::Sessions).map_err(
            |SessionError::NotDifferentiated(first, second)| duplicate_write_error(recorded, first, second),
        )?;
        let described = found.into_iter().map(|violation| {
            let seen = violation.seen.map(|(first, second)| [first, second]).into_iter().flatten();
            let mut ids: Vec<usize> = [violation.first, violation.second].into_iter().chain(seen).collect();
            // A thin-air read is both `first` and `second`.
            ids.dedup();
            (violation.guarantee.to_string(), violation.guarantee.to_string(), ids)
        });
        Ok(described.collect())
    }

    /// Draws a violation's operations and blames the last, or else draws the whole history in `order`.
    fn draw(&self, outcome: Outcome, violation: Option<(&str, &[usize])>, order: &[usize]) -> Outcome {
        outcome.with_diagram(self.options, |title| {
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
fn with_nil_initial<M: Model<Input = Call, Output = Value>>(model: &M, history: &History) -> History {
    let state = model.initial();
    let is_initial = |value: &Value| model.step(&state, &Call::Read, Some(value)).is_some();
    let rewrite = |operation: &Operation| {
        let mut operation = operation.clone();
        match (&mut operation.call, &mut operation.reply) {
            (Call::Read, Reply::Returned { output: value, .. }) | (Call::Write(value), _) => {
                *value = initial_to_nil(value, is_initial);
            }
            _ => {}
        }
        operation
    };
    history.operations().iter().map(rewrite).collect()
}

/// The error for writes whose values are not unique.
fn duplicate_write_error(recorded: &Recorded, first: usize, second: usize) -> String {
    let first = line(recorded, first);
    let second = line(recorded, second);
    if first == second {
        return format!("line {first} writes the initial value; this check requires unique values per key");
    }
    format!("lines {first} and {second} write the same value; this check requires unique values per key")
}

fn at_key(key: &Value) -> String {
    if *key == Value::Nil { String::new() } else { format!(" at key {key}") }
}

fn explanation_lines(recorded: &Recorded, violation: &Violation, counterexample: &Minimal) -> Vec<String> {
    let indented = |line: String| format!("  {line}");
    let mut lines = vec![format!("this operation{} cannot be ordered:", at_key(&violation.key))];
    lines.push(indented(describe(recorded, violation.blocked)));
    lines.extend(difference(recorded, violation.blocked).map(indented));
    lines.extend(counterexample.contrast(&recorded.history).into_iter().map(indented));
    lines
        .push(if counterexample.complete { "minimal counterexample:" } else { "counterexample:" }.to_owned());
    lines.extend(counterexample.lines(|id| describe(recorded, id)).into_iter().map(indented));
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
    let mut missing: Vec<_> = added
        .clone()
        .filter(|(id, _)| operations[*id].returned().is_some_and(|at| at < read.invoked))
        .collect();
    let mut unexpected = Vec::new();
    let mut at_least = "";
    match read.output().filter(|_| read.call == Call::Read)? {
        Value::Text(text) => {
            // A write may have overwritten any append that was invoked before the write returned.
            let resets = same.iter().filter(|(_, other)| {
                matches!(other.call, Call::Write(_) | Call::Cas { .. })
                    && Some(other.invoked) <= read.returned()
            });
            let reset = resets.map(|(_, write)| write.returned().unwrap_or(u64::MAX)).max();
            // Pieces usually appear in append order, so the search starts near the last match.
            let mut from = 0usize;
            let mut misses = 0;
            missing.retain(|(id, piece)| {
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
            let mut accounted: BTreeSet<&Value> = list.items()?.iter().collect();
            unexpected.extend(
                accounted.difference(&added.map(|(_, item)| item).collect()).map(ToString::to_string),
            );
            accounted.extend(same.iter().filter_map(|(_, other)| {
                if let Call::Remove(item) = &other.call { Some(item) } else { None }
            }));
            missing.retain(|(_, item)| accounted.insert(item));
        }
    }
    let missing: Vec<_> =
        missing.iter().map(|(id, item)| format!("{item} (line {})", line(recorded, *id))).collect();
    let listed = |items: &[String]| {
        let more = items.len().saturating_sub(DIFFERENT_MAX);
        let more = if more > 0 { format!(" and {at_least}{more} more") } else { String::new() };
        picture::cut_middle(&items[..items.len().min(DIFFERENT_MAX)].join(", "), LINE_MAX) + &more
    };
    match (missing.is_empty(), unexpected.is_empty()) {
        (true, true) => None,
        (false, true) => Some(format!("missing: {}", listed(&missing))),
        (true, false) => Some(format!("never added: {}", listed(&unexpected))),
        (false, false) => {
            Some(format!("missing: {}; never added: {}", listed(&missing), listed(&unexpected)))
        }
    }
}

fn line(recorded: &Recorded, id: usize) -> u32 {
    recorded.lines.get(id).copied().unwrap_or_default()
}

fn describe(recorded: &Recorded, id: usize) -> String {
    let operation = recorded.history.operations()[id].in_words();
    let name = recorded.names.iter().find(|(process, _)| *process == operation.process);
    let process = name.map_or_else(|| operation.process.to_string(), |(_, name)| name.clone());
    let response = match operation.output() {
        Some(output) => format!("-> {output}"),
        None => "-> unknown".to_owned(),
    };
    let line = line(recorded, id);
    picture::cut_middle(
        &format!("line {line:<5} process {process:<4} {} {response}", operation.asked()),
        LINE_MAX,
    )
}

/// The number of events that minimization may visit. This takes a few seconds.
const EFFORT: u64 = 30_000_000;
/// A longer line is cut to 80 characters on each side of an ellipsis.
const LINE_MAX: usize = 161;
/// The maximum number of differing items to print.
const DIFFERENT_MAX: usize = 8;
/// How far before the previous match to look for an appended piece: `NEAR_BYTES` plus `NEAR_PIECES` times its
/// length.
const NEAR_BYTES: usize = 256;
const NEAR_PIECES: usize = 16;
/// The maximum number of missing pieces to look for. Each takes a pass over the whole string.
const MISSES_MAX: usize = 100;
