//! One machine: its disks, and the process that runs on them.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use quorate_clocks::source::TimeSource;
use quorate_core::{NodeId, Rng, Time};
use quorate_discovery::registry::{Client, Server};
use quorate_discovery::{Discovery, Instance, Registration, Watch};
use quorate_membership::Membership;
use quorate_quorum::config::Start;
use quorate_quorum::storage::{Key, Recovered, Scanned, Storage, StorageError, Write};
use quorate_quorum::view::Member;
use quorate_quorum::{Keyspace, KeyspaceId, MemoryStorage, Store, View};
use quorate_raft::seed::{Autopilot, WaitReason};
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Handle, Node, Seed};
use quorate_transport::faulty::{Faults, Faulty};
use quorate_transport::{MemoryNetwork, Transport};
use tokio::time::{Instant, timeout};

use crate::seeded::{List, SECOND, SEED};

/// Each retention period, lease and removal time. Failure detection takes less than twice as long.
pub(super) const RETENTION: Duration = Duration::from_secs(8);
const KEYSPACE: KeyspaceId = KeyspaceId::new(1);

pub(super) struct Host {
    pub(super) id: NodeId,
    pub(super) name: u64,
    pub(super) process: Option<Process>,
    rng: Rng,
    logs: [Memory; 2],
    /// Whether each log had an entry when the process last ended.
    had_log: [bool; 2],
    records: Records,
    start: Start,
    wall: Wall,
}

pub(super) struct Process {
    pub(super) gossip: Membership,
    pub(super) raft: Node<List>,
    pub(super) registry: Server,
    pub(super) store: Option<Store>,
    watch: Watch,
    _registration: Registration,
}

impl Host {
    pub(super) fn new(serial: u64, mut rng: Rng, wall: Wall) -> Self {
        let logs = [(); 2].map(|()| Memory::new(u128::from(rng.next_u64())));
        let records = Records(Arc::new(Mutex::new(MemoryStorage::new(u128::from(rng.next_u64()).into()))));
        let (id, start) = (serial.into(), Start::Found);
        Self { id, name: serial, process: None, rng, logs, had_log: [false; 2], records, start, wall }
    }

    pub(super) fn wipe(&mut self, id: NodeId) {
        *self = Self { id, start: Start::Join, ..Self::new(self.name, self.rng.fork(), self.wall) };
    }

    pub(super) fn is_in_store(&self) -> bool {
        self.id.get() <= 3
    }

    pub(super) fn has_log(&self, group: usize) -> bool {
        self.process.as_ref().map_or(self.had_log[group], |process| {
            [process.raft.status(), process.registry.raft().status()][group].durable > 0
        })
    }

    pub(super) async fn crash(&mut self, network: &MemoryNetwork) {
        network.crash(self.id);
        self.halt().await;
    }

    pub(super) async fn halt(&mut self) {
        self.had_log = [0, 1].map(|group| self.has_log(group));
        let Some(process) = self.process.take() else { return };
        self.logs = self.logs.each_ref().map(Memory::crash);
        let records = self.records.0.lock().unwrap().clone();
        self.records = Records(Arc::new(Mutex::new(records)));
        process.watch.shutdown().await;
    }

    pub(super) async fn start(&mut self, network: &MemoryNetwork) {
        self.start_on(Arc::new(network.join_at(self.id, &self.name.to_string()))).await;
    }

    pub(super) async fn start_on(&mut self, mut transport: Arc<dyn Transport>) {
        if self.rng.index(4) == 0 {
            let (slow, mut faults) = (Faulty::new(transport, self.rng.next_u64()), Faults::default());
            (faults.delay, faults.jitter) = (SECOND / 50, SECOND / 20);
            slow.set(faults);
            transport = Arc::new(slow);
        }
        let mut gossip = quorate_membership::Config::default().with_seeds([SEED]);
        (gossip.gossip_interval, gossip.sync_interval, gossip.tombstone_retention) =
            (SECOND / 2, RETENTION, RETENTION);
        gossip.suspicion_max_multiplier = 2;
        let gossip = Membership::start(transport.clone(), gossip).unwrap();
        let [log, registry_log] = self.logs.clone();
        let raft = Node::start(self.raft_config(), log, List::default(), transport.clone()).await.unwrap();
        let registry =
            Server::start(self.raft_config().group(1), registry_log, transport.clone()).await.unwrap();
        let mut store = None;
        if self.is_in_store() {
            let builder = Store::builder(transport.clone(), self.records.clone(), self.store_config());
            store = Some(builder.wall(self.wall).start().await.unwrap());
        }
        let discovery = Discovery::new(Client::from_seeds(transport, [SEED]).unwrap());
        let instance = Instance::new(self.id.to_string(), "192.0.2.1:80");
        let _registration = discovery.register_in_background("s", instance, RETENTION).unwrap();
        self.process = Some(Process {
            gossip,
            raft,
            registry,
            store,
            watch: discovery.watch("s").unwrap(),
            _registration,
        });
    }

