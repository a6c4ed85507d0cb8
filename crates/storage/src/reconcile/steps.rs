/// A work budget that keeps each call short. Later calls resume the remaining work.
///
/// One step processes one coded symbol, in roughly 20 ns. Decoding or encoding an item costs [`Steps::ITEM`].
/// A call exceeds its budget by at most one message's work.
#[doc(alias = "budget")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Steps {
    max: usize,
    taken: usize,
}

impl Steps {
    /// The cost of one item: about 25 coded symbols and a lookup.
    pub const ITEM: usize = 40;

    /// Creates a budget of `max` steps.
    pub const fn new(max: usize) -> Self {
        Self { max, taken: 0 }
    }

    /// Creates an unlimited budget.
    pub const fn unlimited() -> Self {
        Self::new(usize::MAX)
    }

    /// The number of steps used.
    pub const fn taken(&self) -> usize {
        self.taken
    }

    /// Whether any steps remain.
    pub const fn are_left(&self) -> bool {
        self.taken < self.max
    }

    #[doc(hidden)]
    pub fn take(&mut self, count: usize) {
        self.taken = self.taken.saturating_add(count);
    }
}
