//! The calls that wait for a rate limiter's reserved time slots.

use std::collections::VecDeque;
use std::task::Waker;

use quorate_core::Time;

use crate::lists::{List, Lists};
use crate::turns::Turns;

/// Waiters in order of arrival, and as many time slots. The first waiter gets the first slot.
///
/// A slot belongs to no waiter, so a cancellation frees the last slot, which is the only one that GCRA can
/// refund. Wake or drop the returned wakers only after releasing the lock.
pub(in crate::rate_limit) struct PacedQueue {
    slots: VecDeque<Slot>,
    order: List,
    waiters: Lists<u32>,
    turns: Turns,
}

pub(super) struct Slot {
    pub(super) due: Time,
    /// The time and ticket of its reservation, if it can be refunded.
    pub(super) reservation: Option<(Time, u64)>,
}

impl PacedQueue {
    pub(in crate::rate_limit) fn new() -> Self {
        Self { slots: VecDeque::new(), order: List::EMPTY, waiters: Lists::new(), turns: Turns::default() }
    }

    /// Adds a slot and returns a new waiter.
    pub(super) fn push(&mut self, slot: Slot) -> u32 {
        self.insert(slot);
        let waiter = self.turns.next();
        self.turns.begin(self.waiters.push(&mut self.order, waiter));
        waiter
    }

    /// Admits a waiter for each slot that is due.
    pub(super) fn admit(&mut self, now: Time, woken: &mut Vec<Waker>) {
        let due = self.slots.partition_point(|slot| slot.due <= now);
        for _ in self.slots.drain(..due) {
            let entry = self.order.first().expect("each slot has a waiter");
            let waiter = self.waiters.remove(&mut self.order, entry).expect("the first entry is in the list");
            woken.extend(self.turns.set_answer(waiter, Ok(())));
        }
        assert_eq!(self.slots.is_empty(), self.order.first().is_none(), "each waiter has a slot");
        if due > 0 {
            self.wake_first(woken);
        }
    }

    /// Returns when to poll again, or `None` if the waiter is admitted, and its previous waker. It takes
    /// `waker` only if the waiter stays.
    ///
    /// The first waiter sets its timer for the first slot. The others wait for the last, in case the first is
    /// no longer polled.
    pub(super) fn poll(
        &mut self,
        waiter: u32,
        now: Time,
        waker: &mut Option<Waker>,
        woken: &mut Vec<Waker>,
    ) -> (Option<Time>, Option<Waker>) {
        let old = self.turns.take_waker(waiter);
        self.admit(now, woken);
        if self.turns.answer(waiter).is_some() {
            self.turns.end(waiter);
            return (None, old);
        }
        let slot = if self.first() == Some(waiter) { self.slots.front() } else { self.slots.back() };
        if let Some(waker) = waker.take() {
            self.turns.replace_waker(waiter, waker);
        }
        (slot.map(|slot| slot.due), old)
    }

    /// Removes a waiter. Returns the slot that is now spare, and the waiter's waker.
    pub(super) fn cancel(
        &mut self,
        waiter: u32,
        now: Time,
        woken: &mut Vec<Waker>,
    ) -> (Option<Slot>, Option<Waker>) {
        if self.turns.answer(waiter).is_some() {
            // It was admitted but did not start, so the next waiter can.
            self.insert(Slot { due: now, reservation: None });
        } else {
            let was_first = self.first() == Some(waiter);
            self.waiters.remove(&mut self.order, self.turns.entry(waiter));
            if was_first {
                self.wake_first(woken);
            }
        }
        (self.slots.pop_back(), self.turns.end(waiter))
    }

    /// Keeps the slots sorted. New reservations come last, except after a quota change.
    fn insert(&mut self, slot: Slot) {
        self.slots.insert(self.slots.partition_point(|other| other.due <= slot.due), slot);
    }

    fn first(&self) -> Option<u32> {
        self.waiters.get(self.order.first()?).copied()
    }

    fn wake_first(&mut self, woken: &mut Vec<Waker>) {
        woken.extend(self.first().and_then(|first| self.turns.take_waker(first)));
    }
}
