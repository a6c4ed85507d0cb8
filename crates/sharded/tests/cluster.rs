//! Servers on a memory network and a paused clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_sharded::{Client, Config, Handle, Log, Server, Shard, Status};
use quorate_transport::{Faulty, MemoryNetwork, Transport};
use quorate_wal::SimulatedDisk;
use tokio::time::{sleep, timeout};

use crate::store::{Command, Store, config, ms};

pub(crate) struct Cluster {
    pub(crate) network: MemoryNetwork,
    pub(crate) servers: BTreeMap<u64, Server<Store>>,
    pub(crate) client: Client<Store>,
    pub(crate) links: BTreeMap<u64, Arc<Faulty>>,
    logs: BTreeMap<u64, Log<SimulatedDisk>>,
    size: usize,
    adjust: fn(&mut Config),
    starts: u64,
}

impl Cluster {
    pub(crate) async fn new(size: usize, adjust: fn(&mut Config)) -> Self {
        let network = MemoryNetwork::new(1.into());
        let client = Client::connect(Arc::new(network.join(100.into())), "memory:1").unwrap();
        let mut cluster = Self {
            network,
            servers: BTreeMap::new(),
            client,
            links: BTreeMap::new(),
            logs: BTreeMap::new(),
            size,
            adjust,
            starts: 0,
        };
        for node in 1..=size as u64 {
            cluster.start(node).await;
        }
        for server in cluster.servers.values() {
            server.ready().await.unwrap();
        }
        cluster
    }

    pub(crate) async fn start(&mut self, node: u64) {
        let server = self.start_as(node, self.adjust).await.0;
        self.servers.insert(node, server);
    }

    /// Starts a node with another program or config.
    pub(crate) async fn start_as<S: Shard>(
        &mut self,
        node: u64,
        adjust: fn(&mut Config),
    ) -> (Server<S>, Arc<dyn Transport>) {
        let (mut config, transport) =
            (config(node, self.size), Arc::new(Faulty::new(Arc::new(self.network.join(node.into())), node)));
        self.links.insert(node, transport.clone());
        self.starts += 1;
        config.simulation_seed = Some(self.starts);
        adjust(&mut config);
        (Server::start(config, self.log(node), transport.clone()).await.unwrap(), transport)
    }

    pub(crate) fn log(&mut self, node: u64) -> Log<SimulatedDisk> {
        let open = || {
            Log::with_disk(SimulatedDisk::new(node), quorate_wal::Config::with_segment_bytes(4 << 20))
                .unwrap()
        };
        self.logs.entry(node).or_insert_with(open).group(0)
    }

    pub(crate) async fn kill(&mut self, node: u64) {
        self.network.crash(node.into());
        self.servers.remove(&node).unwrap().shutdown().await;
    }

    /// Restarts a node on an empty disk.
    pub(crate) async fn wipe(&mut self, node: u64) {
        if self.servers.contains_key(&node) {
            self.kill(node).await;
        }
        self.logs.remove(&node);
        self.start(node).await;
    }

    /// Gives each of `count` keys a range of its own.
    pub(crate) async fn split(&self, count: usize) -> Status {
        for key in 0..count {
            self.client.propose(format!("{key:02}"), Command::Resize(400)).await.unwrap();
        }
        self.until(|status| status.ranges.len() == count).await
    }

    /// Waits until `holds` is true and no plan is running.
    pub(crate) async fn until(&self, holds: impl Fn(&Status) -> bool) -> Status {
        let mut latest = None;
        let wait = async {
            while !latest.as_ref().is_some_and(|status: &Status| status.is_idle && holds(status)) {
                sleep(ms(300)).await;
                latest = self.client.status().await.ok();
            }
        };
        assert!(timeout(Duration::from_secs(60), wait).await.is_ok(), "{latest:?}");
        latest.unwrap()
    }
}
