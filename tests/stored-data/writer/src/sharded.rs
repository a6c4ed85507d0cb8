//! A sharded key-value store of three nodes, stopped while it copies keys between ranges: the source range
//! has frozen the keys, and the target has imported only a part of them.
//!
//! In the data of release 0.1.2, that copy is a split. Later releases split in place, so there it is the
//! merge after a split.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_kv::handle::Stop;
use quorate_kv::sharded::{Config, Server, ShardedKv};
use quorate_kv::{Handle, Log, Seed};
use quorate_transport::MemoryNetwork;

use crate::{Result, find_file, occurrences, pairs};

/// The log of node N is in `LOGS-N`.
pub(crate) async fn start(logs: &Path, seed: u64, adjust: impl Fn(u64, &mut Config)) -> Result<[Server; 3]> {
    let network = MemoryNetwork::new(1.into());
    let node = async |id: u64, snapshot_after_entries| {
        let mut config = Config::new(id, Seed::new("memory:1,memory:2,memory:3", 3));
        (config.simulation_seed, config.hot_spots.merge_bytes) = (Some(seed + id), 0);
        config.raft.snapshot_after_entries = snapshot_after_entries;
        adjust(id, &mut config);
        let log = Log::open(format!("{}-{id}", logs.display()))?;
        let server = Server::start(config, log, Arc::new(network.join(id.into()))).await?;
        server.ready().await?;
        Result::Ok(server)
    };
    // Node 1 restarts from snapshots, node 3 from its log, and node 2 from both.
    Ok(tokio::try_join!(node(1, Some(1)), node(2, Some(10)), node(3, None))?.into())
}

pub(crate) async fn stop([one, two, three]: [Server; 3]) {
    let stops = tokio::join!(one.shutdown(), two.shutdown(), three.shutdown());
    assert!(matches!(stops, (Stop::Shutdown, Stop::Shutdown, Stop::Shutdown)), "{stops:?}");
}

/// Also writes `sharded.backup`, which has two ranges.
pub(crate) async fn write(data: &Path) -> Result {
    let logs = data.join("merge");
    let servers = start(&logs, 10, |_, _| ()).await?;
    for (key, value) in pairs() {
        ShardedKv::from(servers[0].client()).put(key, value).await?;
    }
    stop(servers).await;

    let servers = start(&logs, 20, |_, config| config.hot_spots.split_bytes = 3000).await?;
    until_ranges(&servers[0], 2).await?;
    servers[0].client().backup_to(data.join("sharded.backup")).await?;
    stop(servers).await;

    // Small pages make the merge slow.
    let merge_slowly = |_, config: &mut Config| {
        config.hot_spots.merge_bytes = 100_000;
        config.hot_spots.sustain = Duration::from_secs(1);
        config.hot_spots.merge_after = Some(Duration::from_secs(1));
        config.hot_spots.cooldown = Duration::from_secs(1);
        config.page_bytes = 16;
    };
    let servers = start(&logs, 30, merge_slowly).await?;
    let log = data.join("merge-3");
    tokio::task::spawn_blocking(move || while occurrences(&log, b"Import").unwrap_or(0) < 20 {}).await?;
    stop(servers).await;
    check_interrupted_merge(&data.join("merge-3"))
}

/// `directory` is the log of node 3, which takes no snapshots of its ranges.
fn check_interrupted_merge(directory: &Path) -> Result {
    for command in ["Split", "Freeze", "Import"] {
        assert!(occurrences(directory, command.as_bytes())? > 0, "{command}");
    }
    assert_eq!(occurrences(directory, b"Adopt")?, 0);
    // The first snapshot of the new range is at term 1 and index 1.
    find_file(directory, "-1-1.sealed").map(drop)
}

/// Waits until the service has this many ranges, and changes none of them.
pub(crate) async fn until_ranges(server: &Server, count: usize) -> Result {
    let mut statuses = server.watch();
    loop {
        let status = statuses.next().await.ok_or("the server has stopped")?;
        if status.is_idle && status.ranges.len() == count {
            return Ok(());
        }
    }
}
