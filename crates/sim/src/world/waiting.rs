use std::collections::VecDeque;

/// Events deferred by a pause or a disk stall, in the order in which they were due.
pub(super) struct Waiting<T>(VecDeque<(u64, T)>);

impl<T> Waiting<T> {
    pub(super) const fn new() -> Self {
        Self(VecDeque::new())
    }

    /// Inserts an event by its sequence number. Most go at the end; one that was already deferred elsewhere
    /// may not.
    pub(super) fn put(&mut self, order: u64, item: T) {
        let place = self.0.partition_point(|(known, _)| *known < order);
        self.0.insert(place, (order, item));
    }

    pub(super) fn pop(&mut self) -> Option<(u64, T)> {
        self.0.pop_front()
    }

    /// The sequence number of the first event.
    pub(super) fn first(&self) -> Option<u64> {
        self.0.front().map(|(order, _)| *order)
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = T> + '_ {
        self.0.drain(..).map(|(_, item)| item)
    }
}
