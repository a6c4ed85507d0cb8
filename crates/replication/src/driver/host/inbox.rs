use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_core::NodeId;
use quorate_transport::{Handler, Incoming, NodeIdentity};
use tokio::sync::oneshot;

use super::super::stop::StopReason;
use super::{Hosted, Unanswered};
use crate::work::Finished;

/// Where everything that a node waits for comes in: one lock, three classes, one waker.
///
/// The task takes all of it at once, so that whatever came in while it was at work becomes one batch. Messages are
/// bounded in number and bytes, requests in number; completions are bounded by what the core has asked for.
pub(super) struct Inbox<C: Hosted> {
    inner: Mutex<Inner<C>>,
    requests_max: usize,
}

struct Inner<C: Hosted> {
    batch: Batch<C>,
    message_bytes: usize,
    /// Messages that can't be decoded, since the start.
    refused: u64,
    waker: Option<Waker>,
    closed: bool,
}

/// What was waiting.
pub(super) struct Batch<C: Hosted> {
    /// They free resources: first.
    pub(super) finished: Vec<Finished>,
    /// Of peers, in order.
    pub(super) messages: Vec<(NodeId, C::Message)>,
    pub(super) requests: Vec<Request<C>>,
    pub(super) stop: Option<StopReason>,
}

/// What a caller wants.
pub(super) struct Request<C: Hosted> {
    pub(super) request: C::Request,
    pub(super) within: Duration,
    pub(super) reply: oneshot::Sender<C::Reply>,
}

impl<C: Hosted> Inbox<C> {
    pub(super) fn new(requests_max: usize) -> Self {
        let inner =
            Inner { batch: Batch::default(), message_bytes: 0, refused: 0, waker: None, closed: false };
        Self { inner: Mutex::new(inner), requests_max }
    }

    pub(super) fn request(&self, request: Request<C>) -> Result<(), Unanswered> {
        let mut inner = self.lock();
        if inner.closed {
            return Err(Unanswered::NotRunning);
        }
        if inner.batch.requests.len() >= self.requests_max {
            return Err(Unanswered::Full { limit: self.requests_max });
        }
        inner.batch.requests.push(request);
        wake(inner);
        Ok(())
    }

    pub(super) fn finished(&self, finished: Finished) {
        let mut inner = self.lock();
        if !inner.closed {
            inner.batch.finished.push(finished);
            wake(inner);
        }
    }

    /// Asks the node to stop; the first reason stands.
    pub(super) fn stop(&self, reason: StopReason) {
        let mut inner = self.lock();
        if !inner.closed {
            inner.batch.stop.get_or_insert(reason);
            wake(inner);
        }
    }

    /// Ready once there is something to take; the waker is called at the next push until then.
    pub(super) fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut inner = self.lock();
        if !inner.batch.is_empty() {
            return Poll::Ready(());
        }
        if !inner.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            inner.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Takes everything that is there into `batch`, which must be empty and lends its allocations.
    pub(super) fn take(&self, batch: &mut Batch<C>) {
        let mut inner = self.lock();
        inner.waker = None;
        inner.message_bytes = 0;
        std::mem::swap(&mut inner.batch, batch);
    }

    /// Takes nothing more, and drops what was waiting.
    pub(super) fn close(&self) {
        let mut inner = self.lock();
        inner.closed = true;
        inner.waker = None;
        let waiting = std::mem::take(&mut inner.batch);
        drop(inner);
        // Outside the lock: callers hear of it.
        drop(waiting);
    }

    fn lock(&self) -> MutexGuard<'_, Inner<C>> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<C: Hosted> Handler for Inbox<C> {
    fn on_message(&self, from: NodeIdentity, incoming: Incoming) {
        let bytes = incoming.body.len() + MESSAGE_COST;
        let decoded = C::decode(incoming.body);
        let mut inner = self.lock();
        match decoded {
            // What is too much is lost, as a network may lose it.
            Ok(message) => {
                let full =
                    inner.batch.messages.len() >= MESSAGES_MAX || inner.message_bytes >= MESSAGE_BYTES_MAX;
                if !inner.closed && !full {
                    inner.message_bytes += bytes;
                    inner.batch.messages.push((from.node, message));
                    wake(inner);
                }
            }
            Err(error) => {
                inner.refused += 1;
                let refused = inner.refused;
                drop(inner);
                // Once for each power of two, so that a peer can't fill the log.
                if refused.is_power_of_two() {
                    tracing::warn!(
                        peer = %from.node, %error, refused,
                        "dropped a message that cannot be decoded; check the peer's version and protocol ID"
                    );
                }
            }
        }
    }
}

/// Wakes the task, if it sleeps, after the lock is let go: it would run into it otherwise.
fn wake<C: Hosted>(mut inner: MutexGuard<'_, Inner<C>>) {
    let waker = inner.waker.take();
    drop(inner);
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl<C: Hosted> Default for Batch<C> {
    fn default() -> Self {
        Self { finished: Vec::new(), messages: Vec::new(), requests: Vec::new(), stop: None }
    }
}

impl<C: Hosted> Batch<C> {
    fn is_empty(&self) -> bool {
        self.finished.is_empty()
            && self.messages.is_empty()
            && self.requests.is_empty()
            && self.stop.is_none()
    }
}

/// How many messages of peers may wait.
const MESSAGES_MAX: usize = 65_536;
/// How many bytes of messages may wait before more are dropped.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// What a message counts beside its bytes.
const MESSAGE_COST: usize = 128;
