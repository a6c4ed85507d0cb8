//! The directories of a `Cluster` of three nodes, with each kind of service, and with one more that has yet
//! to form.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate::cluster::{Cluster, Config, Handle};
use quorate::sharded::{self, Shard};
use quorate_core::{NodeId, Schema};
use quorate_discovery::{Discovery, Instance};
use quorate_kv::handle::Stop;
use quorate_quorum::{Keyspace, Store};
use quorate_raft::{Log, Node};
use quorate_storage::KeyspaceId;
use quorate_transport::{MemoryNetwork, Transport};
use serde::{Deserialize, Serialize};

use crate::ledger::Ledger;
use crate::{CLUSTER_NAME, Result, named_network, pairs};

const HOSTS: [&str; 3] = ["a", "b", "c"];
const SEED: &str = "memory:a,memory:b,memory:c";
/// A consensus keyspace, because a `Cluster` reads the system clock, and that mode does not order its writes
/// by it.
const USERS: KeyspaceId = KeyspaceId::new(1);
/// The service that each node has started only while the others were down.
const PENDING: &str = "audit";
const TOTAL: u64 = 12;

/// The sum of each key's commands.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Counters(BTreeMap<Vec<u8>, u64>);

impl Shard for Counters {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type Answer = ();

    const SCHEMA: Schema = Schema::exact();

    fn apply(&mut self, key: &[u8], amount: u64, _: &sharded::Context<'_>) -> u64 {
        let total = self.0.entry(key.to_vec()).or_default();
        *total += amount;
        *total
    }

    fn query(&self, _: &[u8], (): (), _: &sharded::Context<'_>) {}

    fn split(&mut self, at: &[u8]) -> Self {
        Self(self.0.split_off(at))
    }

    fn merge(&mut self, right: Self) {
        self.0.extend(right.0);
    }

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        self.0.keys().map(|key| (key, 8))
    }
}

/// One node's services.
struct Services {
    cluster: Cluster,
    kv: quorate_kv::Member,
    ledger: Node<Ledger>,
    counters: sharded::Client<Counters>,
    registry: Discovery,
    users: Store,
}

impl Services {
    async fn start(cluster: Cluster) -> Result<Self> {
        let kv = cluster.kv("settings").await?;
        let ledger = cluster.raft("ledger", Ledger::default()).await?;
        let counters = cluster.sharded("counters").await?;
        let registry = cluster.discovery("registry").await?;
        let users = cluster.quorum("users", [(USERS, Keyspace::CONSENSUS)]).await?;
        cluster.ready().await?;
        Ok(Self { cluster, kv, ledger, counters, registry, users })
    }

    async fn start_all([a, b, c]: [Cluster; 3]) -> Result<[Self; 3]> {
        let start = |cluster| Box::pin(Self::start(cluster));
        Ok(tokio::try_join!(start(a), start(b), start(c))?.into())
    }

    async fn stop_all([a, b, c]: [Self; 3]) {
        let stops = tokio::join!(a.cluster.shutdown(), b.cluster.shutdown(), c.cluster.shutdown());
        assert!(matches!(stops, (Stop::Shutdown, Stop::Shutdown, Stop::Shutdown)), "{stops:?}");
    }
}

fn directory(data: &Path, host: &str) -> PathBuf {
    data.join(format!("services-{host}"))
}

fn config(data: &Path, host: &str) -> Config {
    let mut config = Config::new(CLUSTER_NAME, directory(data, host), SEED, "");
    config.cache_bytes = 1 << 20;
    // The releases had it on, and only this setting reads the marker of a pending service.
    config.may_bootstrap = true;
    config
}

pub(crate) async fn open(config: Config, network: &MemoryNetwork, host: &str) -> Result<Cluster> {
    let connect =
        |_, node| async move { Ok::<Arc<dyn Transport>, Infallible>(Arc::new(network.join_at(node, host))) };
    Ok(Cluster::start_with(config, connect).await?)
}

async fn open_all(data: &Path) -> Result<[Cluster; 3]> {
    let network = named_network(CLUSTER_NAME)?;
    let open_host = async |host| open(config(data, host), &network, host).await;
    Ok([open_host(HOSTS[0]).await?, open_host(HOSTS[1]).await?, open_host(HOSTS[2]).await?])
}

pub(crate) fn instance() -> Instance {
    Instance::new("web-1", "web.invalid:80")
}

fn stored_node_id(directory: &Path) -> Result<NodeId> {
    let text = fs::read_to_string(directory.join("node-id"))?;
    let id = text.strip_prefix("quorate node 1\n").ok_or("`node-id` has another version")?;
    Ok(id.trim().parse()?)
}

#[tokio::test(start_paused = true)]
async fn a_released_cluster_restarts_with_the_data_of_each_kind_of_service() -> Result {
    crate::since("045c3594", async |data| {
        let ids = HOSTS.map(|host| stored_node_id(&directory(data, host)));
        let clusters = open_all(data).await?;
        let mut pending = Vec::new();
        for (cluster, id) in clusters.iter().zip(ids) {
            assert_eq!(cluster.node_id(), id?);
            // The directory has data that no service has claimed yet, so only its marker lets this service
            // form.
            pending.push(cluster.raft(PENDING, Ledger::default()).await?);
        }
        let nodes = Services::start_all(clusters).await?;
        assert_eq!(pending[0].propose(1_u64).await?, 1);
        for (node, round) in nodes.iter().zip(1..) {
            check_services(node, round).await?;
        }
        Services::stop_all(nodes).await;
        Ok(())
    })
    .await
}

/// Reads each service's data, and adds one to each sum. `round` counts the calls from 1.
async fn check_services(node: &Services, round: u64) -> Result {
    for ((key, value), amount) in pairs().zip(1..) {
        let entry = node.kv.get(&key).await?.ok_or("a key is missing")?;
        assert_eq!(entry.value, value);
        assert_eq!(node.counters.propose(&key, 1).await?, amount + round);
        assert_eq!(node.users.consensus(USERS)?.get(key).await?, Some(value));
    }
    assert_eq!(node.ledger.propose(1_u64).await?, TOTAL + round);
    let listed = node.registry.watch("web")?.next().await.ok_or("the watch ended")?;
    assert_eq!(listed.instances(), [instance()]);
    Ok(())
}

#[tokio::test]
async fn a_released_directory_refuses_another_cluster_name_and_another_kind_of_service() -> Result {
    crate::since("045c3594", async |data| {
        let host = HOSTS[0];
        let mut renamed = config(data, host);
        renamed.name = "other".to_owned();
        let refusal =
            open(renamed, &named_network("other")?, host).await.err().ok_or("the node has started")?;
        assert!(refusal.to_string().contains("another name"), "{refusal}");

        let cluster = open(config(data, host), &named_network(CLUSTER_NAME)?, host).await?;
        let refusal = cluster.kv("ledger").await.err().ok_or("the service has started")?;
        assert!(refusal.to_string().contains("`Cluster::raft`"), "{refusal}");
        cluster.shutdown().await;
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_released_identity_file_names_the_node_of_a_damaged_log() -> Result {
    crate::since("045c3594", async |data| {
        let directory = directory(data, HOSTS[0]);
        let log = directory.join("log");
        let mut header = fs::read(log.join("store"))?;
        header[20] ^= 1;
        fs::write(log.join("store"), header)?;
        assert!(Log::open(&log).is_err_and(|error| error.is_corruption()));
        assert_eq!(Log::open_healing(&log)?.node_id()?, stored_node_id(&directory)?);
        Ok(())
    })
    .await
}
