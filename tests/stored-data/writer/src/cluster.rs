//! The directories of a `Cluster` of three nodes, with each kind of service, and with one more that has yet
//! to form.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate::cluster::{Cluster, Config, Handle};
use quorate::sharded::{self, Shard};
use quorate_core::{ClusterId, NodeId, Schema};
use quorate_discovery::{Discovery, Instance};
use quorate_kv::handle::Stop;
use quorate_raft::{Log, Node};
use quorate_replication::quorum::{Keyspace, Store};
use quorate_replication::storage::KeyspaceId;
use quorate_transport::{MemoryNetwork, Transport};
use serde::{Deserialize, Serialize};

use crate::ledger::{Identity, Ledger};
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

    const SCHEMA: Schema = Schema::strict();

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

fn ledger_identity(directory: &Path) -> Result<Identity> {
    let log = Log::open_healing(directory.join("log"))?;
    Identity::read(log.group(NodeId::from_name("ledger").get()))
}

pub(crate) async fn write(data: &Path) -> Result {
    let nodes = Services::start_all(open_all(data).await?).await?;
    let node = &nodes[0];
    for ((key, value), amount) in pairs().zip(1..) {
        node.kv.put(&key, &value).await?;
        node.counters.propose(&key, amount).await?;
        node.users.consensus(USERS)?.set(key, value).await?;
    }
    node.ledger.propose(TOTAL - 1).await?;
    // On this node, the store's file and the ledger's snapshot stand in for the earlier entries.
    node.kv.node().snapshot().await?;
    node.ledger.snapshot().await?;
    node.ledger.propose(1_u64).await?;
    // Dropping the registration while the nodes run would remove the instance.
    let registration = node.registry.register("web", instance(), Duration::from_secs(3600)).await?;
    Services::stop_all(nodes).await;
    drop(registration);

    for host in HOSTS {
        let mut config = config(data, host);
        config.adding.push(PENDING.to_owned());
        let cluster = open(config, &named_network(CLUSTER_NAME)?, host).await?;
        cluster.raft(PENDING, Ledger::default()).await?;
        cluster.shutdown().await;
        check_formats(&directory(data, host))?;
    }
    Ok(())
}

fn check_formats(directory: &Path) -> Result {
    for file in [
        "audit.pending",
        "counters.sharded.joined",
        "ledger.raft.joined",
        "registry.discovery.joined",
        "settings.kv.joined",
        "settings.redb",
        "settings.redb.marker",
        "users.quorum.joined",
        "users.quorum.redb",
    ] {
        assert!(directory.join(file).exists(), "{file}");
    }
    stored_node_id(directory)?;
    assert_eq!(fs::read(directory.join("log/raft-identity"))?[0], 2);
    let identity = ledger_identity(directory)?;
    assert_eq!(identity.cluster_name, Some(ClusterId::from_name(CLUSTER_NAME)?.get()));
    assert!((1..0xff_ffff).contains(&identity.program), "the identity has the hash of one program");
    Ok(())
}
