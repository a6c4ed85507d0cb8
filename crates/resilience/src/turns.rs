//! Wakers and results of queued calls.

use std::task::Waker;

use crate::Rejected;

/// Slots for waiters, kept until each has collected its result or cancelled.
///
/// Wake or drop returned wakers only after releasing the lock: they run user code that may re-enter.
#[derive(Default)]
pub(crate) struct Turns {
    places: Vec<Place>,
    free: Vec<u32>,
}

struct Place {
    answer: Option<Result<(), Rejected>>,
    waker: Option<Waker>,
    /// The waiter's handle in its queue.
    entry: u32,
}

impl Place {
    fn is_asleep(&self) -> bool {
        self.answer.is_none() && self.waker.is_some()
    }
}

impl Turns {
    /// The slot that the next waiter gets.
    pub(crate) fn next(&self) -> u32 {
        self.free.last().copied().unwrap_or(self.places.len() as u32)
    }

    /// Allocates a slot for a queue entry.
    pub(crate) fn begin(&mut self, entry: u32) {
        let place = Place { answer: None, waker: None, entry };
        match self.free.pop() {
            Some(at) => self.places[at as usize] = place,
            None => self.places.push(place),
        }
    }

    pub(crate) fn entry(&self, at: u32) -> u32 {
        self.places[at as usize].entry
    }

    pub(crate) fn answer(&self, at: u32) -> Option<Result<(), Rejected>> {
        self.places[at as usize].answer
    }

    /// Stores a waiter's result and returns its waker.
    pub(crate) fn tell(&mut self, at: u32, answer: Result<(), Rejected>) -> Option<Waker> {
        let place = &mut self.places[at as usize];
        place.answer = Some(answer);
        place.waker.take()
    }

    /// Keeps another waker, and returns the one before.
    pub(crate) fn keep(&mut self, at: u32, waker: Waker) -> Option<Waker> {
        self.places[at as usize].waker.replace(waker)
    }

    /// Whether the slot is pending and has a waker.
    pub(crate) fn is_asleep(&self, at: u32) -> bool {
        self.places.get(at as usize).is_some_and(Place::is_asleep)
    }

    /// Any pending slot that has a waker.
    pub(crate) fn any_asleep(&self) -> Option<u32> {
        self.places.iter().position(Place::is_asleep).map(|at| at as u32)
    }

    /// Takes a slot's waker.
    pub(crate) fn rouse(&mut self, at: u32) -> Option<Waker> {
        self.places[at as usize].waker.take()
    }

    /// Frees a slot.
    pub(crate) fn end(&mut self, at: u32) -> Option<Waker> {
        self.free.push(at);
        self.places[at as usize].waker.take()
    }
}
