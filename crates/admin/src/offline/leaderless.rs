//! Finds and examines the file of a `Cluster`'s leaderless store.

use std::path::{Path, PathBuf};

use quorate_operator::layout::LEADERLESS_FILE;

use super::problem::{Kind, Problem};
use super::service;
use crate::kind::Kind as ServiceKind;

pub(super) struct LeaderlessFile {
    pub(super) service: String,
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
}

impl LeaderlessFile {
    /// The file of the store that has had data beside this log. It may be missing.
    pub(super) fn find(log: &Path) -> Option<Self> {
        let mut markers = service::markers(log).into_iter();
        let service = markers.find(|marker| marker.kind == Some(ServiceKind::Leaderless))?.service;
        let path = log.with_file_name(format!("{service}{LEADERLESS_FILE}"));
        let bytes = path.metadata().map_or(0, |file| file.len());
        Some(Self { service, path, bytes })
    }

    pub(super) fn examine(&self, verify: bool) -> Result<(), Problem> {
        let result = match self.path.metadata() {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(Problem::io(&self.path, &error));
            }
            Ok(file) if file.len() > 0 && verify => check_pages(&self.path),
            Ok(file) if file.len() > 0 => Ok(()),
            _ => Err(Kind::Damaged.because("the file is missing or empty").remedy(COPY_FROM_PEERS)),
        };
        result.map_err(|problem| problem.at(self.path.display()))
    }
}

/// Opening the file checks all its pages, but also writes to it. So this opens a copy.
#[cfg(feature = "quorum-redb")]
fn check_pages(path: &Path) -> Result<(), Problem> {
    use std::{fs, io};

    use quorate_quorum::storage::{Redb, RedbOptions, StorageError};

    super::progress::Progress::during("checking a copy of", path, |progress| {
        let mut original = fs::File::open(path).map_err(|error| Kind::Io.because(error))?;
        let no_copy = |error: io::Error| {
            let problem = Kind::Io.because(format_args!("cannot make a temporary copy: {error}"));
            problem.remedy("set TMPDIR to a directory with room for the file")
        };
        let mut copy = tempfile::NamedTempFile::new().map_err(no_copy)?;
        progress.add(io::copy(&mut original, &mut copy).map_err(no_copy)?);
        match Redb::open_with(copy.path(), RedbOptions::default().cache_bytes(64 << 20)) {
            Ok(_) => Ok(()),
            Err(StorageError::Damaged { reason, .. }) => {
                Err(Kind::Damaged.because(reason).remedy(COPY_FROM_PEERS))
            }
            Err(error) => Err(Kind::Io.because(error)),
        }
    })
}

#[cfg(not(feature = "quorum-redb"))]
fn check_pages(_: &Path) -> Result<(), Problem> {
    let problem = Kind::Unchecked.because("this build cannot read a leaderless store");
    Err(problem.remedy("build quorate-admin with the feature `quorum-redb`"))
}

const COPY_FROM_PEERS: &str = "if other nodes have replicas, start this node without the file, and it copies their data; otherwise `restore` a backup";
