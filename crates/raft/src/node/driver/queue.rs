//! The queue from the engine's task to the state machine's. A Tokio channel would cost each idle group 2 KiB.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// The engine limits the batches in flight and the handle limits the reads, which bounds the queue.
pub(super) fn queue<T>() -> (Sender<T>, Receiver<T>) {
    let shared = Arc::new(Mutex::new(Shared { items: VecDeque::new(), waker: None, is_closed: false }));
    (Sender(Arc::clone(&shared)), Receiver(shared))
}

struct Shared<T> {
    items: VecDeque<T>,
    waker: Option<Waker>,
    /// Whether either end is gone.
    is_closed: bool,
}

pub(super) struct Sender<T>(Arc<Mutex<Shared<T>>>);

pub(super) struct Receiver<T>(Arc<Mutex<Shared<T>>>);

impl<T> Sender<T> {
    /// Drops the item if the receiver has closed the queue.
    pub(super) fn send(&self, item: T) {
        let mut shared = lock(&self.0);
        if !shared.is_closed {
            shared.items.push_back(item);
            wake(shared);
        }
    }

    pub(super) fn free_buffer(&self) {
        lock(&self.0).items.shrink_to_fit();
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut shared = lock(&self.0);
        shared.is_closed = true;
        wake(shared);
    }
}

impl<T> Receiver<T> {
    /// The next item, or `None` once the queue is closed and empty.
    pub(super) fn poll_next(&self, cx: &Context<'_>) -> Poll<Option<T>> {
        let mut shared = lock(&self.0);
        let item = shared.items.pop_front();
        if item.is_some() || shared.is_closed {
            return Poll::Ready(item);
        }
        shared.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(super) fn take_all(&self) -> VecDeque<T> {
        std::mem::take(&mut lock(&self.0).items)
    }

    /// Drops the queued items and all later ones.
    pub(super) fn close(&self) {
        lock(&self.0).is_closed = true;
        drop(self.take_all());
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.close();
    }
}

fn wake<T>(mut shared: MutexGuard<'_, Shared<T>>) {
    let waker = shared.waker.take();
    drop(shared);
    if let Some(waker) = waker {
        waker.wake();
    }
}

fn lock<T>(shared: &Mutex<Shared<T>>) -> MutexGuard<'_, Shared<T>> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
