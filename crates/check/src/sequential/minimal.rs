use std::collections::BTreeMap;

use super::super::history::{History, Operation, OperationId, Reply};
use super::super::linear::intern::QuickMap;
use super::super::linear::{Budget, Item, Minimal, Verdict, Violation};
use super::super::model::{Access, Effect, Model};
use super::super::thinning::Thinning;
use super::super::value::Value;
use super::{Search, decide};

/// Minimizes a [sequential consistency](super::sequential()) violation, as [`minimal`](super::super::minimal) does for
/// linearizability.
///
/// `effort` limits the operations and search states visited.
pub fn minimal_sequential<M: Model>(
    model: &M,
    history: &History<M::Input, M::Output>,
    violation: &Violation,
    effort: u64,
) -> Minimal {
    let operations = history.operations();
    let mut shrink = Shrink { model, operations, effort, complete: true, blocked: violation.blocked };
    let tells = |id: &OperationId| match &operations[*id].reply {
        Reply::Returned { .. } => true,
        Reply::Failed => false,
        Reply::Unknown => model.effect(&operations[*id].call, None) != Effect::Observe,
    };
    let mut items: Vec<Item> = (0..operations.len()).filter(tells).map(Item::whole).collect();
    items = shrink.without_unread(items);
    if shrink.has_order(&items) != Some(false) {
        return Minimal::whole(violation);
    }
    shrink.complete &= shrink.relax(&mut items, None);
    let blocked = shrink.blocked;
    let complete = shrink.drop_optional(&mut items, blocked) && shrink.complete && !shrink.is_spent();
    let optional = items.iter().filter(|item| !shrink.is_needed(**item)).map(|item| item.id).collect();
    let mut left: Vec<OperationId> = items.into_iter().map(|item| item.id).collect();
    left.sort_by_key(|id| (*id == blocked, operations[*id].invoked, *id));
    Minimal { operations: left, optional, complete, start: None }
}

struct Shrink<'a, M: Model> {
    model: &'a M,
    operations: &'a [Operation<M::Input, M::Output>],
    effort: u64,
    complete: bool,
    /// What had no place in the last part that was violated.
    blocked: OperationId,
}

impl<M: Model> Shrink<'_, M> {
    fn access(&self, item: Item) -> Access<M::State> {
        let operation = &self.operations[item.id];
        self.model.access(&operation.call, operation.output().filter(|_| !item.relaxed))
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

    fn has_order(&mut self, items: &[Item]) -> Option<bool> {
        let Some(left) = self.effort.checked_sub(items.len() as u64 * 2 + 1) else {
            self.effort = 0;
            return None;
        };
        let part: Vec<_> = items
            .iter()
            .map(|Item { id, relaxed }| {
                let mut operation = self.operations[*id].clone();
                if *relaxed {
                    operation.reply = Reply::Unknown;
                }
                operation
            })
            .collect();
        let mut search = Search::new(self.model, &part);
        let budget = Budget { configurations: left.min(SEARCH_MAX), ..Budget::default() };
        let verdict = decide(&mut search, &budget);
        self.effort = left.saturating_sub(search.configurations);
        match &verdict {
            Verdict::Violated(found) => self.blocked = items[found.blocked].id,
            Verdict::Unknown(_) => self.complete = false,
            Verdict::Holds(_) => {}
        }
        (verdict.holds() || verdict.is_violated()).then(|| verdict.holds())
    }

    /// Without what may never have happened and sets a state that no other operation needs: no order becomes possible by it.
    fn without_unread(&self, mut items: Vec<Item>) -> Vec<Item> {
        let mut needed: BTreeMap<&Value, Option<QuickMap<M::State, ()>>> = BTreeMap::new();
        for item in &items {
            let states =
                needed.entry(&self.operations[item.id].key).or_insert_with(|| Some(QuickMap::default()));
            match self.access(*item) {
                Access::Read(state) | Access::Update { from: state, .. } => {
                    states.as_mut().map(|states| states.insert(state, ()));
                }
                Access::Write(_) => {}
                Access::Avoid(_) | Access::Other => *states = None,
            }
        }
        items.retain(|item| match (self.access(*item), &needed[&self.operations[item.id].key]) {
            (Access::Write(state), Some(states)) => self.is_needed(*item) || states.contains_key(&state),
            _ => true,
        });
        items
    }
}

/// Configurations that one search of a part may look at.
const SEARCH_MAX: u64 = 20_000;
