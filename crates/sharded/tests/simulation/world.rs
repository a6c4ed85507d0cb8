//! The servers on simulated disks, and what the simulation sees of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};

use futures_util::future::BoxFuture;
use quorate_core::{NodeId, Rng};
use quorate_sharded::handle::Unhealthy;
use quorate_sharded::partition::PartitionId;
use quorate_sharded::raft::recovery::offline::Replica;
use quorate_sharded::{Client, Config, Error, Event, Handle, Keys, Log, Server, Shard, Status};
use quorate_sim::Swarm;
use quorate_sim::driver::{Boot, Program};
use quorate_transport::Transport;
use quorate_wal::SimulatedDisk;
use quorate_wal::simulated::CrashFates;
use tokio::sync::{Notify, watch};

use crate::store::{Newer, Store, config, ms};

pub(super) const NODES: u64 = 6;

pub(super) struct World {
    config: Mutex<Config>,
    /// The nodes that start with the newer program, and with all formats of this release.
    pub(super) upgraded: Mutex<BTreeSet<NodeId>>,
    pub(super) disks: Mutex<BTreeMap<NodeId, SimulatedDisk>>,
    /// The nodes whose disks are about to lose power.
    pub(super) failing: Mutex<BTreeSet<NodeId>>,
    /// The nodes that are not to run yet, or any more.
    pub(super) off: watch::Sender<BTreeSet<NodeId>>,
    /// The nodes that have died permanently.
    pub(super) dead: watch::Sender<BTreeSet<NodeId>>,
    /// The status that a node has published last, unless it is of an earlier map.
    pub(super) status: watch::Sender<Status>,
    /// Notified at each advance of a plan or of a handover.
    pub(super) advanced: Notify,
    /// Each range's newest epoch and keys, on any replica.
    owners: Mutex<BTreeMap<PartitionId, (u64, Option<Keys>)>>,
    checks_ownership: AtomicBool,
    pub(super) overlap: Mutex<Option<String>>,
}

impl World {
    pub(super) fn new(swarm: &mut Swarm, is_impatient: bool) -> Self {
        let mut config = config(0, 5);
        config.raft.sleep_after = Some(ms(swarm.pick("sleep_after_ms", &[80, 250])));
        config.raft.snapshot_after_bytes = swarm.pick("snapshot_bytes", &[1 << 20, 1 << 20, 1000]);
        config.raft.snapshot_keep_entries = 0;
        config.hot_spots.split_bytes = swarm.pick("range_bytes", &[600, 600, 350]);
        config.page_bytes = swarm.pick("page_bytes", &[1 << 16, 400]);
        // At application version 0, splits copy their keys.
        (config.raft.withholds_version, config.remote_admin) =
            (swarm.pick("withholds_version", &[false, false, false, true]), true);
        if is_impatient {
            (config.down_after, config.dead_after) = (ms(150), ms(200));
        }
        Self {
            config: Mutex::new(config),
            upgraded: Mutex::default(),
            disks: Mutex::new(
                (1..=NODES).map(|id| (id.into(), SimulatedDisk::new(swarm.rng().next_u64()))).collect(),
            ),
            failing: Mutex::default(),
            off: watch::Sender::new([NODES.into()].into()),
            dead: watch::Sender::default(),
            status: watch::Sender::default(),
            advanced: Notify::new(),
            owners: Mutex::new([(PartitionId::new(1), (0, Some(Keys::all())))].into()),
            checks_ownership: true.into(),
            overlap: Mutex::default(),
        }
    }

    /// Prepares three empty nodes with the newer program, which wait for a restore.
    pub(super) fn replace_cluster(&self, rng: &mut Rng) {
        let (mut own, new) = (self.config.lock().unwrap(), config(0, 3));
        (own.raft.seed, own.down_after, own.dead_after, own.await_restore) =
            (new.raft.seed, new.down_after, new.dead_after, true);
        self.disks.lock().unwrap().values_mut().for_each(|disk| *disk = SimulatedDisk::new(rng.next_u64()));
        *self.upgraded.lock().unwrap() = (1..=3).map(NodeId::new).collect();
        self.off.send_replace((4..=NODES).map(NodeId::new).collect());
        self.dead.send_replace(BTreeSet::new());
        self.status.send_replace(Status::default());
        *self.owners.lock().unwrap() = BTreeMap::new();
        self.checks_ownership.store(true, Relaxed);
    }

    /// Whether all nodes declare their versions.
    pub(super) fn can_recover(&self) -> bool {
        !self.config.lock().unwrap().raft.withholds_version
    }

    /// Whether half of the metadata group's voters are dead, by a live node's log. Two deaths suffice while
    /// it has four, as after a drain.
    pub(super) fn has_lost_metadata(&self, drained: Option<u64>) -> bool {
        let (dead, first_group) = (self.dead.borrow(), self.config.lock().unwrap().first_group);
        let logs = self
            .disks
            .lock()
            .unwrap()
            .clone()
            .into_iter()
            .filter(|(node, _)| !dead.contains(node))
            .filter_map(|(_, disk)| {
                Replica::read(open_log(disk.fork(disk.operations())).ok()?.group(first_group), false).ok()
            });
        let members = logs.max_by_key(|log| (log.last.term, log.last.index)).unwrap().members;
        let voters =
            Vec::from_iter(members.iter().filter(|(node, _, votes)| *votes && Some(node.get()) != drained));
        2 * voters.iter().filter(|(node, ..)| dead.contains(node)).count() >= voters.len()
    }

    pub(super) fn stop_checking_ownership(&self) {
        self.checks_ownership.store(false, Relaxed);
    }

