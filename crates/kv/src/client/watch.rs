//! Follows the changes of some keys.
//!
//! A watch has two sources. Raft's change feed delivers current changes, but can have gaps. The store's
//! history fills a gap, and serves a watch that starts in the past. The last page of the history comes with a
//! subscription that starts where the page ends.

mod history;
mod latest;

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use quorate_raft::client::{ClientError, Consistency};
use quorate_raft::feed::{FeedError, Subscription};
use quorate_raft::session::ReadToken;
use tokio::time::timeout;

use self::history::{Fetched, Read, Reading, started};
use self::latest::Latest;
use crate::types::message::{Event, Query, Reply, StoreEvent, unexpected};
use crate::{Change, Error, Keys, Kv, Revision};

/// Yields the changes of some keys: each revision once, whole and in order, across elections and failed
/// servers.
///
/// It is also a [`Stream`], which ends after an error that is not [transient](Error::is_transient). A
/// client's watches share their requests, and each buffers up to about 1 MiB while it is not awaited. A
/// slower one reads from the history, and delays nothing else.
#[must_use = "a watch does nothing unless it is awaited"]
pub struct Watch {
    kv: Kv,
    keys: Keys,
    /// It is set if the changes get their previous entries.
    latest: Option<Latest>,
    /// The first revision that has not been received whole, and the first key that is missing from it.
    from: (Revision, Bytes),
    received: VecDeque<Change>,
    feed: Option<Subscription<StoreEvent>>,
    /// While it is set, the history is read in place of the feed.
    reading: Option<Reading>,
    /// Whether `reading` is a probe of `next_until`. A probe only speeds up the progress: the feed has the
    /// same changes.
    is_probing: bool,
    /// Identifies the log that the revisions belong to, so that a restore is noticed.
    read_token: ReadToken,
    ended: Option<Error>,
}

impl Watch {
    pub(crate) async fn from_now(kv: Kv, keys: Keys) -> Result<Self, Error> {
        let (reply, feed) = kv.query_and_subscribe(Query::Usage).await?;
        let Reply::Usage(usage) = reply else { return Err(unexpected(&reply)) };
        let read_token = kv.client.read_token();
        let feed = Some(started(feed, keys.clone()));
        Ok(Self { feed, ..Self::new(kv, keys, usage.revision + 1, read_token) })
    }

    pub(crate) fn from_revision(kv: Kv, keys: Keys, revision: Revision, read_token: ReadToken) -> Self {
        let mut watch = Self::new(kv, keys, revision, read_token);
        if tokio::runtime::Handle::try_current().is_ok() {
            watch.read_history();
        }
        watch
    }

    fn new(kv: Kv, keys: Keys, revision: Revision, read_token: ReadToken) -> Self {
        let from = (revision.max(1), Bytes::new());
        let received = VecDeque::new();
        Self {
            kv,
            keys,
            latest: None,
            from,
            received,
            feed: None,
            reading: None,
            is_probing: false,
            read_token,
            ended: None,
        }
    }

    /// Fills in [`Change::previous`]. Call it before the first [`next`](Self::next).
    ///
    /// The watch then remembers up to 1 MiB of the entries that it has seen. If a change replaces any other
    /// entry, the watch reads the history, which must still have that change.
    #[doc(alias = "prev_kv")]
    pub fn with_previous(mut self) -> Self {
        self.latest = Some(Latest::default());
        if self.reading.is_some() {
            self.read_history();
        }
        self
    }

    /// The revision up to which all changes have been yielded. To continue in another process, watch from the
    /// next one.
    ///
    /// It also follows the store while only other keys change, with a delay of up to 2 s.
    #[doc(alias("progress notify", "bookmark"))]
    pub fn progress(&self) -> Revision {
        // While the history is read, the feed's progress says nothing about what the watch has received.
        let feed = if self.reading.is_none() { self.feed.as_ref() } else { None };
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
    /// After a [transient](Error::is_transient) error, call again, and nothing is missed. Any other is final.
    /// After [`Error::Compacted`] or [`Error::Restored`], [scan](Kv::scan) and watch from there.
    pub async fn next(&mut self) -> Result<Vec<Change>, Error> {
        poll_fn(|cx| self.poll_changes(cx)).await
    }

    /// Like [`next`](Self::next), but returns `None` once the [progress](Self::progress) has reached
    /// `revision`. It asks the store instead of waiting for a change, so it brings a cache up to date with a
    /// read or a write.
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
        let mut probes = 0;
        while self.progress() < revision {
            if let Some(next) = self.pop() {
                return next.map(Some);
            }
            // The feed may have what the history has lost, so it goes first.
            let is_idle = self.reading.is_none() && self.feed.is_some();
            let step = poll_fn(|cx| self.poll_step(cx));
            let pause = if probes == 0 { Duration::ZERO } else { PROBE_PAUSE };
            let stepped = if is_idle { timeout(pause, step).await } else { Ok(step.await) };
            match stepped {
                Ok(step) => step?,
                Err(_) if self.progress() >= revision => break,
                Err(_) => {
                    if probes > 0 {
                        self.check_reachable(revision, probes).await?;
                    }
                    self.skip_quiet_revisions();
                    self.read_history();
                    self.is_probing = true;
                    probes += 1;
                }
            }
        }
        Ok(None)
    }