    fn raft_config(&self) -> Config {
        let autopilot = Autopilot::default().with_stable_after(3 * SECOND).with_remove_after(RETENTION);
        let mut seed = Seed::new(SEED, 3)
            .with_may_bootstrap(true)
            .with_autopilot(autopilot)
            .with_zone((self.name % 3).to_string());
        (seed.stale_max, seed.leader_priority) = (RETENTION, u8::from(self.name % 4 == 0));
        let mut config = Config::new(self.id).seed(seed);
        (config.heartbeat_interval, config.election_timeout_min) = (SECOND / 2, 3 * SECOND / 2);
        (config.election_timeout_max, config.session_timeout, config.change_timeout) =
            (3 * SECOND, RETENTION, RETENTION);
        (config.snapshot_after_entries, config.snapshot_keep_entries, config.snapshot_on_thread) =
            (Some(16), 2, false);
        config
    }

    /// The store has no seeds, so its first addresses come from the other protocols.
    fn store_config(&self) -> quorate_quorum::Config {
        let mut config = quorate_quorum::Config::new(self.id, View::new(3, (1..=3).map(Member::from)));
        (config.start, config.resend_after, config.operation_max) = (self.start, SECOND / 2, 2 * SECOND);
        (config.hints.life, config.tombstones_after) = (4 * SECOND, RETENTION);
        config.keyspace(KEYSPACE, Keyspace::LAST_WRITER)
    }
}

impl Process {
    /// Returns the value's position in the application's list, and whether the store has it.
    pub(super) async fn write(&self, value: u64) -> (Option<usize>, bool) {
        let put =
            async { self.store.as_ref()?.last_writer(KEYSPACE).ok()?.put(value.to_string(), "v").await.ok() };
        let (position, put) =
            join(timeout(SECOND / 2, self.raft.propose(value)), timeout(SECOND / 2, put)).await;
        (position.ok().and_then(Result::ok), put.is_ok_and(|put| put.is_some()))
    }

    pub(super) fn foreign_cluster(&self) -> Option<WaitReason> {
        let doubts = [self.raft.doubt(), self.registry.raft().doubt()];
        doubts.into_iter().flatten().find(|doubt| matches!(doubt, WaitReason::ForeignCluster(_)))
    }

    pub(super) fn listed(&self) -> Vec<NodeId> {
        let instances = self.watch.current().filter(|_| self.watch.error().is_none()).into_iter().flatten();
        Vec::from_iter(BTreeSet::from_iter(
            instances.map(|instance| NodeId::new(instance.id.parse().unwrap())),
        ))
    }

    pub(super) async fn check_store(&self, stored: &BTreeSet<u64>) -> Result<(), String> {
        let Some(store) = &self.store else { return Ok(()) };
        store.health().map_err(|why| format!("the store: {why}"))?;
        let records = store.last_writer(KEYSPACE).unwrap();
        records.put("probe", "v").await.map_err(|error| error.to_string())?;
        for value in [stored.first(), stored.last()].into_iter().flatten() {
            let found = records.get(value.to_string()).await.map_err(|error| error.to_string())?;
            found.ok_or(format!("the store has lost {value}"))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} at {}", self.id, self.name)?;
        let Some(Process { gossip, raft, registry, store, watch, .. }) = &self.process else { return Ok(()) };
        write!(
            f,
            "\n{:?} {:?} {:?}",
            gossip.members().ids(),
            watch.error(),
            store.as_ref().map(Store::status)
        )?;
        write!(f, "\n{:?} {:?}", raft.doubt(), raft.status())?;
        write!(f, "\n{:?} {:?}", registry.raft().doubt(), registry.raft().status())
    }
}

/// The store's records, which outlast its process.
#[derive(Clone)]
struct Records(Arc<Mutex<MemoryStorage>>);

impl Storage for Records {
    fn recover(&self) -> Result<Recovered, StorageError> {
        self.0.lock().unwrap().recover()
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.0.lock().unwrap().get(key)
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        self.0.lock().unwrap().scan(keyspace, from, bytes_max)
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        self.0.lock().unwrap().write(batch)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    fn blocks(&self) -> bool {
        false
    }
}

/// A wall clock that follows Tokio's paused one.
#[derive(Clone, Copy)]
pub(super) struct Wall(pub(super) Instant);

impl TimeSource for Wall {
    fn now(&self) -> Time {
        Time::from_millis(1_700_000_000_000) + self.0.elapsed()
    }
}
