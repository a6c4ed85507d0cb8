//! Data written by a release must stay readable.
//!
//! Each module reads a part of the archives in `fixtures/` with the current crates. The module of the same
//! name in `writer/` has written that part. The examples' directories are written by `run_examples.py`, and
//! read by the examples' own tests. `quorate-postgres` writes and reads its dump in its tests.

mod bincode_values;
mod broker;
mod cluster;
mod configs;
mod data_types;
mod events;
mod journal;
mod kv;
mod kv_commands;
mod kv_version_2;
mod leader_repairs;
mod leaders;
mod ledger;
mod partition;
mod quorum;
mod quorum_changes;
mod quorum_waits;
mod raft;
mod raft_formats;
mod raft_repairs;
mod raft_restores;
mod raft_state;
mod raft_versions;
mod registry;
mod replication;
mod scheduled_backups;
mod sharded;
mod sharded_recovery;
mod staged;
mod values;
mod wal;

use std::io::Read;
use std::path::{Path, PathBuf};

use quorate_core::ClusterId;
use quorate_test_support::releases;
use quorate_transport::MemoryNetwork;

/// The name of each cluster that has one.
const CLUSTER_NAME: &str = "stored-data";

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// A file in `directory` whose name contains `part`.
fn find_file(directory: &Path, part: &str) -> Result<PathBuf> {
    for entry in directory.read_dir()? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().contains(part) {
            return Ok(entry.path());
        }
    }
    Err(format!("{} has no file with `{part}` in its name", directory.display()).into())
}

fn named_network(name: &str) -> Result<MemoryNetwork> {
    Ok(MemoryNetwork::new(ClusterId::from_name(name)?))
}

/// Counts `bytes` in the first 128 KiB of a file, or of each file in a directory.
fn occurrences(path: &Path, bytes: &[u8]) -> Result<usize> {
    if path.is_dir() {
        return path.read_dir()?.map(|entry| occurrences(&entry?.path(), bytes)).sum();
    }
    let mut start = Vec::new();
    std::fs::File::open(path)?.take(128 << 10).read_to_end(&mut start)?;
    Ok(start.windows(bytes.len()).filter(|window| *window == bytes).count())
}

/// Whether `path` is in a copy of the data of `release`.
fn is_from(release: &str, path: &Path) -> bool {
    path.iter().any(|name| name.to_string_lossy().starts_with(release))
}

/// The keys and values that every key-value store holds.
fn pairs() -> impl Iterator<Item = (String, bytes::Bytes)> {
    (0..20).map(|n| (format!("key-{n}"), format!("value-{n};").repeat(n).into()))
}

/// Runs `check` on a temporary copy of each release's data.
async fn for_each_release(check: impl AsyncFn(&Path) -> Result) -> Result {
    since("590fed3", check).await
}

/// Like [`for_each_release`], for a format that the release `first` introduced.
async fn since(first: &str, check: impl AsyncFn(&Path) -> Result) -> Result {
    for data in releases::since(first) {
        tokio::time::timeout(std::time::Duration::from_secs(60), check(data.path())).await??;
    }
    Ok(())
}

/// Like [`since`], for data that no later release can write.
async fn only(release: &str, check: impl AsyncFn(&Path) -> Result) -> Result {
    let data = releases::since(release).next().ok_or("the release has no data")?;
    tokio::time::timeout(std::time::Duration::from_secs(60), check(data.path())).await?
}
