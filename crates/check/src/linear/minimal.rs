use std::collections::BTreeSet;
use std::fmt::Display;

use super::super::history::{History, Operation, OperationId};
use super::super::model::{Decision, Effect, Model};
use super::super::picture::{cut, cut_middle};
use super::super::thinning::{Thinning, effort_max};
use super::prepare::{Item, Prepared};
use super::search::{Progress, Search};
use super::{Budget, FIRST_TURN, Violation, blocks, decided, objects};

/// A minimized counterexample: a subset of a history that has no valid order.
#[doc(alias = "counterexample")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Minimal {
    /// The operation IDs in invocation order, or in search order for [`whole`](Self::whole). The operation that cannot
    /// be ordered is last.
    pub operations: Vec<usize>,
    /// Operations whose responses are irrelevant. They are kept because other operations observed their effects.
    pub optional: Vec<usize>,
    /// Whether minimization finished within its limits.
    pub complete: bool,
    /// The point where the counterexample starts, or `None` for the initial state.
    pub start: Option<Start>,
}

/// The quiescent point at which a counterexample starts. Only operations that never returned are in flight there.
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

    /// Formats the [`start`](Self::start) and up to the last 40 operations, one per line. `name` describes an
    /// operation.
    pub fn lines(&self, name: impl Fn(OperationId) -> String) -> Vec<String> {
        let pending = self.start.as_ref().map_or(&[][..], |start| &start.pending);
        let more = pending.len().saturating_sub(PENDING_MAX);
        let pending = &pending[more..];
        let more = (more > 0).then(|| format!("{more} more with an unknown outcome"));
        let before = pending.iter().map(|id| format!("{} (outcome unknown)", name(*id)));
        let start = self
            .start
            .as_ref()
            .map(|start| format!("{} (after this, {})", name(start.after), start.told(HELD_LETTERS_MAX)));
        let operations: Vec<_> = self.operations.iter().filter(|id| !pending.contains(id)).collect();
        let untold = operations.len().saturating_sub(TOLD_MAX);
        let operations = operations[untold..].iter().copied().map(|id| {
            let note = if self.optional.contains(id) { " (only its effect matters)" } else { "" };
            name(*id) + note
        });
        let untold = (untold > 0).then(|| format!("({untold} earlier omitted)"));
        let larger = "(may not be minimal: the effort limit was reached)";
        let larger = (!self.complete).then(|| larger.to_owned());
        more.into_iter().chain(before).chain(start).chain(untold).chain(operations).chain(larger).collect()
    }

    /// Returns two lines that show where the invalid response first differs from the most similar state or response.
    /// Empty if they share at most 16 leading characters.
    pub fn contrast<I, O: Display>(&self, history: &History<I, O>) -> Vec<String> {
        let answer = |id: &OperationId| history.operations()[*id].output().map(ToString::to_string);
        let Some(wrong) = self.operations.last().and_then(answer) else { return Vec::new() };
        let answers = self.operations.iter().filter_map(answer).map(|text| ("other output: ", text));
        let held =
            self.start.iter().flat_map(|start| &start.held).map(|text| ("the state was:", text.clone()));
        let common =
            |text: &str| wrong.chars().zip(text.chars()).take_while(|(one, other)| one == other).count();
        let others = answers.chain(held).filter(|(_, text)| *text != wrong && common(text) > CONTEXT_LETTERS);
        let Some((name, other)) = others.max_by_key(|(_, text)| common(text)) else { return Vec::new() };
        let around = |text: &str| {
            let rest: String = text.chars().skip(common(&other) - CONTEXT_LETTERS).collect();
            cut(&rest, 4 * CONTEXT_LETTERS)
        };
        vec![format!("this output:   …{}", around(&wrong)), format!("{name} …{}", around(&other))]
    }
}

impl Start {
    /// `the state was 39`, or `the state was 38 or 39`, in about so many letters.
    pub(crate) fn told(&self, letters: usize) -> String {
        let each = letters / self.held.len().max(1);
        let held: Vec<String> = self.held.iter().map(|held| cut_middle(held, each)).collect();
        format!("the state was {}", held.join(" or "))
    }
}

