use quorate_raft::client::{ClientError, Consistency};
use quorate_raft::session::ReadToken;

use crate::kv::unexpected;
use crate::message::{Query, Reply};
use crate::{Entry, Error, Keys, Kv, Revision, Watch};

/// Reads keys in order, in pages, as they were at one revision. It holds nothing on the server.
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
    /// The keys that are left.
    rest: Option<Keys>,
    revision: Option<Revision>,
    page_size: u64,
    /// Names the cluster whose revision that is, from the first page on.
    log: Option<ReadToken>,
}

impl Scan {
    pub(crate) fn new(kv: Kv, keys: Keys) -> Self {
        Self { kv, rest: Some(keys.clone()), keys, revision: None, page_size: u64::MAX, log: None }
    }

    /// Reads an earlier revision. The default is the current one at the first page.
    pub fn at(self, revision: Revision) -> Self {
        Self { revision: Some(revision), ..self }
    }

    /// Limits a page to this many entries, at least 1. A page also ends at about 256 KiB, so it may have fewer.
    #[doc(alias = "limit")]
    pub fn page_size(self, entries: usize) -> Self {
        Self { page_size: entries as u64, ..self }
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
    /// [`Error::Compacted`] once the history has lost the revision, and [`Error::FutureRevision`] if it does not exist yet.
    /// [`Error::Restored`] if the cluster was restored meanwhile. After a [transient](Error::is_transient) error, call again.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Entry>>, Error> {
        while let Some(keys) = self.rest.clone() {
            // The client's token covers the first page, and a server must have caught up with that. A stronger level stays,
            // because a server that is cut off may not have been compared with its peers.
            let consistency = match self.kv.consistency {
                Consistency::Local if self.log.is_some() => Consistency::Sequential,
                consistency => consistency,
            };
            let query = Query::Range { keys: keys.clone(), revision: self.revision, limit: self.page_size };
            let (reply, log) = (self.kv.query(consistency, query).await, self.kv.client.read_token());
            let (revision, entries, next) = match reply {
                _ if self.log.is_some_and(|first| first.partial_cmp(&log).is_none()) => {
                    return Err(Error::Restored);
                }
                Ok(Reply::Range { revision, entries, next }) => (revision, entries, next),
                Ok(other) => return Err(unexpected(&other)),
                Err(Error::Client(ClientError::ForeignToken)) => return Err(Error::Restored),
                Err(error) => return Err(error),
            };
            (self.revision, self.log) = (Some(revision), Some(log));
            self.rest = next.map(|next| {
                keys.end().map_or_else(|| Keys::starting_at(&next), |end| Keys::range(&next, end))
            });
            if !entries.is_empty() {
                return Ok(Some(entries));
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

    /// Watches the same keys from the next revision, so that no change is missed or seen twice. Before the first page, it
    /// watches from revision 1.
    #[doc(alias = "list and watch")]
    pub fn watch(&self) -> Watch {
        let next = self.revision.map_or(1, |revision| revision.saturating_add(1));
        Watch::from_revision(self.kv.clone(), self.keys.clone(), next, self.log.unwrap_or_default())
    }
}
