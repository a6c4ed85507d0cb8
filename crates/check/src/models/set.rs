use std::collections::BTreeSet;

use super::super::model::{Decision, Effect, Model, Projection, Span};
use super::super::value::Value;
use super::trie::{PATH_BYTES, Trie};
use super::{Call, additions, bounds, if_outcome_matches, projection};

/// A set model, initially empty. Supports [`Call::Add`], [`Call::Remove`], [`Call::Contains`] and
/// [`Call::Read`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Set;

impl Model for Set {
    type State = Trie;
    type Input = Call;
    type Output = Value;

    fn initial(&self) -> Trie {
        Trie::default()
    }

    fn step(&self, state: &Trie, input: &Call, output: Option<&Value>) -> Option<Trie> {
        match input {
            Call::Add(item) => {
                let is_new = !state.contains(item);
                if_outcome_matches(output, is_new, ())
                    .map(|()| if is_new { state.with(item) } else { state.clone() })
            }
            Call::Remove(item) => {
                let was_present = state.contains(item);
                if_outcome_matches(output, was_present, ())
                    .map(|()| if was_present { state.without(item) } else { state.clone() })
            }
            Call::Contains(item) => if_outcome_matches(output, state.contains(item), state.clone()),
            Call::Read => output.is_none_or(|read| same_items(state, read)).then(|| state.clone()),
            _ => None,
        }
    }

    fn weight(&self, _: &Trie) -> usize {
        size_of::<Trie>() + PATH_BYTES
    }

    fn effect(&self, input: &Call, output: Option<&Value>) -> Effect {
        let denied = output == Some(&Value::Bool(false));
        match input {
            Call::Read | Call::Contains(_) => Effect::Observe,
            Call::Add(_) | Call::Remove(_) if denied => Effect::Observe,
            Call::Add(_) => Effect::Grow,
            _ => Effect::Any,
        }
    }

    fn foresees(&self, state: &Trie, input: &Call, output: Option<&Value>) -> bool {
        match (input, output) {
            (Call::Read, Some(Value::Set(read))) => {
                state.len() <= read.len() && state.items().iter().all(|item| read.binary_search(item).is_ok())
            }
            (Call::Read, Some(Value::Nil)) => state.len() == 0,
            (Call::Contains(item) | Call::Add(item) | Call::Remove(item), Some(Value::Bool(present))) => {
                // Additions cannot make an item absent, so an operation that missed the item needs it to be
                // absent now.
                *present || matches!(input, Call::Add(_)) || !state.contains(item)
            }
            _ => true,
        }
    }

    fn still_foresees(&self, state: &Trie, by: &Call, input: &Call, output: Option<&Value>) -> bool {
        match (by, input, output) {
            (Call::Add(item), Call::Read, Some(Value::Set(read))) => read.binary_search(item).is_ok(),
            _ => self.foresees(state, input, output),
        }
    }

    fn may_restore(&self, by: &Call, input: &Call, output: Option<&Value>) -> bool {
        match (by, input, output) {
            (Call::Remove(item), Call::Read, Some(Value::Set(read))) => read.binary_search(item).is_err(),
            (Call::Remove(item), Call::Contains(other) | Call::Remove(other), _) => item == other,
            _ => true,
        }
    }

    fn decide(&self, operations: &[Span<'_, Call, Value>]) -> Decision {
        match additions::decide(operations) {
            Decision::Unclear if bounds::members(operations) => Decision::Impossible,
            decision => decision,
        }
    }

    fn part(&self, input: &Call) -> Option<Value> {
        match input {
            Call::Add(item) | Call::Remove(item) | Call::Contains(item) => Some(item.clone()),
            _ => None,
        }
    }

    fn project(
        &self,
        operations: &[Span<'_, Call, Value>],
        keeps: &dyn Fn(usize) -> bool,
    ) -> Option<Projection<Value>> {
        Some(projection::collection(operations, keeps))
    }

    fn spell(&self, state: &Trie) -> String {
        Value::set(state.items().into_iter().cloned()).to_string()
    }
}

fn same_items(state: &Trie, read: &Value) -> bool {
    match read {
        Value::Set(items) => items.len() == state.len() && items.iter().all(|item| state.contains(item)),
        // Sorting is left for last, because most states fail at once.
        Value::List(items) => {
            items.len() >= state.len()
                && items.iter().rev().all(|item| state.contains(item))
                && items.iter().collect::<BTreeSet<_>>().len() == state.len()
        }
        Value::Nil => state.len() == 0,
        _ => false,
    }
}
