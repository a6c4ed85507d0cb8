use std::collections::BTreeSet;
use std::fmt::Display;

use super::super::history::{History, Operation, OperationId};
use super::super::minimization::{EXACT_MAX, effort_max};
use super::super::model::Model;
use super::super::picture::cut_middle;
use super::prepare::Item;
use super::shrink::{SHORT_MAX, Shrink, is_short, may_take_effect_later};
use super::{Budget, Violation, objects};

/// A minimized counterexample: a subset of a history that has no valid order.
#[doc(alias = "counterexample")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Minimal {
    /// The operation IDs in invocation order, or in search order for [`whole`](Self::whole). The operation
    /// that cannot be ordered is last.
    pub operations: Vec<usize>,
    /// Operations whose responses are irrelevant. They are kept because other operations observed their
    /// effects.
    pub optional: Vec<usize>,
    /// Whether minimization finished within its limits.
    pub complete: bool,
    /// The point where the counterexample starts, or `None` for the initial state.
    pub start: Option<Start>,
}

/// The quiescent point at which a counterexample starts. Only operations that never returned are in flight
/// there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Start {
    /// The last operation that returned before this point.
    pub after: usize,
    /// The object's possible states, formatted by [`Model::spell`]. Pending operations may still change them.
    pub held: Vec<String>,
    /// Operations in flight that are part of the counterexample or make the state ambiguous.
    pub pending: Vec<OperationId>,
}

impl Minimal {
    /// Returns the unminimized counterexample: the longest valid order, then the blocked operation.
    pub fn whole(violation: &Violation) -> Self {
        let operations = violation.longest.iter().copied().chain([violation.blocked]).collect();
        Self { operations, optional: Vec::new(), complete: false, start: None }
    }

    /// Formats the [`start`](Self::start) and up to the last 40 operations, one per line. If there are more,
    /// the [`optional`](Self::optional) ones are omitted. `name` describes an operation.
    pub fn lines(&self, name: impl Fn(OperationId) -> String) -> Vec<String> {
        let pending = self.start.as_ref().map_or(&[][..], |start| &start.pending);
        let more = pending.len().saturating_sub(PENDING_MAX);
        let pending = &pending[more..];
        let more = (more > 0).then(|| format!("{more} more with an unknown outcome"));
        let before = pending.iter().map(|id| format!("{} (outcome unknown)", name(*id)));
        let start = self
            .start
            .as_ref()
            .map(|start| format!("{} (after this, {})", name(start.after), start.describe(STATE_CHARS_MAX)));
        let optional: BTreeSet<_> = self.optional.iter().collect();
        let mut operations: Vec<_> = self.operations.iter().filter(|id| !pending.contains(id)).collect();
        let count = operations.len();
        if count > PRINTED_MAX {
            let last = operations.last().copied();
            operations.retain(|id| !optional.contains(id) || Some(*id) == last);
        }
        let earlier = operations.len().saturating_sub(PRINTED_MAX);
        let omitted = match (count - operations.len(), earlier) {
            (0, 0) => None,
            (0, _) => Some(format!("({earlier} earlier omitted)")),
            (effects, 0) => Some(format!("({effects} omitted: only their effects matter)")),
            (effects, _) => Some(format!("({} omitted)", effects + earlier)),
        };
        let operations = operations[earlier..].iter().copied().map(|id| {
            let note = if optional.contains(id) { " (only its effect matters)" } else { "" };
            name(*id) + note
        });
        let larger = "(may not be minimal: the effort limit was reached)";
        let larger = (!self.complete).then(|| larger.to_owned());
        more.into_iter().chain(before).chain(start).chain(omitted).chain(operations).chain(larger).collect()
    }

    /// Returns two lines that show where the invalid response first differs from the most similar state or
    /// response. Empty if they share at most 16 leading characters.
    pub fn contrast<I, O: Display>(&self, history: &History<I, O>) -> Vec<String> {
        let response = |id: &OperationId| history.operations()[*id].output().map(ToString::to_string);
        let Some(wrong) = self.operations.last().and_then(response) else { return Vec::new() };
        let responses = self.operations.iter().filter_map(response).map(|text| ("other output: ", text));
        let held =
            self.start.iter().flat_map(|start| &start.held).map(|text| ("the state was:", text.clone()));
        let common =
            |text: &str| wrong.chars().zip(text.chars()).take_while(|(one, other)| one == other).count();
        let others = responses.chain(held).filter(|(_, text)| *text != wrong && common(text) > CONTEXT_CHARS);
        let Some((name, other)) = others.max_by_key(|(_, text)| common(text)) else { return Vec::new() };
        let around = |text: &str| {
            let rest: String = text.chars().skip(common(&other) - CONTEXT_CHARS).collect();
            quorate_core::svg::truncate(&rest, 4 * CONTEXT_CHARS)
        };
        vec![format!("this output:   …{}", around(&wrong)), format!("{name} …{}", around(&other))]
    }
}

impl Start {
    /// Formats the states in about `max_chars` characters: `the state was 39`, or `the state was 38 or 39`.
    pub(crate) fn describe(&self, max_chars: usize) -> String {
        let each = max_chars / self.held.len().max(1);
        let held: Vec<String> = self.held.iter().map(|held| cut_middle(held, each)).collect();
        format!("the state was {}", held.join(" or "))
    }
}

