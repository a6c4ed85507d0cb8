use super::super::history::{History, Operation, OperationId, Reply};
use super::super::linear::{Budget, Item, Minimal, Verdict, Violation};
use super::super::minimization::{Minimizer, effort_max};
use super::super::model::{Effect, Model};
use super::{Search, decide};

/// Minimizes a [sequential consistency](super::sequential()) violation, as [`minimal`](super::super::minimal)
/// does for linearizability.
///
/// `effort` limits the operations and search states visited. It is also limited to O(n log n) for n
/// operations.
pub fn minimal_sequential<M: Model>(
    model: &M,
    history: &History<M::Input, M::Output>,
    violation: &Violation,
    effort: u64,
) -> Minimal {
    let operations = history.operations();
    let effort = effort.min(effort_max(operations.len()));
    let mut shrink = Shrink { model, operations, effort, complete: true, blocked: violation.blocked };
    let is_relevant = |id: &OperationId| match &operations[*id].reply {
        Reply::Returned { .. } => true,
        Reply::Failed => false,
        Reply::Unknown => model.effect(&operations[*id].call, None) != Effect::Observe,
    };
    let mut items: Vec<Item> = (0..operations.len()).filter(is_relevant).map(Item::whole).collect();
    items = shrink.without_unread(items);
    if shrink.has_order(&items) != Some(false) {
        return Minimal::whole(violation);
    }
    shrink.complete &= shrink.relax(&mut items, None);
    let blocked = shrink.blocked;
    let complete = shrink.drop_optional(&mut items, blocked) && shrink.complete && !shrink.is_exhausted();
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
    /// The operation that could not be ordered in the last invalid subhistory.
    blocked: OperationId,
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
}

/// The configuration limit for one search of a subhistory.
const SEARCH_MAX: u64 = 20_000;
