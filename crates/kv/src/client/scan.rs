//! Paged reads of a range of keys at one revision.

mod overlay;
#[cfg(test)]
mod tests;

use futures_util::future::try_join;
use quorate_raft::client::{ClientError, Consistency};
use quorate_raft::session::ReadToken;
use tokio::time::Instant;

use self::overlay::Overlay;
use crate::client::page_bytes::PageBytes;
use crate::types::message::{Query, Reply, Tally, unexpected};
use crate::{Entry, Error, Keys, Kv, Revision, Watch};

/// Reads keys in order, in pages, as they were at one revision. It holds nothing on the server.
///
/// A scan can go on after the store has compacted that revision, as may happen if the caller rewrites each
/// key that it reads. To that end, it keeps in memory the old entries of the unread keys that change. This
/// has two limits: the store's history must cover the writes made while two pages are read, and those old
/// entries must fit in 16 MiB.
///
/// ```
/// use quorate_kv::{Error, Keys, Kv};
///
/// async fn print_and_follow(kv: &Kv) -> Result<(), Error> {
///     let mut scan = kv.scan(Keys::prefix("users/")).page_size(100);
///     while let Some(page) = scan.next_page().await? {
///         page.iter().for_each(|entry| println!("{entry:?}"));
///     }
///     let mut watch = scan.watch();
///     loop {
///         println!("{:?}", watch.next().await?);
///     }
/// }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a scan does nothing unless it is awaited"]
pub struct Scan {
    kv: Kv,
    keys: Keys,
    /// The keys that are left, or `None` after the last page.
    rest: Option<Keys>,
    revision: Option<Revision>,
    page_size: u64,
    page_bytes: PageBytes,
    /// Identifies the log that the revision belongs to, so that a restore is noticed. Each page sets it.
    read_token: Option<ReadToken>,
    has_values: bool,
    store_revision: Option<Revision>,
    /// Turns a page of a later revision into one of `revision`, which may have been compacted. The first page
    /// sets it.
    overlay: Option<Overlay>,
}

impl Scan {
    pub(crate) fn new(kv: Kv, keys: Keys) -> Self {
        Self {
            kv,
            rest: Some(keys.clone()),
            keys,
            revision: None,
            page_size: u64::MAX,
            page_bytes: PageBytes::Small,
            read_token: None,
            has_values: true,
            store_revision: None,
            overlay: None,
        }
    }

    /// Reads an earlier revision. The default is the current one at the first page.
    pub fn at(self, revision: Revision) -> Self {
        Self { revision: Some(revision), overlay: None, ..self }
    }

    /// Limits a page to this many entries, at least 1. A page also ends at about 256 KiB, or at 768 KiB
    /// while pages arrive quickly, so it may have fewer.
    #[doc(alias = "limit")]
    pub fn page_size(self, entries: usize) -> Self {
        Self { page_size: entries as u64, ..self }
    }

    /// Leaves out the values: each entry has an empty one.
    pub fn keys_only(self) -> Self {
        Self { has_values: false, ..self }
    }

    /// The store's revision at the latest page.
    pub fn store_revision(&self) -> Option<Revision> {
        self.store_revision
    }

    /// The revision that is read, once it is known.
    pub fn revision(&self) -> Option<Revision> {
        self.revision
    }

