use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use quorate_core::NodeId;

use super::stop::StopReason;
use super::work::Request;
use crate::engine::{Envelope, Input};
use crate::message::Payload;
use crate::state_machine::StateMachine;

/// The driver's input: three queues behind one lock and one waker.
///
/// The engine's task takes all queued input as one batch. Messages are bounded by count and bytes, requests
/// by count, and completions by the engine's outstanding work.
pub(crate) struct Mailbox<S: StateMachine> {
    inner: Mutex<Inner<S>>,
    requests_max: usize,
}

struct Inner<S: StateMachine> {
    batch: Batch<S>,
    message_bytes: usize,
    messages_dropped: u64,
    waker: Option<Waker>,
    closed: bool,
    shutting_down: bool,
}

/// The queued input.
pub(crate) struct Batch<S: StateMachine> {
    /// Handled first, because they free resources.
    pub(crate) completions: Vec<Input>,
    /// Messages of peers, in order.
    pub(crate) messages: Vec<(NodeId, Envelope)>,
    /// Application requests.
    pub(crate) requests: Vec<Request<S>>,
    /// Set when the node must stop.
    pub(crate) stop: Option<StopReason>,
}

/// Why a push failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PushError {
    /// The queue is at its limit.
    Full,
    /// The node has stopped.
    Closed,
}

impl<S: StateMachine> Mailbox<S> {
    pub(crate) fn new(requests_max: usize) -> Self {
        let inner = Inner {
            batch: Batch::default(),
            message_bytes: 0,
            messages_dropped: 0,
            waker: None,
            closed: false,
            shutting_down: false,
        };
        Self { inner: Mutex::new(inner), requests_max }
    }

    pub(crate) fn push_completion(&self, input: Input) {
        let mut inner = self.lock();
        if !inner.closed {
            inner.batch.completions.push(input);
            wake(inner);
        }
    }

    pub(crate) fn push_message(&self, from: NodeId, message: Envelope) -> Result<(), PushError> {
        let bytes = message_bytes(&message);
        let mut inner = self.lock();
        if inner.closed {
            return Err(PushError::Closed);
        }
        if inner.batch.messages.len() >= INBOX_MESSAGES_MAX || inner.message_bytes >= INBOX_BYTES_MAX {
            inner.messages_dropped += 1;
            return Err(PushError::Full);
        }
        inner.message_bytes += bytes;
        inner.batch.messages.push((from, message));
        wake(inner);
        Ok(())
    }

    /// Returns the request if it cannot be queued.
    pub(crate) fn push_request(&self, request: Request<S>) -> Result<(), (PushError, Request<S>)> {
        let mut inner = self.lock();
        if inner.closed || inner.shutting_down {
            return Err((PushError::Closed, request));
        }
        if inner.batch.requests.len() >= self.requests_max {
            return Err((PushError::Full, request));
        }
        inner.batch.requests.push(request);
        wake(inner);
        Ok(())
    }

    /// Refuses further requests, and asks the node to transfer leadership and stop.
    pub(crate) fn shut_down(&self) {
        let mut inner = self.lock();
        if !inner.closed && !std::mem::replace(&mut inner.shutting_down, true) {
            inner.batch.requests.push(Request::Shutdown);
            wake(inner);
        }
    }

    /// Asks the node to stop; the first reason stands.
    pub(crate) fn stop(&self, reason: StopReason) {
        let mut inner = self.lock();
        if !inner.closed {
            inner.batch.stop.get_or_insert(reason);
            wake(inner);
        }
    }

    /// Ready when input is queued. Otherwise the next push wakes the task.
    pub(crate) fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut inner = self.lock();
        if !inner.batch.is_empty() {
            return Poll::Ready(());
        }
        if !inner.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            inner.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Swaps the queued input with the empty `batch`, reusing its allocations.
    pub(crate) fn take(&self, batch: &mut Batch<S>) {
        let mut inner = self.lock();
        inner.waker = None;
        inner.message_bytes = 0;
        std::mem::swap(&mut inner.batch, batch);
    }

    /// Refuses further input, and returns what was queued.
    pub(crate) fn close(&self) -> Batch<S> {
        let mut inner = self.lock();
        inner.closed = true;
        inner.waker = None;
        std::mem::take(&mut inner.batch)
    }

    /// How many messages were dropped because too many were waiting.
    pub(crate) fn messages_dropped(&self) -> u64 {
        self.lock().messages_dropped
    }

    fn lock(&self) -> MutexGuard<'_, Inner<S>> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Unlocks before waking the task, to avoid contention.
fn wake<S: StateMachine>(mut inner: MutexGuard<'_, Inner<S>>) {
    let waker = inner.waker.take();
    drop(inner);
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// A message's size for the byte limit.
fn message_bytes(envelope: &Envelope) -> usize {
    let Some(message) = envelope.message() else { return CONTROL_MESSAGE_BYTES };
    let payload = match &message.payload {
        Payload::Append { entries, .. } => entries.iter().map(crate::entry::Entry::cost).sum(),
        Payload::Snapshot { data, .. } => data.len(),
        Payload::Forward { commands, .. } => commands.iter().map(|command| command.len() + 32).sum(),
        _ => 0,
    };
    payload + 128
}

impl<S: StateMachine> Batch<S> {
    pub(crate) fn is_empty(&self) -> bool {
        self.completions.is_empty()
            && self.messages.is_empty()
            && self.requests.is_empty()
            && self.stop.is_none()
    }
}

impl<S: StateMachine> Default for Batch<S> {
    fn default() -> Self {
        Self { completions: Vec::new(), messages: Vec::new(), requests: Vec::new(), stop: None }
    }
}

impl<S: StateMachine> fmt::Debug for Mailbox<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox").field("messages_dropped", &self.messages_dropped()).finish_non_exhaustive()
    }
}

/// The most queued peer messages. More are dropped.
const INBOX_MESSAGES_MAX: usize = 4096;
/// How many bytes of messages may wait before more are dropped.
const INBOX_BYTES_MAX: usize = 64 << 20;
/// What a cluster management message counts for: it may hold a configuration.
const CONTROL_MESSAGE_BYTES: usize = 16 << 10;
