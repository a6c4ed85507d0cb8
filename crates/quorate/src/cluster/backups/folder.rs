//! The directory of scheduled backups.
//!
//! A backup is the folder `TIME-CLUSTER-SERIES`. Its name ends in `.partial` while it lacks a service, and in
//! `.pending` until it is uploaded. Anything else in the directory, such as the backups of another cluster or
//! series, is left alone.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate_core::ClusterId;
use quorate_core::internal::fs::{create_directory_durably, rename_durably};
use quorate_operator::layout::BACKUP_FILE;
use quorate_operator::manifest::Manifest;

use super::Backup;
use super::retention::{self, Stage, Stored};
use crate::cluster::error::BoxError;
use crate::cluster::manifest;
use crate::cluster::node::blocking;

#[derive(Clone)]
pub(super) struct Folder {
    directory: PathBuf,
    /// What follows the time in the name of each backup of this series.
    suffix: String,
}

/// A backup that does not count yet.
pub(super) struct Draft {
    name: String,
    path: PathBuf,
    sequence: u64,
    files: Vec<String>,
}

impl Draft {
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }
}

impl Folder {
    pub(super) fn new(directory: PathBuf, cluster: ClusterId, series: u32) -> Self {
        Self { directory, suffix: format!("-{cluster}-{series:08x}") }
    }

    /// Names a new backup of these services, and numbers it after all others.
    pub(super) async fn begin(&self, time: SystemTime, services: &[String]) -> Result<Draft, BoxError> {
        let name = self.name_at(time);
        let path = self.directory.join(format!("{name}{PARTIAL}"));
        let mut files = vec![Manifest::FILE.to_owned()];
        files.extend(services.iter().map(|service| format!("{service}{BACKUP_FILE}")));
        let last = self.on_disk(Self::stored).await?.iter().filter_map(Stored::sequence).max();
        Ok(Draft { name, path, sequence: last.unwrap_or(0).saturating_add(1), files })
    }

    fn name_at(&self, time: SystemTime) -> String {
        let time = humantime::format_rfc3339_millis(time.max(SystemTime::UNIX_EPOCH)).to_string();
        // Some file systems allow no colon.
        format!("{}{}", time.replace(['-', ':'], ""), self.suffix)
    }

    /// Marks a draft as complete. It replaces an earlier backup whose upload has failed, so failing uploads
    /// neither fill the disk nor push older backups out.
    pub(super) async fn set_pending(&self, draft: &mut Draft) -> Result<Backup, BoxError> {
        let pending = self.directory.join(format!("{}{PENDING}", draft.name));
        let partial = std::mem::replace(&mut draft.path, pending.clone());
        self.on_disk(move |folder| {
            let earlier = folder.list(PENDING)?;
            rename_durably(&partial, &pending)?;
            // A folder that cannot be deleted must not stop the backups. `prune` reports it.
            let _ = folder.delete(&earlier);
            Ok(())
        })
        .await?;
        let files = draft.files.iter().map(|file| draft.path.join(file)).collect();
        Ok(Backup { name: draft.name.clone(), files })
    }

    /// The files of a failed attempt, if it has saved any service and each of the `essential` ones.
    pub(super) async fn partial_with(
        &self,
        draft: &Draft,
        essential: Vec<String>,
    ) -> Result<Option<Backup>, BoxError> {
        let path = draft.path.clone();
        // The attempt's own error says why there is no manifest.
        let Ok(Some(manifest)) = blocking(move || manifest::read(&path)).await? else { return Ok(None) };
        let saved = manifest.services.into_iter().filter(|service| service.error.is_none());
        let saved = Vec::from_iter(saved.map(|service| service.name));
        if saved.is_empty() || !essential.iter().all(|service| saved.contains(service)) {
            return Ok(None);
        }
        let mut files = vec![draft.path.join(Manifest::FILE)];
        files.extend(saved.iter().map(|service| draft.path.join(format!("{service}{BACKUP_FILE}"))));
        Ok(Some(Backup { name: format!("{}{PARTIAL}", draft.name), files }))
    }

