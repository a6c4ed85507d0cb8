//! Reads replica files directly, to avoid triggering read repair.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_examples::directory::Directory;
use quorate_examples::node::{KEYSPACES, RECORDS_FILE};
use quorate_quorum::protocol::record_version;
use quorate_quorum::storage::{Key, Redb, Storage as _};

/// The record files of the quorum store.
#[derive(Clone, Debug)]
pub(super) struct Copies {
    files: Vec<PathBuf>,
    replicas: usize,
}

/// Which version of each key a replica has.
type Versions = BTreeMap<Key, u128>;

/// The result of comparing all replica files.
#[derive(Clone, Copy, Debug)]
pub(super) struct Compared {
    pub(super) keys: usize,
    /// The number of keys that lack the required number of identical copies.
    pub(super) apart: usize,
}

impl Copies {
    /// Locates the files of all nodes.
    pub(super) fn of(directory: &Directory) -> Self {
        let files: Vec<_> =
            (1..=directory.nodes()).map(|node| directory.node(node).join(RECORDS_FILE)).collect();
        Self { replicas: files.len().min(directory.replicas().into()), files }
    }

    pub(super) async fn compare(&self) -> io::Result<Compared> {
        let Self { files, replicas } = self.clone();
        let look = move || {
            let all: io::Result<Vec<Versions>> = files.iter().map(|file| versions(file)).collect();
            Ok(compare(&all?, replicas))
        };
        tokio::task::spawn_blocking(look).await?
    }
}

fn compare(all: &[Versions], replicas: usize) -> Compared {
    let mut keys: BTreeMap<&Key, Vec<u128>> = BTreeMap::new();
    for (key, version) in all.iter().flatten() {
        keys.entry(key).or_default().push(*version);
    }
    let apart = keys.values().filter(|copies| **copies != vec![copies[0]; replicas]).count();
    Compared { keys: keys.len(), apart }
}

/// The file is in use, so a copy is opened: it holds what the node would find after a crash.
fn versions(file: &Path) -> io::Result<Versions> {
    let copy = tempfile::NamedTempFile::new()?;
    fs::write(&copy, at_one_moment(file)?)?;
    let storage = Redb::open(&copy).map_err(io::Error::other)?;
    let mut versions = Versions::new();
    for keyspace in KEYSPACES {
        for (key, record) in storage.scan(keyspace, &[], usize::MAX).map_err(io::Error::other)?.records {
            let version = record_version(&record).map_err(io::Error::other)?;
            versions.extend(version.map(|version| (Key::new(keyspace, key), version)));
        }
    }
    Ok(versions)
}

/// If two consecutive reads agree, the file had that content at one instant.
fn at_one_moment(file: &Path) -> io::Result<Vec<u8>> {
    let mut before = fs::read(file)?;
    for _ in 0..READINGS_MAX {
        let now = fs::read(file)?;
        if now == before {
            return Ok(now);
        }
        before = now;
    }
    Err(io::Error::other(format!("cannot read {}: the file keeps changing", file.display())))
}

const READINGS_MAX: usize = 10_000;

#[test]
fn a_missing_different_or_extra_copy_counts_as_divergence() {
    let apart = |copies: [Option<u128>; 4]| {
        let record = |version| (Key::new(KEYSPACES[0], "key"), version);
        compare(&copies.map(|copy| copy.map(record).into_iter().collect()), 3).apart
    };
    assert_eq!(apart([Some(1), None, Some(1), Some(1)]), 0);
    assert_eq!(apart([Some(1), None, Some(1), None]), 1);
    assert_eq!(apart([Some(1), None, Some(1), Some(2)]), 1);
    assert_eq!(apart([Some(1); 4]), 1);
}
