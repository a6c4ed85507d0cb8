//! Data written by a release must stay readable.
//!
//! Each module has a `write` function, which the `generate` script runs against a release, and a test, which
//! reads that data back from `fixtures/` with the current crates. The examples' directories are written by
//! `run_examples.py`, and read by the examples' own tests. `quorate-postgres` writes and reads its dump in
//! its tests.
//!
//! The writers are for the newest release. They assert that the data has the formats that the tests expect.

mod broker;
mod cluster;
mod data_types;
mod events;
mod journal;
mod kv;
mod kv_commands;
mod leader_repairs;
mod leaders;
mod ledger;
mod partition;
mod quorum;
mod quorum_changes;
mod raft;
mod raft_repairs;
mod raft_restores;
mod raft_state;
mod raft_versions;
mod registry;
#[cfg(test)]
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
#[cfg(test)]
use quorate_test_support::releases;
use quorate_transport::MemoryNetwork;

/// The name of each cluster that has one.
const CLUSTER_NAME: &str = "stored-data";

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let data = PathBuf::from(std::env::args_os().nth(1).ok_or("name a directory to create")?);
    std::fs::create_dir(&data)?;
    wal::write(&data)?;
    raft::write(&data).await?;
    raft_state::write(&data).await?;
    quorum::write(&data).await?;
    leaders::write_single(&data).await?;
    leaders::write_multi(&data).await?;
    registry::write(&data).await?;
    partition::write(&data)?;
    partition::write_version_2(&data)?;
    broker::write(&data).await?;
    broker::write_format_2(&data).await?;
    events::write(&data).await?;
    events::write_erased(&data).await?;
    raft_versions::write(&data).await?;
    values::write(&data).await?;
    staged::write(&data).await?;
    kv::write(&data).await?;
    sharded::write(&data).await?;
    sharded_recovery::write(&data).await?;
    kv_commands::write(&data).await?;
    events::write_erased_command(&data).await?;
    raft_repairs::write_panic(&data).await?;
    raft_repairs::write_quarantine(&data).await?;
    raft_repairs::write_dropped_field(&data).await?;
    raft_restores::write(&data)?;
    quorum_changes::write_lost_key(&data).await?;
    quorum_changes::write_pending_join(&data).await?;
    leader_repairs::write_corrupt_key(&data).await?;
    leader_repairs::write_long_record(&data).await?;
    journal::write(&data).await?;
    scheduled_backups::write(&data).await?;
    cluster::write(&data).await
}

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
#[cfg(test)]
fn is_from(release: &str, path: &Path) -> bool {
    path.iter().any(|name| name.to_string_lossy().starts_with(release))
}

/// The keys and values that every key-value store holds.
fn pairs() -> impl Iterator<Item = (String, bytes::Bytes)> {
    (0..20).map(|n| (format!("key-{n}"), format!("value-{n};").repeat(n).into()))
}

/// Runs `check` on a temporary copy of each release's data.
#[cfg(test)]
async fn for_each_release(check: impl AsyncFn(&Path) -> Result) -> Result {
    since("590fed3", check).await
}

/// Like [`for_each_release`], for a format that the release `first` introduced.
#[cfg(test)]
async fn since(first: &str, check: impl AsyncFn(&Path) -> Result) -> Result {
    for data in releases::since(first) {
        tokio::time::timeout(std::time::Duration::from_secs(60), check(data.path())).await??;
    }
    Ok(())
}

/// Like [`since`], for data that no later release can write.
#[cfg(test)]
async fn only(release: &str, check: impl AsyncFn(&Path) -> Result) -> Result {
    let data = releases::since(release).next().ok_or("the release has no data")?;
    tokio::time::timeout(std::time::Duration::from_secs(60), check(data.path())).await?
}
