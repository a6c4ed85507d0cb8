//! The backup of a sharded key-value store, and two logs with the commands of metadata version 1: that of a
//! node on which the backup was restored, and that of the last node of three after a forced recovery.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate::sharded::recovery;
use quorate_kv::sharded::{Config, Server, ShardedKv};
use quorate_kv::{Handle, Log, Seed};
use quorate_transport::MemoryNetwork;

use crate::sharded::{self, until_ranges};
use crate::{Result, occurrences, pairs};

async fn start_alone(log: &Path, mut config: Config) -> Result<Server> {
    config.hot_spots.merge_bytes = 0;
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(config.raft.node));
    Ok(Server::start(config, Log::open(log)?, transport).await?)
}

fn single_node() -> Config {
    let mut config = Config::new(1, Seed::new("memory:1", 1));
    config.replicas = 1;
    config.simulation_seed = Some(1);
    config
}

fn survivor() -> Config {
    let mut config = Config::new(3, Seed::new("memory:1,memory:2,memory:3", 3));
    config.simulation_seed = Some(3);
    config
}

async fn restore(data: &Path, log: &Path) -> Result<Server> {
    let mut config = single_node();
    config.await_restore = true;
    // The server takes its own client for a remote one until the node has joined.
    config.remote_admin = true;
    let server = start_alone(log, config).await?;
    server.client().restore_from(data.join("sharded.backup")).await?;
    server.ready().await?;
    Ok(server)
}

pub(crate) async fn write(data: &Path) -> Result {
    let log = data.join("sharded-restored");
    restore(data, &log).await?.shutdown().await;
    assert!(occurrences(&log, b"Restore")? > 0);

    let servers = sharded::start(&data.join("sharded-recovered"), 50, |_, _| ()).await?;
    for (key, value) in pairs() {
        ShardedKv::from(servers[2].client()).put(key, value).await?;
    }
    // The survivor may be behind the other replicas.
    tokio::time::sleep(Duration::from_secs(1)).await;
    sharded::stop(servers).await;
    fs::remove_dir_all(data.join("sharded-recovered-1"))?;
    fs::remove_dir_all(data.join("sharded-recovered-2"))?;

    let log = data.join("sharded-recovered-3");
    recovery::force_recover(&survivor(), &Log::open(&log)?)?;
    let server = start_alone(&log, survivor()).await?;
    server.ready().await?;
    until_ranges(&server, 1).await?;
    server.shutdown().await;
    for command in ["Recovery", "Assume"] {
        assert!(occurrences(&log, command.as_bytes())? > 0, "{command}");
    }
    Ok(())
}
