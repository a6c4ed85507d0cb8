//! Paged reads of a range of keys at one revision.

mod overlay;

use futures_util::future::try_join;
use quorate_raft::client::{ClientError, Consistency};
use quorate_raft::session::ReadToken;

use self::overlay::Overlay;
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

    /// Limits a page to this many entries, at least 1. A page also ends at about 256 KiB, so it may have
    /// fewer.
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
    /// [transient](Error::is_transient) error, call again.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Entry>>, Error> {
        while let Some(keys) = self.rest.clone() {
            // After the first page, a local read could reach a server that lacks the scan's revision. A
            // sequential read waits until the server has caught up with the client's token, which covers that
            // page. A stronger level is not lowered, because a server that is cut off may not have had its
            // state checked against its peers'.
            let consistency = match self.kv.consistency {
                Consistency::Local if self.read_token.is_some() => Consistency::Sequential,
                consistency => consistency,
            };
            // The page is read at the overlay's base, without the entries that were put after the scan's own
            // revision.
            let revisions = self.revision.map(|own| (self.overlay.as_ref().map_or(own, Overlay::base), own));
            let read =
                self.kv.scan_page(consistency, keys.clone(), revisions, self.page_size, self.has_values);
            // Meanwhile the overlay fetches the old entries of the keys that have changed, which moves its
            // base forward.
            let follow = async {
                let Some(overlay) = &mut self.overlay else { return Ok(()) };
                overlay.follow(&self.kv, consistency, &keys, self.has_values).await
            };
            let page = try_join(read, follow).await;
            let (mut page, ()) = self.unless_restored(page)?;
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
    /// # Cancel safety
    ///
    /// If the future is dropped or fails, the scan is unchanged.
    ///
    /// # Errors
    ///
    /// As for [`next_page`](Self::next_page).
    pub async fn count(&mut self) -> Result<u64, Error> {
        let mut count = 0;
        let mut scan = self.clone().keys_only();
        while let Some(page) = scan.next_page().await? {
            count += page.len() as u64;
        }
        *self = scan;
        Ok(count)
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
