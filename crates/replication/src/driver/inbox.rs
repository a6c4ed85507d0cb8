use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_core::NodeId;
use quorate_transport::{Handler, Incoming, NodeIdentity};
use tokio::sync::oneshot;

use super::stop::StopReason;
use crate::leaderless::io::Input;
use crate::leaderless::message::Message;
use crate::leaderless::operation::{Failure, Operation, Success};
use crate::leaderless::scan::Keys;
use crate::leaderless::view::View;
use crate::{Error, Key, Level, wire};

/// Where everything that a node waits for comes in: one lock, three classes, one waker.
///
/// The task takes all of it at once, so that whatever came in while it was at work becomes one batch. Messages are bounded
/// in number and bytes, requests in number; completions are bounded by what the core has asked for.
pub(crate) struct Inbox {
    inner: Mutex<Inner>,
    requests_max: usize,
}

#[derive(Default)]
struct Inner {
    batch: Batch,
    message_bytes: usize,
    /// Messages that can't be decoded, since the start.
    refused: u64,
    waker: Option<Waker>,
    closed: bool,
}

/// What was waiting.
#[derive(Default)]
pub(super) struct Batch {
    /// They free resources: first.
    pub(super) completions: Vec<Input>,
    /// Of peers, in order.
    pub(super) messages: Vec<(NodeId, Message)>,
    pub(super) requests: Vec<Request>,
    pub(super) commands: Vec<Command>,
    pub(super) stop: Option<StopReason>,
}

/// What a caller wants.
pub(crate) struct Request {
    /// Its deadline is set when it is begun.
    pub(crate) operation: Operation,
    pub(crate) within: Duration,
    pub(crate) reply: oneshot::Sender<Result<Success, Failure>>,
}

/// A request other than an operation on one key.
pub(crate) enum Command {
    View {
        view: View,
        reply: oneshot::Sender<Result<(), Error>>,
    },
    List {
        from: Key,
        limit: usize,
        level: Level,
        within: Duration,
        reply: oneshot::Sender<Result<Keys, Error>>,
    },
}

/// Why a request was not taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PushError {
    Full { limit: usize },
    Closed,
}

impl Inbox {
    pub(crate) fn new(requests_max: usize) -> Self {
        Self { inner: Mutex::default(), requests_max }
    }

    pub(crate) fn request(&self, request: Request) -> Result<(), PushError> {
        let mut inner = self.lock();
        if inner.closed {
            return Err(PushError::Closed);
        }
        if inner.batch.requests.len() >= self.requests_max {
            return Err(PushError::Full { limit: self.requests_max });
        }
        inner.batch.requests.push(request);
        wake(inner);
        Ok(())
    }

    pub(crate) fn command(&self, command: Command) -> Result<(), PushError> {
        let mut inner = self.lock();
        if inner.closed {
            return Err(PushError::Closed);
        }
        if inner.batch.commands.len() >= COMMANDS_MAX {
            return Err(PushError::Full { limit: COMMANDS_MAX });
        }
        inner.batch.commands.push(command);
        wake(inner);
        Ok(())
    }

    /// A change of the surroundings, or a completion.
    pub(crate) fn input(&self, input: Input) {
        let mut inner = self.lock();
        if !inner.closed {
            inner.batch.completions.push(input);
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
    pub(super) fn take(&self, batch: &mut Batch) {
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

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Handler for Inbox {
    fn on_message(&self, from: NodeIdentity, incoming: Incoming) {
        let bytes = incoming.body.len() + MESSAGE_COST;
        let decoded = wire::decode(incoming.body);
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
fn wake(mut inner: MutexGuard<'_, Inner>) {
    let waker = inner.waker.take();
    drop(inner);
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.completions.is_empty()
            && self.messages.is_empty()
            && self.requests.is_empty()
            && self.commands.is_empty()
            && self.stop.is_none()
    }
}

/// How many commands may wait.
const COMMANDS_MAX: usize = 256;
/// How many messages of peers may wait.
const MESSAGES_MAX: usize = 65_536;
/// How many bytes of messages may wait before more are dropped.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// What a message counts beside its bytes.
const MESSAGE_COST: usize = 128;
