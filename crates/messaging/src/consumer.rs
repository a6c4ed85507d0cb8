use std::collections::VecDeque;
use std::fmt;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream};
use quorate_core::internal::with_sources;

use crate::broker::{Lease, Session, Settlement};
use crate::error::Result;
use crate::held::{Held, Rejection};
use crate::{Group, Message, Payload, Schema};

/// An endless [`Stream`] of a group's deliveries.
///
/// Polling again after an error retries. Dropping the consumer gives its prefetched messages back.
///
/// # Messages that do not decode
///
/// A message with a variant that `T` lacks, or with a value in a field that `T` lacks, waits for a newer consumer.
/// So does a message that has one of `T`'s required fields under another name.
/// It is offered again after 1 s to 1 minute, which uses up no attempt, and later messages with its key wait
/// behind it. It becomes a dead letter once it has been due for a day, and the consumers of one [`Group`] or its
/// clones have been refusing such messages for a day.
///
/// Any other message that does not decode is malformed, and becomes a dead letter at once. A new variant of an
/// `untagged` enum has no name, so it counts as malformed.
pub struct Consumer<T> {
    group: Group<T>,
    prefetch: usize,
    /// Whether the last message was a suspect. More may follow, so the next fetch takes one message.
    is_cautious: bool,
    session: Option<Arc<dyn Session>>,
    joining: Option<BoxFuture<'static, Result<Arc<dyn Session>>>>,
    fetching: Option<BoxFuture<'static, Result<Vec<Held>>>>,
    /// Settles the messages that the caller does not get.
    rejecting: Option<BoxFuture<'static, Result<()>>>,
    buffer: VecDeque<Held>,
}

impl<T: Payload> Consumer<T> {
    pub(crate) fn new(group: Group<T>) -> Self {
        Self {
            group,
            prefetch: 1,
            is_cautious: false,
            session: None,
            joining: None,
            fetching: None,
            rejecting: None,
            buffer: VecDeque::new(),
        }
    }

    /// Leases up to `messages` at a time, at least 1. Larger batches are faster, but the visibility timeout
    /// runs while a message waits here. A message that
    /// [may be crashing its consumers](crate::Worker#a-message-that-crashes-its-worker) is leased alone. Default: 1.
    pub fn prefetch(mut self, messages: usize) -> Self {
        self.prefetch = messages.max(1);
        self
    }

    /// Sets which fields of a message `T` may lack. With the default, [`Schema::exact`], a message with a value in
    /// such a field [waits for a newer consumer](Self#messages-that-do-not-decode).
    ///
    /// Declare the fields that you have [removed](Schema::removed). Choose [`Schema::lenient`] for a subscriber
    /// that declares only the fields that it needs.
    pub fn schema(mut self, schema: Schema) -> Self {
        self.group.schema = schema;
        self
    }

    /// Retries a [malformed message](Self#messages-that-do-not-decode) after `delay`, instead of making it a dead
    /// letter at once. It suits a [`Payload`] in a format of your own, whose errors cannot tell a newer message
    /// from a malformed one.
    ///
    /// Each retry uses an attempt. So choose a delay that lets the group's
    /// [`deliveries_max`](crate::settings::GroupConfig::deliveries_max) outlast a deployment.
    pub fn retry_undecodable(mut self, delay: Duration) -> Self {
        self.group.undecodable_delay = Some(delay);
        self
    }

