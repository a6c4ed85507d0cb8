use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use quorate_core::Core;
use tokio::sync::watch;

use crate::host::Input;
use crate::simulation::in_order;
use crate::{Error, Host, StopReason};

/// A driver's input queues, for the network and for background tasks.
///
/// Clones share the queues and do not keep the driver running. The methods take one short lock, and work on
/// any thread.
pub struct Inbox<H: Host>(Arc<Mutex<Queues<H>>>);

struct Queues<H: Host> {
    batch: Batch<H>,
    limits: Limits,
    message_bytes: usize,
    messages_dropped: u64,
    waker: Option<Waker>,
    /// The key that selects the input that does not use `waker`.
    deferred: Option<u64>,
    /// Unlike `waker`, it stays set while the task runs or yields.
    task: Option<Waker>,
    state: State,
    /// Changes once, if the transport that feeds this inbox shuts down before the driver begins to stop.
    is_transport_closed: watch::Receiver<bool>,
}

pub(crate) struct Limits {
    pub(crate) requests: usize,
    pub(crate) messages: usize,
    pub(crate) message_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    /// Refuses requests only.
    Stopping,
    Closed,
}

/// The input of one turn.
pub(crate) struct Batch<H: Host> {
    pub(crate) completions: Vec<Input<H>>,
    pub(crate) messages: Vec<Input<H>>,
    pub(crate) priority_requests: Vec<H::Request>,
    pub(crate) requests: Vec<H::Request>,
    pub(crate) shutdown: bool,
    pub(crate) stop: Option<StopReason<H::Error>>,
}

impl<H: Host> Inbox<H> {
    /// Queues a peer's message, which counts `bytes` towards
    /// [`message_bytes_max`](crate::Builder::message_bytes_max).
    ///
    /// # Errors
    ///
    /// [`Error::Full`] or [`Error::NotRunning`]. The message is dropped, as a network may drop it.
    pub fn deliver(&self, message: <H::Core as Core>::Input, bytes: usize) -> Result<(), Error> {
        let mut queues = self.lock();
        if queues.state == State::Closed {
            return Err(Error::NotRunning);
        }
        let Limits { messages, message_bytes, .. } = queues.limits;
        for (used, limit) in [(queues.batch.messages.len(), messages), (queues.message_bytes, message_bytes)]
        {
            if used >= limit {
                queues.messages_dropped += 1;
                return Err(Error::Full { limit });
            }
        }
        queues.message_bytes = queues.message_bytes.saturating_add(bytes);
        push(queues, message, |batch| &mut batch.messages);
        Ok(())
    }

    /// Queues the result of work that the core asked for. It is dropped only if the driver stops.
    ///
    /// The core's outstanding work is the only bound on this queue, so do not use it for input from peers or
    /// clients.
    pub fn complete(&self, completion: <H::Core as Core>::Input) {
        let queues = self.lock();
        if queues.state != State::Closed {
            push(queues, completion, |batch| &mut batch.completions);
        }
    }

    /// Refuses further requests, and stops the driver at the end of its next turn. The first reason is kept.
    ///
    /// It does not start a [graceful shutdown](Host::shutdown), and cuts short one that is in progress.
    pub fn stop(&self, reason: StopReason<H::Error>) {
        let mut queues = self.lock();
        if queues.state != State::Closed {
            queues.begin_stop(State::Stopping);
            queues.batch.stop.get_or_insert(reason);
            wake(queues);
        }
    }

    /// Schedules the driver's task, even without input.
    ///
    /// A task that has yielded is resumed only by the same Tokio worker. If that worker is blocked, a call
    /// from another thread moves the task to a free one.
    pub fn wake(&self) {
        let task = self.lock().task.clone();
        task.into_iter().for_each(Waker::wake);
    }

    /// The number of messages dropped so far because the queue was full.
    pub fn messages_dropped(&self) -> u64 {
        self.lock().messages_dropped
    }

    pub(crate) fn new(limits: Limits) -> Self {
        Self(Arc::new(Mutex::new(Queues {
            batch: Batch::new(),
            limits,
            message_bytes: 0,
            messages_dropped: 0,
            waker: None,
            deferred: None,
            task: None,
            state: State::Running,
            is_transport_closed: watch::channel(false).1,
        })))
    }

    pub(crate) fn configure(&self, change: impl FnOnce(&mut Limits)) {
        change(&mut self.lock().limits);
    }

    pub(crate) fn request(&self, request: H::Request) -> Result<(), Error> {
        let is_priority = H::is_priority(&request);
        let mut queues = self.lock();
        if queues.state != State::Running {
            return Err(Error::NotRunning);
        }
        let (limit, queue) = match is_priority {
            true => (PRIORITY_REQUESTS_MAX, &mut queues.batch.priority_requests),
            false => (queues.limits.requests, &mut queues.batch.requests),
        };
        if queue.len() >= limit {
            return Err(Error::Full { limit });
        }
        queue.push(request);
        wake(queues);
        Ok(())
    }

