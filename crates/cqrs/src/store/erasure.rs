//! What a backend does to erase a stream.

use crate::{Commit, Error, StreamId, command_index, repository};

/// A request to erase a stream, for [`Backend::erase`](super::Backend::erase).
///
/// The backend replaces each of the stream's commits with its [remains](Self::remains), appends a
/// [marker](Self::marker) unless the stream is empty or ends with one, and deletes the stream's values.
#[derive(Clone, Debug)]
pub struct Erasure(pub(super) StreamId);

impl Erasure {
    /// The stream to erase.
    pub fn stream(&self) -> &StreamId {
        &self.0
    }

    /// What to store in the place of a commit.
    pub fn remains(&self, commit: &Commit) -> Commit {
        commit.erased()
    }

    /// The commit to append to the stream, which has this version.
    ///
    /// # Errors
    /// [`Error::Storage`] if the system has no random numbers.
    pub fn marker(&self, version: u64) -> Result<Commit, Error> {
        Commit::erasure(&self.0, version)
    }

    /// The keys of values to delete.
    pub fn keys(&self) -> Vec<String> {
        vec![repository::snapshot_key(&self.0), command_index::marker_key(&self.0)]
    }

    /// The values whose keys start with this are deleted too.
    pub fn key_prefix(&self) -> String {
        command_index::marker_key(&self.0) + "/"
    }
}
