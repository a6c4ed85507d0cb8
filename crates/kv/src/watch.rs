use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::Stream;
use futures_util::future::BoxFuture;
use quorate_raft::feed::{FeedError, Subscription};
use quorate_raft::session::ReadToken;

use crate::kv::unexpected;
use crate::message::{Event, HistoryPage, Query, Reply, StoreEvent};
use crate::{Change, Error, Keys, Kv, Revision};

/// Yields the changes of some keys: each revision once, whole and in order, across elections and failed servers.
///
/// It is also a [`Stream`], which ends after an error that is not [transient](Error::is_transient). A client's watches share
/// their requests, and each buffers up to about 1 MiB while it is not awaited. A slower one reads from the history, and delays
/// nothing else.
#[must_use = "a watch does nothing unless it is awaited"]
pub struct Watch {
    kv: Kv,
    keys: Keys,
    has_previous: bool,
    /// The first revision that has not been received whole, and the first key that is missing from it.
    from: (Revision, Bytes),
    received: VecDeque<Change>,
    feed: Option<Subscription<StoreEvent>>,
    /// While it is set, the history is read in place of the feed.
    reading: Option<HistoryRead>,
    /// Names the cluster whose revisions these are.
    log: ReadToken,
    ended: Option<Error>,
}

type HistoryRead = BoxFuture<'static, Result<(Reply, Subscription<StoreEvent>), Error>>;

impl Watch {
    pub(crate) async fn from_now(kv: Kv, keys: Keys) -> Result<Self, Error> {
        let (reply, feed) = kv.query_and_subscribe(Query::Usage).await?;
        let Reply::Usage(usage) = reply else { return Err(unexpected(&reply)) };
        let log = kv.client.read_token();
        let mut watch = Self::from_revision(kv, keys, usage.revision + 1, log);
        watch.follow(feed);
        Ok(watch)
    }

    pub(crate) fn from_revision(kv: Kv, keys: Keys, revision: Revision, log: ReadToken) -> Self {
        let (from, received) = ((revision.max(1), Bytes::new()), VecDeque::new());
        Self { kv, keys, has_previous: false, from, received, feed: None, reading: None, log, ended: None }
    }

    /// Fills in [`Change::previous`]. Call it before the first [`next`](Self::next).
    ///
    /// The changes then come from the history, which costs a read for each batch of them. Servers of release 0.1.2 refuse it.
    #[doc(alias = "prev_kv")]
    pub fn with_previous(self) -> Self {
        Self { has_previous: true, ..self }
    }

    /// The revision up to which all changes have been yielded. To continue in another process, watch from the next one.
    ///
    /// It also follows the store while only other keys change, with a delay of up to 2 s.
    #[doc(alias("progress notify", "bookmark"))]
    pub fn progress(&self) -> Revision {
        let feed = self.feed.as_ref().filter(|_| self.reading.is_none());
        match (self.received.front(), feed.and_then(Subscription::progress)) {
            (Some(change), _) => change.revision - 1,
            (None, Some(StoreEvent(Event::Progress(revision)))) => revision.max(self.from.0 - 1),
            (None, _) => self.from.0 - 1,
        }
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
        poll_fn(|cx| self.poll_changes(cx)).await
    }

    /// Like [`next`](Self::next), but returns `None` once the [progress](Self::progress) has reached `revision`. It asks the
    /// store instead of waiting for a change, so it brings a cache up to date with a read or a write.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses no change.
    ///
    /// # Errors
    ///
    /// As for [`next`](Self::next), or [`Error::FutureRevision`], which does not end the watch.
    #[doc(alias("request progress", "catch up"))]
    pub async fn next_until(&mut self, revision: Revision) -> Result<Option<Vec<Change>>, Error> {
        let mut has_asked = false;
        while self.progress() < revision {
            if let Some(next) = self.pop() {
                return next.map(Some);
            }
            if self.reading.is_none() {
                if has_asked {
                    return Err(Error::FutureRevision { requested: revision, current: self.progress() });
                }
                has_asked = true;
                self.skip_quiet_revisions();
                self.read_history();
            }
            poll_fn(|cx| self.poll_step(cx)).await?;
        }
        Ok(None)
    }