/// Minimizes a linearizability violation.
///
/// It discards responses and reads while the remainder still has no valid order. Both only relax constraints, so the
/// result proves that the whole history is invalid. It then drops operations that no other depends on. If that is
/// shorter, the result starts at a quiescent point ([`Start`]).
///
/// `effort` limits the events visited; 10 million take about a second. The effort is also limited to O(n log n) for n
/// operations. If it runs out, the result is correct but may not be minimal.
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
    minimal_spelt(model, history, violation, &budget, |state, _| model.spell(state))
}

/// The same, where `spell` puts in words what of a state the operations that are left are about.
pub(crate) fn minimal_spelt<M: Model>(
    model: &M,
    history: &History<M::Input, M::Output>,
    violation: &Violation,
    budget: &Budget,
    spell: impl Fn(&M::State, &[OperationId]) -> String,
) -> Minimal {
    let operations = history.operations();
    let whole = object(model, operations, violation.blocked);
    let items = prefix(operations, &whole, violation.blocked);
    let places = places(model, operations, &items);
    let mut least: Option<Minimal> = None;
    let mut left = budget.configurations.min(effort_max(whole.len()));
    for (tried, place) in places.iter().enumerate() {
        let share = left / (places.len() - tried) as u64;
        let mut shrink =
            Shrink { bytes: budget.bytes, ..Shrink::new(model, operations, violation.blocked, share) };
        let found = match place {
            0 => Some(shrink.refute(&items, &whole)),
            _ => shrink.refute_from(&items, *place),
        };
        left -= share - shrink.effort;
        let Some(found) = found.map(|items| shrink.told(items, &spell)) else { continue };
        let is_short = found.complete && found.operations.len() <= SHORT_MAX;
        if least.as_ref().is_none_or(|least| found.operations.len() < least.operations.len()) {
            least = Some(found);
        }
        if is_short {
            break;
        }
    }
    least.unwrap_or_else(|| Minimal::whole(violation))
}

/// All that was done to the object of the blocked operation, in the order of invocation.
fn object<M: Model>(model: &M, operations: &[Operation<M::Input, M::Output>], blocked: usize) -> Vec<Item> {
    let found = objects(model, operations).into_iter().find(|(_, ids)| ids.contains(&blocked));
    let mut ids = found.map_or_else(Vec::new, |(_, ids)| ids);
    ids.sort_by_key(|id| (operations[*id].invoked, *id));
    ids.into_iter().map(Item::whole).collect()
}

/// What of it had begun when the blocked operation returned.
fn prefix<I, O>(operations: &[Operation<I, O>], whole: &[Item], blocked: usize) -> Vec<Item> {
    let end = operations[blocked].returned().unwrap_or(u64::MAX);
    whole.iter().copied().filter(|item| operations[item.id].invoked <= end).collect()
}

/// Candidate start indices for the counterexample, most promising first. Decision procedures apply only at 0.
fn places<M: Model>(model: &M, operations: &[Operation<M::Input, M::Output>], items: &[Item]) -> Vec<usize> {
    if items.len() <= SHORT_MAX {
        return vec![0];
    }
    let (settled, quiet) = last_moments(model, operations, items);
    let mut places = vec![settled, 0, quiet];
    places.dedup();
    if settled == quiet {
        places.truncate(2);
    }
    places
}

/// The last index with only unknown operations in flight, and the last with none in flight.
pub(super) fn last_moments<M: Model>(
    model: &M,
    operations: &[Operation<M::Input, M::Output>],
    items: &[Item],
) -> (usize, usize) {
    let (mut settled, mut quiet) = (0, 0);
    let (mut returned, mut is_pending) = (0, false);
    for (place, item) in items.iter().enumerate() {
        let operation = &operations[item.id];
        if operation.invoked > returned {
            settled = place;
            quiet = if is_pending { quiet } else { place };
        }
        returned = returned.max(operation.returned().unwrap_or(0));
        is_pending |= may_come_late(model, operation);
    }
    (settled, quiet)
}

