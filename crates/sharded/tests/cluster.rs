//! Servers on a memory network and a paused clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_sharded::handle::Events;
use quorate_sharded::{Client, Config, Event, Handle, Log, Server, Shard, Status};
use quorate_transport::faulty::{Faults, Faulty};
use quorate_transport::memory::MemoryTransport;
use quorate_transport::{MemoryNetwork, Transport};
use quorate_wal::SimulatedDisk;
use tokio::time::{sleep, timeout};

use crate::store::{Command, Slot, Store, config, ms};

pub(crate) struct ShardedCluster {
    pub(crate) network: MemoryNetwork,
    pub(crate) servers: BTreeMap<u64, Server<Store>>,
    pub(crate) client: Client<Store>,
    pub(crate) links: BTreeMap<u64, Arc<Faulty>>,
    pub(crate) logs: BTreeMap<u64, Log<SimulatedDisk>>,
    size: usize,
    pub(crate) adjust: fn(&mut Config),
    starts: u64,
}

impl ShardedCluster {
    pub(crate) async fn new(size: usize, adjust: fn(&mut Config)) -> Self {
        let mut cluster = Self::stopped(size, adjust);
        cluster.start_all().await;
        cluster.ready().await;
        cluster
    }

    pub(crate) fn stopped(size: usize, adjust: fn(&mut Config)) -> Self {
        let network = MemoryNetwork::new(1.into());
        let client = Client::connect(Arc::new(network.join(100.into())), "memory:1").unwrap();
        Self {
            network,
            servers: BTreeMap::new(),
            client,
            links: BTreeMap::new(),
            logs: BTreeMap::new(),
            size,
            adjust,
            starts: 0,
        }
    }

    pub(crate) async fn start_all(&mut self) {
        for node in 1..=self.size as u64 {
            self.start(node).await;
        }
    }

    pub(crate) async fn ready(&self) {
        for server in self.servers.values() {
            timeout(PATIENCE, server.ready()).await.unwrap_or_else(|_| panic!("{server:?}")).unwrap();
        }
    }

    pub(crate) fn set_faults(&self, adjust: impl Fn(&mut Faults)) {
        let mut faults = Faults::default();
        adjust(&mut faults);
        self.links.values().for_each(|link| link.set(faults));
    }

    pub(crate) async fn start(&mut self, node: u64) {
        let server = self.start_as(node, self.adjust).await.0;
        self.servers.insert(node, server);
    }

    /// Starts an empty node at the address of another.
    pub(crate) async fn reinstall(&mut self, host: u64, node: u64) {
        let transport = self.network.join_at(node.into(), &host.to_string());
        let server = self.start_on(transport, self.adjust).await.0;
        self.servers.insert(node, server);
    }

    /// Starts a node with another program or config.
    pub(crate) async fn start_as<S: Shard>(
        &mut self,
        node: u64,
        adjust: fn(&mut Config),
    ) -> (Server<S>, Arc<dyn Transport>) {
        self.start_on(self.network.join(node.into()), adjust).await
    }

    async fn start_on<S: Shard>(
        &mut self,
        transport: MemoryTransport,
        adjust: fn(&mut Config),
    ) -> (Server<S>, Arc<dyn Transport>) {
        let node = transport.local().node.get();
        let (mut config, transport) =
            (config(node, self.size), Arc::new(Faulty::new(Arc::new(transport), node)));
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
        assert!(timeout(PATIENCE, wait).await.is_ok(), "{latest:?}");
        latest.unwrap()
    }
}

pub(crate) async fn until_event(events: &mut Events<Event>, is_awaited: impl Fn(&Event) -> bool) -> Event {
    let wait = async {
        loop {
            if let Some(event) = events.next().await.unwrap().ok().filter(&is_awaited) {
                return event;
            }
        }
    };
    timeout(PATIENCE, wait).await.unwrap()
}

/// All slots, across ranges.
pub(crate) async fn scan(client: &Client<Store>) -> BTreeMap<String, Slot> {
    let (mut all, mut next) = (BTreeMap::new(), Some(String::new()));
    while let Some(start) = next {
        let slots;
        (slots, next) = client.query(start, ()).await.unwrap();
        slots.into_iter().for_each(|(key, slot)| assert_eq!(all.insert(key, slot), None));
    }
    all
}

const PATIENCE: Duration = Duration::from_secs(120);
