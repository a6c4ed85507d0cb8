//! Counterexample minimization, shared by the linearizability and sequential consistency checkers.

use std::collections::BTreeMap;
use std::ops::Range;

use super::history::{Operation, OperationId};
use super::linear::Item;
use super::linear::intern::FastMap;
use super::model::{Access, Effect, Model};
use super::value::Value;

/// Minimization for any checker that can test a subset of a history.
pub(super) trait Minimizer<M: Model> {
    fn model(&self) -> &M;

    fn operation(&self, id: OperationId) -> &Operation<M::Input, M::Output>;

    /// Whether the items have a valid order. `None` if deciding that exceeds the effort limit.
    fn has_order(&mut self, items: &[Item]) -> Option<bool>;

    /// Whether no effort is left.
    fn is_exhausted(&self) -> bool;

    /// Drops optional writes whose value no operation reads. Such a write cannot make an invalid history
    /// valid.
    fn without_unread(&self, mut items: Vec<Item>) -> Vec<Item> {
        let access = |item: Item| {
            let operation = self.operation(item.id);
            self.model().access(&operation.call, operation.output().filter(|_| !item.relaxed))
        };
        let mut needed: BTreeMap<&Value, Option<FastMap<M::State, ()>>> = BTreeMap::new();
        for item in &items {
            let states =
                needed.entry(&self.operation(item.id).key).or_insert_with(|| Some(FastMap::default()));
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

    /// Whether the item has a response that a valid order must match.
    fn is_needed(&self, item: Item) -> bool {
        !item.relaxed && self.operation(item.id).output().is_some()
    }

    /// Discards the responses at the indices that `discards` selects. Read-only operations among them are
    /// dropped entirely.
    fn without_responses(&self, items: &[Item], discards: impl Fn(usize) -> bool) -> Vec<Item> {
        let left = items.iter().enumerate().filter_map(|(place, item)| {
            if !discards(place) {
                return Some(*item);
            }
            let operation = self.operation(item.id);
            let changes = self.model().effect(&operation.call, operation.output()) != Effect::Observe;
            changes.then_some(Item { relaxed: true, ..*item })
        });
        self.without_unread(left.collect())
    }

    /// Discards each response, except `kept`, that the violation does not need. Returns false if it stops
    /// early.
    fn relax(&mut self, items: &mut Vec<Item>, kept: Option<OperationId>) -> bool {
        let is_removable = |_: &Self, item: Item| !item.relaxed && Some(item.id) != kept;
        self.delta_debug(items, is_removable, |this, items, piece| {
            let left = this
                .without_responses(items, |place| piece.contains(&place) && Some(items[place].id) != kept);
            (left != items && this.has_order(&left) == Some(false)).then_some(left)
        })
    }

    /// Drops operations without a response, as long as that creates no new violation: the `blamed` response
    /// alone, and all the others together, must stay valid. Returns false if there are too many responses to
    /// try, or if it stops early.
    fn drop_optional(&mut self, items: &mut Vec<Item>, blamed: OperationId) -> bool {
        let needed: Vec<_> = items.iter().filter(|item| self.is_needed(**item)).map(|item| item.id).collect();
        if needed.len() > NEEDED_MAX {
            return false;
        }
        let is_valid_with = |this: &mut Self, items: &[Item], responses: &[OperationId]| {
            this.has_order(&this.without_responses(items, |place| !responses.contains(&items[place].id)))
        };
        let mut groups = vec![vec![blamed], needed.into_iter().filter(|id| *id != blamed).collect()];
        // A read of an unwritten value depends on no other operation.
        groups.retain(|responses| is_valid_with(self, items, responses) != Some(false));
        let is_removable = |this: &Self, item| !this.is_needed(item);
        self.delta_debug(items, is_removable, |this, items, piece| {
            let stays = |place: &usize| !piece.contains(place) || this.is_needed(items[*place]);
            let left: Vec<Item> = (0..items.len()).filter(stays).map(|place| items[place]).collect();
            let is_sound = left != items
                && groups.iter().all(|responses| is_valid_with(this, &left, responses) == Some(true));
            is_sound.then_some(left)
        })
    }

    /// Runs [`delta_debug`] with `remove`, which returns the items that are left without a piece. Pieces with
    /// no item that `is_removable` are skipped.
    fn delta_debug(
        &mut self,
        items: &mut Vec<Item>,
        is_removable: impl Fn(&Self, Item) -> bool,
        remove: impl Fn(&mut Self, &[Item], Range<usize>) -> Option<Vec<Item>>,
    ) -> bool {
        delta_debug(items, |items, piece| {
            if self.is_exhausted() {
                Attempt::Stop
            } else if items[piece.clone()].iter().any(|item| is_removable(self, *item)) {
                remove(self, items, piece).map_or(Attempt::Needed, Attempt::Reduced)
            } else {
                Attempt::Skipped
            }
        })
    }
}

/// The result of an attempt to remove a piece.
pub(super) enum Attempt<T> {
    /// The items that are left without the piece.
    Reduced(Vec<T>),
    Needed,
    /// The piece has nothing to remove.
    Skipped,
    Stop,
}

/// Delta debugging: attempts to remove ever smaller pieces, until no single item can be removed. Returns
/// false if it stops before that.
///
/// Each attempt takes linear time. So this stops if many items are left and many of their pieces are needed:
/// such a counterexample is too long to read.
pub(super) fn delta_debug<T>(
    items: &mut Vec<T>,
    mut attempt: impl FnMut(&[T], Range<usize>) -> Attempt<T>,
) -> bool {
    let mut length = items.len();
    let mut any = true;
    while length > 1 || any {
        length = length.min(items.len()).div_ceil(2);
        any = false;
        let mut start = 0;
        let mut needed_pieces = 0;
        while start < items.len() {
            let piece = start..(start + length).min(items.len());
            start = piece.end;
            match attempt(items, piece) {
                Attempt::Reduced(left) => {
                    // The removal shifted the next piece to the left.
                    start = start.saturating_sub(items.len() - left.len());
                    *items = left;
                    any = true;
                }
                Attempt::Needed if needed_pieces >= NEEDED_PIECES_MAX && items.len() > EXACT_MAX => {
                    return false;
                }
                Attempt::Needed => needed_pieces += 1,
                Attempt::Skipped => {}
                Attempt::Stop => return false,
            }
        }
    }
    true
}

/// The effort limit for a history of this size: enough for a few binary searches with a linear test.
pub(super) fn effort_max(operations: usize) -> u64 {
    let count = operations.max(1) as u64;
    EFFORT_BASE + 32 * count * u64::from(count.ilog2())
}

/// The effort that even a short history may take.
const EFFORT_BASE: u64 = 2_000_000;
/// With more responses than this, a counterexample is too long to read, so its optional operations are all
/// kept.
const NEEDED_MAX: usize = 64;
/// Up to this many items are minimized exactly. With more, minimization stops once over `NEEDED_PIECES_MAX`
/// pieces of one size are needed.
pub(super) const EXACT_MAX: usize = 256;
const NEEDED_PIECES_MAX: usize = 16;
