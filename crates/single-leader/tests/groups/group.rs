//! A group of [`Replica`]s on an in-memory network, for tests on Tokio's paused clock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ClusterId, NodeId};
use quorate_single_leader::protocol::RECORDS;
use quorate_single_leader::{Config, Event, Replica, SINGLE_LEADER_PROTOCOL};
use quorate_storage::SimulatedStorage;
use quorate_storage::error::StartError;
use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::{Faults, Faulty};

use super::disks;

pub(super) struct Group {
    pub(super) network: MemoryNetwork,
    nodes: BTreeMap<u64, (Replica, SimulatedStorage)>,
    links: BTreeMap<u64, Weak<Faulty>>,
    config: Box<dyn Fn(u64) -> Config>,
    events: Arc<Mutex<Vec<(u64, Event)>>>,
}

impl Group {
    pub(super) fn new(config: impl Fn(u64) -> Config + 'static) -> Self {
        let network = MemoryNetwork::new(ClusterId::new(1));
        Self {
            network,
            nodes: BTreeMap::new(),
            links: BTreeMap::new(),
            config: Box::new(config),
            events: Arc::default(),
        }
    }

    /// Starts all members, with node 1 as the leader and store IDs above `stores`.
    pub(super) async fn bootstrap(mut self, stores: u128) -> Self {
        for node in (self.config)(1).members.iter().map(|node| node.get()) {
            let (config, disk) = ((self.config)(node).founded_by(1), disks::empty(stores + u128::from(node)));
            self.try_start(config, disk).await.expect("it starts");
        }
        settle().await;
        self
    }

    pub(super) async fn of(nodes: u64) -> Self {
        Self::new(move |node| Config::new(node, 1..=nodes)).bootstrap(100).await
    }

    /// Stops the node if it runs, and starts it on `disk`.
    pub(super) async fn try_start(
        &mut self,
        config: Config,
        disk: SimulatedStorage,
    ) -> Result<(), StartError> {
        let (node, events) = (config.node.get(), Arc::clone(&self.events));
        if let Some((replica, _)) = self.nodes.get(&node) {
            replica.shutdown().await;
        }
        let observer = move |event: &Event| events.lock().expect("no panic").push((node, event.clone()));
        let transport = Arc::new(Faulty::new(Arc::new(self.network.join(NodeId::new(node))), node));
        self.links.insert(node, Arc::downgrade(&transport));
        let replica =
            Replica::start_observed(transport, SINGLE_LEADER_PROTOCOL, disk.clone(), config, observer);
        self.nodes.insert(node, (replica.await?, disk));
        Ok(())
    }

    pub(super) async fn start(&mut self, node: u64, disk: SimulatedStorage) {
        self.try_start((self.config)(node), disk).await.expect("it starts");
    }

    /// Delays what a running node sends.
    pub(super) fn delay(&self, node: u64, millis: u64) {
        let mut faults = Faults::default();
        faults.delay = Duration::from_millis(millis);
        self.links[&node].upgrade().expect("it runs").set(faults);
    }

    pub(super) fn node(&self, node: u64) -> &Replica {
        &self.nodes[&node].0
    }

    pub(super) fn disk(&self, node: u64) -> SimulatedStorage {
        self.nodes[&node].1.clone()
    }

    pub(super) fn records(&self, node: u64) -> BTreeMap<Bytes, Bytes> {
        disks::scan(&self.disk(node), RECORDS)
    }

    pub(super) fn saw(&self, node: u64, wanted: impl Fn(&Event) -> bool) -> bool {
        self.events.lock().expect("no panic").iter().any(|(at, event)| *at == node && wanted(event))
    }

    /// Waits, then checks that each node has caught up and stores exactly these records.
    pub(super) async fn assert_all(&self, expected: &[(&'static str, &'static str)]) {
        settle().await;
        for node in self.nodes.keys() {
            assert_eq!(self.records(*node), map(expected), "node {node}");
            assert!(self.node(*node).status().is_full, "node {node}");
        }
    }
}

pub(super) fn map(pairs: &[(&'static str, &'static str)]) -> BTreeMap<Bytes, Bytes> {
    pairs.iter().map(|(key, value)| (Bytes::from(*key), Bytes::from(*value))).collect()
}

pub(super) async fn settle() {
    tokio::time::sleep(Duration::from_secs(10)).await;
}

pub(super) fn invalid_field(started: Result<(), StartError>) -> Option<String> {
    if let Err(StartError::Config(error)) = started { Some(error.field().to_owned()) } else { None }
}