    /// Gives a draft its final name.
    pub(super) async fn finish(&self, draft: Draft) -> Result<PathBuf, BoxError> {
        self.on_disk(move |folder| {
            let path = folder.directory.join(draft.name);
            rename_durably(&draft.path, &path)?;
            Ok(path)
        })
        .await
    }

    /// The first of `names` that is a complete backup here.
    pub(super) async fn find(&self, names: &[String]) -> Result<Option<String>, BoxError> {
        let complete = self.on_disk(|folder| {
            create_directory_durably(&folder.directory)?;
            folder.list("")
        });
        Ok(complete.await?.into_iter().find(|name| names.contains(name)))
    }

    /// Deletes the backups that [`retention::expired`] names.
    pub(super) async fn prune(
        &self,
        keep: usize,
        now: SystemTime,
        newest: Option<String>,
    ) -> Result<(), BoxError> {
        let folder = self.clone();
        let prune = move || {
            let stored = folder.stored().map_err(|error| error.to_string())?;
            folder.delete(&retention::expired(stored, keep, newest.as_deref(), &folder.name_at(now)))
        };
        let result = blocking(prune).await?;
        result.map_err(|error| {
            format!("cannot delete an old backup in {}: {error}", self.directory.display()).into()
        })
    }

    fn stored(&self) -> io::Result<Vec<Stored>> {
        let mut stored = Vec::new();
        for (stage, ending) in [(Stage::Complete, ""), (Stage::Pending, PENDING), (Stage::Partial, PARTIAL)] {
            for name in self.list(ending)? {
                // One damaged folder must not stop the backups.
                let manifest = manifest::read(&self.directory.join(&name)).ok().flatten();
                stored.push(Stored { name, stage, manifest });
            }
        }
        Ok(stored)
    }

    /// The names of the backups of this series that end in `stage`, in the order of their dates.
    fn list(&self, stage: &str) -> io::Result<Vec<String>> {
        let ending = format!("{}{stage}", self.suffix);
        let mut names = Vec::new();
        for entry in self.directory.read_dir()? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name.strip_suffix(&ending).is_some_and(is_time) {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    /// Tries each name, and returns the first failure.
    fn delete(&self, names: &[String]) -> Result<(), String> {
        let mut result = Ok(());
        for name in names {
            let deleted = self.delete_one(name).map_err(|error| format!("{name}: {error}"));
            result = result.and(deleted);
        }
        result
    }

    fn delete_one(&self, name: &str) -> io::Result<()> {
        // An interrupted deletion must not leave a folder that looks complete.
        let stem = name.trim_end_matches(PARTIAL).trim_end_matches(PENDING);
        let partial = self.directory.join(format!("{stem}{PARTIAL}"));
        fs::rename(self.directory.join(name), &partial)?;
        fs::remove_dir_all(partial)
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> Result<T, BoxError> {
        let folder = self.clone();
        let result = blocking(move || work(&folder)).await?;
        result
            .map_err(|error| format!("cannot write backups in {}: {error}", self.directory.display()).into())
    }
}

/// When the backup of this name began, in the form of RFC 3339.
pub(super) fn time_of(name: &str) -> String {
    assert!(name.get(..20).is_some_and(is_time), "the name is that of a backup");
    format!("{}-{}-{}:{}:{}", &name[..4], &name[4..6], &name[6..11], &name[11..13], &name[13..20])
}

/// The age of a backup that began at `time`, which has the form of RFC 3339.
///
/// A time in the future means that a clock is wrong. The size of the error counts as age, so that such a
/// backup does not silence the alert.
#[cfg(feature = "metrics")]
pub(super) fn age(time: &str, now: SystemTime) -> Option<std::time::Duration> {
    let began = humantime::parse_rfc3339(time).ok()?;
    Some(now.duration_since(began).unwrap_or_else(|ahead| ahead.duration()))
}

/// Whether the text has the form `20270103T160502.123Z`.
fn is_time(text: &str) -> bool {
    text.replace(|letter: char| letter.is_ascii_digit(), "0") == "00000000T000000.000Z"
}

const PARTIAL: &str = ".partial";
const PENDING: &str = ".pending";
