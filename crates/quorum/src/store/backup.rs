//! Online backups.

use std::path::Path;

use quorate_storage::backup::BackupError;
use quorate_storage::{KeyspaceId, Tenant};

use super::Store;
use crate::node::recovery::is_caught_up;

/// # A backup of one node
impl Store {
    /// Writes this node's records and hints to a new file, while the node keeps serving. Back up every node,
    /// because each holds only its own replicas. `backup_whole_store` writes one file for all nodes instead.
    ///
    /// [`restore`](quorate_storage::backup::restore) loads the file into empty storage. What happens next
    /// depends on [`Config::start`](crate::Config::start):
    ///
    /// - With `Start::Found` on all nodes, the backups become a new cluster, which rejects the old one's
    ///   nodes. A node that [had not caught up](quorate_storage::backup::BackupInfo::was_caught_up) does so
    ///   from the others first.
    /// - With `Start::Join`, the node returns to the running cluster and catches up before it serves reads.
    ///
    /// ```
    #[doc = include_str!("doctest_setup.txt")]
    /// # let directory = tempfile::tempdir()?;
    /// let file = directory.path().join("node-1.backup");
    /// store.backup(&file).await?;
    ///
    /// use quorate_quorum::storage::backup::{BackupInfo, restore};
    /// assert!(BackupInfo::read(&file)?.is_complete());
    /// let mut storage = MemoryStorage::random()?;
    /// restore(&file, &mut storage)?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Once polled, the backup continues even if the future is dropped.
    ///
    /// # Errors
    ///
    /// Fails if the file exists or cannot be written, another backup is running, or the node stops.
    #[doc(alias = "snapshot")]
    pub async fn backup(&self, path: impl AsRef<Path>) -> Result<(), BackupError> {
        self.running().ok_or(BackupError::NotRunning)?;
        self.0.source.backup(Tenant::Quorums, self.backed_up_keyspaces(), is_caught_up, path.as_ref()).await
    }

    /// Writes the bytes of a backup file to `writer`, on a thread that may block.
    pub(crate) fn stream_backup(
        &self,
        writer: impl std::io::Write + Send + 'static,
    ) -> tokio::task::JoinHandle<Result<(), BackupError>> {
        self.0.source.stream(Tenant::Quorums, self.backed_up_keyspaces(), is_caught_up, writer)
    }

    fn backed_up_keyspaces(&self) -> Vec<KeyspaceId> {
        let hint_keyspace = self.running().map(|running| running.hint_keyspace);
        self.0.keyspaces.keys().copied().chain(hint_keyspace).collect()
    }
}
