//! The optional features that a run turns on.

use quorate_core::{NodeId, Rng};
use quorate_raft::Config;
use quorate_sim::{Faults, Swarm};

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
}

impl Features {
    pub(super) fn draw(swarm: &mut Swarm, faults: &mut Faults) -> Self {
        let leases = swarm.chance("leases", 500_000);
        let clocks_are_bounded = leases && !swarm.chance("clocks_break_bounds", 100_000);
        if clocks_are_bounded {
            // The scenario sets each clock to one of its bounds instead.
            (faults.clocks.drift_ppm_max, faults.clocks.jumps) = (0, None);
        }
        Self {
            weak_reads: swarm.chance("weak_reads", 500_000),
            lease_drift_ppm: leases.then(|| swarm.pick("lease_drift_ppm", &[1_000, 100_000, 250_000])),
            clocks_are_bounded,
            isolates_lease_holders: clocks_are_bounded && swarm.chance("isolate_lease_holders", 400_000),
            configs_differ: swarm.chance("configs_differ", 400_000),
        }
    }

    /// The bound on this node's clock.
    pub(super) fn drift_ppm(&self, node: NodeId) -> Option<u32> {
        let is_precise = self.configs_differ && node.get() % 2 == 0;
        self.lease_drift_ppm.map(|drift| if is_precise { drift / 100 } else { drift })
    }

    /// Adjusts a node's config for one start.
    pub(super) fn configure(&self, config: &mut Config, rng: &mut Rng) {
        config.lease_drift_ppm = self.drift_ppm(config.node);
        if self.configs_differ {
            config.election_timeout_min = config.election_timeout_min * [6, 10, 14][rng.index(3)] / 10;
            config.lease_drift_ppm.take_if(|_| rng.chance(150_000));
        }
    }
}
