//! The in-process message envelope, which tracks one call from its queue to its response.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::error::Reason;
use crate::registry::Registry;
use crate::{Body, CallError, Incoming, Message, NodeIdentity, Status};

/// An in-process message envelope, for transport implementers.
///
/// It implements deadlines, cancellation and outcome reporting over any in-process queue. The sender queues
/// it and the receiver [opens](Self::open) it. Dropping it unopened fails the call with
/// [`CallError::NotSent`]. It cannot be serialized. The `custom_transport` example builds a complete
/// transport on it.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_transport::backend::{Letter, Registry};
/// use quorate_transport::{Message, ProtocolId};
/// # use quorate_transport::{Body, Handler, Incoming, NodeIdentity, Status};
/// # struct Echo;
/// # #[async_trait::async_trait]
/// # impl Handler for Echo {
/// #     async fn on_call(&self, _from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
/// #         Ok(call.body.into())
/// #     }
/// # }
/// # use quorate_transport::backend::BootId;
/// # use quorate_transport::{ClusterId, NodeId};
/// # let from = NodeIdentity::new(ClusterId::new(1), NodeId::new(1), BootId::new(1));
/// # let registry = Registry::new(64);
/// # let _registration = registry.register(ProtocolId::USER, std::sync::Arc::new(Echo))?;
///
/// // The sender queues the letter and keeps the reply.
/// let (letter, reply) = Letter::request(Message::new(ProtocolId::USER, "ping"))?;
///
/// // The receiver opens it. Its `Registry` has a handler that echoes the request.
/// if let Some(handling) = letter.open(from, &registry, 1 << 20) {
///     tokio::spawn(async move { handling.await.send() });
/// }
/// assert_eq!(reply.wait().await?, "ping");
/// # Ok(()) }
/// ```
#[doc(alias = "envelope")]
#[derive(Debug)]
pub struct Letter {
    message: Message,
    expires: Option<Instant>,
    pending: Option<Pending>,
}

impl Letter {
    /// Wraps a one-way message and starts its deadline.
    pub fn one_way(message: Message) -> Self {
        let expires = expiry(&message);
        Self { message, expires, pending: None }
    }

    /// Wraps a request and starts its deadline. The [`Reply`] receives the response.
    ///
    /// # Errors
    ///
    /// [`CallError::DeadlineExceeded`] if the deadline is zero.
    pub fn request(message: Message) -> Result<(Self, Reply), CallError> {
        if message.deadline.is_some_and(|deadline| deadline.is_zero()) {
            return Err(CallError::DeadlineExceeded { sent: false });
        }
        let expires = expiry(&message);
        let (answer, answered) = oneshot::channel();
        let sent = SendState::default();
        let pending = Pending { answer: Some(answer), sent: sent.clone() };
        Ok((Self { message, expires, pending: Some(pending) }, Reply { answered, expires, sent }))
    }

    /// Returns the message.
    pub const fn message(&self) -> &Message {
        &self.message
    }

    /// Unwraps the message. Its call, if any, fails with [`CallError::NotSent`].
    pub fn into_message(self) -> Message {
        self.message
    }

    /// Dispatches the message to its handler.
    ///
    /// For a request, returns a future that runs the handler; spawn it. Returns `None` after delivering a
    /// one-way message, and for an expired or cancelled one. A response over `body_max` bytes becomes
    /// [`StatusCode::Failed`](crate::StatusCode::Failed).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the handler and fails the call with [`CallError::Indeterminate`].
    #[doc(alias = "dispatch")]
    pub fn open(
        self,
        from: NodeIdentity,
        registry: &Registry,
        body_max: usize,
    ) -> Option<impl Future<Output = Answered> + Send + use<>> {
        let now = Instant::now();
        let Self { message, expires, mut pending } = self;
        if expires.is_some_and(|expires| expires <= now) {
            if let Some(pending) = &mut pending {
                if pending.sent.withdraw() {
                    pending.finish(Err(CallError::DeadlineExceeded { sent: false }));
                }
            }
            return None;
        }
        let mut incoming = Incoming::from(message);
        incoming.deadline = expires.map(|expires| expires.duration_since(now));
        let Some(mut pending) = pending else {
            registry.deliver(from, incoming);
            return None;
        };
        // A caller that has timed out reports "not sent", so the handler may start only if this wins the
        // race.
        if pending.is_cancelled() || !pending.sent.mark() {
            return None;
        }
        let answer = registry.answer(from, incoming);
        Some(async move {
            let answer = tokio::select! {
                biased;
                () = pending.cancelled() => return Answered { pending, result: None },
                answer = answer => answer,
            };
            let result = answer.and_then(|body| Status::check_response(body, body_max));
            let result = result.map(Body::into_bytes).map_err(CallError::Remote);
            Answered { pending, result: Some(result) }
        })
    }
}