/// Whether it may take effect long after all that began with it is over.
fn may_come_late<M: Model>(model: &M, operation: &Operation<M::Input, M::Output>) -> bool {
    operation.output().is_none() && model.effect(&operation.call, None) != Effect::Observe
}

pub(super) struct Shrink<'a, M: Model> {
    model: &'a M,
    operations: &'a [Operation<M::Input, M::Output>],
    blocked: OperationId,
    effort: u64,
    /// The configurations that a search may visit beyond a linear number. Each search that gives up lowers it, because
    /// the next one is about nearly the same items.
    patience: u64,
    /// The memory limit of each search.
    bytes: usize,
    complete: bool,
    /// What the object can hold before the items.
    states: Vec<M::State>,
    /// The operation after which they begin and what was pending then, unless that is at the initial state.
    start: Option<(OperationId, Vec<OperationId>)>,
}

impl<'a, M: Model> Shrink<'a, M> {
    pub(super) fn new(
        model: &'a M,
        operations: &'a [Operation<M::Input, M::Output>],
        blocked: OperationId,
        effort: u64,
    ) -> Self {
        let states = vec![model.initial()];
        Self {
            model,
            operations,
            blocked,
            effort,
            patience: SEARCH_MAX,
            bytes: Budget::default().bytes,
            complete: true,
            states,
            start: None,
        }
    }

    /// What of the items can't be explained from the initial state on; of the `whole` object, if what has no order came
    /// later than the violation says.
    fn refute(&mut self, items: &[Item], whole: &[Item]) -> Vec<Item> {
        let mut items = self.as_known(items);
        let mut has_order = self.has_order(&items);
        if has_order == Some(true) {
            items = whole.to_vec();
            has_order = self.has_order(&items);
        }
        self.complete = has_order == Some(false);
        if self.complete { self.thin(items) } else { items }
    }

    /// What of the items from `place` on can't be explained, whatever the object held there. `None` if that can't be found
    /// out, or if they can: what was pending may have happened before, and is allowed to happen again.
    pub(super) fn refute_from(&mut self, items: &[Item], place: usize) -> Option<Vec<Item>> {
        let (before, after) = items.split_at(place);
        let ended = before.iter().filter_map(|item| Some((self.operations[item.id].returned()?, item.id)));
        let (_, last) = ended.max()?;
        self.effort = self.effort.checked_sub(before.len() as u64)?;
        let prepared = Prepared::new(self.model, self.operations, before);
        let mut search = Search::new(self.model, self.operations, prepared);
        let states = search.all_states(self.effort.min(SEARCH_MAX), self.bytes, STATES_MAX);
        self.effort -= search.configurations().min(self.effort);
        self.states = states.filter(|states| !states.is_empty())?;
        let is_pending = |item: &&Item| may_come_late(self.model, &self.operations[item.id]);
        let mut items: Vec<Item> = before.iter().filter(is_pending).copied().collect();
        self.start = Some((last, items.iter().map(|item| item.id).collect()));
        items.extend(after);
        let items = self.as_known(&items);
        (self.has_order(&items) == Some(false)).then(|| self.thin(items))
    }

    /// Without the answers that came after the blocked one: what explains them may have begun later than all items.
    fn as_known(&self, items: &[Item]) -> Vec<Item> {
        let end = self.operations.get(self.blocked).and_then(Operation::returned).unwrap_or(u64::MAX);
        self.without_answers(items, |place| self.operations[items[place].id].returned() > Some(end))
    }

    /// What is needed of items that have no order.
    fn thin(&mut self, mut items: Vec<Item>) -> Vec<Item> {
        self.complete &= self.relax(&mut items, Some(self.blocked));
        // What was decided without a search may blame a later answer than the first that is wrong.
        let others = self.without_answers(&items, |place| items[place].id == self.blocked);
        if self.has_order(&others) == Some(false) {
            items = others;
            let answers = items.iter().filter(|item| self.is_needed(**item)).map(|item| item.id);
            self.blocked = answers.max_by_key(|id| self.operations[*id].returned()).unwrap_or(self.blocked);
        }
        self.complete &= self.drop_optional(&mut items, self.blocked);
        items
    }

