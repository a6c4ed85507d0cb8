//! The store's nodes on simulated disks, and what the simulation sees of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::NodeId;
use quorate_example_sharded::metadata::{Metadata, Rejection};
use quorate_example_sharded::range::{Command, Range, Span};
use quorate_example_sharded::{Host, Settings, Start, serve};
use quorate_partition::Catalog;
use quorate_raft::{Log, Storage, StorageError};
use quorate_sim::Swarm;
use quorate_sim::driver::{Boot, Program};
use quorate_transport::Transport;
use quorate_wal::{CrashFates, SimulatedDisk};
use tokio::sync::{Notify, watch};

/// A bug to inject into the ranges' state machine.
#[derive(Clone, Copy, Debug)]
pub(super) enum Bug {
    /// A repeated `Freeze` is applied again.
    RepeatedFreeze,
    /// A range acknowledges a write for a key that it gave away.
    LostWrite,
    /// The source of a transfer goes on serving the keys.
    IgnoredFreeze,
}

pub(super) struct World {
    settings: Settings,
    bug: Option<Bug>,
    pub(super) disks: Mutex<BTreeMap<NodeId, SimulatedDisk>>,
    /// The nodes whose disks are about to lose power.
    pub(super) failing: Mutex<BTreeSet<NodeId>>,
    /// The nodes that are not to run yet, or any more.
    pub(super) off: watch::Sender<BTreeSet<NodeId>>,
    /// The newest metadata that any node has acted on.
    pub(super) metadata: watch::Sender<Arc<Metadata>>,
    /// Notified at each advance of a plan or of a transfer.
    pub(super) advanced: Notify,
    /// Each range's newest epoch and keys, on any replica.
    owners: Mutex<BTreeMap<u64, (u64, Option<Span>)>>,
    pub(super) overlap: Mutex<Option<String>>,
}

impl World {
    pub(super) fn new(swarm: &mut Swarm, bug: Option<Bug>) -> Self {
        let ms = Duration::from_millis;
        let mut settings = Settings::new(0, Start::Restart, swarm.pick("range_bytes", &[600, 600, 400]), 0);
        let raft = &mut settings.raft;
        (raft.heartbeat_interval, raft.election_timeout_min, raft.election_timeout_max) =
            (ms(50), ms(150), ms(250));
        (raft.proposal_timeout, raft.read_timeout, raft.change_timeout) = (ms(400), ms(400), ms(400));
        (raft.bootstrap_wait, raft.snapshot_on_thread) = (ms(1), false);
        raft.sleep_after = Some(ms(swarm.pick("sleep_after_ms", &[50, 200])));
        (raft.snapshot_after_bytes, raft.snapshot_keep_entries) =
            (swarm.pick("snapshot_bytes", &[1 << 20, 300]), 0);
        let hot_spots = &mut settings.hot_spots;
        (hot_spots.window, hot_spots.sustain, hot_spots.cooldown) = (ms(50), ms(50), ms(50));
        (settings.interval, settings.call_timeout) = (ms(100), ms(450));
        settings.page_bytes = swarm.pick("page_bytes", &[1 << 10, 200]);
        Self {
            settings,
            bug,
            disks: Mutex::new(
                (1..=4).map(|id| (id.into(), SimulatedDisk::new(swarm.rng().next_u64()))).collect(),
            ),
            failing: Mutex::default(),
            off: watch::Sender::new([4.into()].into()),
            metadata: watch::Sender::default(),
            advanced: Notify::new(),
            owners: Mutex::new([(1, (0, Some(Span::default())))].into()),
            overlap: Mutex::default(),
        }
    }

    /// Runs at each change on each replica, so it misses no overlap, however short.
    fn check_ownership(&self, partition: u64, range: &Range) {
        let mut owners = self.owners.lock().unwrap();
        if owners.get(&partition).is_some_and(|(epoch, _)| *epoch >= range.epoch) {
            return;
        }
        owners.insert(partition, (range.epoch, range.span.clone()));
        let Some(own) = &range.span else { return };
        for (other, span) in owners.iter().filter_map(|(other, (_, span))| Some((other, span.as_ref()?))) {
            if *other != partition && (own.contains(&span.start) || span.contains(&own.start)) {
                *self.overlap.lock().unwrap() =
                    Some(format!("p{partition} serves {own:?} and p{other} {span:?}"));
            }
        }
    }
}

pub(super) struct Store(pub(super) Arc<World>);

/// A node's process.
pub(super) struct Process {
    pub(super) transport: Arc<dyn Transport>,
    log: Log<SimulatedDisk>,
    world: Arc<World>,
}

impl Program for Store {
    type Node = Arc<Process>;

    async fn start(&self, boot: Boot) -> Result<Arc<Process>, String> {
        let (world, node) = (self.0.clone(), boot.node);
        let disk = world.disks.lock().unwrap()[&node].clone();
        let log = Log::with_disk(disk, quorate_wal::Config::with_segment_bytes(32 << 10));
        let log = log.map_err(|error| error.to_string())?;
        let process = Arc::new(Process { transport: boot.transport.clone(), log, world: world.clone() });
        let start = match (node.get(), boot.life) {
            (1, 0) => Start::Bootstrap,
            (1, _) => Start::Join("memory:2".into()),
            _ => Start::Join("memory:1".into()),
        };
        let mut settings = Settings { start, seed: boot.seed, ..world.settings.clone() };
        settings.raft.node = node;
        let server = serve(settings, boot.transport.clone(), process.clone());
        boot.spawn(async move {
            world.off.subscribe().wait_for(|off| !off.contains(&node)).await.unwrap();
            let Err(error) = server.await;
            let was_drained = error.downcast_ref() == Some(&Rejection::Removed(node.get()));
            assert!(
                was_drained || world.failing.lock().unwrap().contains(&node),
                "the node stopped: {error}"
            );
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

impl Host for Process {
    fn storage(&self, replica: u64) -> Box<dyn Storage> {
        self.log.storage(replica)
    }

    fn stored(&self) -> Vec<u64> {
        self.log.stored()
    }

    fn remove(&self, replica: u64) -> Result<(), StorageError> {
        self.log.remove(replica)
    }

    fn blocks(&self) -> bool {
        false
    }

    fn apply(&self, partition: u64, range: &mut Range, command: Command) -> usize {
        if !matches!(command, Command::Write(_)) {
            self.world.advanced.notify_waiters();
        }
        let written = match (self.world.bug, &command) {
            (Some(Bug::RepeatedFreeze), Command::Freeze { .. }) => {
                range.epoch = 0;
                range.apply(command)
            }
            (Some(Bug::LostWrite), Command::Write(writes)) if writes.len() == 1 => {
                range.apply(command).max(1)
            }
            (Some(Bug::IgnoredFreeze), Command::Freeze { .. }) => {
                let span = range.span.clone();
                let written = range.apply(command);
                range.span = span;
                written
            }
            _ => range.apply(command),
        };
        self.world.check_ownership(partition, range);
        written
    }

    fn observe(&self, metadata: &Arc<Metadata>) {
        let progress = |metadata: &Metadata| {
            let states: usize = metadata.nodes.values().map(|member| 1 + member.state as usize).sum();
            (metadata.catalog().map(Catalog::revision), states)
        };
        if progress(metadata) > progress(&self.world.metadata.borrow()) {
            self.world.metadata.send_replace(metadata.clone());
            self.world.advanced.notify_waiters();
        }
    }
}
