//! What the driver of a `Node` may read and change, beyond the public interface.

use quorate_transport::Transport;

use super::Engine;
use crate::types::config::Config;
use crate::types::error::Misconfiguration;

impl Engine {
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