    fn told(self, items: Vec<Item>, spell: &impl Fn(&M::State, &[OperationId]) -> String) -> Minimal {
        let optional = items.iter().filter(|item| !self.is_needed(**item)).map(|item| item.id).collect();
        let mut operations: Vec<usize> = items.into_iter().map(|item| item.id).collect();
        operations.sort_by_key(|id| (*id == self.blocked, self.operations[*id].invoked, *id));
        let complete = self.complete && self.effort > 0;
        let start = self.start.map(|(after, mut pending)| {
            let mut held: Vec<String> = self.states.iter().map(|state| spell(state, &operations)).collect();
            held.sort();
            held.dedup();
            let kept: BTreeSet<_> = operations.iter().collect();
            pending.retain(|id| held.len() > 1 || kept.contains(id));
            Start { after, held, pending }
        });
        Minimal { operations, optional, complete, start }
    }
}

impl<M: Model> Thinning<M> for Shrink<'_, M> {
    fn model(&self) -> &M {
        self.model
    }

    fn operation(&self, id: OperationId) -> &Operation<M::Input, M::Output> {
        &self.operations[id]
    }

    fn is_spent(&self) -> bool {
        self.effort == 0
    }

    /// From any of the states that the object can hold before them.
    fn has_order(&mut self, items: &[Item]) -> Option<bool> {
        let mut outcome = Some(false);
        for state in self.states.clone() {
            let cost = items.len() as u64 * 2 + 1;
            if self.effort < cost {
                self.effort = 0;
                return None;
            }
            self.effort -= cost;
            let prepared = Prepared::new(self.model, self.operations, items);
            let mut search = match self.start {
                Some(_) => Search::from(self.model, self.operations, prepared, state),
                None => Search::new(self.model, self.operations, prepared),
            };
            // A first turn is too short for so many operations, but would look at each of them.
            let first_turn = if items.len() as u64 > FIRST_TURN { 0 } else { FIRST_TURN };
            let mut progress = search.run(self.effort.min(first_turn), self.bytes);
            if progress == Progress::Paused && self.start.is_none() {
                progress = match blocks::decide(self.model, self.operations, items, GUESSES * items.len()) {
                    Some(Ok(_)) => Progress::Done,
                    Some(Err(_)) => Progress::Stuck,
                    None => match decided::decide_quickly(self.model, self.operations, &search.prepared) {
                        Decision::Order(_) => Progress::Done,
                        Decision::Impossible => Progress::Stuck,
                        Decision::Unclear => progress,
                    },
                };
            }
            if progress == Progress::Paused {
                progress = search.run(self.effort.min(FIRST_TURN + cost + self.patience), self.bytes);
            }
            self.effort -= search.configurations().min(self.effort);
            match progress {
                Progress::Stuck => {}
                Progress::Done => return Some(true),
                Progress::Paused => {
                    (outcome, self.complete, self.patience) = (None, false, self.patience / 4);
                }
            }
        }
        outcome
    }
}

/// Configurations that one search of a part may look at.
const SEARCH_MAX: u64 = 100_000;
/// How often to guess which write a read saw, for one part.
const GUESSES: usize = 16;
/// A counterexample this short needs no later start point.
const SHORT_MAX: usize = 32;
/// The maximum number of possible states at a start point.
const STATES_MAX: usize = 8;
/// Print limits: operations, and characters of the starting state.
const TOLD_MAX: usize = 40;
const HELD_LETTERS_MAX: usize = 160;
/// The maximum number of pending operations to print.
const PENDING_MAX: usize = 8;
/// Letters that are shown before the one in which two texts differ.
const CONTEXT_LETTERS: usize = 16;
