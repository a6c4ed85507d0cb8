use quorate_core::NodeId;

use super::Availability;

/// The state of a registry [`Server`](super::Server). [`Server::raft`](super::Server::raft) has that of its
/// log.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RegistryStatus {
    /// The leader, as far as this replica knows.
    pub leader: Option<NodeId>,
    /// Whether this replica can answer clients.
    pub availability: Availability,
    /// The number of services that have an instance.
    pub services: usize,
    /// The number of instances in all services.
    pub instances: usize,
    /// On the leader: how many more voters can fail.
    pub fault_tolerance: Option<usize>,
}

impl Default for RegistryStatus {
    fn default() -> Self {
        Self {
            leader: None,
            availability: Availability::NoLeader,
            services: 0,
            instances: 0,
            fault_tolerance: None,
        }
    }
}

/// A change that a registry [`Server`](super::Server) has applied. Installing a snapshot changes only the
/// status.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[expect(missing_docs, reason = "each variant names an instance by its service and ID")]
pub enum RegistryEvent {
    /// An instance was added or changed.
    #[non_exhaustive]
    Registered { service: String, id: String },
    /// An instance was removed by its registration.
    #[non_exhaustive]
    Deregistered { service: String, id: String },
    /// An instance was removed because its lease ended.
    #[non_exhaustive]
    Expired { service: String, id: String },
}

pub(super) type Publisher = quorate_driver::handle::Publisher<RegistryStatus, RegistryEvent>;
