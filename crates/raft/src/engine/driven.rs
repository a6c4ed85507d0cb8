//! What the driver of a `Node` may read and change, beyond the public interface.
//!
//! The driver does not repeat a setting when a corrupt log is replaced, so `Parts::inherit` must keep each one.

use quorate_transport::Transport;

use super::{AnyApplier, Engine};
use crate::types::config::Config;
use crate::types::error::Misconfiguration;
use crate::types::identity::Identity;

impl Engine {
    /// Turns on what gives a driver more outputs than it gets by default. An idle follower asks a new leader how far
    /// behind it is, for `Status::availability`, entries leave the cache early, and a migration is tried first.
    pub(crate) fn run_in_node(&mut self, applier: &mut AnyApplier, heals: bool) {
        let program = applier.program();
        let state = &mut self.state;
        if program.is_some() && state.log.last() == 0 && Identity::read(state.hard()).is_some() {
            state.set_identity(Identity { program: Identity::ANY_PROGRAM, ..state.identity() });
        }
        let recorded = state.identity().program;
        applier.state.drops.has_read_data = program == Some(recorded);
        applier.state.drops.has_joined_empty = recorded == Identity::ANY_PROGRAM;
        state.driver.releases_entries = true;
        self.parts.repairs.can_replace_log = heals;
        self.parts.readiness.is_monitored = true;
        self.parts.versions.try_migrations(state, program);
    }

    /// Compares the transport's cluster ID with the stored name, and has a new name recorded. An adopted one is not recorded yet.
    pub(crate) fn bind_cluster(&mut self, transport: &dyn Transport) -> Result<(), Misconfiguration> {
        let configured = transport.local().cluster;
        self.parts.handshake.cluster_name = configured.is_named().then_some(configured);
        let configured = transport.adopted_cluster().unwrap_or(configured);
        match self.state.identity().name {
            Some(stored) if stored != configured => {
                Err(Misconfiguration::WrongCluster { stored, configured })
            }
            _ => Ok(()),
        }
    }

    /// Has the peers' stop checks count this node as unhealthy, for a reason that only its seed task knows.
    pub(crate) fn set_unsettled(&mut self, is_unsettled: bool) {
        self.parts.stop_checks.is_unsettled = is_unsettled;
    }

    pub(crate) fn is_quarantined(&self) -> bool {
        self.parts.repairs.is_quarantined()
    }

    /// Frees the empty queues of a sleeping group. A process may hold thousands.
    pub(crate) fn free_buffers(&mut self) {
        self.state.outbox.free_buffers();
        self.state.log.free_buffers();
        self.parts.proposals.free_buffers();
    }

    pub(crate) fn config(&self) -> &Config {
        &self.state.config
    }

    /// Whether this process has voted in its cluster's first election.
    #[cfg(feature = "typed")]
    pub(crate) fn has_formed_cluster(&self) -> bool {
        self.consensus.election.has_formed_cluster()
    }
}
