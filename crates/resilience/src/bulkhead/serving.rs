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
    Reserved(Option<Waker>),
    Nobody,
}

/// What happens to a call that is willing to wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Arrival {
    Granted,
    /// It waits in this slot.
    Queued(u32),
    QueueFull,
}

impl Bulkhead {
    /// Grants free permits to waiters.
    #[cold]
    pub(super) fn serve(&self, now: Option<Time>) {
        loop {
            let served = self.serve_one(&mut hold(&self.waiters), now);
            match served {
                Served::One(Some(waker)) => waker.wake(),
                Served::One(None) => {}
                Served::Reserved(Some(waker)) => return waker.wake(),
                Served::Reserved(None) | Served::Nobody => return,
            }
        }
    }

    pub(super) fn serve_if_waiting(&self) {
        if self.word.load(Ordering::Acquire) & WAITING != 0 {
            self.serve(None);
        }
    }

    fn serve_one(&self, waiters: &mut Waiters, now: Option<Time>) -> Served {
        let is_eligible = |at: usize| !self.is_reserved_for_others(at, now);
        let Some(partition) = waiters.next(|at| self.usage(at), is_eligible) else {
            return match waiters.next(|at| self.usage(at), |_| true) {
                Some(first) => Served::Reserved(waiters.take_first_waker(first)),
                None => Served::Nobody,
            };
        };
        if !self.take_from_limit(Overtaking::Yes) {
            return Served::Nobody;
        }
        if self.partitions.len() > 1 {
            let in_use = self.partitions[partition].in_use.fetch_add(1, Ordering::AcqRel);
            if in_use < self.share_of(partition, self.limit()) {
                self.use_reserved_permit(partition);
            }
        }
        let waker = waiters.grant(partition);
        self.publish_queue_length(waiters, partition);
        Served::One(waker)
    }

    /// Takes a permit or joins the queue, under the queue lock.
    pub(super) fn arrive(&self, now: Time, partition: usize, deadline: Time) -> Arrival {
        let (arrival, woken) = {
            let mut waiters = hold(&self.waiters);
            // Fast path: there are no waiters to overtake.
            if waiters.len() == 0 && self.take(now, partition).is_ok() {
                return Arrival::Granted;
            }
            self.word.fetch_or(WAITING, Ordering::AcqRel);
            let at = waiters.push(partition, deadline);
            self.partitions[partition].waiting.fetch_add(1, Ordering::AcqRel);
            // A permit may have been released before the waiting flag was set.
            let mut woken = Vec::new();
            loop {
                match self.serve_one(&mut waiters, Some(now)) {
                    Served::One(waker) => woken.extend(waker),
                    Served::Reserved(waker) => break woken.extend(waker),
                    Served::Nobody => break,
                }
            }
            let arrival = if waiters.take_granted(at) {
                Arrival::Granted
            } else if waiters.len_of(partition) <= self.partitions[partition].queue {
                Arrival::Queued(at)
            } else {
                waiters.leave(at);
                Arrival::QueueFull
            };
            self.publish_queue_length(&waiters, partition);
            (arrival, woken)
        };
        for waker in woken {
            waker.wake();
        }
        if arrival != Arrival::Granted && self.partitions.len() > 1 {
            let in_use = self.partitions[partition].in_use.load(Ordering::Acquire);
            if in_use < self.share_of(partition, self.limit()) {
                self.reserve(partition, now);
            }
        }
        arrival
    }

    /// How many permits a partition has, and its weight.
    fn usage(&self, partition: usize) -> (u32, u32) {
        let partition = &self.partitions[partition];
        (partition.in_use.load(Ordering::Acquire), partition.weight)
    }

    /// Publishes a partition's queue length and clears the waiting flag if possible. Requires the queue lock.
    pub(super) fn publish_queue_length(&self, waiters: &Waiters, partition: usize) {
        let len = u32::try_from(waiters.len_of(partition)).unwrap_or(u32::MAX);
        self.partitions[partition].waiting.store(len, Ordering::Release);
        if waiters.len() == 0 && self.word.load(Ordering::Relaxed) & WAITING != 0 {
            self.word.fetch_and(!WAITING, Ordering::AcqRel);
        }
    }

    pub(super) fn publish_queue_lengths(&self, waiters: &Waiters) {
        for partition in 0..self.partitions.len() {
            self.publish_queue_length(waiters, partition);
        }
    }
}
