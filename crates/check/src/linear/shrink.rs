//! One attempt to minimize a linearizability violation, within a limit on its effort.

use std::collections::BTreeSet;

use super::super::history::{Operation, OperationId};
use super::super::minimization::{EXACT_MAX, Minimizer};
use super::super::model::{Decision, Effect, Model};
use super::prepare::{Item, Prepared};
use super::search::{Progress, Search};
use super::{FIRST_ROUND, Minimal, Start, blocks, decided, projected};

pub(super) struct Shrink<'a, M: Model> {
    model: &'a M,
    operations: &'a [Operation<M::Input, M::Output>],
    blocked: OperationId,
    pub(super) effort: u64,
    /// The configurations that a search may visit beyond a linear number. Each search that gives up lowers
    /// it, because the next one covers nearly the same items.
    allowance: u64,
    /// The memory limit of each search.
    bytes: usize,
    complete: bool,
    /// The object's possible states before the items.
    states: Vec<M::State>,
    /// The last operation to return before the items, and the operations pending then. `None` if the items
    /// start from the initial state.
    start: Option<(OperationId, Vec<OperationId>)>,
}

impl<'a, M: Model> Shrink<'a, M> {
    pub(super) fn new(
        model: &'a M,
        operations: &'a [Operation<M::Input, M::Output>],
        blocked: OperationId,
        effort: u64,
        bytes: usize,
    ) -> Self {
        let states = vec![model.initial()];
        Self {
            model,
            operations,
            blocked,
            effort,
            allowance: SEARCH_MAX,
            bytes,
            complete: true,
            states,
            start: None,
        }
    }

    /// Minimizes the items from the initial state. If they have an order, the violation lies after the
    /// blocked operation, so this minimizes the `whole` history of the object instead.
    pub(super) fn refute(&mut self, items: &[Item], whole: &[Item]) -> Vec<Item> {
        let mut items = self.known_when_blocked(items);
        let mut has_order = self.has_order(&items);
        if has_order == Some(true) {
            items = whole.to_vec();
            has_order = self.has_order(&items);
        }
        self.complete = has_order == Some(false);
        if self.complete { self.minimize(items) } else { items }
    }

    /// Minimizes the items from `place` on, which must be invalid from every state that is possible there.
    /// Returns `None` if that cannot be decided or they are valid. They can be valid because a pending
    /// operation may count twice: in the starting state, and again after it.
    pub(super) fn refute_from(&mut self, items: &[Item], place: usize) -> Option<Vec<Item>> {
        let (before, after) = items.split_at(place);
        // Every attempt from a later state is a search. For many items, a decision procedure is much cheaper.
        if after.len() > EXACT_MAX && self.decide(&self.known_when_blocked(items)).is_some() {
            return None;
        }
        let ended = before.iter().filter_map(|item| Some((self.operations[item.id].returned()?, item.id)));
        let (_, last) = ended.max()?;
        self.effort = self.effort.checked_sub(before.len() as u64)?;
        let prepared = Prepared::new(self.model, self.operations, before);
        let mut search = Search::new(self.model, self.operations, prepared);
        let states = search.all_states(self.effort.min(SEARCH_MAX), self.bytes, STATES_MAX);
        self.effort -= search.configurations().min(self.effort);
        self.states = states.filter(|states| !states.is_empty())?;
        let is_pending = |item: &&Item| may_take_effect_later(self.model, &self.operations[item.id]);
        let mut items: Vec<Item> = before.iter().filter(is_pending).copied().collect();
        self.start = Some((last, items.iter().map(|item| item.id).collect()));
        items.extend(after);
        let items = self.known_when_blocked(&items);
        (self.has_order(&items) == Some(false)).then(|| self.minimize(items))
    }

    /// Minimizes a collection's history by projecting it onto a few items. `None` if that does not apply.
    pub(super) fn project(&mut self, items: &[Item], whole: &[Item]) -> Option<Minimal> {
        self.model.project(&[], &|_| true)?;
        let known = self.known_when_blocked(items);
        let mut best: Option<Minimal> = None;
        // Later responses can show with a few items what the first wrong one shows only with many. So the
        // first attempt gets only the effort that a short counterexample takes.
        for (items, share) in
            [(&known[..], SEARCH_MAX + FIRST_EFFORT * known.len() as u64), (whole, u64::MAX)]
        {
            if best.as_ref().is_some_and(is_short) || self.decide(items) != Some(false) {
                continue;
            }
            let reserved = self.effort.saturating_sub(share);
            self.effort -= reserved;
            let found = self.reduce(items, false);
            self.effort += reserved;
            best = found.into_iter().chain(best).min_by_key(|one| one.operations.len());
        }
        best.or_else(|| (self.has_order(&known) == Some(false)).then(|| self.reduce(&known, true))?)
    }

    /// Projects items that have no order. Long projections are searched only if refuting the items themselves
    /// `needs_search`.
    fn reduce(&mut self, items: &[Item], needs_search: bool) -> Option<Minimal> {
        let model = self.model;
        let bytes = self.bytes;
        let all = |count| Vec::from_iter((0..count).map(Item::whole));
        let mut left = projected::copy::<M>(self.operations, items);
        let complete = projected::reduce(model, &mut left, |operations| {
            let mut part = Shrink { allowance: 0, ..Shrink::new(model, operations, 0, self.effort, bytes) };
            let items = all(operations.len());
            let searches = needs_search || items.len() <= SHORT_MAX;
            let has_order = if searches { part.has_order(&items) } else { part.decide(&items) };
            self.effort = part.effort;
            (self.effort > 0).then_some(has_order == Some(false))
        });
        if !complete && left.len() > items.len() / 2 {
            return None;
        }
        let blocked = (0..left.len()).max_by_key(|place| left[*place].returned())?;
        let mut part = Shrink { complete, ..Shrink::new(model, &left, blocked, self.effort, bytes) };
        let items = if left.len() <= SHORT_MAX { part.minimize(all(left.len())) } else { all(left.len()) };
        self.effort = part.effort;
        let mut found = part.into_minimal(items, &|state, _| model.spell(state));
        for id in found.operations.iter_mut().chain(&mut found.optional) {
            *id = projected::id(&left[*id]);
        }
        Some(found)
    }

