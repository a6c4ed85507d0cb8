//! Writes a backup of a whole leaderless store. Its records come over the network, so no thread waits for them.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::StoreId;
use quorate_transport::NodeIdentity;

use super::file::BackupWriter;
use super::info::Description;
use super::{BackupError, BackupInfo};
use crate::storage::file::{private, sync_name};
use crate::{Tenant, Write};

/// Turns batches into the consecutive parts of a file.
pub struct WholeEncoder(BackupWriter<Vec<u8>>);

impl WholeEncoder {
    /// `store` is that of the node that makes the backup.
    pub fn new(store: StoreId) -> Self {
        Self(BackupWriter::for_whole_store(Vec::new(), store).expect("a `Vec` takes the header"))
    }

    /// The next part. It is empty for an empty batch, except at the start of the file.
    pub fn batch(&mut self, batch: &[Write]) -> Result<Bytes, BackupError> {
        self.0.batch(batch).map_err(|error| BackupError::Unavailable(error.to_string()))?;
        Ok(std::mem::take(self.0.file_mut()).into())
    }

    /// The last part. `since_epoch` is the time at which the backup began.
    pub fn finish(mut self, node: NodeIdentity, since_epoch: Duration) -> Bytes {
        let description = Description {
            cluster: node.cluster,
            node: node.node,
            since_epoch,
            style: Tenant::Quorums,
            // Nothing that such a backup promises is missing.
            was_caught_up: true,
            has_all_hints: true,
        };
        self.0.finish(description).expect("a `Vec` takes the description");
        std::mem::take(self.0.file_mut()).into()
    }
}

/// A new backup file. Dropping it before [`finish`](Self::finish) has succeeded deletes the file.
pub struct WholeFile {
    path: PathBuf,
    file: Arc<File>,
    is_finished: bool,
}

impl WholeFile {
    /// Fails if the file exists.
    pub async fn create(path: &Path) -> Result<Self, BackupError> {
        let owned = path.to_owned();
        let create = move || {
            let file = private().create_new(true).open(&owned)?;
            Ok(Self { path: owned, file: Arc::new(file), is_finished: false })
        };
        blocking(path, create).await
    }

    /// Writes the next part.
    pub async fn append(&mut self, part: Bytes) -> Result<(), BackupError> {
        let file = Arc::clone(&self.file);
        blocking(&self.path, move || (&*file).write_all(&part)).await
    }

    /// Makes the file durable, and verifies it.
    pub async fn finish(mut self) -> Result<BackupInfo, BackupError> {
        let file = Arc::clone(&self.file);
        let path = self.path.clone();
        let finish = move || {
            file.sync_all()?;
            sync_name(&path)?;
            Ok(BackupInfo::read_whole_store(&path))
        };
        let info = blocking(&self.path, finish).await??;
        self.is_finished = true;
        Ok(info)
    }
}

impl Drop for WholeFile {
    fn drop(&mut self) {
        if !self.is_finished {
            // Best effort: `restore` rejects an incomplete file.
            let _ = fs::remove_file(&self.path);
        }
    }
}

async fn blocking<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, BackupError> {
    let result = tokio::task::spawn_blocking(work).await.map_err(|_| BackupError::NotRunning)?;
    result.map_err(BackupError::file(path))
}
