//! A node of a `Cluster` with each kind of service, and a remote client.

use std::time::Duration;

use async_trait::async_trait;
use quorate::cluster::{Client, Cluster, Config, Handle, Replicated};
use quorate::core::{ClusterId, NodeId};
use quorate::resilience::distributed::{self, DistributedLimiter};
use quorate::resilience::rate_limit::Quota;
use quorate::sharded;

use crate::protocol::{Answer, CLUSTER_NAME, Network, Request, SECRET, Settings};
use crate::services::shards::{self, Range};
use crate::services::state_machine::Counters;
use crate::services::{calls, kv, leaderless};
use crate::workload::{Workloads, unknown};
use crate::{Control, Program, Result, network, to_json, unsupported};

struct Node {
    cluster: Cluster,
    limiter: DistributedLimiter,
    shards: sharded::Client<Range>,
}

pub(crate) async fn start_node(settings: &Settings) -> Result<Program> {
    let cluster = start_cluster(settings).await?;
    let mut workloads = Workloads::default();
    let store = cluster.kv("kv").await?;
    kv::add(&mut workloads, &store);
    cluster.start_job(&store, kv::job(&store))?;
    workloads.add("state-machine", cluster.raft("counters", Counters::default()).await?);
    let shards = cluster.sharded_with::<Range>("shards", shards::configure).await?;
    workloads.add("sharded", shards.clone());
    workloads.add("registry", cluster.discovery("registry").await?);
    calls::serve(&cluster)?;
    leaderless::start(&mut workloads, &cluster).await?;

    let mut config = distributed::Config::new(Quota::new(1, Duration::from_secs(24 * 3600), 1)?);
    config.deadline = Duration::from_secs(1);
    let limiter = cluster.rate_limiter("daily", config).await?;
    Ok(Program { control: Box::new(Node { cluster, limiter, shards }), workloads })
}

async fn start_cluster(settings: &Settings) -> Result<Cluster> {
    let mut config = Config::new(CLUSTER_NAME, &settings.directory, settings.nodes.join(","), SECRET);
    config.node = settings.id.map(NodeId::new);
    // A busy machine is like a slow network.
    config.round_trip = Duration::from_millis(100);
    // A node that was away then needs snapshots.
    config.tune = |raft| {
        raft.snapshot_after_entries = Some(16);
        raft.snapshot_keep_entries = 0;
    };
    match settings.network {
        Network::Tcp => {
            config.listen.clone_from(&settings.address);
            Ok(Cluster::start(config).await?)
        }
        Network::Channel => {
            config.secret.clear();
            let connect = |cluster, node| network::channel_at(&settings.address, cluster, node);
            Ok(Cluster::start_with(config, connect).await?)
        }
    }
}

#[async_trait]
impl Control for Node {
    async fn answer(&self, request: Request) -> Answer {
        let cluster = &self.cluster;
        match request {
            Request::Health => cluster.health().map(to_json).map_err(unknown),
            Request::SafeToStop => cluster.safe_to_stop().await.map(to_json).map_err(unknown),
            Request::Id => Ok(to_json(cluster.node_id().get())),
            Request::Status => {
                serde_json::from_str(&cluster.status_json().await.map_err(unknown)?).map_err(unknown)
            }
            Request::RemoveNode(node) => {
                let removal = cluster.remove_node(NodeId::new(node), Duration::from_secs(30));
                removal.await.map(to_json).map_err(unknown)
            }
            Request::BackUp(folder) => cluster.back_up(folder).await.map(to_json).map_err(unknown),
            Request::Verify => cluster.verify().await.map(to_json).map_err(unknown),
            Request::CallAll => calls::call_all(cluster).await.map(to_json),
            Request::Admit(user) => Ok(to_json(self.limiter.check(user.as_str()).await.is_ok())),
            Request::SetLarge(is_large) => shards::set_large(&self.shards, is_large).await.map(to_json),
            Request::CountRanges => Ok(to_json(self.shards.status().await?.ranges.len())),
            request => unsupported(&request),
        }
    }

    async fn stop(&self) -> Result {
        Ok(self.cluster.stop().await?)
    }
}

pub(crate) async fn start_client(settings: &Settings) -> Result<Program> {
    let seed = settings.nodes.join(",");
    let client = match settings.network {
        Network::Tcp => Client::new(CLUSTER_NAME, seed, SECRET)?,
        Network::Channel => {
            let id = NodeId::new(settings.id.ok_or("a channel's client needs an ID")?);
            let transport = network::channel_at(&settings.address, ClusterId::from_name(CLUSTER_NAME)?, id);
            Client::with_transport(transport.await?, seed)
        }
    };
    let mut workloads = Workloads::default();
    kv::add(&mut workloads, &client.kv("kv")?);
    workloads.add("state-machine", client.raft::<Counters>("counters")?);
    workloads.add("sharded", client.sharded::<Range>()?);
    workloads.add("registry", client.discovery()?);
    leaderless::connect(&mut workloads, &client)?;
    Ok(Program { control: Box::new(client), workloads })
}

#[async_trait]
impl Control for Client {
    async fn answer(&self, request: Request) -> Answer {
        unsupported(&request)
    }

    async fn stop(&self) -> Result {
        Ok(())
    }
}
