//! What the driver of a `Node` may read and change, beyond the public interface.
//!
//! The driver does not repeat a setting when a corrupt log is replaced, so `Parts::inherit` must keep each
//! one.

use quorate_transport::Transport;

use super::Engine;
use crate::types::config::Config;
use crate::types::error::Misconfiguration;

impl Engine {
    /// Turns on the features that `Node`'s driver supports. They are off by default, because they produce
    /// outputs that a user's own driver does not expect.
    pub(crate) fn run_in_node(&mut self, can_replace_log: bool) {
        let state = &mut self.state;
        // An entry leaves the cache once it is applied and replicated.
        state.driver.releases_entries = true;
        self.parts.repairs.can_replace_log = can_replace_log;
        // An idle follower asks a new leader how far behind it is, for `Status::availability`.
        self.parts.readiness.is_monitored = true;
        // The node tries its migration before it declares a newer application version, whose commit cannot be
        // undone.
        self.parts.versions.try_migrations(state);
    }

    /// Fails if the storage belongs to a cluster of another name than the transport's.
    ///
    /// The handshake stores the transport's name once a leader is known.
    pub(crate) fn bind_cluster(&mut self, transport: &dyn Transport) -> Result<(), Misconfiguration> {
        let local = transport.local().cluster;
        self.parts.handshake.cluster_name = local.is_named().then_some(local);
        // While the cluster changes to a name, the transport has "adopted" that name. It is compared, but not
        // stored yet.
        let configured = transport.adopted_cluster().unwrap_or(local);
        match self.state.identity().name {
            Some(stored) if stored != configured => {
                Err(Misconfiguration::WrongCluster { stored, configured })
            }
            _ => Ok(()),
        }
    }

    /// Notes whether this node still waits for its address to be recorded, or for its role. Only the task
    /// that joins the cluster through a seed knows that. While the node waits, a peer that checks whether it
    /// may stop counts it as unhealthy.
    pub(crate) fn set_unsettled(&mut self, is_unsettled: bool) {
        self.parts.stop_checks.is_unsettled = is_unsettled;
    }

    /// Whether the state machine is corrupt or has diverged, and is out of use until a leader's snapshot
    /// replaces it.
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
