//! Last-writer-wins keys on three and five nodes, whose clocks are wrong by 1 ms to an hour in both
//! directions.

mod order;

use std::time::Duration;

use quorate_core::NodeId;
use quorate_quorum::config::{AntiEntropy, Start};
use quorate_quorum::keyspace::Context;
use quorate_quorum::protocol::{Action, Input};
use quorate_quorum::session::Token;
use quorate_quorum::{Config, Level};
use quorate_sim::{Run, Violation};

use crate::cluster::{LATEST, SansIoCluster, bytes, key, owners_of, plain};

/// One run, which checks each rule on a cluster of its own.
pub(super) fn simulate(run: &mut Run) -> Result<(), Violation> {
    let nodes = run.swarm.pick("nodes", &[3, 5]);
    let all_are_replicas = run.swarm.chance("all_are_replicas", 250_000);
    let magnitude = run.swarm.pick("error_ms", &[1, 5, 50, 200, 450, 700, 3_000, 30_000, 90_000, 3_600_000]);
    let error_ms = magnitude * run.swarm.pick("direction", &[1, -1]);
    let seed = run.seed;
    let start = || Clocks::start(nodes, all_are_replicas, seed, error_ms);
    order::check(start(), &mut run.swarm)?;
    start().check_cut_off_node()?;
    start().check_replaced_disk()?;
    start().check_expiry()
}

/// A cluster, and the error that a run gives to its clocks.
struct Clocks {
    cluster: SansIoCluster,
    nodes: u64,
    error_ms: i64,
}

impl Clocks {
    fn start(nodes: u64, all_are_replicas: bool, seed: u64, error_ms: i64) -> Self {
        let new = if all_are_replicas { SansIoCluster::in_zones } else { SansIoCluster::new };
        let mut clocks = Self { cluster: new(nodes, seed, configure), nodes, error_ms };
        for node in 1..=nodes {
            clocks.set_error(node, 0);
        }
        clocks.advance(3 * SECOND);
        clocks
    }

    fn set_error(&mut self, node: u64, error_ms: i64) {
        let skew = Duration::from_millis(RIGHT_MS.saturating_add_signed(error_ms));
        self.cluster.skew.insert(NodeId::new(node), skew);
        self.cluster.tell_wall(NodeId::new(node));
    }

    fn any_node(&mut self) -> u64 {
        self.cluster.rng.range(1..self.nodes + 1)
    }

    fn restart(&mut self, node: u64) {
        self.cluster.crash(node);
        self.cluster.start(node, Start::Join);
    }

    fn cut_off(&mut self, minority: &[u64]) {
        let others = (1..=self.nodes).filter(|node| !minority.contains(node));
        self.cluster.cut = others.flat_map(|other| minority.iter().map(move |node| (*node, other))).collect();
    }

    /// Lets time pass in short steps, as a driver does. An idle cluster would skip to its next deadline.
    fn advance(&mut self, time: Duration) {
        let end = self.cluster.now + time;
        while self.cluster.now < end {
            self.cluster.now = end.min(self.cluster.now + SECOND / 4);
            for node in (1..=self.nodes).map(NodeId::new) {
                self.cluster.tell_wall(node);
                self.cluster.input(node, Input::Deadline);
            }
            self.cluster.sync_all();
            while !self.cluster.mail.is_empty() {
                self.cluster.step();
            }
        }
    }

    /// Whether a read succeeds and returns a value.
    fn finds_value(&mut self, node: u64, level: Level) -> bool {
        let read = self.cluster.call(node, &key(LATEST, "k"), Action::Read { level });
        read.is_ok_and(|read| read.done.single() != Ok(None))
    }