    /// Returns the next entries, at least one, or `None` at the end.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses no entry.
    ///
    /// # Errors
    ///
    /// [`Error::Compacted`] once the history has lost the revision, and [`Error::FutureRevision`] if it does
    /// not exist yet. [`Error::Restored`] if the cluster was restored meanwhile. After a
    /// [transient](Error::is_transient) error, call again. If a large page times out, the call tries a small one
    /// first, so it can take twice the client's timeout to fail.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Entry>>, Error> {
        while let Some(keys) = self.rest.clone() {
            let consistency = self.consistency();
            // The page is read at the overlay's base, without the entries that were put after the scan's own
            // revision.
            let revisions = self.revision.map(|own| (self.overlay.as_ref().map_or(own, Overlay::base), own));
            let page_bytes = self.page_bytes;
            if page_bytes == PageBytes::Large {
                // If this page fails or is cancelled, the link may have become too slow for it.
                self.page_bytes = PageBytes::Small;
            }
            let read = self.kv.scan_page(
                consistency,
                keys.clone(),
                revisions,
                self.page_size,
                self.has_values,
                page_bytes,
            );
            // Meanwhile the overlay fetches the old entries of the keys that have changed, which moves its
            // base forward.
            let follow = async {
                let Some(overlay) = &mut self.overlay else { return Ok(()) };
                overlay.follow(&self.kv, consistency, &keys, self.has_values).await
            };
            let start = Instant::now();
            let page = try_join(read, follow).await;
            let is_refused = matches!(page, Err(Error::Client(ClientError::Codec(_))));
            if is_refused && page_bytes == PageBytes::Large {
                // The server is of the previous release.
                self.page_bytes = PageBytes::AlwaysSmall;
                continue;
            }
            if page_bytes == PageBytes::Large && page.as_ref().is_err_and(Error::is_transient) {
                continue;
            }
            let (mut page, ()) = self.unless_restored(page)?;
            // A page that has ended at `page_size` says little about the link.
            let is_cut = page.entries.len() as u64 >= self.page_size;
            self.page_bytes = if is_cut { page_bytes } else { page_bytes.next(start.elapsed()) };
            // Without `at`, the scan's revision is the store's at the first page.
            let revision = *self.revision.get_or_insert(page.current);
            self.overlay
                .get_or_insert_with(|| Overlay::new(revision, page.current))
                .apply(&mut page, self.page_size);
            self.store_revision = Some(page.current);
            self.read_token = Some(self.kv.client.read_token());
            self.rest = page.next.map(|next| from_key(&keys, &next));
            if !page.entries.is_empty() {
                return Ok(Some(page.entries));
            }
        }
        Ok(None)
    }

    /// Reads all remaining pages into memory.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or fails, the pages that it has read are lost.
    ///
    /// # Errors
    ///
    /// As for [`next_page`](Self::next_page).
    pub async fn all(&mut self) -> Result<Vec<Entry>, Error> {
        let mut entries = Vec::new();
        while let Some(page) = self.next_page().await? {
            entries.extend(page);
        }
        Ok(entries)
    }

    /// Counts the remaining keys, without their values.
    ///
    /// A scan that has no revision yet is counted on the server, as by [`Kv::count`]. Any other downloads its
    /// keys.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or fails, the scan is unchanged.
    ///
    /// # Errors
    ///
    /// As for [`next_page`](Self::next_page).
    pub async fn count(&mut self) -> Result<u64, Error> {
        if self.revision.is_none() {
            match self.clone().count_on_server().await {
                Ok(Some((count, ended))) => {
                    *self = ended;
                    return Ok(count);
                }
                Ok(None) => {}
                // The server is of the previous release.
                Err(Error::Client(ClientError::Codec(_))) => {}
                Err(error) => return Err(error),
            }
        }
        let mut count = 0;
        let mut scan = self.clone().keys_only();
        while let Some(page) = scan.next_page().await? {
            count += page.len() as u64;
        }
        *self = scan;
        Ok(count)
    }

    /// Returns the count, and the scan at its end. Returns `None` if a step has only followed the writes since
    /// the previous one, because such a count might never end.
    async fn count_on_server(mut self) -> Result<Option<(u64, Self)>, Error> {
        let mut earlier: Option<Tally> = None;
        loop {
            let uncounted = earlier.as_ref().and_then(|tally| tally.uncounted.clone());
            let query = Query::Count { keys: self.keys.clone(), earlier };
            let reply = self.kv.query(self.consistency(), query).await;
            let tally = match self.unless_restored(reply)? {
                Reply::Count(tally) => tally,
                other => return Err(unexpected(&other)),
            };
            self.read_token = Some(self.kv.client.read_token());
            if tally.uncounted.is_none() {
                let revision = Some(tally.from.0.saturating_sub(1));
                return Ok(Some((
                    tally.count,
                    Self { rest: None, revision, store_revision: revision, ..self },
                )));
            }
            if tally.uncounted == uncounted {
                return Ok(None);
            }
            earlier = Some(tally);
        }
    }

    /// Watches the same keys from the next revision, so that no change is missed or seen twice. Before the
    /// first page, it watches from revision 1.
    #[doc(alias = "list and watch")]
    pub fn watch(&self) -> Watch {
        self.watch_keys(self.keys.clone())
    }

    pub(crate) fn watch_keys(&self, keys: Keys) -> Watch {
        let next = self.revision.map_or(1, |revision| revision.saturating_add(1));
        Watch::from_revision(self.kv.clone(), keys, next, self.read_token.unwrap_or_default())
    }

    /// After the first page, a local read could reach a server that lacks the scan's revision. A sequential
    /// read waits until the server has caught up with the client's token, which covers that page. A stronger
    /// level is not lowered, because a server that is cut off may not have had its state checked against its
    /// peers'.
    fn consistency(&self) -> Consistency {
        match self.kv.consistency {
            Consistency::Local if self.read_token.is_some() => Consistency::Sequential,
            consistency => consistency,
        }
    }

    /// Read tokens of different logs do not compare, which shows that the cluster was restored or replaced.
    fn unless_restored<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        let is_other_log =
            self.read_token.is_some_and(|first| first.partial_cmp(&self.kv.client.read_token()).is_none());
        if is_other_log || matches!(result, Err(Error::Client(ClientError::ForeignToken))) {
            return Err(Error::Restored);
        }
        result
    }
}

/// The rest of `keys`, from `start` on.
pub(crate) fn from_key(keys: &Keys, start: &[u8]) -> Keys {
    match keys.end() {
        Some(end) => Keys::range(start, end),
        None => Keys::starting_at(start),
    }
}
