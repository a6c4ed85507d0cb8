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
pub(super) struct Asking<Answer> {
    places: Vec<Place<Answer>>,
    free: Vec<u32>,
    deadlines: Heap<Time>,
    woken: Arc<Mutex<Woken>>,
}

struct Place<Answer> {
    bell: Arc<Bell>,
    open: Option<(HealthQuestion, Pin<Box<Answer>>)>,
}

/// The slots to poll and the driver's waker.
#[derive(Default)]
struct Woken {
    places: Vec<u32>,
    driver: Option<Waker>,
}

/// The waker of one slot.
struct Bell {
    place: u32,
    /// Whether the slot is already queued for polling.
    has_rung: AtomicBool,
    woken: Arc<Mutex<Woken>>,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        if self.has_rung.swap(true, Ordering::AcqRel) {
            return;
        }
        let driver = {
            let mut woken = hold(&self.woken);
            woken.places.push(self.place);
            woken.driver.take()
        };
        driver.into_iter().for_each(Waker::wake);
    }
}

impl<Answer: Future<Output = bool>> Asking<Answer> {
    pub(super) fn new() -> Self {
        Self { places: Vec::new(), free: Vec::new(), deadlines: Heap::new(), woken: Arc::default() }
    }

    /// Adds a check, to be polled by the next [`take`](Self::take).
    pub(super) fn ask(&mut self, question: HealthQuestion, answer: Answer) {
        let at = self.free.pop().unwrap_or_else(|| {
            let place = self.places.len() as u32;
            let bell = Bell { place, has_rung: AtomicBool::new(false), woken: self.woken.clone() };
            self.places.push(Place { bell: Arc::new(bell), open: None });
            place
        });
        let place = &mut self.places[at as usize];
        place.open = Some((question, Box::pin(answer)));
        self.deadlines.set(at, question.deadline);
        place.bell.clone().wake();
    }

    /// Drops timed-out checks and reports completed ones.
    pub(super) fn take(&mut self, now: Time, driver: &Waker, mut tell: impl FnMut(HealthQuestion, bool)) {
        while let Some((_, late)) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now) {
            self.close(late);
        }
        // Later wake-ups reach the driver. Wakers are cloned and dropped outside the lock.
        let driver = driver.clone();
        let (woken, before) = {
            let mut woken = hold(&self.woken);
            (std::mem::take(&mut woken.places), woken.driver.replace(driver))
        };
        drop(before);
        for at in woken {
            let Place { bell, open } = &mut self.places[at as usize];
            bell.has_rung.store(false, Ordering::Release);
            let Some((question, answer)) = open else { continue };
            let waker = Waker::from(bell.clone());
            if let Poll::Ready(good) = answer.as_mut().poll(&mut Context::from_waker(&waker)) {
                tell(*question, good);
                self.close(at);
            }
        }
    }

    fn close(&mut self, at: u32) {
        self.deadlines.remove(at);
        self.places[at as usize].open = None;
        self.free.push(at);
    }
}
