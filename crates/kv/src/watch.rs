use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use quorate_raft::feed::{FeedError, Subscription};
use quorate_raft::session::ReadToken;

use crate::kv::unexpected;
use crate::message::{Event, Query, Reply, StoreEvent};
use crate::{Change, Error, Keys, Kv, Revision};

/// Yields the changes of some keys: each revision once, whole and in order, across elections and failed servers.
///
/// It is also a [`Stream`], which ends after an error that is not [transient](Error::is_transient). It fetches changes only
/// while it is awaited. A slow watch reads them from the history, and delays nothing else.
#[must_use = "a watch does nothing unless it is awaited"]
pub struct Watch {
    changes: BoxStream<'static, Result<Vec<Change>, Error>>,
    ended: Option<Error>,
}

struct Follower {
    kv: Kv,
    keys: Keys,
    /// The first revision that has not been received whole, and the first key that is missing from it.
    from: (Revision, Bytes),
    received: VecDeque<Change>,
    /// `None` while the history must be read.
    feed: Option<Subscription<StoreEvent>>,
    /// Names the cluster whose revisions these are.
    log: ReadToken,
}

impl Watch {
    pub(crate) async fn from_now(kv: Kv, keys: Keys) -> Result<Self, Error> {
        let (reply, feed) = kv.query_and_subscribe(Query::Usage).await?;
        let usage = match reply {
            Reply::Usage(usage) => usage,
            other => return Err(unexpected(&other)),
        };
        let (feed, log) = (Some(feed.with_keys(keys.clone())), kv.client.read_token());
        Ok(Self::new(Follower {
            kv,
            keys,
            from: (usage.revision + 1, Bytes::new()),
            received: VecDeque::new(),
            feed,
            log,
        }))
    }

    pub(crate) fn from_revision(kv: Kv, keys: Keys, revision: Revision, log: ReadToken) -> Self {
        let from = (revision.max(1), Bytes::new());
        Self::new(Follower { kv, keys, from, received: VecDeque::new(), feed: None, log })
    }

    fn new(follower: Follower) -> Self {
        let changes =
            stream::unfold(follower, |mut follower| async { Some((follower.next().await, follower)) });
        Self { changes: changes.boxed(), ended: None }
    }

    /// Waits for the next revision that changed any of the keys, and returns those changes in key order.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses no change.
    ///
    /// # Errors
    ///
    /// After a [transient](Error::is_transient) error, call again, and nothing is missed. Any other is final. After
    /// [`Error::Compacted`] or [`Error::Restored`], [scan](Kv::scan) and watch from there.
    pub async fn next(&mut self) -> Result<Vec<Change>, Error> {
        match StreamExt::next(self).await {
            Some(next) => next,
            None => Err(self.ended.clone().expect("only an error ends the stream")),
        }
    }
}

impl Stream for Watch {
    type Item = Result<Vec<Change>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.changes.poll_next_unpin(cx));
        if let Some(Err(error)) = next.as_ref().filter(|next| !next.as_ref().is_err_and(Error::is_transient))
        {
            (self.changes, self.ended) = (stream::empty().boxed(), Some(error.clone()));
        }
        Poll::Ready(next)
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("ended", &self.ended).finish_non_exhaustive()
    }
}

impl Follower {
    async fn next(&mut self) -> Result<Vec<Change>, Error> {
        loop {
            if let Some(revision) =
                self.received.front().map(|change| change.revision).filter(|it| *it < self.from.0)
            {
                let count = self.received.partition_point(|change| change.revision == revision);
                return Ok(self.received.drain(..count).collect());
            }
            let Some(feed) = &mut self.feed else {
                self.read_history().await?;
                continue;
            };
            match feed.next().await {
                Ok(batch) => self.receive(batch.events),
                Err(FeedError::Gap { .. }) => self.feed = None,
                Err(FeedError::Restored) => return Err(Error::Restored),
                Err(FeedError::Client(error)) => return Err(error.into()),
                Err(error) => return Err(Error::Codec(error.to_string())),
            }
        }
    }

    /// One command's events hold whole revisions.
    fn receive(&mut self, events: Vec<StoreEvent>) {
        let from = self.from.0;
        for StoreEvent(event) in events {
            let revision = match event {
                Event::Progress(revision) => revision,
                Event::Change(change) => {
                    let revision = change.revision;
                    self.received.extend((revision >= from).then_some(change));
                    revision
                }
            };
            self.from.0 = self.from.0.max(revision.saturating_add(1));
        }
    }

    /// Reads one page. After the last, the feed continues exactly where that ends.
    async fn read_history(&mut self) -> Result<(), Error> {
        let query = Query::History { keys: self.keys.clone(), from: self.from.clone() };
        let (reply, feed) = self.kv.query_and_subscribe(query).await?;
        let log = self.kv.client.read_token();
        if std::mem::replace(&mut self.log, log).partial_cmp(&log).is_none() {
            return Err(Error::Restored);
        }
        let (revision, changes, next) = match reply {
            Reply::History { revision, changes, next } => (revision, changes, next),
            other => return Err(unexpected(&other)),
        };
        self.received.extend(changes);
        self.feed = next.is_none().then(|| feed.with_keys(self.keys.clone()));
        self.from = next.unwrap_or((self.from.0.max(revision.saturating_add(1)), Bytes::new()));
        Ok(())
    }
}
