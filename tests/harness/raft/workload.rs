//! What clients ask for while the faults last.

use quorate_core::NodeId;
use quorate_raft::ReadToken;

use super::clients::{Client, Level};
use super::host::Task;
use super::scenario::Cluster;

impl Cluster {
    /// Has a random client make one request to this node.
    pub(super) fn ask_anything(&mut self, node: NodeId) {
        let features = &self.options.features;
        let is_upgraded = self.options.deployment.borrow().upgraded.contains(&node);
        let uses_leases = features.clocks_are_bounded && is_upgraded;
        if features.weak_reads && is_upgraded && self.rng.chance(300_000) && self.ask_weakly(node) {
            return;
        }
        if !self.rng.chance(300_000) {
            self.ask(node, Task::Propose);
            return;
        }
        let level = if uses_leases && self.rng.chance(600_000) { Level::Lease } else { Level::Linearizable };
        self.ask(node, |operation| Task::Read(operation, level));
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
