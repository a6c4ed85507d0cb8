//! Writes the data of a release's archive.
//!
//! `generate` builds this package inside the source tree of the newest release, so it uses that release's
//! API. The writers assert that the data has the formats that the tests expect. Each module's tests are in
//! the module of the same name in `quorate-stored-data`.

mod bincode_values;
mod broker;
mod cluster;
mod configs;
mod data_types;
mod events;
mod half_converted;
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
mod scheduled_backups;
mod sharded;
mod sharded_recovery;
mod staged;
mod values;
mod wal;

use std::io::Read;
use std::path::{Path, PathBuf};

use quorate_core::ClusterId;
use quorate_transport::MemoryNetwork;

/// The name of each cluster that has one.
const CLUSTER_NAME: &str = "stored-data";

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let data = PathBuf::from(std::env::args_os().nth(1).ok_or("name the archive's directory")?);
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
    configs::write(&data)?;
    half_converted::write(&data).await?;
    bincode_values::write(&data).await?;
    kv_version_2::write_half_converted(&data).await?;
    kv_version_2::write_commands(&data).await?;
    quorum_waits::write_joint_view(&data).await?;
    quorum_waits::write_unmerged(&data).await?;
    raft_formats::write_format_1(&data).await?;
    raft_formats::write_format_2_0(&data).await?;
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

/// The keys and values that every key-value store holds.
fn pairs() -> impl Iterator<Item = (String, bytes::Bytes)> {
    (0..20).map(|n| (format!("key-{n}"), format!("value-{n};").repeat(n).into()))
}
