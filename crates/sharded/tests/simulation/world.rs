//! The servers on simulated disks, and what the simulation sees of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use quorate_core::NodeId;
use quorate_sharded::partition::PartitionId;
use quorate_sharded::{Config, Event, Handle, Keys, Log, Server, Status};
use quorate_sim::Swarm;
use quorate_sim::driver::{Boot, Program};
use quorate_transport::Transport;
use quorate_wal::{CrashFates, SimulatedDisk};
use tokio::sync::{Notify, watch};

use crate::store::{Store, config, ms};

pub(super) const NODES: u64 = 6;

pub(super) struct World {
    config: Config,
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
        if is_impatient {
            (config.down_after, config.dead_after) = (ms(150), ms(200));
        }
        Self {
            config,
            disks: Mutex::new(
                (1..=NODES).map(|id| (id.into(), SimulatedDisk::new(swarm.rng().next_u64()))).collect(),
            ),
            failing: Mutex::default(),
            off: watch::Sender::new([NODES.into()].into()),
            dead: watch::Sender::default(),
            status: watch::Sender::default(),
            advanced: Notify::new(),
            owners: Mutex::new([(PartitionId::new(1), (0, Some(Keys::all())))].into()),
            overlap: Mutex::default(),
        }
    }

    /// Runs at each change on each replica, so it misses no overlap, however short.
    fn check_ownership(&self, range: PartitionId, epoch: u64, keys: Option<Keys>) {
        let mut owners = self.owners.lock().unwrap();
        if owners.get(&range).is_some_and(|(known, _)| *known >= epoch) {
            return;
        }
        owners.insert(range, (epoch, keys.clone()));
        self.advanced.notify_waiters();
        let Some(own) = keys else { return };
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
    pub(super) server: Mutex<std::sync::Weak<Server<Store>>>,
}

impl Program for Service {
    type Node = Arc<Process>;

    async fn start(&self, boot: Boot) -> Result<Arc<Process>, String> {
        let (world, node) = (self.0.clone(), boot.node);
        let disk = world.disks.lock().unwrap()[&node].clone();
        let log = Log::with_disk(disk, quorate_wal::Config::with_segment_bytes(32 << 10))
            .map_err(|error| error.to_string())?;
        let process = Arc::new(Process { transport: boot.transport.clone(), log, server: Mutex::default() });
        let mut config = world.config.clone();
        (config.raft.node, config.simulation_seed) = (node, Some(boot.seed));
        let this = process.clone();
        boot.spawn(async move {
            world.off.subscribe().wait_for(|off| !off.contains(&node)).await.unwrap();
            if world.dead.borrow().contains(&node) {
                return;
            }
            let reason = match Server::<Store>::start(config, this.log.group(0), this.transport.clone()).await
            {
                Ok(server) => follow(&world, &this, Arc::new(server)).await,
                Err(error) => error.to_string(),
            };
            let is_expected = reason.contains("was drained") || world.failing.lock().unwrap().contains(&node);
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

/// Returns why the server stopped.
async fn follow(world: &World, process: &Process, server: Arc<Server<Store>>) -> String {
    *process.server.lock().unwrap() = Arc::downgrade(&server);
    let (mut events, mut statuses) = (server.events(), server.watch());
    loop {
        tokio::select! {
            biased;
            Some(event) = events.next() => {
                if let Event::KeysChanged { range, epoch, keys, .. } = event.unwrap() {
                    world.check_ownership(range, epoch, keys);
                }
            }
            Some(status) = statuses.next() => world.observe(status),
            stop = server.stopped() => return stop.to_string(),
        }
    }
}
