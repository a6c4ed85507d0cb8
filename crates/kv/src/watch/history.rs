//! Reads a watch's changes from the history, up to the start of the feed.

use bytes::Bytes;
use quorate_raft::feed::Subscription;
use quorate_raft::session::ReadToken;

use crate::kv::unexpected;
use crate::message::{HistoryPage, Query, Reply, StoreEvent};
use crate::{Change, Error, Keys, Kv, Revision};

pub(super) struct Read {
    pub(super) kv: Kv,
    pub(super) keys: Keys,
    pub(super) from: (Revision, Bytes),
    /// Names the cluster whose revisions these are.
    pub(super) log: ReadToken,
    pub(super) has_previous: bool,
    pub(super) needs_feed: bool,
}

pub(super) struct Fetched {
    pub(super) page: HistoryPage,
    pub(super) log: ReadToken,
    /// After the last page, the feed continues exactly where that ends.
    pub(super) feed: Option<Subscription<StoreEvent>>,
}

impl Read {
    /// Joins pages until the history ends or they are large. An error after the first is left to the next read.
    pub(super) async fn run(mut self) -> Result<Fetched, Error> {
        let mut fetched = self.next_page().await?;
        let mut bytes = size(&fetched.page.changes);
        while let Some(from) = fetched.page.next.clone().filter(|_| bytes < BYTES_MAX) {
            (self.from, self.log) = (from, fetched.log);
            let Ok(mut next) = self.next_page().await else { break };
            bytes += size(&next.page.changes);
            fetched.page.changes.append(&mut next.page.changes);
            next.page.changes = fetched.page.changes;
            fetched = next;
        }
        Ok(fetched)
    }

    async fn next_page(&self) -> Result<Fetched, Error> {
        let (keys, from) = (self.keys.clone(), self.from.clone());
        let query = if self.has_previous {
            Query::Replacements { keys, from }
        } else {
            Query::History { keys, from }
        };
        let (result, log) = (self.kv.query_and_subscribe(query).await, self.kv.client.read_token());
        if self.log.partial_cmp(&log).is_none() {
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
        Ok(Fetched { page, log, feed })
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
