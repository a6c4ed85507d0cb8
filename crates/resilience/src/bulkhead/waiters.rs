//! The wait queues of the partitions: linked lists in one vector of slots, with a heap of their deadlines.

use std::task::{Context, Waker};

use quorate_core::Time;

use crate::heap::Heap;

/// Slots for waiters, kept until each has collected its result or cancelled.
///
/// Wake or drop returned wakers only after releasing the lock: they run user code that may re-enter.
pub(super) struct Waiters {
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// One FIFO list per partition.
    queues: Box<[Queue]>,
    deadlines: Heap<Time>,
    tickets: u64,
    count: usize,
}

struct Queue {
    head: u32,
    tail: u32,
    len: usize,
}

struct Slot {
    answer: Option<Answer>,
    ticket: u64,
    waker: Option<Waker>,
    partition: usize,
    previous: u32,
    next: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Granted,
    TooLate,
}

/// The result of polling a waiter.
pub(super) enum Found {
    Answer(Answer),
    /// Pending; the stored waker is current.
    Nothing,
    /// Pending; the waker must be replaced.
    OtherWaker,
}

const NONE: u32 = u32::MAX;

impl Waiters {
    pub(super) fn new(partitions: usize) -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            queues: (0..partitions).map(|_| Queue { head: NONE, tail: NONE, len: 0 }).collect(),
            deadlines: Heap::new(),
            tickets: 0,
            count: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// How many of a partition wait.
    pub(super) fn len_of(&self, partition: usize) -> usize {
        self.queues[partition].len
    }

    /// Enqueues a waiter and returns its slot.
    pub(super) fn push(&mut self, partition: usize, deadline: Time) -> u32 {
        self.tickets += 1;
        let previous = self.queues[partition].tail;
        let slot = Slot { answer: None, ticket: self.tickets, waker: None, partition, previous, next: NONE };
        let at = match self.free.pop() {
            Some(at) => {
                self.slots[at as usize] = slot;
                at
            }
            None => {
                self.slots.push(slot);
                (self.slots.len() - 1) as u32
            }
        };
        match previous {
            NONE => self.queues[partition].head = at,
            previous => self.slots[previous as usize].next = at,
        }
        self.queues[partition].tail = at;
        self.queues[partition].len += 1;
        self.count += 1;
        if deadline < Time::MAX {
            self.deadlines.set(at, deadline);
        }
        at
    }

    /// The eligible partition with the fewest permits per weight. The oldest waiter breaks ties.
    pub(super) fn next(
        &self,
        usage: impl Fn(usize) -> (u32, u32),
        is_eligible: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let queues =
            self.queues.iter().enumerate().filter(|(at, queue)| queue.head != NONE && is_eligible(*at));
        let first = queues.min_by(|(left, left_queue), (right, right_queue)| {
            let (in_use, weight) = usage(*left);
            let (other, other_weight) = usage(*right);
            let mine = u64::from(in_use) * u64::from(other_weight);
            let theirs = u64::from(other) * u64::from(weight);
            let ticket = |queue: &Queue| self.slots[queue.head as usize].ticket;
            mine.cmp(&theirs).then(ticket(left_queue).cmp(&ticket(right_queue)))
        });
        first.map(|(at, _)| at)
    }

    /// Admits a partition's first waiter.
    pub(super) fn grant(&mut self, partition: usize) -> Option<Waker> {
        self.answer(self.queues[partition].head, Answer::Granted)
    }

    /// Takes the waker of a partition's first waiter.
    pub(super) fn take_first_waker(&mut self, partition: usize) -> Option<Waker> {
        self.slots.get_mut(self.queues[partition].head as usize)?.waker.take()
    }

    /// Rejects the most overdue waiter, if any.
    pub(super) fn expire_one(&mut self, now: Time) -> Option<Option<Waker>> {
        let (_, at) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now)?;
        Some(self.answer(at, Answer::TooLate))
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| deadline)
    }

    /// Polls a queue slot. Returning its result frees the slot.
    pub(super) fn poll(&mut self, at: u32, context: &Context<'_>) -> Found {
        let slot = &self.slots[at as usize];
        match slot.answer {
            Some(answer) => {
                self.free.push(at);
                Found::Answer(answer)
            }
            None if slot.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) => {
                Found::Nothing
            }
            None => Found::OtherWaker,
        }
    }

    /// Replaces a slot's waker, unless its result has arrived. Returns the waker to drop.
    pub(super) fn set_waker(&mut self, at: u32, waker: Waker) -> (Option<Answer>, Option<Waker>) {
        let slot = &mut self.slots[at as usize];
        if slot.answer.is_some() {
            self.free.push(at);
            return (slot.answer, Some(waker));
        }
        (None, slot.waker.replace(waker))
    }

    /// Frees the slot if it was granted a permit.
    pub(super) fn take_granted(&mut self, at: u32) -> bool {
        let granted = self.slots[at as usize].answer == Some(Answer::Granted);
        if granted {
            self.free.push(at);
        }
        granted
    }

    /// Frees a cancelled waiter's slot, returning its result and waker.
    pub(super) fn leave(&mut self, at: u32) -> (Option<Answer>, Option<Waker>) {
        let answer = self.slots[at as usize].answer;
        let waker = if answer.is_none() { self.unlink(at) } else { None };
        self.free.push(at);
        (answer, waker)
    }

    fn answer(&mut self, at: u32, answer: Answer) -> Option<Waker> {
        self.slots.get_mut(at as usize)?.answer = Some(answer);
        self.unlink(at)
    }

    /// Unlinks a slot from its queue.
    fn unlink(&mut self, at: u32) -> Option<Waker> {
        self.deadlines.remove(at);
        let slot = &mut self.slots[at as usize];
        let previous = slot.previous;
        let next = slot.next;
        let partition = slot.partition;
        let waker = slot.waker.take();
        match previous {
            NONE => self.queues[partition].head = next,
            previous => self.slots[previous as usize].next = next,
        }
        match next {
            NONE => self.queues[partition].tail = previous,
            next => self.slots[next as usize].previous = previous,
        }
        self.queues[partition].len -= 1;
        self.count -= 1;
        waker
    }
}
