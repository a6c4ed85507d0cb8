use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_raft::Config;
use quorate_sim::faults::{DiskPromise, LeaderCrash};
use quorate_sim::{Faults, Promise, Swarm};

use super::features::{DRIFT_PPM_MAX, Features};
use super::machine::Padding;
use super::operator::Deployment;
use super::programs::Program;

/// The parameters of a Raft simulation run, generated from its seed.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of initial members.
    pub nodes: u64,
    /// Timeouts and limits, for all nodes.
    pub config: Config,
    /// The delay before the storage starts a write.
    pub write_delay: Range<Duration>,
    /// How long a sync takes.
    pub sync_delay: Range<Duration>,
    /// How long the state machine takes for a batch, a snapshot or a restore.
    pub apply_delay: Range<Duration>,
    /// How long inputs wait for the driver to wake up; it then takes all of them together.
    pub wake_delay: Duration,
    /// The size of a log segment, in bytes.
    pub segment_bytes: u32,
    /// Bytes added to each snapshot; at most, if they vary.
    pub snapshot_padding: usize,
    /// Whether the snapshots' sizes vary: a newer one may be shorter than the one whose place it takes.
    pub snapshots_vary: bool,
    /// The largest padding of a command, in bytes.
    pub command_padding: u64,
    /// Whether each message passes through its layout in bytes.
    pub wire: bool,
    /// How long the faults last.
    pub chaos: Duration,
    /// Between the operations of clients.
    pub client_interval: Duration,
    /// The most operations at once.
    pub burst_max: u64,
    /// A node whose disk is lost with its first crash after this time.
    pub wipe: Option<(NodeId, Duration)>,
    /// How long one node is down before the faults end, so that it may need a snapshot. Zero for none.
    pub late: Duration,
    /// The number of client operations after that, while the node catches up.
    pub tail: u64,
    /// The injected faults.
    pub faults: Faults,
    /// Whether fault injection is on.
    pub in_chaos: Cell<bool>,
    /// The one node whose disk may be lost or corrupted, so that a majority keeps its data.
    pub rotten: Cell<Option<NodeId>>,
    /// Bytes per second on each link while the faults last. Zero is unlimited.
    pub bandwidth: u32,
    /// Whether the operator adds and removes members.
    pub members_change: bool,
    /// The optional features that are on.
    pub features: Features,
    /// What the operator has prepared for the hosts.
    pub deployment: RefCell<Deployment>,
}

/// The fault model that Raft on this workspace's log tolerates: all faults except disks that ignore syncs,
/// and bit flips that look like torn writes. One node's disk may be lost.
pub fn promise() -> Promise {
    let disks = DiskPromise {
        stalls: true,
        late_completions: true,
        full: true,
        failures: true,
        rot: true,
        misdirected_writes: false,
        lying_syncs: false,
        lost_max: 1,
    };
    Promise { disks, ..Promise::default() }
}

impl Options {
    /// Chooses the options through the swarm.
    pub fn draw(swarm: &mut Swarm) -> Self {
        let ms = Duration::from_millis;
        let nodes = swarm.pick("nodes", &[1, 3, 3, 3, 5, 5]);
        let mut config = config(swarm);
        let sync_max = swarm.pick("sync_max_ms", &[1, 5, 20, 60]);
        let sync_delay = Duration::from_micros(100)..ms(sync_max);
        let write_delay = Duration::ZERO..Duration::from_micros(swarm.pick("write_max_us", &[1, 100, 5_000]));
        let apply_max = swarm.pick("apply_max_ms", &[1, 1, 10, 80]);
        let wake_delay = Duration::from_micros(swarm.pick("wake_us", &[0, 0, 50, 2_000]));
        let mut faults = Faults::draw_within(swarm, &promise());
        let wipes = nodes > 1 && faults.disks.lost_max > 0 && swarm.chance("wipe", 240_000);
        let wipe = wipes.then(|| {
            (NodeId::new(swarm.number("wiped", 1..nodes + 1)), ms(swarm.number("wiped_after_ms", 0..3_000)))
        });
        let chaos = Duration::from_secs(swarm.pick("chaos_s", &[4, 10, 25]));
        let operations = swarm.pick("operations", &[30, 200, 800]);
        let burst_max = swarm.pick("burst_max", &[1, 4, 25]);
        if swarm.chance("short_reigns", 350_000) {
            shorten_terms(swarm, &mut config, &mut faults);
        }
        Self {
            nodes,
            config,
            write_delay,
            sync_delay,
            apply_delay: Duration::from_micros(10)..ms(apply_max),
            wake_delay,
            segment_bytes: swarm.pick("segment_bytes", &[4_096, 16_384, 65_536]),
            snapshot_padding: swarm.pick("snapshot_padding", &[0, 300, 3_000, 6_000]),
            snapshots_vary: swarm.chance("snapshots_vary", 500_000),
            command_padding: swarm.pick("command_padding", &[0, 30, 300]),
            wire: swarm.chance("wire", 250_000),
            chaos,
            client_interval: chaos * burst_max as u32 / operations / 2,
            burst_max,
            rotten: Cell::new(wipe.map(|(node, _)| node)),
            in_chaos: Cell::new(true),
            bandwidth: 0,
            members_change: false,
            features: Features::default(),
            deployment: RefCell::default(),
            wipe,
            late: ms(swarm.pick("late_ms", &[0, 0, 700, 3_000])),
            tail: swarm.pick("tail", &[0, 5, 40]),
            faults,
        }
    }

