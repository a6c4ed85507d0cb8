use std::collections::VecDeque;
use std::fmt;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream};
use tokio::time::{Instant, timeout};

use crate::broker::{Lease, Session, Settlement};
use crate::error::{Error, Result};
use crate::{Group, Message, Outcome, Payload, Schema, handover};

/// An endless [`Stream`] of a group's deliveries. Messages that do not decode as `T` go to the dead-letter
/// queue, unless you call [`retry_undecodable`](Self::retry_undecodable).
///
/// Polling again after an error retries. Dropping the consumer gives its prefetched messages back.
pub struct Consumer<T> {
    group: Group<T>,
    prefetch: usize,
    session: Option<Arc<dyn Session>>,
    joining: Option<BoxFuture<'static, Result<Arc<dyn Session>>>>,
    fetching: Option<BoxFuture<'static, Result<Vec<Held>>>>,
    rejecting: Option<BoxFuture<'static, Result<()>>>,
    buffer: VecDeque<Held>,
}

impl<T: Payload> Consumer<T> {
    pub(crate) fn new(group: Group<T>) -> Self {
        let buffer = VecDeque::new();
        Self { group, prefetch: 1, session: None, joining: None, fetching: None, rejecting: None, buffer }
    }

    /// Leases up to `messages` at a time, at least 1. Larger batches are faster, but the visibility timeout
    /// runs while a message waits here. Default: 1.
    pub fn prefetch(mut self, messages: usize) -> Self {
        self.prefetch = messages.max(1);
        self
    }

    /// Sets what happens to a message with fields that `T` lacks. [`Schema::exact`] moves it to the
    /// dead-letter queue, from which it can be replayed. The default is lenient, and logs a warning.
    pub fn schema(mut self, schema: Schema) -> Self {
        self.group.schema = schema;
        self
    }

    /// Leaves a message that does not decode for a newer consumer, such as one with a new enum variant. **Use
    /// it if you deploy by rolling upgrades.** By default such a message becomes a dead letter at once.
    ///
    /// The message is delivered again after `delay`, which uses an attempt. So choose a delay that lets the
    /// group's [`deliveries_max`](crate::settings::GroupConfig::deliveries_max) outlast a deployment. Meanwhile its key
    /// waits in an ordered group.
    pub fn retry_undecodable(mut self, delay: Duration) -> Self {
        self.group.undecodable_delay = Some(delay);
        self
    }

    /// Waits for the next delivery. It is cancel safe: the fetch continues in the next call. Drop a consumer
    /// that you stop polling, because that fetch can still lease a batch.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the group was deleted, or a failure of the broker.
    pub async fn receive(&mut self) -> Result<Delivery<T>> {
        std::future::poll_fn(|context| self.poll_receive(context)).await
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Delivery<T>>> {
        loop {
            if let Some(Err(error)) = ready!(poll_slot(&mut self.rejecting, context)) {
                tracing::warn!(%error, "cannot settle an undecodable message; it will be delivered again");
            }
            if let Some(session) = ready!(poll_slot(&mut self.joining, context)) {
                self.session = Some(session?);
            }
            if let Some(batch) = ready!(poll_slot(&mut self.fetching, context)) {
                self.buffer.extend(batch?);
            }
            match (self.buffer.pop_front(), self.session.clone()) {
                (Some(held), _) if held.is_expired() => {}
                (Some(mut held), _) => match held.decode(&self.group) {
                    Ok(message) => return Poll::Ready(Ok(Delivery { message, held })),
                    Err(rejection) => {
                        self.rejecting = Some(async move { held.settle(rejection).await }.boxed())
                    }
                },
                (None, Some(session)) => self.fetching = Some(Held::fetch(session, self.prefetch).boxed()),
                (None, None) => self.joining = Some(self.group.clone().join().boxed()),
            }
        }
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
        for held in self.buffer.drain(..).filter(|held| !held.is_expired()) {
            handover::detach(held.patience(), async move {
                held.session.settle(&held.lease, Settlement::Release).await
            });
        }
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
/// Its methods fail with [`Error::LeaseLost`] after that timeout, and with [`Error::Unavailable`] if the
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
    /// [`Error::Full`] if that queue is full. The message is then delivered again.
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

/// A lease with the means to settle it.
pub(crate) struct Held {
    session: Arc<dyn Session>,
    pub(crate) lease: Lease,
    /// When the broker answered the fetch, or when the last confirmed extension was sent.
    renewed: Instant,
}

impl Held {
    pub(crate) async fn fetch(session: Arc<dyn Session>, max: usize) -> Result<Vec<Self>> {
        let leases = session.fetch(max).await?;
        let now = Instant::now();
        let hold =
            |lease: Lease| Self { session: Arc::clone(&session), renewed: lease.sent.unwrap_or(now), lease };
        Ok(leases.into_iter().map(hold).collect())
    }

    /// The typed message, or the settlement for one that does not decode.
    pub(crate) fn decode<T: Payload>(&self, group: &Group<T>) -> Result<Message<T>, Settlement> {
        self.lease.message.decode_checked(group.schema).map_err(|error| {
            let reason = format!("cannot decode the body: {error}");
            match group.undecodable_delay {
                None => Settlement::DeadLetter(reason),
                delay => Settlement::Nack { delay, reason },
            }
        })
    }

    pub(crate) async fn settle(&mut self, settlement: Settlement) -> Result<()> {
        // JetStream would apply a late settlement to another consumer's delivery.
        if self.is_expired() {
            return Err(Error::LeaseLost { sequence: self.lease.message.sequence });
        }
        let sent = Instant::now();
        let answer = self.session.settle(&self.lease, settlement);
        if tokio::runtime::Handle::try_current().is_ok() {
            let unanswered =
                |elapsed| Error::Unavailable { outcome: Outcome::Unknown, source: Arc::new(elapsed) };
            timeout(self.patience(), answer).await.map_err(unanswered)??;
        } else {
            // Another executor has no Tokio timer.
            answer.await?;
        }
        self.renewed = sent;
        Ok(())
    }

    /// The time until this many tenths of the lease have passed.
    pub(crate) fn until_tenths(&self, tenths: u32) -> Duration {
        (self.lease.timeout / 10 * tenths).saturating_sub(self.renewed.elapsed())
    }

    /// How long a settlement may take. Unless the broker fences it, it must not be retried beyond the lease.
    fn patience(&self) -> Duration {
        self.until_tenths(10).saturating_add(if self.lease.fenced { FENCED_PATIENCE } else { Duration::ZERO })
    }

    fn is_expired(&self) -> bool {
        self.renewed.elapsed() >= self.lease.timeout
    }
}

/// Drives the future in a slot, if there is one, and empties the slot when it is done.
fn poll_slot<T>(slot: &mut Option<BoxFuture<'static, T>>, context: &mut Context<'_>) -> Poll<Option<T>> {
    let Some(future) = slot else { return Poll::Ready(None) };
    let output = ready!(future.poll_unpin(context));
    *slot = None;
    Poll::Ready(Some(output))
}

/// A slow sync can confirm a settlement after the lease would have ended.
const FENCED_PATIENCE: Duration = Duration::from_secs(30);
