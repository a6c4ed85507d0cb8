//! The optional features that a run turns on.

use std::time::Duration;

use quorate_core::{NodeId, Rng};
use quorate_raft::Config;
use quorate_sim::Swarm;

use super::options::Options;

/// Chosen by seed, independently of each other. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Features {
    /// Whether clients also make sequential and local reads.
    pub weak_reads: bool,
    /// The largest bound on a clock's drift, if nodes use leases.
    pub lease_drift_ppm: Option<u32>,
    /// Whether clocks keep to their bounds. If not, no client makes a lease read, and all else must hold.
    pub clocks_are_bounded: bool,
    /// Whether the scenario repeatedly cuts off the node that holds the lease.
    pub isolates_lease_holders: bool,
    /// Whether nodes differ in their settings, also from one start to the next.
    pub configs_differ: bool,
    /// Whether some clients use sessions.
    pub sessions: bool,
    /// Whether the leader stamps all commands.
    pub stamps: bool,
    /// The size of a snapshot's files, if that is small enough for streaming.
    pub part_bytes: Option<usize>,
    /// Whether a follower is kept down until it needs a snapshot, and receivers crash during transfers.
    pub crashes_in_transfers: bool,
    /// The state machine is on disk on each node whose ID is a multiple of this. Zero for none.
    pub on_disk_every: u64,
    /// Whether nodes get reports, true and false, that a peer is down.
    pub liveness_reports: bool,
    /// Whether the application is upgraded one node at a time.
    pub deploys_programs: bool,
}

impl Features {
    /// Draws the features, and adjusts the other options to them.
    pub(super) fn draw(swarm: &mut Swarm, options: &mut Options) -> Self {
        let mut features = Self {
            weak_reads: swarm.chance("weak_reads", 500_000),
            configs_differ: swarm.chance("configs_differ", 400_000),
            ..Self::default()
        };
        if swarm.chance("leases", 500_000) {
            features.draw_leases(swarm, options);
        }
        let config = &mut options.config;
        features.stamps = swarm.chance("stamps", 400_000);
        features.on_disk_every = swarm.pick("on_disk_every", &[0, 0, 1, 2]);
        features.deploys_programs = swarm.chance("deploy_programs", 400_000);
        config.divergence_check_interval =
            Some(Duration::from_millis(swarm.pick("digest_ms", &[2_000, 200])));
        features.sessions = swarm.chance("sessions", 600_000);
        config.session_timeout = Duration::from_millis(swarm.pick("session_ms", &[60_000, 1_500, 300]));
        config.sessions_max = swarm.pick("sessions_max", &[100, 100, 3]);
        if swarm.chance("retention", 400_000) {
            config.snapshot_after_entries = Some(swarm.pick("after_entries", &[40, 5]));
            config.snapshot_keep_bytes = Some(swarm.pick("keep_bytes", &[3_000, 400, 0]));
        }
        if swarm.chance("sleep", 400_000) {
            config.sleep_after = Some(config.heartbeat_interval * swarm.pick("sleep_heartbeats", &[8, 2, 0]));
            features.liveness_reports = swarm.chance("liveness_reports", 600_000);
        }
        config.piggyback_commits = swarm.chance("piggyback_commits", 300_000);
        if swarm.chance("streams", 400_000) {
            features.draw_streams(swarm, options);
        }
        features
    }

    fn draw_leases(&mut self, swarm: &mut Swarm, options: &mut Options) {
        self.lease_drift_ppm = Some(swarm.pick("lease_drift_ppm", &[1_000, 100_000, DRIFT_PPM_MAX]));
        self.clocks_are_bounded = !swarm.chance("clocks_break_bounds", 100_000);
        if self.clocks_are_bounded {
            // The scenario sets each clock to one of its bounds instead.
            (options.faults.clocks.drift_ppm_max, options.faults.clocks.jumps) = (0, None);
            self.isolates_lease_holders = swarm.chance("isolate_lease_holders", 400_000);
        }
    }

    fn draw_streams(&mut self, swarm: &mut Swarm, options: &mut Options) {
        let bytes = swarm.pick("stream_bytes", &[300, 1_200]);
        let config = &mut options.config;
        options.snapshot_padding = bytes;
        config.snapshot_after_bytes = swarm.pick("stream_after", &[3_000, 500]);
        config.snapshot_keep_entries = swarm.pick("stream_keep", &[3, 0]);
        config.snapshot_chunk_bytes = bytes / swarm.pick("stream_chunks", &[2, 7, 20]);
        config.snapshot_part_bytes = bytes / swarm.pick("stream_parts", &[2, 5]);
        self.part_bytes = Some(config.snapshot_part_bytes);
        self.crashes_in_transfers = swarm.chance("crash_in_transfers", 600_000);
    }

    /// The bound on this node's clock.
    pub(super) fn drift_ppm(&self, node: NodeId) -> Option<u32> {
        let is_precise = self.configs_differ && node.get() % 2 == 0;
        self.lease_drift_ppm.map(|drift| if is_precise { drift / 100 } else { drift })
    }

    pub(super) fn is_on_disk(&self, node: NodeId) -> bool {
        node.get().checked_rem(self.on_disk_every) == Some(0)
    }

    /// Adjusts a node's config for one start.
    pub(super) fn configure(&self, config: &mut Config, rng: &mut Rng) {
        config.lease_drift_ppm = self.drift_ppm(config.node);
        if self.configs_differ {
            config.election_timeout_min = config.election_timeout_min * [6, 10, 14][rng.index(3)] / 10;
            config.lease_drift_ppm.take_if(|_| rng.chance(150_000));
            config.sleep_after.take_if(|_| rng.chance(150_000));
            config.snapshot_part_bytes = config.snapshot_part_bytes * [2, 3, 4][rng.index(3)] / 3;
        }
    }
}

/// No simulated clock drifts more.
pub(super) const DRIFT_PPM_MAX: u32 = 250_000;
