//! A node that is unwell but still answers, in a cluster that is otherwise quiet and has at least three
//! replicas.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_sim::Violation;

use super::super::options::CLOCK_OFFSETS;
use super::Scenario;

impl Scenario {
    pub(super) fn make_nodes_unwell(&mut self) -> Result<(), Violation> {
        let view = self.board.notes().view.clone();
        if view.members.len().min(view.replicas.into()) < 3 || !self.options.keeps_all() {
            return Ok(());
        }
        let members = view.nodes();
        if self.options.stalled_disk {
            let node = members[self.rng.index(members.len())];
            self.stall_disk(node)?;
        }
        // A write at `ONE` may be among the lost commits, or precede the first handshake of a fast node.
        self.clients.needs_quorum = true;
        if self.options.fast_clock {
            let at = self.rng.index(members.len());
            self.run_clock_fast(members[at], members[(at + 1) % members.len()])?;
        }
        if self.options.lost_commits {
            let node = members[self.rng.index(members.len())];
            self.lose_last_commits(node)?;
        }
        self.clients.needs_quorum = false;
        Ok(())
    }

    /// Once the node's storage is overdue, no update is sent to it, so each has a known outcome.
    fn stall_disk(&mut self, node: NodeId) -> Result<(), Violation> {
        self.world.trace().line(|| format!("n{node}        operator  stalls the disk"));
        self.board.notes().stalled = Some(node);
        self.burst(SECOND)?;
        let is_waiting = self.world.node(node).is_some_and(|host| host.has_unsynced_writes());
        self.serve(SECOND)?;
        let earlier = self.clients.unknown;
        self.burst(SECOND)?;
        // An update can also time out on a slow link.
        let is_certain =
            is_waiting && self.options.data_type().is_some() && self.options.bytes_per_second == 0;
        if is_certain && self.clients.unknown > earlier {
            return Err(Violation::new("a stalled replica applies no update", format!("n{node}")));
        }
        self.board.notes().stalled = None;
        self.serve(SECOND)?;
        self.rest()
    }

    /// A timestamp from that clock would hide the writes that follow through the `other` node, and spread
    /// once its time has come.
    fn run_clock_fast(&mut self, node: NodeId, other: NodeId) -> Result<(), Violation> {
        let right = *self.board.notes().clock_offsets.get(&node).unwrap_or(&CLOCK_OFFSETS[1]);
        for offset in [right + 30 * SECOND, right] {
            self.world
                .trace()
                .line(|| format!("n{node}        operator  sets the clock ahead by {offset:?}"));
            self.board.notes().clock_offsets.insert(node, offset);
            if self.rng.chance(500_000) {
                self.world.crash(node)?;
                self.world.start(node)?;
            }
            for coordinator in [node, node, other, other] {
                self.clients.burst_to(self.world.now(), coordinator);
                self.serve(SECOND)?;
            }
            self.rest()?;
        }
        Ok(())
    }

    /// All nodes lose power, so the peers forget how far the node had come. The node returns without its last
    /// commits, and applies further updates at once.
    fn lose_last_commits(&mut self, node: NodeId) -> Result<(), Violation> {
        let round = self.options.sync_max + Duration::from_millis(10);
        self.clients.burst_to(self.world.now(), node);
        let copied_after = self.rng.duration(Duration::ZERO..round);
        self.serve(copied_after)?;
        let copy = self.world.node(node).expect("all nodes are up").copy_disk();
        self.clients.burst_to(self.world.now(), node);
        let lost = self.rng.duration(round / 5..2 * round);
        self.serve(lost)?;

        self.world.trace().line(|| format!("n{node}        operator  loses the commits of {lost:?}"));
        let nodes: Vec<NodeId> = self.world.nodes().collect();
        for each in &nodes {
            self.world.crash(*each)?;
        }
        self.board.notes().swaps.insert(node, copy);
        for each in nodes {
            self.world.start(each)?;
        }
        // An acknowledged write may be on too few replicas until they have converged.
        self.clients.expects_stale_reads = true;
        self.clients.burst_to(self.world.now(), node);
        self.serve(2 * SECOND)?;
        self.rest()
    }

    fn burst(&mut self, duration: Duration) -> Result<(), Violation> {
        self.clients.hurry(self.world.now());
        self.serve(duration)
    }
}

const SECOND: Duration = Duration::from_secs(1);
