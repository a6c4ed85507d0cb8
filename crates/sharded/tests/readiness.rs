//! A node is healthy only once it has its data.

use std::cell::Cell;

use quorate_sharded::{Config, Context, Handle, Shard};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::cluster::ShardedCluster;
use crate::store::ms;

#[tokio::test(start_paused = true)]
async fn a_restarted_node_is_unhealthy_until_its_replica_has_caught_up() {
    let slow = |config: &mut Config| {
        config.raft.append_bytes_max = 1024;
        config.raft.inflight_messages_max = 1;
    };
    let mut cluster = ShardedCluster::stopped(3, slow);
    let mut servers = Vec::new();
    for node in 1..=3 {
        servers.push(cluster.start_as::<Tally>(node, slow).await.0);
    }
    servers[2].ready().await.unwrap();
    sleep(ms(1000)).await;
    servers[2].shutdown().await;
    cluster.network.crash(3.into());
    for _ in 0..COMMANDS {
        servers[0].client().propose("key", "x".repeat(1000)).await.unwrap();
    }
    sleep(ms(500)).await;

    APPLIED.set(0);
    let server = cluster.start_as::<Tally>(3, slow).await.0;
    cluster.set_faults(|faults| faults.delay = ms(10));
    let mut names_the_replica = false;
    while let Err(reason) = server.health() {
        names_the_replica |= reason.to_string().contains("the replica of p1: this node is catching up");
        sleep(ms(20)).await;
    }
    assert_eq!(APPLIED.get(), COMMANDS);
    assert!(names_the_replica);
}

/// It counts the commands that any replica applies.
#[derive(Default, Serialize, Deserialize)]
struct Tally {}

impl Shard for Tally {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &[u8], _: String, _: &Context<'_>) {
        APPLIED.set(APPLIED.get() + 1);
    }

    fn query(&self, _: &[u8], (): (), _: &Context<'_>) {}

    fn split(&mut self, _: &[u8]) -> Self {
        Self {}
    }

    fn merge(&mut self, _: Self) {}

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        std::iter::empty::<(&str, u64)>()
    }
}

thread_local! {
    static APPLIED: Cell<usize> = const { Cell::new(0) };
}

const COMMANDS: usize = 150;
