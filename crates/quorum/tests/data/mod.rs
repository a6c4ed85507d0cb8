//! Sets, maps, counters, values with a time to live, range scans and remote clients.

#![allow(clippy::unwrap_used, reason = "a helper of a test may panic")]

mod backups;
mod client;
mod clocks;
mod compaction;
mod costs;
mod counters;
mod drain;
mod expiry;
mod health;
mod ranges;
mod sets;
mod stalls;
mod unwell;
mod upgrade;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use quorate_core::{ClusterId, NodeId, StoreId, Time};
use quorate_quorum::client::Client;
use quorate_quorum::config::Start;
use quorate_quorum::keyspace::LastWriter;
use quorate_quorum::view::Member;
use quorate_quorum::{Config, Handle, Keyspace, KeyspaceId, Store, View};
use quorate_storage::{SimulatedStorage, Storage};
use quorate_transport::faulty::{Faults, Faulty};
use quorate_transport::{MemoryNetwork, Transport};
use tokio::time::{Instant, sleep};

const CARTS: KeyspaceId = KeyspaceId::from_name("carts");
const ORDERS: KeyspaceId = KeyspaceId::from_name("orders");
const VIEWS: KeyspaceId = KeyspaceId::from_name("views");
const SESSIONS: KeyspaceId = KeyspaceId::from_name("sessions");
const GRACE: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

struct Cluster {
    network: MemoryNetwork,
    view: View,
    started: Instant,
    /// The tombstone grace period of the nodes that start from now on.
    grace: Duration,
    disks: BTreeMap<u64, SimulatedStorage>,
    stores: BTreeMap<u64, Store>,
    /// How far each node's clock is ahead.
    leads: BTreeMap<u64, Duration>,
    /// The seconds by which each node's clock has been stepped, in addition to its lead.
    steps: BTreeMap<u64, Arc<AtomicI64>>,
    has_sessions: bool,
}

/// A wall clock that follows Tokio's paused clock.
struct Wall {
    started: Instant,
    lead: Duration,
}

impl quorate_clocks::source::TimeSource for Wall {
    fn now(&self) -> Time {
        Time::from_millis(1 << 40) + self.started.elapsed() + self.lead
    }
}

/// A wall clock that a test can set while its node runs.
struct SteppedWall {
    wall: Wall,
    seconds: Arc<AtomicI64>,
}

impl quorate_clocks::source::TimeSource for SteppedWall {
    fn now(&self) -> Time {
        let step = self.seconds.load(Ordering::Relaxed) * 1_000_000_000;
        Time::from_nanos(self.wall.now().as_nanos().saturating_add_signed(step))
    }
}

impl Cluster {
    fn stopped(nodes: u64) -> Self {
        Self {
            network: MemoryNetwork::new(ClusterId::new(1)),
            view: View::new(3, (1..=nodes).map(NodeId::new).map(Member::new)),
            started: Instant::now(),
            grace: GRACE,
            disks: BTreeMap::new(),
            stores: BTreeMap::new(),
            leads: BTreeMap::new(),
            steps: BTreeMap::new(),
            has_sessions: true,
        }
    }

    async fn new(nodes: u64) -> Self {
        let mut cluster = Self::stopped(nodes);
        for node in 1..=nodes {
            cluster.start(node, Start::Found).await;
        }
        cluster.ready().await;
        cluster
    }

    /// A cluster in which each message takes `delay`.
    async fn with_delay(nodes: u64, delay: Duration) -> Self {
        let mut cluster = Self::stopped(nodes);
        let mut faults = Faults::default();
        faults.delay = delay;
        for node in 1..=nodes {
            let transport = Faulty::new(Arc::new(cluster.network.join(NodeId::new(node))), node);
            transport.set(faults);
            cluster.start_on(Arc::new(transport), cluster.config(node, Start::Found)).await;
        }
        cluster.ready().await;
        cluster
    }

    fn set_clock(&mut self, node: u64, seconds_ahead: i64) {
        self.steps.entry(node).or_default().store(seconds_ahead, Ordering::Relaxed);
    }

    fn healthy(&self) -> Vec<bool> {
        self.stores.values().map(|store| store.health().is_ok()).collect()
    }

    async fn ready(&self) {
        for store in self.stores.values() {
            store.ready().await.unwrap();
        }
    }

    fn config(&self, node: u64, start: Start) -> Config {
        let mut config = Config::new(NodeId::new(node), self.view.clone());
        config.start = start;
        config.tombstones_after = self.grace;
        config.hints.life = GRACE / 4;
        config.keyspaces.extend([
            (CARTS, Keyspace::SET),
            (ORDERS, Keyspace::MAP),
            (VIEWS, Keyspace::COUNTER),
        ]);
        if self.has_sessions {
            config.keyspaces.insert(SESSIONS, Keyspace::LAST_WRITER);
        }
        config
            .keyspace("notes".into(), Keyspace::CAUSAL)
            .keyspace("flags".into(), Keyspace::REGISTER)
            .keyspace("locks".into(), Keyspace::CONSENSUS)
    }

    async fn start(&mut self, node: u64, start: Start) {
        let transport = Arc::new(self.network.join(NodeId::new(node)));
        self.start_on(transport, self.config(node, start)).await;
    }

    async fn start_on(&mut self, transport: Arc<dyn Transport>, config: Config) {
        let node = config.node.get();
        let store_id = StoreId::new(self.started.elapsed().as_nanos() << 16 | u128::from(node));
        let disk = self.disks.entry(node).or_insert_with(|| SimulatedStorage::new(store_id)).clone();
        let wall = Wall { started: self.started, lead: self.leads.get(&node).copied().unwrap_or_default() };
        let wall = SteppedWall { wall, seconds: Arc::clone(self.steps.entry(node).or_default()) };
        let store = Store::builder(transport, disk, config).wall(wall).start().await.unwrap();
        self.stores.insert(node, store);
    }

    async fn stop(&mut self, node: u64) {
        self.stores.remove(&node).unwrap().shutdown().await;
    }

    async fn restart(&mut self, node: u64) {
        self.stop(node).await;
        self.start(node, Start::Join).await;
        self.store(node).ready().await.unwrap();
    }

    fn store(&self, node: u64) -> &Store {
        &self.stores[&node]
    }

    fn sessions(&self, node: u64) -> LastWriter {
        self.store(node).last_writer(SESSIONS).unwrap()
    }

    fn client(&self, seed: &str) -> Client {
        Client::connect(Arc::new(self.network.join(NodeId::new(100))), seed).unwrap()
    }

    /// The most bytes that any disk holds for a keyspace.
    fn stored_bytes(&self, keyspace: KeyspaceId) -> usize {
        let bytes = |disk: &SimulatedStorage| {
            let records = disk.scan(keyspace, &[], usize::MAX).unwrap().records;
            records.iter().map(|(_, record)| record.len()).sum()
        };
        self.disks.values().map(bytes).max().unwrap()
    }
}

/// Waits for anti-entropy.
async fn converge() {
    sleep(25 * SECOND).await;
}