    /// Turns on some of the optional features.
    pub(super) fn with_features(mut self, swarm: &mut Swarm) -> Self {
        self.features = Features::draw(swarm, &mut self);
        self
    }

    /// The program that a host runs at its next start.
    pub(super) fn program(&self, node: NodeId) -> Program {
        self.deployment.borrow().programs.get(&node).copied().unwrap_or_default()
    }

    /// The highest application version that the cluster may have committed.
    pub(super) fn version_max(&self) -> u32 {
        let deployment = self.deployment.borrow();
        let run =
            (1..=self.nodes).map(|node| deployment.versions_run.get(&node.into()).copied().unwrap_or(0));
        run.min().filter(|_| !self.members_change).unwrap_or(u32::MAX)
    }

    pub(super) fn padding(&self) -> Padding {
        Padding { max: self.snapshot_padding, varies: self.snapshots_vary }
    }

    /// The most that a node's clock advances in this much true time. `None` if clocks jump.
    pub fn clock_time_max(&self, time: Duration) -> Option<Duration> {
        self.faults.clocks.jumps.is_none().then(|| time + time * DRIFT_PPM_MAX / 1_000_000)
    }

    /// The least that a leader's stamps advance in this much true time. `None` if clocks jump, or if a command
    /// may have no stamp.
    pub fn stamped_time_min(&self, time: Duration) -> Option<Duration> {
        let is_known = self.features.stamps && self.faults.clocks.jumps.is_none();
        // Each reading of a drifting clock is rounded.
        let rounding = Duration::from_micros(1);
        is_known.then(|| time.saturating_sub(time * DRIFT_PPM_MAX / 1_000_000 + rounding))
    }

    /// Whether this node's disk may be corrupted, which holds if no other has been. If so, reserves that for
    /// this node.
    pub(super) fn may_rot(&self, node: NodeId) -> bool {
        let may = self.nodes > 1
            && self.faults.disks.lost_max > 0
            && self.in_chaos.get()
            && self.rotten.get().is_none_or(|known| known == node);
        if may && self.faults.disks.rot > 0 {
            self.rotten.set(Some(node));
        }
        may
    }

    /// Whether this node's disk may have rotted.
    pub(super) fn has_rotted(&self, node: NodeId) -> bool {
        self.faults.disks.rot > 0 && self.rotten.get() == Some(node)
    }
}

/// Ends terms while earlier terms' entries are still being replicated one at a time. That produces figure 8
/// of the Raft paper, which random faults seldom reach.
fn shorten_terms(swarm: &mut Swarm, config: &mut Config, faults: &mut Faults) {
    let ms = Duration::from_millis;
    config.append_bytes_max = 1;
    config.inflight_messages_max = 1;
    config.snapshot_after_bytes = 1 << 20;
    config.uncommitted_bytes_max = 1 << 20;
    faults.leader_crashes = Some(LeaderCrash {
        chance: 800_000,
        after: Duration::ZERO..ms(swarm.pick("reign_ms", &[10, 40, 150])),
        lasting: ms(1)..config.election_timeout_max * swarm.pick("absence_elections", &[1, 3]),
    });
}

fn config(swarm: &mut Swarm) -> Config {
    let ms = Duration::from_millis;
    let mut config = Config::new(1);
    let election = swarm.pick("election_ms", &[100, 150, 300, 600]);
    config.election_timeout_min = ms(election);
    config.election_timeout_max = ms(election * 2);
    config.heartbeat_interval = ms(election / 5);
    config.pre_vote = !swarm.chance("no_pre_vote", 200_000);
    config.check_quorum = !swarm.chance("no_check_quorum", 200_000);
    config.proposal_timeout = ms(swarm.pick("proposal_timeout_ms", &[600, 2_000, 5_000]));
    config.read_timeout = ms(swarm.pick("read_timeout_ms", &[600, 2_000, 5_000]));
    if swarm.chance("tiny_appends", 500_000) {
        config.append_bytes_max = swarm.pick("append_bytes", &[1, 1, 100, 500]);
    }
    if swarm.chance("tiny_inflight", 300_000) {
        config.inflight_messages_max = swarm.pick("inflight_messages", &[1, 2, 4]);
        config.inflight_bytes_max = swarm.pick("inflight_bytes", &[1, 500, 10_000]);
    }
    if swarm.chance("tiny_tail", 400_000) {
        config.tail_bytes_max = swarm.pick("tail_bytes", &[0, 100, 1_000]);
    }
    if swarm.chance("tiny_apply", 300_000) {
        config.apply_bytes_max = swarm.pick("apply_bytes", &[1, 100, 500]);
    }
    if swarm.chance("tiny_uncommitted", 150_000) {
        config.uncommitted_bytes_max = 2_000;
    }
    if swarm.chance("few_waiting", 150_000) {
        config.proposals_max = 8;
        config.reads_max = 8;
    }
    if swarm.chance("snapshots", 500_000) {
        config.snapshot_after_bytes = swarm.pick("snapshot_after", &[200, 1_000, 5_000]);
        config.snapshot_keep_entries = swarm.pick("snapshot_keep", &[0, 3, 50]);
        config.snapshot_chunk_bytes = swarm.pick("snapshot_chunk", &[100_000, 1_000, 50, 20]);
    }
    config
}
