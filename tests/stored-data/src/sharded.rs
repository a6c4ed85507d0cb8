//! A sharded key-value store of three nodes, stopped in the middle of a split: the source range has frozen its upper
//! keys, and the target has imported only a part of them.

use std::path::Path;
use std::sync::Arc;

use quorate_kv::handle::Stop;
use quorate_kv::sharded::{Config, Server, ShardedKv};
use quorate_kv::{Handle, Log, Seed};
use quorate_transport::MemoryNetwork;

use crate::{Result, occurrences, pairs};

async fn start(data: &Path, seed: u64, adjust: impl Fn(u64, &mut Config)) -> Result<[Server; 3]> {
    let network = MemoryNetwork::new(1.into());
    let node = async |id: u64, snapshot_after_entries| {
        let mut config = Config::new(id, Seed::new("memory:1,memory:2,memory:3", 3));
        (config.simulation_seed, config.hot_spots.merge_bytes) = (Some(seed + id), 0);
        config.raft.snapshot_after_entries = snapshot_after_entries;
        adjust(id, &mut config);
        let log = Log::open(data.join(format!("split-{id}")))?;
        let server = Server::start(config, log, Arc::new(network.join(id.into()))).await?;
        server.ready().await?;
        Result::Ok(server)
    };
    // Node 1 restarts from snapshots, node 3 from its log, and node 2 from both.
    Ok(tokio::try_join!(node(1, Some(1)), node(2, Some(10)), node(3, None))?.into())
}

async fn stop([one, two, three]: [Server; 3]) {
    let stops = tokio::join!(one.shutdown(), two.shutdown(), three.shutdown());
    assert!(matches!(stops, (Stop::Shutdown, Stop::Shutdown, Stop::Shutdown)), "{stops:?}");
}

pub(crate) async fn write(data: &Path) -> Result {
    let servers = start(data, 10, |_, _| ()).await?;
    for (key, value) in pairs() {
        ShardedKv::from(servers[0].client()).put(key, value).await?;
    }
    stop(servers).await;
    let servers =
        start(data, 20, |_, config| (config.hot_spots.split_bytes, config.page_bytes) = (3000, 16)).await?;
    // Small pages make the split slow. The test checks that the nodes stopped before the last.
    let imported = |pages| {
        let log = data.join("split-3");
        tokio::task::spawn_blocking(move || while occurrences(&log, b"Import").unwrap_or(0) < pages {})
    };
    imported(1).await?;
    // An entry that is larger than the source range's last snapshot brings its frozen keys into a new one.
    ShardedKv::from(servers[0].client()).delete("a".repeat(4000)).await?;
    imported(20).await?;
    stop(servers).await;
    Ok(())
}

#[tokio::test]
async fn a_released_cluster_finishes_its_split_and_keeps_every_key() -> Result {
    tokio::try_join!(finish_split(1), finish_split(3)).map(drop)
}

/// The coordinator takes the frozen keys from its own replica.
#[cfg(test)]
async fn finish_split(coordinator: u64) -> Result {
    let delay_others = |id, config: &mut Config| {
        if id != coordinator {
            config.raft.election_timeout_min *= 4;
            config.raft.election_timeout_max *= 4;
            config.call_timeout *= 4;
        }
    };
    crate::since("f24fc02", async |data| {
        for (command, is_logged) in [("Freeze", true), ("Import", true), ("Release", false)] {
            assert_eq!(occurrences(&data.join("split-3"), command.as_bytes())? > 0, is_logged, "{command}");
        }
        assert_eq!(occurrences(&data.join("split-3"), b"Adopt")?, 0);
        assert!(occurrences(&data.join("split-1"), b"frozen\xe4")? > 0, "a snapshot has the frozen keys");
        // The default thresholds start no other split.
        let servers = start(data, 30, delay_others).await?;
        let (kv, mut statuses) = (ShardedKv::from(servers[0].client()), servers[0].watch());
        while statuses.next().await.is_some_and(|status| !status.is_idle || status.ranges.len() != 2) {}
        assert_eq!(kv.scan(quorate_kv::Keys::all(), 99).await?.len(), pairs().count());
        for ((key, value), revision) in pairs().zip(2..) {
            assert_eq!(
                kv.get(&key).await?.map(|entry| (entry.value, entry.mod_revision)),
                Some((value, revision))
            );
            assert!(kv.put(key, "new").await? > revision);
        }
        stop(servers).await;
        Ok(())
    })
    .await
}
