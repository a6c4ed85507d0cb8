//! Finds the command IDs that are too old to be in an aggregate's snapshot.
//!
//! The commits hold every ID, and the index only spares reading them. It has one value for each ID, with the
//! position of its commit, and a marker: the commit up to which all of those values are stored. Both are
//! checked against the commits. A marker is written after its values, so writers may race, crash or fail.
//!
//! A store that can erase has the IDs' digests in its index. An erasure does not change those, so it cannot
//! race with a writer.

use futures_util::future::try_join_all;
use quorate_core::internal::with_sources;
use sha2::{Digest, Sha256};

use crate::commit::StoredCheckpoint;
use crate::{Commit, Error, EventStore, StreamId};

/// The number of IDs in a snapshot. It is part of the format: a shorter list holds all IDs of its aggregate.
pub(crate) const RECENT_IDS: usize = 1000;

pub(crate) struct CommandIndex<'a> {
    pub(crate) store: &'a EventStore,
    pub(crate) stream: &'a StreamId,
}

impl CommandIndex<'_> {
    /// Whether a commit up to the stream's `version` has one of `keys`: an ID and, if the store can erase,
    /// its digest. The caller has searched the last [`RECENT_IDS`].
    pub(crate) async fn contains(&self, keys: &[String], version: u64) -> Result<bool, Error> {
        let is_match = |commit: &Commit| has_key(commit, keys) && commit.version() <= version;
        let (mut position, mut indexed) =
            self.marker().await?.map_or((0, 0), |last| (last.position(), last.version()));
        if let Some(at) = self.store.get(&self.id_key(&keys[0])).await? {
            if self.store.read_stream(self.stream, at, 1).await?.iter().any(is_match) {
                return Ok(true);
            }
        }
        // A commit has at least one event and at most one ID, so the caller has searched all commits after
        // the marker.
        if version.saturating_sub(indexed) <= LAG_MAX as u64 {
            return Ok(false);
        }
        let mut found = false;
        let mut saving = true;
        while indexed < version {
            let commits = self.store.read_stream(self.stream, position + 1, LAG_MAX).await?;
            let (Some(first), Some(last)) = (commits.first(), commits.last()) else {
                return Err(Error::Corrupt {
                    reason: format!("event {} of {} is missing", indexed + 1, self.stream),
                });
            };
            first.check_follows(indexed)?;
            position = last.position();
            indexed = last.version();
            found |= commits.iter().any(is_match);
            if saving && !last.is_provisional() {
                if let Err(error) = self.save(&commits, last).await {
                    tracing::warn!(stream = %self.stream, error = %with_sources(&error), "cannot save the index of command IDs");
                    saving = false;
                }
            }
        }
        Ok(found)
    }

    /// The last indexed commit. A marker that is unreadable or from another history counts as none.
    async fn marker(&self) -> Result<Option<Commit>, Error> {
        match self.store.get(&self.marker_key()).await {
            Ok(Some(StoredCheckpoint(marker))) => self.store.find(self.stream, marker).await,
            Ok(None) | Err(Error::Corrupt { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn save(&self, commits: &[Commit], last: &Commit) -> Result<(), Error> {
        let entries =
            commits.iter().filter_map(|commit| Some((self.id_key(commit.command_key()?), commit.position())));
        let entries = Vec::from_iter(entries);
        // An open transaction may have written the same values. Then one call waits for it, instead of one on
        // each connection.
        let mut puts = entries.iter().map(|(key, position)| self.store.put(key, position));
        if let Some(first) = puts.next() {
            first.await?;
        }
        try_join_all(puts).await?;
        self.store.put(&self.marker_key(), &StoredCheckpoint(last.checkpoint())).await
    }

    fn marker_key(&self) -> String {
        versioned_marker_key(if self.store.can_erase() { 2 } else { 1 }, self.stream)
    }

    fn id_key(&self, id: &str) -> String {
        let id = if self.store.can_erase() { &digest(self.stream, id) } else { id };
        format!("{}/{id}", self.marker_key())
    }
}

pub(crate) fn has_key(commit: &Commit, keys: &[String]) -> bool {
    keys.iter().any(|key| commit.command_key() == Some(key))
}

/// What is left of an erased command ID, so that a repeat of the command is still skipped. A digest is its
/// own digest.
pub(crate) fn digest(stream: &StreamId, id: &str) -> String {
    if id.starts_with(DIGEST_PREFIX) {
        return id.to_owned();
    }
    let digest = Sha256::digest(format!("{}/{id}", marker_key(stream)));
    let hex = String::from_iter(digest.iter().map(|byte| format!("{byte:02x}")));
    format!("{DIGEST_PREFIX}{hex}")
}

/// The marker's key in the index of plain IDs, which any older store may have.
pub(crate) fn marker_key(stream: &StreamId) -> String {
    versioned_marker_key(1, stream)
}

/// The lengths make the key unambiguous.
fn versioned_marker_key(format: u8, stream: &StreamId) -> String {
    let aggregate = stream.aggregate();
    let id = stream.id();
    format!("commands{format}/{}/{aggregate}/{}/{id}", aggregate.len(), id.len())
}

const DIGEST_PREFIX: &str = "erased-sha256/";
/// The events that may follow the marker before the index is extended, and the commits that one step adds.
const LAG_MAX: usize = 128;
const _: () = assert!(LAG_MAX <= RECENT_IDS);