    /// Tells why probes of the history have not reached `revision`.
    async fn check_reachable(&mut self, revision: Revision, probes: u32) -> Result<(), Error> {
        let usage = self.kv.with_consistency(Consistency::Linearizable).usage().await?;
        if revision > usage.revision {
            return Err(Error::FutureRevision { requested: revision, current: usage.revision });
        }
        if probes >= PROBES_MAX {
            return Err(ClientError::Unavailable("the watch's server reports no progress".to_owned()).into());
        }
        Ok(())
    }

    fn poll_changes(&mut self, cx: &mut Context<'_>) -> Poll<Result<Vec<Change>, Error>> {
        loop {
            if let Some(next) = self.pop() {
                return Poll::Ready(next);
            }
            ready!(self.poll_step(cx))?;
        }
    }

    /// Takes the oldest revision that has been received whole. Without one, returns the error that has ended
    /// the watch, if any.
    fn pop(&mut self) -> Option<Result<Vec<Change>, Error>> {
        let revision = match self.received.front() {
            Some(change) if change.revision < self.from.0 => change.revision,
            _ => return self.ended.clone().map(Err),
        };
        let count = self.received.partition_point(|change| change.revision == revision);
        Some(Ok(self.received.drain(..count).collect()))
    }

    /// Receives a page of the history, or a command's events.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        let result = match (&mut self.reading, &mut self.feed) {
            (None, Some(feed)) => {
                let batch = ready!(feed.poll_next(cx));
                self.receive_events(batch.map(|batch| batch.events))
            }
            (reading, _) => {
                let fetched = match reading {
                    Some(reading) => ready!(reading.poll_next(cx)),
                    None => None,
                };
                let Some(fetched) = fetched else {
                    self.read_history();
                    // A runtime that is shutting down ends each read at once, so this must not loop.
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                };
                self.receive_page(fetched)
            }
        };
        if let Some(error) = result.as_ref().err().filter(|error| !error.is_transient()) {
            self.skip_quiet_revisions();
            self.ended = Some(error.clone());
            self.feed = None;
            self.reading = None;
        }
        Poll::Ready(result)
    }

    /// One command's events hold whole revisions.
    fn receive_events(&mut self, events: Result<Vec<StoreEvent>, FeedError>) -> Result<(), Error> {
        let events = match events {
            Ok(events) => events,
            // Without a feed, the next step reads the missed changes from the history.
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
                Event::Change(mut change) => {
                    let revision = change.revision;
                    if let Some(latest) = &mut self.latest {
                        // The feed has no previous entries, so the event may only say where to read the
                        // history.
                        if !latest.complete(&mut change) {
                            let is_begun = self.received.back().is_some_and(|last| last.revision == revision);
                            self.from = (revision, if is_begun { change.key } else { Bytes::new() });
                            self.read_history();
                            break;
                        }
                        latest.note(&change);
                    }
                    self.received.push_back(change);
                    revision
                }
            };
            self.from.0 = self.from.0.max(revision.saturating_add(1));
        }
        Ok(())
    }

    fn receive_page(&mut self, fetched: Result<Fetched, Error>) -> Result<(), Error> {
        let Fetched { page, read_token, feed } = match fetched {
            // The feed still has these changes. It sends whole revisions, so drop the partial one.
            Err(Error::Compacted { .. }) if self.is_probing => {
                self.received.retain(|change| change.revision < self.from.0);
                self.from.1 = Bytes::new();
                if let Some(latest) = &mut self.latest {
                    *latest = Latest::default();
                }
                self.reading = None;
                self.is_probing = false;
                return Ok(());
            }
            Err(error) => {
                self.read_history();
                return Err(error);
            }
            Ok(fetched) => fetched,
        };
        self.read_token = read_token;
        self.from = page.end().max(self.from.clone());
        if let Some(latest) = &mut self.latest {
            page.changes.iter().for_each(|change| latest.note(change));
        }
        self.received.extend(page.changes);
        if page.next.is_none() {
            self.reading = None;
            self.is_probing = false;
            self.feed = feed.or(self.feed.take());
        }
        Ok(())
    }

    /// Lets the history be read from the feed's progress on, because older revisions may be gone.
    fn skip_quiet_revisions(&mut self) {
        self.from.0 = self.from.0.max(self.progress() + 1);
    }

    fn read_history(&mut self) {
        let read = Read {
            kv: self.kv.clone(),
            keys: self.keys.clone(),
            from: self.from.clone(),
            read_token: self.read_token,
            has_previous: self.latest.is_some(),
            needs_feed: self.feed.is_none(),
        };
        self.reading = Some(read.start());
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

const PROBE_PAUSE: Duration = Duration::from_millis(100);
const PROBES_MAX: u32 = 100;