/// Minimizes a linearizability violation.
///
/// It discards responses and reads while the remainder still has no valid order. Both only relax constraints,
/// so the result proves that the whole history is invalid. It then drops operations that no other depends on.
/// If that is shorter, the result starts at a quiescent point ([`Start`]).
///
/// A long history of a [`Queue`](crate::models::Queue), [`Set`](crate::models::Set), [`AppendList`](crate::models::AppendList) or
/// appended [`Kv`](crate::models::Kv) string can instead be reduced to a few items. The result then has the
/// operations on these items, and the reads that contradict them. Ignore the other items in those reads.
///
/// `effort` limits the events visited; 10 million take about a second. The effort is also limited to O(n log
/// n) for n operations. If it runs out, the result is correct but may not be minimal.
///
/// ```
/// use quorate_check::{Budget, Call, History, Register, Value, Verdict, linearizable, minimal};
///
/// let mut history = History::new();
/// for call in [Call::Read, Call::Write(5.into()), Call::Read] {
///     let id = history.invoke(1, Value::Nil, call);
///     history.returned(id, Value::Nil);
/// }
/// let model = Register::default();
/// let Verdict::Violated(violation) = linearizable(&model, &history, &Budget::default()) else {
///     panic!("the last read is stale");
/// };
/// assert_eq!(minimal(&model, &history, &violation, 1_000_000).operations, [1, 2]);
/// ```
#[doc(alias = "shrink")]
pub fn minimal<M: Model>(
    model: &M,
    history: &History<M::Input, M::Output>,
    violation: &Violation,
    effort: u64,
) -> Minimal {
    let budget = Budget { configurations: effort, ..Budget::default() };
    minimal_with_format(model, history, violation, &budget, |state, _| model.spell(state))
}

/// [`minimal`] with a custom state formatter. `spell` also gets the remaining operations, so that it can
/// print only the parts of the state that they access.
pub(crate) fn minimal_with_format<M: Model>(
    model: &M,
    history: &History<M::Input, M::Output>,
    violation: &Violation,
    budget: &Budget,
    spell: impl Fn(&M::State, &[OperationId]) -> String,
) -> Minimal {
    let operations = history.operations();
    let whole = object(model, operations, violation.blocked);
    let items = prefix(operations, &whole, violation.blocked);
    let mut left = budget.configurations.min(effort_max(whole.len()));
    let mut best: Option<Minimal> = None;
    if items.len() > SHORT_MAX {
        let mut shrink = Shrink::new(model, operations, violation.blocked, left, budget.bytes);
        best = shrink.project(&items, &whole);
        left = shrink.effort;
    }
    let mut start_points = start_points(model, operations, &items);
    // Only a later start can improve on a projection, and finding its states takes a search of all that
    // precedes it.
    start_points.retain(|place| best.is_none() || (*place > 0 && items.len() <= EXACT_MAX));
    for (tried, place) in start_points.iter().enumerate() {
        let share = left / (start_points.len() - tried) as u64;
        let mut shrink = Shrink::new(model, operations, violation.blocked, share, budget.bytes);
        let found = match place {
            0 => Some(shrink.refute(&items, &whole)),
            _ => shrink.refute_from(&items, *place),
        };
        left -= share - shrink.effort;
        let Some(found) = found.map(|items| shrink.into_minimal(items, &spell)) else { continue };
        let is_short = is_short(&found);
        if best.as_ref().is_none_or(|best| found.operations.len() < best.operations.len()) {
            best = Some(found);
        }
        if is_short {
            break;
        }
    }
    best.unwrap_or_else(|| Minimal::whole(violation))
}

/// All operations on the blocked operation's object, in invocation order.
fn object<M: Model>(model: &M, operations: &[Operation<M::Input, M::Output>], blocked: usize) -> Vec<Item> {
    let found = objects(model, operations).into_iter().find(|(_, ids)| ids.contains(&blocked));
    let mut ids = found.map_or_else(Vec::new, |(_, ids)| ids);
    // With cached keys, all models share the code of the sort.
    ids.sort_by_cached_key(|id| (operations[*id].invoked, *id));
    ids.into_iter().map(Item::whole).collect()
}

/// The operations of `whole` that were invoked by the time `blocked` returned.
fn prefix<I, O>(operations: &[Operation<I, O>], whole: &[Item], blocked: usize) -> Vec<Item> {
    let end = operations[blocked].returned().unwrap_or(u64::MAX);
    whole.iter().copied().filter(|item| operations[item.id].invoked <= end).collect()
}

/// Candidate start indices for the counterexample, most promising first. Decision procedures apply only at 0.
fn start_points<M: Model>(
    model: &M,
    operations: &[Operation<M::Input, M::Output>],
    items: &[Item],
) -> Vec<usize> {
    if items.len() <= SHORT_MAX {
        return vec![0];
    }
    let (settled, quiet) = last_quiescent_points(model, operations, items);
    let mut start_points = vec![settled, 0, quiet];
    start_points.dedup();
    if settled == quiet {
        start_points.truncate(2);
    }
    start_points
}

/// The last index with only unknown operations in flight, and the last with none in flight.
pub(super) fn last_quiescent_points<M: Model>(
    model: &M,
    operations: &[Operation<M::Input, M::Output>],
    items: &[Item],
) -> (usize, usize) {
    let mut settled = 0;
    let mut quiet = 0;
    let mut returned = 0;
    let mut is_pending = false;
    for (place, item) in items.iter().enumerate() {
        let operation = &operations[item.id];
        if operation.invoked > returned {
            settled = place;
            quiet = if is_pending { quiet } else { place };
        }
        returned = returned.max(operation.returned().unwrap_or(0));
        is_pending |= may_take_effect_later(model, operation);
    }
    (settled, quiet)
}

/// Print limits: operations, and characters of the starting state.
const PRINTED_MAX: usize = 40;
const STATE_CHARS_MAX: usize = 160;
/// The maximum number of pending operations to print.
const PENDING_MAX: usize = 8;
/// The number of characters shown before the first difference between two texts.
const CONTEXT_CHARS: usize = 16;
