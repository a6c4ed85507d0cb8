//! Concurrent health checks, polled only when woken.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use quorate_core::Time;

use super::HealthQuestion;
use crate::heap::Heap;
use crate::sync::{Mutex, hold};

/// Pending checks, in reusable slots.
pub(super) struct RunningChecks<Answer> {
    slots: Vec<Slot<Answer>>,
    free: Vec<u32>,
    deadlines: Heap<Time>,
    woken: Arc<Mutex<Woken>>,
}

struct Slot<Answer> {
    slot_waker: Arc<SlotWaker>,
    check: Option<(HealthQuestion, Pin<Box<Answer>>)>,
}

/// The slots to poll and the driver's waker.
#[derive(Default)]
struct Woken {
    slots: Vec<u32>,
    driver: Option<Waker>,
}

/// The waker of one slot.
struct SlotWaker {
    slot: u32,
    /// Whether the slot is already queued for polling.
    is_woken: AtomicBool,
    woken: Arc<Mutex<Woken>>,
}

impl Wake for SlotWaker {
    fn wake(self: Arc<Self>) {
        if self.is_woken.swap(true, Ordering::AcqRel) {
            return;
        }
        let driver = {
            let mut woken = hold(&self.woken);
            woken.slots.push(self.slot);
            woken.driver.take()
        };
        if let Some(driver) = driver {
            driver.wake();
        }
    }
}

impl<Answer: Future<Output = bool>> RunningChecks<Answer> {
    pub(super) fn new() -> Self {
        Self { slots: Vec::new(), free: Vec::new(), deadlines: Heap::new(), woken: Arc::default() }
    }

    /// Adds a check, to be polled by the next [`poll`](Self::poll).
    pub(super) fn add(&mut self, question: HealthQuestion, answer: Answer) {
        let at = self.free.pop().unwrap_or_else(|| {
            let slot = self.slots.len() as u32;
            let slot_waker = SlotWaker { slot, is_woken: AtomicBool::new(false), woken: self.woken.clone() };
            self.slots.push(Slot { slot_waker: Arc::new(slot_waker), check: None });
            slot
        });
        let slot = &mut self.slots[at as usize];
        slot.check = Some((question, Box::pin(answer)));
        self.deadlines.set(at, question.deadline);
        slot.slot_waker.clone().wake();
    }

    /// Drops timed-out checks and reports completed ones.
    pub(super) fn poll(&mut self, now: Time, driver: &Waker, mut report: impl FnMut(HealthQuestion, bool)) {
        while let Some((_, late)) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now) {
            self.close(late);
        }
        // Later wake-ups reach the driver. Wakers are cloned and dropped outside the lock.
        let driver = driver.clone();
        let (woken, before) = {
            let mut woken = hold(&self.woken);
            (std::mem::take(&mut woken.slots), woken.driver.replace(driver))
        };
        drop(before);
        for at in woken {
            let Slot { slot_waker, check } = &mut self.slots[at as usize];
            slot_waker.is_woken.store(false, Ordering::Release);
            let Some((question, answer)) = check else { continue };
            let waker = Waker::from(slot_waker.clone());
            if let Poll::Ready(good) = answer.as_mut().poll(&mut Context::from_waker(&waker)) {
                report(*question, good);
                self.close(at);
            }
        }
    }

    fn close(&mut self, at: u32) {
        self.deadlines.remove(at);
        self.slots[at as usize].check = None;
        self.free.push(at);
    }
}
