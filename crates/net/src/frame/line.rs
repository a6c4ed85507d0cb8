use std::collections::BTreeMap;

/// A FIFO queue with indexed removal by request ID.
pub(crate) struct Line<T> {
    waiting: BTreeMap<u64, (Option<u32>, T)>,
    /// The position of each request in the queue.
    places: BTreeMap<u32, u64>,
    next: u64,
}

impl<T> Default for Line<T> {
    fn default() -> Self {
        Self { waiting: BTreeMap::new(), places: BTreeMap::new(), next: 0 }
    }
}

impl<T> Line<T> {
    pub(crate) fn push(&mut self, request: Option<u32>, item: T) {
        if let Some(request) = request {
            self.places.insert(request, self.next);
        }
        self.waiting.insert(self.next, (request, item));
        self.next += 1;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn front_mut(&mut self) -> Option<&mut T> {
        self.waiting.first_entry().map(|first| &mut first.into_mut().1)
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        let (_, (request, item)) = self.waiting.pop_first()?;
        if let Some(request) = request {
            self.places.remove(&request);
        }
        Some(item)
    }

    pub(crate) fn of_request(&self, request: u32) -> Option<&T> {
        self.waiting.get(self.places.get(&request)?).map(|(_, item)| item)
    }

    pub(crate) fn remove(&mut self, request: u32) -> Option<T> {
        self.waiting.remove(&self.places.remove(&request)?).map(|(_, item)| item)
    }
}
