//! What clients ask for while the faults last.

use quorate_core::NodeId;
use quorate_raft::session::ReadToken;
use quorate_sim::Violation;
use std::time::Duration;

use super::clients::{Client, Level};
use super::host::Task;
use super::scenario::Cluster;

impl Cluster {
    /// Has a random client make one request to this node.
    pub(super) fn ask_anything(&mut self, node: NodeId) {
        let features = &self.options.features;
        let uses_leases = features.clocks_are_bounded;
        let (weak_reads, sessions) = (features.weak_reads, features.sessions);
        if sessions && self.rng.chance(400_000) && self.ask_in_session(node) {
            return;
        }
        if weak_reads && self.rng.chance(300_000) && self.ask_weakly(node) {
            return;
        }
        if !self.rng.chance(300_000) {
            self.ask(node, Task::Propose);
            return;
        }
        let level = if uses_leases && self.rng.chance(600_000) { Level::Lease } else { Level::Linearizable };
        self.ask(node, |operation| Task::Read(operation, level));
    }

    /// Keeps a node down while the others compact their logs, and gives its transfer time to run.
    pub(super) fn leave_a_node_behind(&mut self) -> Result<(), Violation> {
        let timeout = self.options.config.election_timeout_max;
        self.world.run_until(self.world.now() + timeout * 2)?;
        let mut nodes: Vec<_> = (1..=self.options.nodes).map(NodeId::new).collect();
        let absent = nodes.remove(self.rng.index(nodes.len()));
        if nodes.is_empty() {
            return Ok(());
        }
        self.world.crash(absent)?;
        for turn in 0..40 {
            if turn == 30 {
                self.world.start(absent)?;
            }
            self.world.run_until(self.world.now() + timeout / 10)?;
            let node = nodes[self.rng.index(nodes.len())];
            self.ask_anything(node);
        }
        Ok(())
    }

    /// May tell a node that a peer is down. Most such reports are true, and each is withdrawn later.
    pub(super) fn report_liveness(&mut self, alive: &[NodeId]) {
        let (node, peer) =
            (alive[self.rng.index(alive.len())], self.rng.range(1..self.options.nodes + 1).into());
        if node != peer && (!self.world.is_up(peer) || self.rng.chance(100_000)) {
            self.world.task(node, Duration::ZERO, Task::Liveness(peer, false));
        }
    }

    /// Returns false if the chosen client is busy.
    fn ask_weakly(&mut self, node: NodeId) -> bool {
        match self.rng.index(10) {
            0 => {
                let token = format!("1-f001-{:x}", self.rng.range(1..40));
                let token: ReadToken = token.parse().expect("the token is well formed");
                self.ask(node, |operation| Task::Read(operation, Level::Foreign(token)));
            }
            1 => drop(self.ask_as(Client::Local, node, |operation| Task::Read(operation, Level::Local))),
            _ => {
                let (holder, now) = (self.rng.index(Client::HOLDERS), self.world.now());
                let Some(level) = self.history.holders().level(holder, now) else { return false };
                let writes = self.rng.chance(400_000);
                let task =
                    |operation| if writes { Task::Propose(operation) } else { Task::Read(operation, level) };
                if let Some(operation) = self.ask_as(Client::Holder(holder), node, task) {
                    self.history.holders().invoke(holder, operation, writes, now);
                }
            }
        }
        true
    }
}