    /// The clocks of a minority jump during a partition, and one of those nodes is given a put at `ONE`.
    fn check_cut_off_node(mut self) -> Result<(), Violation> {
        let k = key(LATEST, "k");
        let minority = Vec::from_iter(1..=self.cluster.rng.range(1..self.nodes / 2 + 1));
        self.cut_off(&minority);
        for node in &minority {
            self.set_error(*node, self.error_ms);
        }
        if self.cluster.rng.chance(300_000) {
            minority.iter().for_each(|node| self.restart(*node));
        }
        let before = self.cluster.rng.range(0..8_000);
        self.advance(Duration::from_millis(before));
        let put = self.cluster.call(1, &k, write(Some("hidden"), Level::ONE));
        // The two levels do not overlap, so a skew within the bound may order the writes.
        self.advance(DRIFT_MAX + SECOND / 100);
        let delete = self.cluster.call(self.nodes, &k, write(None, Level::QUORUM));
        self.cluster.cut.clear();
        self.advance(3 * SECOND);
        if delete.is_ok() && (1..=self.nodes).any(|node| self.finds_value(node, Level::ALL)) {
            return Err(Violation::new(
                "a cut-off clock hides no later write",
                format!("the put gave {put:?}"),
            ));
        }
        Ok(())
    }

    /// A bare quorum acknowledges a put. All clocks are then stepped, one holder loses its disk, and the other
    /// holders are cut off or not while the key is deleted.
    fn check_replaced_disk(mut self) -> Result<(), Violation> {
        let k = key(LATEST, "k");
        let owners = owners_of(&self.cluster, &k);
        let (holders, others) = owners.split_at(owners.len() / 2 + 1);
        others.iter().for_each(|node| self.cluster.crash(*node));
        if let Err(error) = self.cluster.call(holders[0], &k, write(Some("earlier"), Level::QUORUM)) {
            return Err(Violation::new("right clocks fail no write", error.to_string()));
        }
        self.cluster.wipe(holders[0]);
        for node in 1..=self.nodes {
            self.set_error(node, self.error_ms);
        }
        self.cut_off(&holders[1..]);
        for node in others.iter().chain(&holders[..1]) {
            self.cluster.start(*node, Start::Join);
        }
        self.advance(SECOND / 4);
        if self.cluster.rng.chance(300_000) {
            self.cluster.cut.clear();
        }
        let session = self.cluster.rng.chance(300_000).then(Token::new);
        let delete = self.cluster.submit_within(holders[0], &k, write(None, Level::QUORUM), session, SECOND);
        let delete = self.cluster.wait(delete);
        self.cluster.cut.clear();
        self.advance(5 * SECOND);
        if delete.is_ok() && (1..=self.nodes).any(|node| self.finds_value(node, Level::ALL)) {
            return Err(Violation::new(
                "the later of two overlapping writes wins or fails",
                "a replica on a new disk has acknowledged a delete that is lost",
            ));
        }
        Ok(())
    }

    /// One node is down and one clock is wrong. The other nodes may restart, and so forget the dead one's
    /// clock.
    fn check_expiry(mut self) -> Result<(), Violation> {
        let ttl = 5 * SECOND;
        let put = Action::put_with_ttl(Level::ALL, bytes("session"), ttl);
        if let Err(error) = self.cluster.call(1, &key(LATEST, "k"), put) {
            return Err(Violation::new("right clocks fail no write", error.to_string()));
        }
        self.cluster.crash(self.nodes);
        self.set_error(1, self.error_ms);
        for node in 1..self.nodes {
            if self.cluster.rng.chance(600_000) {
                self.restart(node);
            }
        }
        self.advance(ttl + 2 * DRIFT_MAX);
        for node in 1..self.nodes {
            if self.finds_value(node, Level::ONE) || self.finds_value(node, Level::QUORUM) {
                return Err(Violation::new(
                    "an expired value is not read",
                    format!("node {node} returns it"),
                ));
            }
        }
        Ok(())
    }
}

fn configure(config: &mut Config) {
    plain(config);
    config.drift_max = DRIFT_MAX;
    config.anti_entropy = Some(AntiEntropy { every: SECOND, sums_bytes: 4096, ..AntiEntropy::default() });
}

fn write(value: Option<&str>, level: Level) -> Action {
    Action::Put { level, value: value.map(bytes), context: Context::default() }
}

const SECOND: Duration = Duration::from_secs(1);
const DRIFT_MAX: Duration = Duration::from_millis(500);
/// The skew of a right clock, which leaves room for a slow one.
const RIGHT_MS: u64 = 7_200_000;