/// A response that has not been sent yet. Dropping it fails the call with [`CallError::Indeterminate`].
#[derive(Debug)]
#[must_use = "call `send` to deliver the response"]
pub struct Answered {
    pending: Pending,
    /// `None` if the call was cancelled.
    result: Option<Result<Bytes, CallError>>,
}

impl Answered {
    /// Sends the response if the caller is still waiting.
    pub fn send(mut self) {
        if let Some(result) = self.result.take() {
            self.pending.finish(result);
        }
    }
}

/// The pending response to a [`Letter`]. Dropping it cancels the call.
#[derive(Debug)]
pub struct Reply {
    answered: oneshot::Receiver<Result<Bytes, CallError>>,
    expires: Option<Instant>,
    sent: SendState,
}

impl Reply {
    /// Waits for the response or the deadline.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call.
    ///
    /// # Errors
    ///
    /// The same as [`Transport::call`](crate::Transport::call).
    pub async fn wait(mut self) -> Result<Bytes, CallError> {
        let ended = match self.expires {
            None => (&mut self.answered).await,
            Some(expires) => match timeout_at(expires, &mut self.answered).await {
                Ok(ended) => ended,
                Err(_) => return Err(CallError::DeadlineExceeded { sent: !self.sent.withdraw() }),
            },
        };
        ended.unwrap_or(Err(CallError::Indeterminate(Reason::Disconnected)))
    }
}

/// The receiver's side of a call. Dropping it fails the call with the correct outcome.
#[derive(Debug)]
struct Pending {
    answer: Option<oneshot::Sender<Result<Bytes, CallError>>>,
    sent: SendState,
}

impl Pending {
    fn is_cancelled(&self) -> bool {
        self.answer.as_ref().is_none_or(oneshot::Sender::is_closed)
    }

    fn finish(&mut self, result: Result<Bytes, CallError>) {
        if let Some(answer) = self.answer.take() {
            // An error only means that the caller has cancelled.
            let _ = answer.send(result);
        }
    }

    async fn cancelled(&mut self) {
        match &mut self.answer {
            Some(answer) => answer.closed().await,
            None => std::future::pending().await,
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.finish(Err(if self.sent.is_sent() {
            CallError::Indeterminate(Reason::Disconnected)
        } else {
            CallError::NotSent(Reason::Disconnected)
        }));
    }
}

/// Decides atomically whether a queued call is dispatched or withdrawn.
#[derive(Clone, Debug, Default)]
struct SendState(Arc<AtomicU8>);

impl SendState {
    /// Marks the call as sent. Returns false if it was withdrawn.
    fn mark(&self) -> bool {
        self.0.compare_exchange(QUEUED, SENT, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Withdraws the call. Returns false if it was already sent.
    fn withdraw(&self) -> bool {
        match self.0.compare_exchange(QUEUED, WITHDRAWN, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) => true,
            Err(state) => state == WITHDRAWN,
        }
    }

    fn is_sent(&self) -> bool {
        self.0.load(Ordering::Acquire) == SENT
    }
}

const QUEUED: u8 = 0;
const SENT: u8 = 1;
const WITHDRAWN: u8 = 2;

/// The message's absolute deadline, if any.
fn expiry(message: &Message) -> Option<Instant> {
    message.deadline.and_then(|deadline| Instant::now().checked_add(deadline))
}