    /// Whether the items have an order from the initial state, if that can be decided without a search.
    fn decide(&mut self, items: &[Item]) -> Option<bool> {
        self.spend(items)?;
        self.decide_prepared(items, &Prepared::new(self.model, self.operations, items))
    }

    fn decide_prepared(&self, items: &[Item], prepared: &Prepared) -> Option<bool> {
        let spans = decided::spans(self.operations, prepared);
        match self.model.decide_quickly(&spans) {
            // In a long history, a wrong claim is cheaper than its verification: it only keeps more
            // operations.
            Decision::Order(order)
                if items.len() > EXACT_MAX || decided::is_linearization(self.model, &spans, &order) =>
            {
                Some(true)
            }
            Decision::Impossible => Some(false),
            _ => blocks::decide(self.model, self.operations, items, GUESSES * items.len())
                .map(|found| found.is_ok()),
        }
    }

    /// Deducts and returns the effort of one pass over the items. `None` if too little is left.
    fn spend(&mut self, items: &[Item]) -> Option<u64> {
        let cost = items.len() as u64 * 2 + 1;
        let left = self.effort.checked_sub(cost);
        self.effort = left.unwrap_or(0);
        left.map(|_| cost)
    }

    /// Discards the responses after the blocked one, because they may depend on operations invoked after all
    /// the items.
    fn known_when_blocked(&self, items: &[Item]) -> Vec<Item> {
        let end = self.operations.get(self.blocked).and_then(Operation::returned).unwrap_or(u64::MAX);
        self.without_responses(items, |place| self.operations[items[place].id].returned() > Some(end))
    }

    /// Reduces invalid items to those that the violation needs.
    fn minimize(&mut self, mut items: Vec<Item>) -> Vec<Item> {
        self.complete &= self.relax(&mut items, Some(self.blocked));
        // A decision procedure may blame a response later than the first invalid one.
        let others = self.without_responses(&items, |place| items[place].id == self.blocked);
        if self.has_order(&others) == Some(false) {
            items = others;
            let responses = items.iter().filter(|item| self.is_needed(**item)).map(|item| item.id);
            self.blocked = responses.max_by_key(|id| self.operations[*id].returned()).unwrap_or(self.blocked);
        }
        self.complete &= self.drop_optional(&mut items, self.blocked);
        items
    }

    pub(super) fn into_minimal(
        self,
        items: Vec<Item>,
        spell: &impl Fn(&M::State, &[OperationId]) -> String,
    ) -> Minimal {
        let optional = items.iter().filter(|item| !self.is_needed(**item)).map(|item| item.id).collect();
        let mut operations: Vec<usize> = items.into_iter().map(|item| item.id).collect();
        // With cached keys, all models share the code of the sort.
        operations.sort_by_cached_key(|id| (*id == self.blocked, self.operations[*id].invoked, *id));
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

impl<M: Model> Minimizer<M> for Shrink<'_, M> {
    fn model(&self) -> &M {
        self.model
    }

    fn operation(&self, id: OperationId) -> &Operation<M::Input, M::Output> {
        &self.operations[id]
    }

    fn is_exhausted(&self) -> bool {
        self.effort == 0
    }

    /// Whether the items have an order from any of the possible starting states.
    fn has_order(&mut self, items: &[Item]) -> Option<bool> {
        let mut outcome = Some(false);
        for state in self.states.clone() {
            let cost = self.spend(items)?;
            let prepared = Prepared::new(self.model, self.operations, items);
            let mut search = match self.start {
                Some(_) => Search::from(self.model, self.operations, prepared, state),
                None => match self.decide_prepared(items, &prepared) {
                    Some(has_order) => return Some(has_order),
                    None => Search::new(self.model, self.operations, prepared),
                },
            };
            let progress = search.run(self.effort.min(2 * FIRST_ROUND + cost + self.allowance), self.bytes);
            self.effort -= search.configurations().min(self.effort);
            match progress {
                Progress::Stuck => {}
                Progress::Done => return Some(true),
                Progress::Paused => {
                    (outcome, self.complete, self.allowance) = (None, false, self.allowance / 4);
                }
            }
        }
        outcome
    }
}

/// Whether the counterexample is minimal and short, so that no other attempt is needed.
pub(super) fn is_short(found: &Minimal) -> bool {
    found.complete && found.operations.len() <= SHORT_MAX
}

/// Whether the operation is an update with an unknown outcome, which can take effect at any later time.
pub(super) fn may_take_effect_later<M: Model>(model: &M, operation: &Operation<M::Input, M::Output>) -> bool {
    operation.output().is_none() && model.effect(&operation.call, None) != Effect::Observe
}

/// The configuration limit for one search of a subhistory.
const SEARCH_MAX: u64 = 100_000;
/// The effort per operation for the first projection.
const FIRST_EFFORT: u64 = 32;
/// How many times to guess the reads-from relation of one subhistory.
const GUESSES: usize = 16;
/// A counterexample this short needs no later start point.
pub(super) const SHORT_MAX: usize = 32;
/// The maximum number of possible states at a start point.
const STATES_MAX: usize = 8;
