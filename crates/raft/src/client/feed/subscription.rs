//! The subscriber's end of the change feed. It decodes the events that a stream has put into its queue.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::{Stream, stream};
use quorate_core::Schema;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::FeedError;
use super::queue::{Queue, State};
use super::streams::{Kind, Streams};
use crate::client::runtime_id;
use crate::node::feed::Keys;
use crate::types::entry::Index;
use crate::types::read_token::ReadToken;
use crate::types::typed;

/// Follows the change feed. It yields each command's events once and in log order, or a [`FeedError`].
///
/// From the first [`next`](Self::next) on, a task fetches up to about 1 MiB of events ahead. So a
/// subscription that is not awaited delays no other call, and keeps its place while only other keys change.
#[must_use = "a subscription does nothing unless it is awaited"]
pub struct Subscription<E> {
    streams: Arc<Streams>,
    queue: Arc<Queue>,
    /// Where its stream runs.
    runtime: Option<tokio::runtime::Id>,
    schema: Schema,
    event: PhantomData<fn() -> E>,
}

/// The events of one command.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Batch<E> {
    /// The command's log index. To resume later, subscribe from the next index.
    pub index: Index,
    /// At least one event, in the order of emission.
    pub events: Vec<E>,
}

impl<E: Serialize + DeserializeOwned> Subscription<E> {
    pub(crate) fn new(streams: Arc<Streams>, from: Index, log: ReadToken) -> Self {
        Self {
            streams,
            queue: Queue::new(Keys::all(), State::new(from, log)),
            runtime: None,
            schema: Schema::exact(),
            event: PhantomData,
        }
    }

    /// Limits the [keyed events](crate::feed::Source::emit_keyed) to these keys. The server does the
    /// filtering. Call it before the first [`next`](Self::next).
    pub fn with_keys(mut self, keys: impl Into<Keys>) -> Self {
        self.leave_stream(keys.into());
        self
    }

    /// Sets what happens to the fields of an event that `E` lacks. By default, a value in such a field is
    /// [`FeedError::Decode`]. A subscriber that needs only some fields passes [`Schema::lenient`].
    pub fn with_schema(mut self, schema: Schema) -> Self {
        self.schema = schema;
        self
    }

    fn leave_stream(&mut self, keys: Keys) {
        let mut state = std::mem::take(&mut *self.queue.lock());
        state.stream = None;
        self.queue = Queue::new(keys, state);
    }

    /// Starts fetching before the first [`next`](Self::next). It must be called inside a Tokio runtime.
    pub fn start(&mut self) {
        let earlier = std::mem::replace(&mut self.runtime, runtime_id());
        if earlier != self.runtime {
            self.leave_stream(self.queue.keys.clone());
        }
        let state = self.queue.lock();
        if state.needs_stream() {
            let kind = if state.is_behind { Kind::Behind } else { Kind::Current };
            drop(state);
            self.queue.join(self.streams.find_stream(kind));
        }
    }

    /// The latest [progress event](crate::feed::Source::emit_progress) that has arrived, if all events before
    /// it have been yielded. It arrives with other events, and on a client at least every 2 s.
    pub fn progress(&self) -> Option<E> {
        let (_, event) = self.queue.lock().progress()?.clone();
        typed::decode_request(&event, self.schema).ok()
    }

    /// Waits for the next command that has emitted events.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses no event.
    ///
    /// # Errors
    ///
    /// [`FeedError`]. Unless it [is final](FeedError::is_final), call again.
    pub async fn next(&mut self) -> Result<Batch<E>, FeedError> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// The polling form of [`next`](Self::next).
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Batch<E>, FeedError>> {
        let mut state = self.queue.lock();
        let next = state.pop();
        state.waker = next.is_none().then(|| cx.waker().clone());
        drop(state);
        self.start();
        let Some((index, events)) = next.transpose()? else { return Poll::Pending };
        let events =
            events.iter().map(|event| typed::decode_request(event, self.schema)).collect::<Result<_, _>>();
        let events = events.map_err(|error| FeedError::Decode { index, cause: error.0 })?;
        Poll::Ready(Ok(Batch { index, events }))
    }

    /// Converts to a [`Stream`], which ends after a final error.
    pub fn into_stream(self) -> impl Stream<Item = Result<Batch<E>, FeedError>> + Send + use<E>
    where
        E: Send,
    {
        stream::unfold(Some(self), |subscription| async {
            let mut subscription = subscription?;
            let next = subscription.next().await;
            let continues = !next.as_ref().is_err_and(FeedError::is_final);
            Some((next, continues.then_some(subscription)))
        })
    }
}

impl<E> fmt::Debug for Subscription<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("keys", &self.queue.keys).finish_non_exhaustive()
    }
}
