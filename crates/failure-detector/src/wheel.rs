//! A timer wheel for the peers' deadlines.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use quorate_core::Time;

use crate::detector::nanos;

/// Entries are kept in slots by time, so setting one is a push. Those of the current slot are in a heap, so
/// each fires at its exact time.
///
/// The wheel moves no entry itself. When a slot's time comes, the wheel returns all its entries, and the
/// owner sets those again that are due later. A deadline that has moved by then never enters the heap. An
/// entry beyond the last slot is parked in the last slot.
#[derive(Clone, Debug)]
pub(crate) struct Wheel {
    /// What is due in the present slot or before it.
    near: BinaryHeap<Reverse<Entry>>,
    slots: Vec<Vec<Entry>>,
    /// The allocations of emptied slots. Only a few slots are in use at a time, so they share a few buffers.
    spare_buffers: Vec<Vec<Entry>>,
    /// Nanoseconds of a slot.
    width: u64,
    /// The slot, counted from the start of time, that holds the present. Its entries are all in `near`.
    current: u64,
    /// A lower bound on the times of the entries in `slots`.
    soonest: Time,
}

/// A timer: its time, an index into the owner's table, and a generation by which the owner recognizes a stale
/// entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Entry {
    pub(crate) at: Time,
    pub(crate) index: u32,
    pub(crate) generation: u32,
}

impl Wheel {
    pub(crate) fn new(now: Time, width: Duration) -> Self {
        let width = nanos(width).max(1);
        let current = now.as_nanos() / width;
        let slots = vec![Vec::new(); SLOTS];
        Self { near: BinaryHeap::new(), slots, spare_buffers: Vec::new(), width, current, soonest: Time::MAX }
    }

    pub(crate) fn set(&mut self, entry: Entry) {
        let slot = entry.at.as_nanos() / self.width;
        if slot <= self.current {
            self.near.push(Reverse(entry));
            return;
        }
        let slot = slot.min(self.current + SLOTS as u64 - 1);
        let entries = &mut self.slots[slot as usize % SLOTS];
        if entries.capacity() == 0 {
            *entries = self.spare_buffers.pop().unwrap_or_default();
        }
        entries.push(entry);
        // An entry that is parked is put back when its slot ends.
        self.soonest = self.soonest.min(entry.at.min(self.end(slot)));
    }

    /// Moves to `due` what is due at `now`, and what is to be set again.
    pub(crate) fn advance(&mut self, now: Time, due: &mut Vec<Entry>) {
        let target = now.as_nanos() / self.width;
        if target > self.current {
            self.turn(target, due);
        }
        while let Some(&Reverse(entry)) = self.near.peek() {
            if entry.at > now {
                break;
            }
            self.near.pop();
            due.push(entry);
        }
    }

    /// When to look next: no later than the first entry is due, and possibly before. `Time::MAX` if there is
    /// none.
    pub(crate) fn next(&self) -> Time {
        self.near.peek().map_or(self.soonest, |entry| entry.0.at.min(self.soonest))
    }

    /// Makes this slot the present one. Each slot that is passed is emptied once, even by a jump of more than
    /// a turn.
    fn turn(&mut self, target: u64, due: &mut Vec<Entry>) {
        let passed = self.current + 1..=target.min(self.current + SLOTS as u64 - 1);
        self.current = target;
        for slot in passed {
            let entries = &mut self.slots[slot as usize % SLOTS];
            if entries.capacity() > 0 {
                due.append(entries);
                self.spare_buffers.push(std::mem::take(entries));
            }
        }
        // Entries leave the slots only here, so a bound that is still in the future stays valid.
        if self.soonest < Time::MAX && self.soonest.as_nanos() / self.width <= target {
            self.soonest = self.first();
        }
    }

    fn first(&self) -> Time {
        let ahead = self.current + 1..self.current + SLOTS as u64;
        let Some(slot) = ahead.into_iter().find(|slot| !self.slots[*slot as usize % SLOTS].is_empty()) else {
            return Time::MAX;
        };
        self.slots[slot as usize % SLOTS].iter().map(|entry| entry.at).fold(self.end(slot), Time::min)
    }

    fn end(&self, slot: u64) -> Time {
        Time::from_nanos((slot + 1).saturating_mul(self.width))
    }
}

const SLOTS: usize = 1_024;