    fn poll_changes(&mut self, cx: &mut Context<'_>) -> Poll<Result<Vec<Change>, Error>> {
        loop {
            if let Some(next) = self.pop() {
                return Poll::Ready(next);
            }
            ready!(self.poll_step(cx))?;
        }
    }

    fn pop(&mut self) -> Option<Result<Vec<Change>, Error>> {
        let Some(revision) =
            self.received.front().map(|change| change.revision).filter(|it| *it < self.from.0)
        else {
            return self.ended.clone().map(Err);
        };
        let count = self.received.partition_point(|change| change.revision == revision);
        Some(Ok(self.received.drain(..count).collect()))
    }

    /// Receives a page of the history, or a command's events.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        let result = match (&mut self.reading, &mut self.feed) {
            (Some(reading), _) => {
                let page = ready!(reading.as_mut().poll(cx));
                page.and_then(|(reply, feed)| self.receive_page(reply, feed))
                    .inspect_err(|_| self.read_history())
            }
            (None, Some(feed)) => {
                let batch = ready!(feed.poll_next(cx));
                self.receive_events(batch.map(|batch| batch.events))
            }
            (None, None) => {
                self.read_history();
                Ok(())
            }
        };
        if let Some(error) = result.as_ref().err().filter(|error| !error.is_transient()) {
            (self.ended, self.feed, self.reading) = (Some(error.clone()), None, None);
        }
        Poll::Ready(result)
    }

    /// One command's events hold whole revisions.
    fn receive_events(&mut self, events: Result<Vec<StoreEvent>, FeedError>) -> Result<(), Error> {
        let events = match events {
            Ok(events) => events,
            Err(FeedError::Gap { .. }) => {
                self.skip_quiet_revisions();
                self.feed = None;
                return Ok(());
            }
            Err(FeedError::Restored) => return Err(Error::Restored),
            Err(FeedError::Client(error)) => return Err(error.into()),
            Err(error) => return Err(Error::Codec(error.to_string())),
        };
        let from = self.from.0;
        for StoreEvent(event) in events {
            let revision = match event {
                Event::Progress(revision) => revision,
                Event::Change(change) if change.revision < from => continue,
                Event::Change(change) if self.has_previous => {
                    self.from.0 = change.revision;
                    self.read_history();
                    break;
                }
                Event::Change(change) => {
                    let revision = change.revision;
                    self.received.push_back(change);
                    revision
                }
            };
            self.from.0 = self.from.0.max(revision.saturating_add(1));
        }
        Ok(())
    }

    /// After the last page, the feed continues exactly where that ends.
    fn receive_page(&mut self, reply: Reply, feed: Subscription<StoreEvent>) -> Result<(), Error> {
        let log = self.kv.client.read_token();
        if std::mem::replace(&mut self.log, log).partial_cmp(&log).is_none() {
            return Err(Error::Restored);
        }
        let page = match reply {
            Reply::History { revision, changes, next } => HistoryPage { current: revision, changes, next },
            Reply::Replacements(page) => page,
            other => return Err(unexpected(&other)),
        };
        self.from = page.end().max(self.from.clone());
        self.received.extend(page.changes);
        self.reading = None;
        match page.next {
            Some(_) => self.read_history(),
            None if self.feed.is_none() => self.follow(feed),
            None => {}
        }
        Ok(())
    }

    /// Lets the history be read from the feed's progress on, because older revisions may be gone.
    fn skip_quiet_revisions(&mut self) {
        self.from.0 = self.from.0.max(self.progress() + 1);
    }

    fn read_history(&mut self) {
        let (kv, keys, from) = (self.kv.clone(), self.keys.clone(), self.from.clone());
        let query = if self.has_previous {
            Query::Replacements { keys, from }
        } else {
            Query::History { keys, from }
        };
        self.reading = Some(Box::pin(async move { kv.query_and_subscribe(query).await }));
    }

    fn follow(&mut self, feed: Subscription<StoreEvent>) {
        self.feed.insert(feed.with_keys(self.keys.clone())).start();
    }
}

impl Stream for Watch {
    type Item = Result<Vec<Change>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.ended.is_some() { Poll::Ready(None) } else { self.poll_changes(cx).map(Some) }
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("ended", &self.ended).finish_non_exhaustive()
    }
}
