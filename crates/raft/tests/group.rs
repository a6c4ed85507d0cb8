//! A group of nodes with any state machine, on simulated disks and a paused clock.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_raft::config::Draws;
use quorate_raft::engine::BootId;
use quorate_raft::error::StartError;
use quorate_raft::links::MemoryHub;
use quorate_raft::{Config, Log, Node, StateMachine};
use quorate_wal::SimulatedDisk;
use quorate_wal::simulated::CrashFates;

use crate::driver::cluster::soon;

pub(crate) struct Group<S: StateMachine> {
    pub(crate) hub: MemoryHub,
    pub(crate) disks: BTreeMap<u64, SimulatedDisk>,
    pub(crate) nodes: BTreeMap<u64, Node<S>>,
    pub(crate) tune: fn(&mut Config),
    /// Whether the nodes that start from here on replace a corrupt log.
    pub(crate) heals: bool,
    boots: u64,
}

fn log_config() -> quorate_wal::Config {
    let (segment_bytes, record_bytes_max, stage_bytes_max) = (1 << 20, 256 << 10, 512 << 10);
    quorate_wal::Config { segment_bytes, record_bytes_max, stage_bytes_max, ..Default::default() }
}

pub(crate) fn open(disk: &SimulatedDisk) -> Log<SimulatedDisk> {
    Log::with_disk(disk.clone(), log_config()).expect("the log opens")
}

impl<S: StateMachine> Group<S> {
    /// A group without disks or running nodes.
    pub(crate) fn stopped(tune: fn(&mut Config)) -> Self {
        let (disks, nodes) = Default::default();
        Self { hub: MemoryHub::new(), disks, nodes, tune, heals: false, boots: 0 }
    }

    /// Starts nodes 1 to 3, and makes node 1 the leader.
    pub(crate) async fn new(tune: fn(&mut Config), machine: impl Fn(u64) -> S) -> Self {
        let mut group = Self::stopped(tune);
        // Groups with different IDs draw different cluster instances.
        let mut config = Config::new(1);
        tune(&mut config);
        group.boots = config.group * 100;
        for id in 1..=3 {
            group.start(id, machine(id)).await.expect("the node starts");
        }
        for node in group.nodes.values() {
            soon(node.wait(|status| status.applied > 0)).await.expect("the node runs");
        }
        group[1].transfer_leadership(1).await.expect("node 1 leads");
        group
    }

    pub(crate) async fn start(&mut self, id: u64, machine: S) -> Result<(), StartError> {
        let node = self.launch(id, machine, |_| {}).await?;
        self.nodes.insert(id, node);
        Ok(())
    }

    /// Starts another program on a node's disk. The caller keeps the node.
    pub(crate) async fn launch<T: StateMachine>(
        &mut self,
        id: u64,
        machine: T,
        tune: impl FnOnce(&mut Config),
    ) -> Result<Node<T>, StartError> {
        self.boots += 1;
        let mut config = Config::new(id);
        if id <= 3 {
            config = config.members([(1, ""), (2, ""), (3, "")]);
        }
        (self.tune)(&mut config);
        tune(&mut config);
        let disk = self.disks.entry(id).or_insert(SimulatedDisk::new(self.boots));
        let log = if self.heals { Log::with_disk_healing(disk.clone(), log_config())? } else { open(disk) };
        let draws = Draws { boot: BootId::new(self.boots), seed: self.boots };
        Node::start_with(config, log, machine, Arc::new(self.hub.links(id)), draws).await
    }

    /// Stops a node, and drops what its disk has not synced.
    pub(crate) async fn stop(&mut self, id: u64) {
        self.nodes.remove(&id).expect("the node runs").shutdown().await;
        self.disks[&id].crash(CrashFates::LoseAll);
        self.disks[&id].restart();
    }
}

impl<S: StateMachine> std::ops::Index<u64> for Group<S> {
    type Output = Node<S>;

    fn index(&self, id: u64) -> &Node<S> {
        &self.nodes[&id]
    }
}
