use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream, stream};
use quorate_core::Outcome;
use serde::de::DeserializeOwned;

use super::Keys;
use super::buffer::{Buffer, Cursor, Page};
use crate::client::{ClientError, Link};
use crate::entry::Index;
use crate::read_token::ReadToken;
use crate::typed;

/// Follows the change feed. It yields each command's events once and in log order, or a [`FeedError`].
///
/// It fetches events only while [`next`](Self::next) is awaited, and does not keep a node running.
#[must_use = "a subscription does nothing unless it is awaited"]
pub struct Subscription<E> {
    origin: Origin,
    keys: Keys,
    cursor: Cursor,
    /// Names the log that `cursor` belongs to.
    log: ReadToken,
    /// Received events. Those of the cursor's index are incomplete.
    received: VecDeque<(Index, Bytes)>,
    /// Kept here, so that a cancelled `next` loses no progress.
    fetch: Option<BoxFuture<'static, Result<(Page, ReadToken), FeedError>>>,
    event: PhantomData<fn() -> E>,
}

#[derive(Clone)]
pub(crate) enum Origin {
    Member(Arc<Buffer>),
    Client(Arc<Link>),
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

/// Why a [`Subscription`] has no next batch.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// The events were dropped for newer ones, or a snapshot has replaced their commands. It is final.
    #[error(
        "the events from index {from} on are gone, and the feed now starts at {first}; read the state and subscribe \
         again, or raise feed_bytes_max"
    )]
    #[non_exhaustive]
    Gap {
        /// The first index that the subscriber has not received.
        from: Index,
        /// The first index that the node still has.
        first: Index,
    },
    /// The cluster was restored from a backup or replaced, so its indexes have another meaning. It is final.
    #[error("the cluster was restored or replaced; read the state and subscribe again")]
    Restored,
    /// The node of [`Node::subscribe`](crate::Node::subscribe) has stopped. It is final.
    #[error("the node has stopped; subscribe on another one")]
    Stopped,
    /// An event does not fit the subscriber's type. The next call continues after this command.
    #[error("an event of index {index} cannot be decoded, so that command's events were skipped: {cause}")]
    #[non_exhaustive]
    Decode {
        /// The command's log index.
        index: Index,
        /// The decoder's error.
        cause: String,
    },
    /// No server answered. The next call tries again, and misses nothing.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl FeedError {
    /// Returns [`Outcome::NotDone`].
    pub fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }

    /// Whether the subscription has ended, so that each further call fails too.
    pub fn is_final(&self) -> bool {
        match self {
            Self::Gap { .. } | Self::Restored | Self::Stopped => true,
            Self::Decode { .. } => false,
            Self::Client(error) => !error.is_transient(),
        }
    }
}

quorate_core::impl_has_outcome!(FeedError);

impl<E: DeserializeOwned> Subscription<E> {
    pub(crate) fn new(origin: Origin, from: Index, log: ReadToken) -> Self {
        let cursor = Cursor { index: from.max(1), skip: 0 };
        Self {
            origin,
            keys: Keys::all(),
            cursor,
            log,
            received: VecDeque::new(),
            fetch: None,
            event: PhantomData,
        }
    }

    /// Limits the [keyed events](super::Source::emit_keyed) to these keys. The server does the filtering. Call it before
    /// the first [`next`](Self::next).
    pub fn with_keys(self, keys: impl Into<Keys>) -> Self {
        Self { keys: keys.into(), ..self }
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
        loop {
            if let Some(&(index, _)) = self.received.front().filter(|(index, _)| *index < self.cursor.index) {
                let count = self.received.partition_point(|(at, _)| *at == index);
                let events = self.received.drain(..count).map(|(_, event)| typed::decode(&event));
                let events = events.collect::<Result<_, _>>();
                return Ok(Batch {
                    index,
                    events: events.map_err(|error| FeedError::Decode { index, cause: error.0 })?,
                });
            }
            let Self { origin, keys, cursor, log, fetch, .. } = self;
            let fetched =
                fetch.get_or_insert_with(|| origin.clone().fetch(*cursor, keys.clone(), *log).boxed()).await;
            self.fetch = None;
            match fetched? {
                (Page::Gap(first), _) => return Err(FeedError::Gap { from: self.cursor.index, first }),
                (Page::Events { events, next }, log) => {
                    self.received.extend(events);
                    (self.cursor, self.log) = (next, log);
                }
            }
        }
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

impl Origin {
    async fn fetch(self, cursor: Cursor, keys: Keys, log: ReadToken) -> Result<(Page, ReadToken), FeedError> {
        match self {
            Self::Member(buffer) => {
                // A subscriber that never has to wait must still let other tasks run.
                tokio::task::consume_budget().await;
                Ok((buffer.poll(cursor, &keys, PAGE_BYTES, LOCAL_WAIT).await.ok_or(FeedError::Stopped)?, log))
            }
            Self::Client(link) => link.poll(cursor, keys, log).await.map_err(|error| match error {
                ClientError::ForeignToken => FeedError::Restored,
                error => error.into(),
            }),
        }
    }
}

impl<E> fmt::Debug for Subscription<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("keys", &self.keys).finish_non_exhaustive()
    }
}

/// Well below the smallest message limit of a transport.
pub(crate) const PAGE_BYTES: usize = 256 << 10;
const LOCAL_WAIT: Duration = Duration::from_secs(3600);