    /// Whether the driver accepts requests: it has not begun to stop.
    pub fn is_running(&self) -> bool {
        self.lock().state == State::Running
    }

    #[cfg(feature = "transport")]
    pub(crate) fn follow_transport(&self, is_closed: watch::Receiver<bool>) {
        self.lock().is_transport_closed = is_closed;
    }

    pub(crate) fn is_transport_closed(&self) -> bool {
        *self.lock().is_transport_closed.borrow()
    }

    /// Waits until [`is_transport_closed`](Self::is_transport_closed), which may never happen.
    pub(crate) async fn transport_closed(self) {
        let mut is_closed = self.lock().is_transport_closed.clone();
        let _ = in_order(is_closed.wait_for(|is_closed| *is_closed)).await;
        if !self.is_transport_closed() {
            std::future::pending().await
        }
    }

    pub(crate) fn shutdown(&self) {
        let mut queues = self.lock();
        if queues.state == State::Running {
            queues.begin_stop(State::Stopping);
            queues.batch.shutdown = true;
            wake(queues);
        }
    }

    /// Ready when input is queued, other than what `deferred` selects. Otherwise the next such input wakes
    /// the task.
    pub(crate) fn poll_ready(&self, cx: &mut Context<'_>, deferred: Option<u64>) -> Poll<()> {
        let mut queues = self.lock();
        queues.task.get_or_insert_with(|| cx.waker().clone());
        queues.deferred = deferred;
        if !queues.batch.is_empty(deferred) {
            return Poll::Ready(());
        }
        if !queues.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            queues.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    /// If `wanted` accepts the queued input, swaps it with the empty `batch`, reusing its allocations.
    pub(crate) fn take_if(&self, batch: &mut Batch<H>, wanted: impl FnOnce(&Batch<H>) -> bool) -> bool {
        let mut queues = self.lock();
        if !wanted(&queues.batch) {
            return false;
        }
        queues.waker = None;
        queues.message_bytes = 0;
        std::mem::swap(&mut queues.batch, batch);
        true
    }

    pub(crate) fn free_buffers(&self) {
        let mut queues = self.lock();
        if queues.batch.is_empty(None) {
            queues.batch = Batch::new();
        }
    }

    /// Refuses further input, and rejects the queued requests.
    pub(crate) fn close(&self) {
        let mut queues = self.lock();
        queues.begin_stop(State::Closed);
        queues.waker = None;
        queues.task = None;
        let batch = std::mem::replace(&mut queues.batch, Batch::new());
        // The host's code must not run under the lock.
        drop(queues);
        batch.priority_requests.into_iter().chain(batch.requests).for_each(H::reject);
    }

    fn lock(&self) -> MutexGuard<'_, Queues<H>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<H: Host> Clone for Inbox<H> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<H: Host> fmt::Debug for Inbox<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").field("messages_dropped", &self.messages_dropped()).finish_non_exhaustive()
    }
}

impl<H: Host> Queues<H> {
    /// Also stops following the transport, so that a handle keeps its first stop reason.
    fn begin_stop(&mut self, state: State) {
        let is_closed = *self.is_transport_closed.borrow();
        self.state = state;
        self.is_transport_closed = watch::channel(is_closed).1;
    }
}

impl<H: Host> Batch<H> {
    pub(crate) fn new() -> Self {
        Self {
            completions: Vec::new(),
            messages: Vec::new(),
            priority_requests: Vec::new(),
            requests: Vec::new(),
            shutdown: false,
            stop: None,
        }
    }

    fn is_empty(&self, deferred: Option<u64>) -> bool {
        let mut inputs = self.completions.iter().chain(&self.messages);
        inputs.all(|input| deferred.is_some_and(|key| H::is_deferred(input, key)))
            && self.priority_requests.is_empty()
            && self.requests.is_empty()
            && !self.shutdown
            && self.stop.is_none()
    }
}

fn push<H: Host>(
    mut queues: MutexGuard<'_, Queues<H>>,
    input: Input<H>,
    queue: impl FnOnce(&mut Batch<H>) -> &mut Vec<Input<H>>,
) {
    let is_deferred = queues.deferred.is_some_and(|key| H::is_deferred(&input, key));
    queue(&mut queues.batch).push(input);
    if !is_deferred {
        wake(queues);
    }
}

/// Unlocks before waking the task, to avoid contention.
fn wake<H: Host>(mut queues: MutexGuard<'_, Queues<H>>) {
    let waker = queues.waker.take();
    drop(queues);
    if let Some(waker) = waker {
        waker.wake();
    }
}

const PRIORITY_REQUESTS_MAX: usize = 256;
