//! Clusters whose nodes run different versions of the application.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_sharded::{Client, Config, Context, Error, Handle, NodeState, Schema, Server, Shard};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::cluster::ShardedCluster;
use crate::store::{config, ms};

/// A program of version `VERSION`, whose commands are of type `C`. Each key has 400 bytes.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct Program<C, const VERSION: u32> {
    values: BTreeMap<Vec<u8>, u64>,
    #[serde(skip)]
    commands: std::marker::PhantomData<fn(C)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Set {
    value: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SetIf {
    pub(crate) value: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) only_if: Option<u64>,
}

pub(crate) trait Write: Serialize + DeserializeOwned + Send + 'static {
    fn parts(&self) -> (u64, Option<u64>);
}

impl Write for Set {
    fn parts(&self) -> (u64, Option<u64>) {
        (self.value, None)
    }
}

impl Write for SetIf {
    fn parts(&self) -> (u64, Option<u64>) {
        (self.value, self.only_if)
    }
}

impl<C, const VERSION: u32> Default for Program<C, VERSION> {
    fn default() -> Self {
        Self { values: BTreeMap::new(), commands: std::marker::PhantomData }
    }
}

impl<C: Write, const VERSION: u32> Shard for Program<C, VERSION> {
    type Command = C;
    /// The range's application version.
    type Response = u32;
    type Query = ();
    type Answer = Option<u64>;

    const APPLICATION_VERSION: u32 = VERSION;
    const SCHEMA: Schema = if VERSION == 0 { Schema::exact() } else { Schema::lenient() };

    fn required_version(command: &C) -> u32 {
        if command.parts().1.is_some() { VERSION } else { 0 }
    }

    fn apply(&mut self, key: &[u8], command: C, context: &Context<'_>) -> u32 {
        let (value, only_if) = command.parts();
        if only_if.is_none_or(|expected| self.values.get(key) == Some(&expected)) {
            self.values.insert(key.to_vec(), value);
        }
        context.application_version()
    }

    fn query(&self, key: &[u8], (): (), _: &Context<'_>) -> Option<u64> {
        self.values.get(key).copied()
    }

    fn split(&mut self, at: &[u8]) -> Self {
        Self { values: self.values.split_off(at), ..Self::default() }
    }

    fn merge(&mut self, right: Self) {
        self.values.extend(right.values);
    }

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        self.values.keys().map(|key| (key, 400))
    }
}

pub(crate) type Old = Program<Set, 1>;
pub(crate) type New = Program<SetIf, 2>;

async fn start<S: Shard>(cluster: &mut ShardedCluster, node: u64) -> Server<S> {
    let seeded: fn(&mut Config) = |it| it.raft.seed = config(1, 3).raft.seed;
    cluster.start_as(node, seeded).await.0
}

async fn restart<S: Shard>(
    cluster: &mut ShardedCluster,
    node: u64,
    running: Server<impl Shard>,
) -> Server<S> {
    running.shutdown().await;
    cluster.network.crash(node.into());
    let server = start(cluster, node).await;
    timeout(ms(60_000), server.ready()).await.unwrap().unwrap();
    server
}

fn connect<S: Shard>(cluster: &ShardedCluster) -> Client<S> {
    Client::connect(Arc::new(cluster.network.join(101.into())), "memory:1").unwrap()
}

/// The application version of each key's range.
async fn versions(client: &Client<New>) -> Vec<u32> {
    let mut versions = Vec::new();
    for key in 0..12 {
        versions.push(client.propose([key], SetIf { value: 1, only_if: None }).await.unwrap());
    }
    versions
}

#[tokio::test(start_paused = true)]
async fn an_old_server_refuses_a_command_with_a_field_that_it_lacks() {
    async fn check<Theirs: Shard, Ours: Shard<Command = SetIf, Query = (), Answer = Option<u64>>>(
        cause: &str,
    ) {
        let (mut cluster, mut servers) = (ShardedCluster::new(0, |_| {}).await, Vec::new());
        for node in 1..=3 {
            servers.push(start::<Theirs>(&mut cluster, node).await);
        }
        let client = connect::<Ours>(&cluster);
        client.propose("a", SetIf { value: 1, only_if: None }).await.unwrap();
        let error = client.propose("a", SetIf { value: 2, only_if: Some(7) }).await.err().unwrap();
        assert!(matches!(&error, Error::Rejected(text) if text.contains(cause)), "{error}");
        assert_eq!(client.query("a", ()).await, Ok(Some(1)));
    }
    check::<Old, New>("needs application version 2").await;
    // An exact schema also covers a program that has not raised its version.
    check::<Program<Set, 0>, Program<SetIf, 0>>("only_if").await;
}

#[tokio::test(start_paused = true)]
async fn ranges_that_split_beside_a_canary_keep_their_version_until_all_are_upgraded() {
    for is_rolled_back in [true, false] {
        let (mut cluster, mut old) = (ShardedCluster::new(0, |_| {}).await, Vec::new());
        for node in 1..=4 {
            old.push(start::<Old>(&mut cluster, node).await);
        }
        let (client, canary) = (connect::<New>(&cluster), old.remove(1));
        canary.ready().await.unwrap();
        let canary = restart::<New>(&mut cluster, 2, canary).await;
        versions(&client).await;
        let status = cluster.until(|status| status.ranges.len() == 12).await;
        assert!(status.nodes.iter().all(|node| node.state == NodeState::Up));
        assert_eq!(versions(&client).await, [1; 12]);
        if is_rolled_back {
            let _canary = restart::<Old>(&mut cluster, 2, canary).await;
            cluster
                .until(|status| {
                    status.fault_tolerance == 1 && status.nodes.iter().all(|it| it.state == NodeState::Up)
                })
                .await;
            assert_eq!(versions(&client).await, [1; 12]);
        } else {
            let mut new = Vec::new();
            for (node, server) in [1, 3, 4].into_iter().zip(old) {
                new.push(restart::<New>(&mut cluster, node, server).await);
            }
            sleep(ms(5000)).await;
            assert_eq!(versions(&client).await, [2; 12]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_split_locks_out_a_dead_node_with_the_older_program() {
    let (mut cluster, mut old) = (ShardedCluster::new(0, |_| {}).await, Vec::new());
    for node in 1..=3 {
        old.push(start::<Old>(&mut cluster, node).await);
    }
    old[0].ready().await.unwrap();
    let first = restart::<New>(&mut cluster, 1, old.remove(0)).await;
    let _second = restart::<New>(&mut cluster, 2, old.remove(0)).await;
    old.remove(0).shutdown().await;
    cluster.network.crash(3.into());
    versions(&first.client()).await;
    sleep(ms(10_000)).await;
    let _third = start::<Old>(&mut cluster, 3).await;
    cluster.until(|status| status.ranges.len() == 12).await;
    assert_eq!(versions(&first.client()).await, [1; 12]);
}