    /// Waits for the next delivery. It is cancel safe: the fetch continues in the next call. Drop a consumer
    /// that you stop polling, because that fetch can still lease a batch.
    ///
    /// # Errors
    /// [`Error::NotFound`](crate::Error::NotFound) if the group was deleted, or a failure of the broker.
    pub async fn receive(&mut self) -> Result<Delivery<T>> {
        std::future::poll_fn(|context| self.poll_receive(context)).await
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Delivery<T>>> {
        loop {
            if let Some(Err(error)) = ready!(poll_slot(&mut self.rejecting, context)) {
                tracing::warn!(error = %with_sources(&error), "cannot give a message back; its lease will time out");
            }
            if let Some(session) = ready!(poll_slot(&mut self.joining, context)) {
                self.session = Some(session?);
            }
            if let Some(batch) = ready!(poll_slot(&mut self.fetching, context)) {
                self.accept(batch?);
                continue;
            }
            match (self.buffer.pop_front(), self.session.clone()) {
                (Some(held), _) if held.is_expired() => {}
                (Some(mut held), _) => match held.decode(&self.group) {
                    Ok(message) => return Poll::Ready(Ok(Delivery { message, held })),
                    Err(Rejection { settlement, reason }) => {
                        tracing::warn!(topic = self.group.topic.name(), reason, "a message was refused");
                        self.rejecting = Some(async move { held.settle(settlement).await }.boxed());
                    }
                },
                (None, Some(session)) => {
                    let max = if self.is_cautious { 1 } else { self.prefetch };
                    self.fetching = Some(Held::fetch(session, max).boxed());
                }
                (None, None) => self.joining = Some(self.group.clone().join().boxed()),
            }
        }
    }

    /// Buffers a batch, or only its first suspect.
    fn accept(&mut self, mut batch: Vec<Held>) {
        let suspect = if self.prefetch > 1 { Held::take_suspect(&mut batch) } else { None };
        self.is_cautious = suspect.is_some();
        let Some(suspect) = suspect else { return self.buffer.extend(batch) };
        self.rejecting = Some(suspect.release_others(batch).boxed());
        self.session = None;
        self.buffer.push_back(suspect);
    }
}

impl<T: Payload> Stream for Consumer<T> {
    type Item = Result<Delivery<T>>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_receive(context).map(Some)
    }
}

impl<T> Drop for Consumer<T> {
    fn drop(&mut self) {
        self.buffer.drain(..).for_each(Held::release_detached);
    }
}

impl<T> fmt::Debug for Consumer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer").field("topic", &self.group.topic).finish_non_exhaustive()
    }
}

/// A leased [`Message`]. If it is dropped unsettled, the message is delivered again after the visibility
/// timeout.
///
/// Its methods fail with [`Error::LeaseLost`](crate::Error::LeaseLost) after that timeout, and with
/// [`Error::Unavailable`](crate::Error::Unavailable) if the
/// broker does not answer in time. A cancelled call may still take effect.
#[must_use = "an unsettled message is delivered again"]
pub struct Delivery<T> {
    message: Message<T>,
    held: Held,
}

impl<T> Delivery<T> {
    /// Confirms that the message is processed, and waits for the broker to record that.
    pub async fn ack(mut self) -> Result<()> {
        self.held.settle(Settlement::Ack).await
    }

    /// Reports a failure. The message is delivered again after the group's backoff, or dead-lettered at the
    /// delivery limit.
    pub async fn nack(self) -> Result<()> {
        self.retry(None).await
    }

    /// Like [`nack`](Self::nack), with `delay` in place of the backoff.
    pub async fn nack_after(self, delay: Duration) -> Result<()> {
        self.retry(Some(delay)).await
    }

    /// Restarts the visibility timeout.
    #[doc(alias("heartbeat", "in_progress"))]
    pub async fn extend(&mut self) -> Result<()> {
        self.held.settle(Settlement::Extend).await
    }

    /// Moves the message to the dead-letter queue.
    ///
    /// # Errors
    /// [`Error::Full`](crate::Error::Full) if that queue is full. The message is then delivered again.
    #[doc(alias("reject", "term"))]
    pub async fn dead_letter(mut self, reason: impl Into<String>) -> Result<()> {
        self.held.settle(Settlement::DeadLetter(reason.into())).await
    }

    /// The broker's lease, for a broker that can settle it in other ways, such as inside a database
    /// transaction.
    pub fn lease(&self) -> &Lease {
        &self.held.lease
    }

    async fn retry(mut self, delay: Option<Duration>) -> Result<()> {
        let reason = "the last allowed delivery was nacked".to_owned();
        self.held.settle(Settlement::Nack { delay, reason }).await
    }
}

impl<T> Deref for Delivery<T> {
    type Target = Message<T>;

    fn deref(&self) -> &Message<T> {
        &self.message
    }
}

impl<T: fmt::Debug> fmt::Debug for Delivery<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Delivery").field(&self.message).finish()
    }
}

/// Drives the future in a slot, if there is one, and empties the slot when it is done.
fn poll_slot<T>(slot: &mut Option<BoxFuture<'static, T>>, context: &mut Context<'_>) -> Poll<Option<T>> {
    let Some(future) = slot else { return Poll::Ready(None) };
    let output = ready!(future.poll_unpin(context));
    *slot = None;
    Poll::Ready(Some(output))
}
