//! Counterexample minimization, shared by the linearizability and sequential consistency checkers.

use std::collections::BTreeMap;
use std::ops::Range;

use super::history::{Operation, OperationId};
use super::linear::Item;
use super::linear::intern::QuickMap;
use super::model::{Access, Effect, Model};
use super::value::Value;

/// Minimization for any checker that can test a subset of a history.
pub(super) trait Thinning<M: Model> {
    fn model(&self) -> &M;

    fn operation(&self, id: OperationId) -> &Operation<M::Input, M::Output>;

    /// Whether the items have an order; `None` if that takes too long to find out.
    fn has_order(&mut self, items: &[Item]) -> Option<bool>;

    /// Whether no effort is left.
    fn is_spent(&self) -> bool;

    /// Without what may never have happened and sets a state that no other operation needs: no order becomes possible by it.
    fn without_unread(&self, mut items: Vec<Item>) -> Vec<Item> {
        let access = |item: Item| {
            let operation = self.operation(item.id);
            self.model().access(&operation.call, operation.output().filter(|_| !item.relaxed))
        };
        let mut needed: BTreeMap<&Value, Option<QuickMap<M::State, ()>>> = BTreeMap::new();
        for item in &items {
            let states =
                needed.entry(&self.operation(item.id).key).or_insert_with(|| Some(QuickMap::default()));
            match access(*item) {
                Access::Read(state) | Access::Update { from: state, .. } => {
                    states.as_mut().map(|states| states.insert(state, ()));
                }
                Access::Write(_) => {}
                Access::Avoid(_) | Access::Other => *states = None,
            }
        }
        items.retain(|item| match (access(*item), &needed[&self.operation(item.id).key]) {
            (Access::Write(state), Some(states)) => self.is_needed(*item) || states.contains_key(&state),
            _ => true,
        });
        items
    }

    /// Whether its answer has to be explained.
    fn is_needed(&self, item: Item) -> bool {
        !item.relaxed && self.operation(item.id).output().is_some()
    }

    /// With the answers of some forgotten, by their places. Of what only observed nothing is left then.
    fn without_answers(&self, items: &[Item], forgets: impl Fn(usize) -> bool) -> Vec<Item> {
        let left = items.iter().enumerate().filter_map(|(place, item)| {
            if !forgets(place) {
                return Some(*item);
            }
            let operation = self.operation(item.id);
            let changes = self.model().effect(&operation.call, operation.output()) != Effect::Observe;
            changes.then_some(Item { relaxed: true, ..*item })
        });
        self.without_unread(left.collect())
    }

    /// Forgets all answers but the `kept` one without which there still is no order. False if too many are left.
    fn relax(&mut self, items: &mut Vec<Item>, kept: Option<OperationId>) -> bool {
        let is_spare = |_: &Self, item: Item| !item.relaxed && Some(item.id) != kept;
        self.by_pieces(items, is_spare, |this, items, piece| {
            let left =
                this.without_answers(items, |place| piece.contains(&place) && Some(items[place].id) != kept);
            (left != items && this.has_order(&left) == Some(false)).then_some(left)
        })
    }

    /// Leaves out operations without an answer as long as that makes nothing look wrong that was not: neither the `blamed`
    /// answer by itself, nor all others together. False if there are too many answers to try, or too many operations are left.
    fn drop_optional(&mut self, items: &mut Vec<Item>, blamed: OperationId) -> bool {
        let needed: Vec<_> = items.iter().filter(|item| self.is_needed(**item)).map(|item| item.id).collect();
        if needed.len() > NEEDED_MAX {
            return false;
        }
        let explains = |this: &mut Self, items: &[Item], answers: &[OperationId]| {
            this.has_order(&this.without_answers(items, |place| !answers.contains(&items[place].id)))
        };
        let mut groups = vec![vec![blamed], needed.into_iter().filter(|id| *id != blamed).collect()];
        // A read of an unwritten value depends on no other operation.
        groups.retain(|answers| explains(self, items, answers) != Some(false));
        let is_spare = |this: &Self, item| !this.is_needed(item);
        self.by_pieces(items, is_spare, |this, items, piece| {
            let stays = |place: &usize| !piece.contains(place) || this.is_needed(items[*place]);
            let left: Vec<Item> = (0..items.len()).filter(stays).map(|place| items[place]).collect();
            let is_fair =
                left != items && groups.iter().all(|answers| explains(this, &left, answers) == Some(true));
            is_fair.then_some(left)
        })
    }

    /// [`by_pieces`] with a `thinner` that returns what is left without a piece. It is offered only pieces with an item that
    /// `is_spare`.
    fn by_pieces(
        &mut self,
        items: &mut Vec<Item>,
        is_spare: impl Fn(&Self, Item) -> bool,
        thinner: impl Fn(&mut Self, &[Item], Range<usize>) -> Option<Vec<Item>>,
    ) -> bool {
        by_pieces(items, |items, piece| {
            if self.is_spent() {
                Attempt::Stop
            } else if items[piece.clone()].iter().any(|item| is_spare(self, *item)) {
                thinner(self, items, piece).map_or(Attempt::Needed, Attempt::Reduced)
            } else {
                Attempt::Skipped
            }
        })
    }
}

/// The result of an attempt to do without a piece.
pub(super) enum Attempt<T> {
    /// What is left without it.
    Reduced(Vec<T>),
    Needed,
    /// The piece has nothing to remove.
    Skipped,
    Stop,
}

/// Attempts to remove ever smaller pieces, until no single item can be removed. Returns false if it stops before that.
///
/// Each attempt takes linear time. So this stops if many items are left and many of their pieces are needed: such a
/// counterexample is too long to read.
pub(super) fn by_pieces<T>(
    items: &mut Vec<T>,
    mut attempt: impl FnMut(&[T], Range<usize>) -> Attempt<T>,
) -> bool {
    let (mut length, mut any) = (items.len(), true);
    while length > 1 || any {
        (length, any) = (length.min(items.len()).div_ceil(2), false);
        let (mut start, mut refused) = (0, 0);
        while start < items.len() {
            let piece = start..(start + length).min(items.len());
            start = piece.end;
            match attempt(items, piece) {
                Attempt::Reduced(left) => {
                    // The next piece lies further left by what is gone.
                    start = start.saturating_sub(items.len() - left.len());
                    (*items, any) = (left, true);
                }
                Attempt::Needed if refused >= REFUSED_MAX && items.len() > EXACT_MAX => return false,
                Attempt::Needed => refused += 1,
                Attempt::Skipped => {}
                Attempt::Stop => return false,
            }
        }
    }
    true
}

/// The most effort to spend on so many operations: enough for a few binary searches with a linear test.
pub(super) fn effort_max(operations: usize) -> u64 {
    let count = operations.max(1) as u64;
    EFFORT_BASE + 32 * count * u64::from(count.ilog2())
}

/// The effort that even a short history may take.
const EFFORT_BASE: u64 = 2_000_000;
/// So many answers are more than a person reads; what they need is then kept whole.
const NEEDED_MAX: usize = 64;
/// Up to this many items are minimized exactly. Of more, at most so many pieces of one size may be needed.
pub(super) const EXACT_MAX: usize = 256;
const REFUSED_MAX: usize = 16;
