//! The backup of a sharded key-value store, and two logs with the commands of metadata version 1: that of a
//! node on which the backup was restored, and that of the last node of three after a forced recovery.

use std::path::Path;
use std::sync::Arc;

use quorate::sharded::recovery;
use quorate_kv::sharded::{Config, Server};
use quorate_kv::{Handle, Log, Seed};
use quorate_transport::MemoryNetwork;

use crate::Result;
use crate::sharded::{self, until_ranges};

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

#[tokio::test(start_paused = true)]
async fn a_released_backup_restores_both_ranges() -> Result {
    crate::since("045c3594", async |data| {
        assert_eq!(recovery::verify_backup(data.join("sharded.backup"))?, 2);
        let server = restore(data, &data.join("restored")).await?;
        sharded::check_keys(&server).await?;
        server.shutdown().await;
        Ok(())
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn a_released_node_replays_its_restore() -> Result {
    crate::since("045c3594", async |data| {
        let server = start_alone(&data.join("sharded-restored"), single_node()).await?;
        server.ready().await?;
        until_ranges(&server, 2).await?;
        sharded::check_keys(&server).await?;
        server.shutdown().await;
        Ok(())
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn a_released_survivor_replays_its_recovery() -> Result {
    crate::since("045c3594", async |data| {
        let server = start_alone(&data.join("sharded-recovered-3"), survivor()).await?;
        server.ready().await?;
        sharded::check_keys(&server).await?;
        server.shutdown().await;
        Ok(())
    })
    .await
}
