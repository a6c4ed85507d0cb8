//! Wakers and results of queued calls.

use std::task::Waker;

use crate::error::Rejected;

/// Slots for waiters, kept until each has collected its result or cancelled.
///
/// Wake or drop returned wakers only after releasing the lock: they run user code that may re-enter.
#[derive(Default)]
pub(crate) struct Turns {
    slots: Vec<Slot>,
    free: Vec<u32>,
}

struct Slot {
    answer: Option<Result<(), Rejected>>,
    waker: Option<Waker>,
    /// The waiter's handle in its queue.
    entry: u32,
}

impl Slot {
    fn is_asleep(&self) -> bool {
        self.answer.is_none() && self.waker.is_some()
    }
}

impl Turns {
    /// The slot that the next waiter gets.
    pub(crate) fn next(&self) -> u32 {
        self.free.last().copied().unwrap_or(self.slots.len() as u32)
    }

    /// Allocates a slot for a queue entry.
    pub(crate) fn begin(&mut self, entry: u32) {
        let slot = Slot { answer: None, waker: None, entry };
        match self.free.pop() {
            Some(at) => self.slots[at as usize] = slot,
            None => self.slots.push(slot),
        }
    }

    pub(crate) fn entry(&self, at: u32) -> u32 {
        self.slots[at as usize].entry
    }

    pub(crate) fn answer(&self, at: u32) -> Option<Result<(), Rejected>> {
        self.slots[at as usize].answer
    }

    /// Stores a waiter's result and returns its waker.
    pub(crate) fn set_answer(&mut self, at: u32, answer: Result<(), Rejected>) -> Option<Waker> {
        let slot = &mut self.slots[at as usize];
        slot.answer = Some(answer);
        slot.waker.take()
    }

    /// Stores a slot's waker, and returns the previous one.
    pub(crate) fn replace_waker(&mut self, at: u32, waker: Waker) -> Option<Waker> {
        self.slots[at as usize].waker.replace(waker)
    }

    /// Whether the slot is pending and has a waker.
    pub(crate) fn is_asleep(&self, at: u32) -> bool {
        self.slots.get(at as usize).is_some_and(Slot::is_asleep)
    }

    /// Any pending slot that has a waker.
    pub(crate) fn any_asleep(&self) -> Option<u32> {
        self.slots.iter().position(Slot::is_asleep).map(|at| at as u32)
    }

    /// Takes a slot's waker.
    pub(crate) fn take_waker(&mut self, at: u32) -> Option<Waker> {
        self.slots[at as usize].waker.take()
    }

    /// Frees a slot.
    pub(crate) fn end(&mut self, at: u32) -> Option<Waker> {
        self.free.push(at);
        self.slots[at as usize].waker.take()
    }
}