    /// Runs at each change on each replica, so it misses no overlap, however short.
    fn check_ownership(&self, range: PartitionId, epoch: u64, keys: Option<Keys>) {
        let mut owners = self.owners.lock().unwrap();
        if owners.get(&range).is_some_and(|(known, _)| *known >= epoch) {
            return;
        }
        owners.insert(range, (epoch, keys.clone()));
        self.advanced.notify_waiters();
        let Some(own) = keys.filter(|_| self.checks_ownership.load(Relaxed)) else { return };
        for (other, keys) in owners.iter().filter_map(|(other, (_, keys))| Some((other, keys.as_ref()?))) {
            if *other != range && (own.contains(keys.start()) || keys.contains(own.start())) {
                *self.overlap.lock().unwrap() = Some(format!("{range} serves {own:?} and {other} {keys:?}"));
            }
        }
    }

    fn observe(&self, status: Status) {
        let age =
            |it: &Status| (it.plan.as_ref().map(|plan| plan.map_version()), it.progress.done, it.nodes.len());
        if age(&status) >= age(&self.status.borrow()) && status != *self.status.borrow() {
            self.status.send_replace(status);
            self.advanced.notify_waiters();
        }
    }
}

pub(super) struct Service(pub(super) Arc<World>);

/// A node's process.
pub(super) struct Process {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) log: Log<SimulatedDisk>,
    server: Mutex<Option<Weak<dyn AnyServer>>>,
}

impl Process {
    pub(super) fn server(&self) -> Option<Arc<dyn AnyServer>> {
        self.server.lock().unwrap().as_ref()?.upgrade()
    }
}

/// A server of either program.
pub(super) trait AnyServer: Send + Sync {
    fn state(&self) -> Status;
    fn health(&self) -> Result<(), Unhealthy>;
    /// Only the older program has a client of the users' type.
    fn client(&self) -> Option<Client<Store>>;
    /// The status with the ranges' leaders. A remote client would not see those on its own host.
    fn survey(&self) -> BoxFuture<'_, Result<Status, Error>>;
    fn recover_range(&self, range: PartitionId) -> BoxFuture<'_, Result<(), Error>>;
}

impl<S: Shard> AnyServer for Server<S> {
    fn state(&self) -> Status {
        self.status()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        Handle::health(self)
    }

    fn client(&self) -> Option<Client<Store>> {
        (self as &dyn std::any::Any).downcast_ref::<Server<Store>>().map(Server::client)
    }

    fn survey(&self) -> BoxFuture<'_, Result<Status, Error>> {
        Box::pin(async { Server::client(self).status().await })
    }

    fn recover_range(&self, range: PartitionId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { Server::client(self).recover_range(range).await })
    }
}

impl Program for Service {
    type Node = Arc<Process>;

    async fn start(&self, boot: Boot) -> Result<Arc<Process>, String> {
        let (world, node) = (self.0.clone(), boot.node);
        let disk = world.disks.lock().unwrap()[&node].clone();
        let log = open_log(disk)?;
        let process = Arc::new(Process { transport: boot.transport.clone(), log, server: Mutex::default() });
        let (mut config, is_upgraded) =
            (world.config.lock().unwrap().clone(), world.upgraded.lock().unwrap().contains(&node));
        config.raft.withholds_version &= !is_upgraded;
        (config.raft.node, config.simulation_seed) = (node, Some(boot.seed));
        let this = process.clone();
        boot.spawn(async move {
            world.off.subscribe().wait_for(|off| !off.contains(&node)).await.unwrap();
            if world.dead.borrow().contains(&node) {
                return;
            }
            let reason = match is_upgraded {
                true => serve::<Newer>(&world, &this, config).await,
                false => serve::<Store>(&world, &this, config).await,
            };
            // The others may have left it out as dead, and have committed the newer version.
            let is_outdated = !is_upgraded
                && reason.contains("application version")
                && world.upgraded.lock().unwrap().len() > 1;
            let is_expected = reason.contains("was drained")
                || is_outdated
                || world.failing.lock().unwrap().contains(&node);
            assert!(is_expected, "node {node} stopped: {reason}");
        });
        Ok(process)
    }

    /// A power failure: unsynced writes are kept, lost or torn. Tasks that linger get a disk of their own.
    fn crash(&self, node: NodeId, _: Arc<Process>) {
        let mut disks = self.0.disks.lock().unwrap();
        let old = disks.remove(&node).unwrap();
        old.crash(CrashFates::Random);
        disks.insert(node, old.fork(old.operations()));
        self.0.failing.lock().unwrap().remove(&node);
    }
}

fn open_log(disk: SimulatedDisk) -> Result<Log<SimulatedDisk>, String> {
    Log::with_disk(disk, quorate_wal::Config::with_segment_bytes(32 << 10)).map_err(|error| error.to_string())
}

/// Returns why the server stopped.
async fn serve<S: Shard>(world: &World, process: &Process, config: Config) -> String {
    let server = match Server::<S>::start(config, process.log.group(0), process.transport.clone()).await {
        Ok(server) => Arc::new(server),
        Err(error) => return error.to_string(),
    };
    *process.server.lock().unwrap() = Some(Arc::downgrade(&server) as _);
    let (mut events, mut statuses) = (server.events(), server.watch());
    loop {
        tokio::select! {
            biased;
            Some(event) = events.next() => match event.unwrap() {
                Event::KeysChanged { range, epoch, keys, .. } => world.check_ownership(range, epoch, keys),
                event @ (Event::Raft { .. } | Event::ReplicaFailed { .. }) => return format!("{event:?}"),
                _ => {}
            },
            Some(status) = statuses.next() => world.observe(status),
            stop = server.stopped() => return stop.to_string(),
        }
    }
}
