//! Reads a watch's changes from the history, up to the start of the feed.

use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_raft::client::runtime_id;
use quorate_raft::feed::Subscription;
use quorate_raft::session::ReadToken;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

use crate::types::message::{HistoryPage, Query, Reply, StoreEvent, unexpected};
use crate::{Change, Error, Keys, Kv, Revision};

pub(super) struct Read {
    pub(super) kv: Kv,
    pub(super) keys: Keys,
    pub(super) from: (Revision, Bytes),
    /// Identifies the log that the revisions belong to, so that a restore is noticed.
    pub(super) read_token: ReadToken,
    pub(super) has_previous: bool,
    pub(super) needs_feed: bool,
}

pub(super) struct Fetched {
    pub(super) page: HistoryPage,
    pub(super) read_token: ReadToken,
    /// After the last page, the feed continues exactly where that ends.
    pub(super) feed: Option<Subscription<StoreEvent>>,
}

/// A read in progress. It runs on a task, so that a watch that is not awaited still reaches the feed.
pub(super) struct Reading {
    pages: UnboundedReceiver<Result<Fetched, Error>>,
    runtime: Option<tokio::runtime::Id>,
    is_awaited: bool,
    _task: JoinSet<()>,
}

impl Reading {
    /// Returns `None` if the read must start again from the last page.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Fetched, Error>>> {
        if self.runtime != runtime_id() {
            return Poll::Ready(None);
        }
        let next = self.pages.poll_recv(cx);
        let was_awaited = std::mem::replace(&mut self.is_awaited, true);
        match next {
            // The read failed before the watch was first awaited, so the outage may be long over.
            Poll::Ready(Some(Err(error))) if !was_awaited && error.is_transient() => Poll::Ready(None),
            next => next,
        }
    }
}

impl Read {
    pub(super) fn start(self) -> Reading {
        let (sender, pages) = unbounded_channel();
        let mut task = JoinSet::new();
        task.spawn(self.run(sender));
        Reading { pages, runtime: runtime_id(), is_awaited: false, _task: task }
    }

    /// Ends with the history, with an error, or once the pages are large, which bounds the channel.
    async fn run(mut self, pages: UnboundedSender<Result<Fetched, Error>>) {
        let mut bytes = 0;
        while bytes < BYTES_MAX {
            let fetched = self.next_page().await;
            let mut next = None;
            if let Ok(fetched) = &fetched {
                next = fetched.page.next.clone();
                self.read_token = fetched.read_token;
                bytes += size_of::<Fetched>() + size(&fetched.page.changes);
            }
            if pages.send(fetched).is_err() {
                return;
            }
            let Some(from) = next else { return };
            self.from = from;
        }
    }

    async fn next_page(&self) -> Result<Fetched, Error> {
        let keys = self.keys.clone();
        let from = self.from.clone();
        let query = if self.has_previous {
            Query::Replacements { keys, from }
        } else {
            Query::History { keys, from }
        };
        let result = self.kv.query_and_subscribe(query).await;
        let read_token = self.kv.client.read_token();
        if self.read_token.partial_cmp(&read_token).is_none() {
            return Err(Error::Restored);
        }
        let (page, feed) = match result? {
            (Reply::History { revision, changes, next }, feed) => {
                (HistoryPage { current: revision, changes, next }, feed)
            }
            (Reply::Replacements(page), feed) => (page, feed),
            (other, _) => return Err(unexpected(&other)),
        };
        let feed = (self.needs_feed && page.next.is_none()).then(|| started(feed, self.keys.clone()));
        Ok(Fetched { page, read_token, feed })
    }
}

pub(super) fn started(feed: Subscription<StoreEvent>, keys: Keys) -> Subscription<StoreEvent> {
    let mut feed = feed.with_keys(keys);
    feed.start();
    feed
}

fn size(changes: &[Change]) -> usize {
    let values = |change: &Change| {
        change.entry.iter().chain(&change.previous).map(|entry| entry.value.len()).sum::<usize>()
    };
    changes.iter().map(|change| size_of::<Change>() + change.key.len() + values(change)).sum()
}

const BYTES_MAX: usize = 1 << 20;
