//! Downloads the members' backups into one directory, or the whole store into one file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use quorate_core::NodeId;
use quorate_core::internal::fs::create_directory_durably;
use quorate_storage::backup::BackupInfo;
use quorate_storage::internal::WholeFile;
use quorate_storage::internal::file::{private, sync_name};

use super::client::{Admin, Contact};
use super::wire::{Failure, Request};
use super::{AdminError, BackupFile};

/// A file that is being downloaded. It is deleted unless it has been renamed.
struct Partial {
    path: PathBuf,
    file: File,
}

impl Admin {
    /// Downloads and verifies a backup of each member, while the store keeps serving. The directory must be
    /// new or empty, and gets a file `node-ID.backup` for each. [`restore`](quorate_storage::backup::restore)
    /// loads one file for its node.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future deletes the unfinished files. The nodes end their backups 15 s later.
    ///
    /// # Errors
    ///
    /// [`AdminError::IncompleteBackup`] if a member is down or has not caught up; the other members' files
    /// stay. [`AdminError::Failed`] during a membership change, and [`AdminError::File`] if the directory
    /// cannot be used.
    pub async fn backup(&self, directory: impl AsRef<Path>) -> Result<Vec<BackupFile>, AdminError> {
        download_all(&self.contact().await?, directory.as_ref()).await
    }

    /// Downloads and verifies one new file with the whole store, which one node makes as in
    /// `Store::backup_whole_store`. It works while a member is down. [`BackupInfo::read_whole_store`]
    /// verifies the file again later.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future deletes the unfinished file. The node ends its backup 15 s later.
    ///
    /// # Errors
    ///
    /// [`AdminError::Failed`] if the file exists or cannot be written, or if a key has no quorum.
    pub async fn backup_whole_store(&self, file: impl AsRef<Path>) -> Result<BackupInfo, AdminError> {
        download_whole_store(&self.contact().await?, file.as_ref()).await
    }
}

async fn download_all(contact: &Contact<'_>, directory: &Path) -> Result<Vec<BackupFile>, AdminError> {
    let view = contact.status().await.view;
    if view.next.is_some() {
        return Err(
            Failure::not_done("no backup was made: a membership change is in progress; wait for it").into()
        );
    }
    let path = directory.to_owned();
    blocking(move || create_empty(&path))
        .await
        .map_err(|source| AdminError::File { path: directory.to_owned(), source })?;

    let mut files = Vec::new();
    let mut problems = BTreeMap::new();
    let downloads =
        view.nodes().into_iter().map(|node| async move { (node, download(contact, node, directory).await) });
    let mut downloads = stream::iter(Vec::from_iter(downloads)).buffer_unordered(DOWNLOADS_MAX);
    while let Some((node, result)) = downloads.next().await {
        match result {
            Ok((file, info)) => {
                files.push(file);
                if !info.is_complete() {
                    problems.insert(node, NOT_CAUGHT_UP.to_owned());
                }
            }
            Err(error) => {
                problems.insert(node, error.to_string());
            }
        }
    }
    files.sort_by_key(|file| file.node);
    if !problems.is_empty() {
        return Err(AdminError::IncompleteBackup { files, problems });
    }
    // Keys that have moved between two nodes' backups may be in neither.
    if contact.status().await.view != view {
        let problems = files.iter().map(|file| (file.node, CHANGED.to_owned())).collect();
        return Err(AdminError::IncompleteBackup { files, problems });
    }
    Ok(files)
}

async fn download(
    contact: &Contact<'_>,
    node: NodeId,
    directory: &Path,
) -> Result<(BackupFile, BackupInfo), AdminError> {
    let path = directory.join(format!("node-{node}.backup"));
    let failed = |source| AdminError::File { path: path.clone(), source };
    let download = new_download_id()?;
    let partial_path = path.with_extension("partial");
    let partial = Arc::new(blocking(move || Partial::create(partial_path)).await.map_err(failed)?);
    let mut bytes = 0;
    for number in 0.. {
        let part = contact.backup_part(node, Request::BackupPart { download, part: number }).await?;
        if part.is_empty() {
            break;
        }
        bytes += part.len() as u64;
        let partial = Arc::clone(&partial);
        blocking(move || (&partial.file).write_all(&part)).await.map_err(failed)?;
    }
    let target = path.clone();
    let info = blocking(move || partial.finish(&target)).await.map_err(failed)?;
    Ok((BackupFile { node, path, bytes }, info))
}

async fn download_whole_store(contact: &Contact<'_>, path: &Path) -> Result<BackupInfo, AdminError> {
    let download = new_download_id()?;
    let mut file = WholeFile::create(path).await.map_err(Failure::not_done)?;
    for part in 0.. {
        let bytes = contact.backup_part(contact.node, Request::WholeBackupPart { download, part }).await?;
        if bytes.is_empty() {
            break;
        }
        file.append(bytes).await.map_err(Failure::not_done)?;
    }
    Ok(file.finish().await.map_err(Failure::not_done)?)
}

fn new_download_id() -> Result<u64, Failure> {
    getrandom::u64().map_err(|error| Failure::not_done(format_args!("no random number: {error}")))
}

impl Partial {
    fn create(path: PathBuf) -> io::Result<Self> {
        let file = private().create_new(true).open(&path)?;
        Ok(Self { path, file })
    }

    /// Verifies the file, and gives it its name.
    fn finish(&self, path: &Path) -> io::Result<BackupInfo> {
        self.file.sync_all()?;
        let info = BackupInfo::read(&self.path).map_err(io::Error::other)?;
        fs::rename(&self.path, path)?;
        sync_name(path)?;
        Ok(info)
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// The files of two backups must not be mixed.
fn create_empty(directory: &Path) -> io::Result<()> {
    create_directory_durably(directory)?;
    if directory.read_dir()?.next().is_some() {
        return Err(io::Error::new(
            io::ErrorKind::DirectoryNotEmpty,
            "it is not empty; name a new directory",
        ));
    }
    Ok(())
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

const NOT_CAUGHT_UP: &str =
    "its file was written, but the node had not caught up or could not read its hints";
const CHANGED: &str = "the members have changed during the backup";
/// How many nodes send their backups at once.
const DOWNLOADS_MAX: usize = 16;
