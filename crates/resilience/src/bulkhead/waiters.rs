use std::task::{Context, Waker};

use quorate_core::Time;

use crate::heap::Heap;

/// Slots for waiters, kept until each has collected its result or cancelled.
///
/// Wake or drop returned wakers only after releasing the lock: they run user code that may re-enter.
pub(super) struct Waiters {
    places: Vec<Place>,
    free: Vec<u32>,
    /// One FIFO list per partition.
    lines: Box<[Line]>,
    deadlines: Heap<Time>,
    tickets: u64,
    count: usize,
}

struct Line {
    head: u32,
    tail: u32,
    len: usize,
}

struct Place {
    answer: Option<Answer>,
    ticket: u64,
    waker: Option<Waker>,
    partition: usize,
    before: u32,
    after: u32,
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
            places: Vec::new(),
            free: Vec::new(),
            lines: (0..partitions).map(|_| Line { head: NONE, tail: NONE, len: 0 }).collect(),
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
        self.lines[partition].len
    }

    /// Enqueues a waiter and returns its slot.
    pub(super) fn push(&mut self, partition: usize, deadline: Time) -> u32 {
        self.tickets += 1;
        let before = self.lines[partition].tail;
        let place = Place { answer: None, ticket: self.tickets, waker: None, partition, before, after: NONE };
        let at = match self.free.pop() {
            Some(at) => {
                self.places[at as usize] = place;
                at
            }
            None => {
                self.places.push(place);
                (self.places.len() - 1) as u32
            }
        };
        match before {
            NONE => self.lines[partition].head = at,
            before => self.places[before as usize].after = at,
        }
        self.lines[partition].tail = at;
        self.lines[partition].len += 1;
        self.count += 1;
        if deadline < Time::MAX {
            self.deadlines.set(at, deadline);
        }
        at
    }

    /// The eligible partition with the fewest permits per weight. The oldest waiter breaks ties.
    pub(super) fn next(
        &self,
        standing: impl Fn(usize) -> (u32, u32),
        may: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let lines = self.lines.iter().enumerate().filter(|(at, line)| line.head != NONE && may(*at));
        let first = lines.min_by(|(left, left_line), (right, right_line)| {
            let (out, weight) = standing(*left);
            let (other, other_weight) = standing(*right);
            let mine = u64::from(out) * u64::from(other_weight);
            let theirs = u64::from(other) * u64::from(weight);
            let ticket = |line: &Line| self.places[line.head as usize].ticket;
            mine.cmp(&theirs).then(ticket(left_line).cmp(&ticket(right_line)))
        });
        first.map(|(at, _)| at)
    }

    /// Admits a partition's first waiter.
    pub(super) fn grant(&mut self, partition: usize) -> Option<Waker> {
        self.answer(self.lines[partition].head, Answer::Granted)
    }

    /// Takes the waker of a partition's first waiter.
    pub(super) fn rouse(&mut self, partition: usize) -> Option<Waker> {
        self.places.get_mut(self.lines[partition].head as usize)?.waker.take()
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
    pub(super) fn look(&mut self, at: u32, context: &Context<'_>) -> Found {
        let place = &self.places[at as usize];
        match place.answer {
            Some(answer) => {
                self.free.push(at);
                Found::Answer(answer)
            }
            None if place.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) => {
                Found::Nothing
            }
            None => Found::OtherWaker,
        }
    }

    /// Replaces a slot's waker, unless its result has arrived. Returns the waker to drop.
    pub(super) fn keep(&mut self, at: u32, waker: Waker) -> (Option<Answer>, Option<Waker>) {
        let place = &mut self.places[at as usize];
        if place.answer.is_some() {
            self.free.push(at);
            return (place.answer, Some(waker));
        }
        (None, place.waker.replace(waker))
    }

    /// Frees the slot if it was granted a permit.
    pub(super) fn take_granted(&mut self, at: u32) -> bool {
        let granted = self.places[at as usize].answer == Some(Answer::Granted);
        if granted {
            self.free.push(at);
        }
        granted
    }

    /// Frees a cancelled waiter's slot, returning its result and waker.
    pub(super) fn leave(&mut self, at: u32) -> (Option<Answer>, Option<Waker>) {
        let answer = self.places[at as usize].answer;
        let waker = if answer.is_none() { self.unlink(at) } else { None };
        self.free.push(at);
        (answer, waker)
    }

    fn answer(&mut self, at: u32, answer: Answer) -> Option<Waker> {
        self.places.get_mut(at as usize)?.answer = Some(answer);
        self.unlink(at)
    }

    /// Unlinks a slot from its queue.
    fn unlink(&mut self, at: u32) -> Option<Waker> {
        self.deadlines.remove(at);
        let place = &mut self.places[at as usize];
        let before = place.before;
        let after = place.after;
        let partition = place.partition;
        let waker = place.waker.take();
        match before {
            NONE => self.lines[partition].head = after,
            before => self.places[before as usize].after = after,
        }
        match after {
            NONE => self.lines[partition].tail = before,
            after => self.places[after as usize].before = before,
        }
        self.lines[partition].len -= 1;
        self.count -= 1;
        waker
    }
}
