use std::cell::Cell;
use std::rc::Rc;

/// The failure budget: whether another node can crash without exceeding
/// [`Faults::down_max`](crate::Faults::down_max).
///
/// The world limits its scheduled crashes but always executes [`Action::Crash`](crate::Action::Crash). A node
/// should therefore check the budget before it injects a fatal disk failure. Clones share the budget.
#[doc(alias = "failure budget")]
#[derive(Clone, Debug, Default)]
pub struct Allowance(Rc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    down: Cell<usize>,
    down_max: Cell<Option<usize>>,
}

impl Allowance {
    /// Returns whether another node can go down. Always true without a limit.
    pub fn one_more(&self) -> bool {
        self.0.down_max.get().is_none_or(|most| self.0.down.get() < most)
    }

    pub(super) fn set_down(&self, down: usize) {
        self.0.down.set(down);
    }

    pub(super) fn set_down_max(&self, most: Option<usize>) {
        self.0.down_max.set(most);
    }
}
