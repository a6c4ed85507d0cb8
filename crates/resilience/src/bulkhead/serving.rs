//! Granting permits to waiters.

use std::task::Waker;

use quorate_core::Time;

use super::waiters::Waiters;
use super::{Bulkhead, Overtaking, WAITING};
use crate::sync::{Ordering, hold};

/// The result of trying to admit one waiter.
enum Served {
    /// A waiter was admitted.
    One(Option<Waker>),
    /// The permit is reserved. The first waiter must set a timer for the reservation's expiry.
    HeldBack(Option<Waker>),
    Nobody,
}

impl Bulkhead {
    /// Grants free permits to waiters.
    #[cold]
    pub(super) fn serve(&self, now: Option<Time>) {
        loop {
            let served = self.serve_one(&mut hold(&self.waiters), now);
            match served {
                Served::One(waker) => waker.into_iter().for_each(Waker::wake),
                Served::HeldBack(waker) => return waker.into_iter().for_each(Waker::wake),
                Served::Nobody => return,
            }
        }
    }

    pub(super) fn serve_if_waiting(&self) {
        if self.word.load(Ordering::Acquire) & WAITING != 0 {
            self.serve(None);
        }
    }

    fn serve_one(&self, waiters: &mut Waiters, now: Option<Time>) -> Served {
        let may = |at: usize| !self.is_held_back(at, now);
        let Some(partition) = waiters.next(|at| self.standing(at), may) else {
            let first = waiters.next(|at| self.standing(at), |_| true);
            return first.map_or(Served::Nobody, |first| Served::HeldBack(waiters.rouse(first)));
        };
        if !self.take_any(Overtaking::Yes) {
            return Served::Nobody;
        }
        if self.partitions.len() > 1 {
            let out = self.partitions[partition].out.fetch_add(1, Ordering::AcqRel);
            if out < self.share_of(partition, self.limit()) {
                self.pay(partition);
            }
        }
        let waker = waiters.grant(partition);
        self.settle(waiters, partition);
        Served::One(waker)
    }

    /// Returns `None` for a permit, `Some(Some(slot))` if queued, or `Some(None)` if the queue is full.
    pub(super) fn enter_line(&self, now: Time, partition: usize, deadline: Time) -> Option<Option<u32>> {
        let (place, woken) = {
            let mut waiters = hold(&self.waiters);
            // Fast path: there are no waiters to overtake.
            if waiters.len() == 0 && self.take(now, partition).is_ok() {
                return None;
            }
            self.word.fetch_or(WAITING, Ordering::AcqRel);
            let at = waiters.push(partition, deadline);
            self.partitions[partition].waiting.fetch_add(1, Ordering::AcqRel);
            // A permit may have been released before the waiting flag was set.
            let mut woken = Vec::new();
            loop {
                match self.serve_one(&mut waiters, Some(now)) {
                    Served::One(waker) => woken.extend(waker),
                    Served::HeldBack(waker) => break woken.extend(waker),
                    Served::Nobody => break,
                }
            }
            let place = if waiters.take_granted(at) {
                None
            } else if waiters.len_of(partition) <= self.partitions[partition].queue {
                Some(Some(at))
            } else {
                waiters.leave(at);
                Some(None)
            };
            self.settle(&waiters, partition);
            (place, woken)
        };
        woken.into_iter().for_each(Waker::wake);
        if place.is_some() && self.partitions.len() > 1 {
            let out = self.partitions[partition].out.load(Ordering::Acquire);
            if out < self.share_of(partition, self.limit()) {
                self.owe(partition, now);
            }
        }
        place
    }

    /// How many permits a partition has, and its weight.
    fn standing(&self, partition: usize) -> (u32, u32) {
        let partition = &self.partitions[partition];
        (partition.out.load(Ordering::Acquire), partition.weight)
    }

    /// Publishes a partition's queue length and clears the waiting flag if possible. Requires the queue lock.
    pub(super) fn settle(&self, waiters: &Waiters, partition: usize) {
        let len = u32::try_from(waiters.len_of(partition)).unwrap_or(u32::MAX);
        self.partitions[partition].waiting.store(len, Ordering::Release);
        if waiters.len() == 0 && self.word.load(Ordering::Relaxed) & WAITING != 0 {
            self.word.fetch_and(!WAITING, Ordering::AcqRel);
        }
    }

    pub(super) fn settle_all(&self, waiters: &Waiters) {
        (0..self.partitions.len()).for_each(|partition| self.settle(waiters, partition));
    }
}
