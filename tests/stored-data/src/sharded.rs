//! A sharded key-value store of three nodes, stopped while it copies keys between ranges: the source range
//! has frozen the keys, and the target has imported only a part of them.
//!
//! In the data of release 0.1.2, that copy is a split. Later releases split in place, so there it is the
//! merge after a split.

use std::path::Path;
use std::sync::Arc;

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

/// Checks that the store has exactly the written keys, and that it accepts more writes.
pub(crate) async fn check_keys(server: &Server) -> Result {
    let kv = ShardedKv::from(server.client());
    assert_eq!(kv.scan(quorate_kv::Keys::all(), 99).await?.len(), pairs().count());
    for ((key, value), revision) in pairs().zip(2..) {
        assert_eq!(
            kv.get(&key).await?.map(|entry| (entry.value, entry.mod_revision)),
            Some((value, revision))
        );
        assert!(kv.put(key, "new").await? > revision);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_released_cluster_replays_its_split_in_place_and_finishes_its_merge() -> Result {
    crate::since("045c3594", async |data| {
        check_interrupted_merge(&data.join("merge-3"))?;
        let servers = start(&data.join("merge"), 40, |_, _| ()).await?;
        until_ranges(&servers[0], 1).await?;
        check_keys(&servers[0]).await?;
        stop(servers).await;
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_released_cluster_finishes_its_split_and_keeps_every_key() -> Result {
    tokio::try_join!(finish_split(1), finish_split(3)).map(drop)
}

/// The coordinator takes the frozen keys from its own replica.
async fn finish_split(coordinator: u64) -> Result {
    let delay_others = |id, config: &mut Config| {
        if id != coordinator {
            config.raft.election_timeout_min *= 4;
            config.raft.election_timeout_max *= 4;
            config.call_timeout *= 4;
        }
    };
    crate::only("f24fc02", async |data| {
        for (command, is_logged) in [("Freeze", true), ("Import", true), ("Release", false)] {
            assert_eq!(occurrences(&data.join("split-3"), command.as_bytes())? > 0, is_logged, "{command}");
        }
        assert_eq!(occurrences(&data.join("split-3"), b"Adopt")?, 0);
        assert!(occurrences(&data.join("split-1"), b"frozen\xe4")? > 0, "a snapshot has the frozen keys");
        // The default thresholds start no other split.
        let servers = start(&data.join("split"), 30, delay_others).await?;
        until_ranges(&servers[0], 2).await?;
        check_keys(&servers[0]).await?;
        stop(servers).await;
        Ok(())
    })
    .await
}
