//! The one rule for whether a node should get requests.

use std::sync::Arc;

use quorate_driver::handle::Unhealthy;

use super::checks::Checks;
use super::lifecycle::Lifecycle;
use super::registry::Registry;
use super::{Cluster, Error};

/// # Optional services
impl Cluster {
    /// Declares that the application can serve without a service that it has started. Make the same call on
    /// each node.
    ///
    /// The service's health then does not count in the node's [readiness](crate::cluster#readiness), and its
    /// failure only degrades the cluster. If the service stops, as after a panic in `apply`, the node and its
    /// other services run on. Backups and stop checks still cover the service.
    ///
    /// ```
    /// use quorate::cluster::{Cluster, Error};
    /// use quorate::raft::{Node, StateMachine};
    ///
    /// async fn start<S: StateMachine + Default>(cluster: &Cluster) -> Result<Node<S>, Error> {
    ///     let views = cluster.state_machine("views", S::default()).await?;
    ///     cluster.set_optional("views")?;
    ///     Ok(views)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if the node has no service of that name. [`Error::Stopping`] if the node has stopped.
    #[doc(alias("non-critical", "best effort"))]
    pub fn set_optional(&self, service: &str) -> Result<(), Error> {
        self.registry.set_optional(service)
    }
}

#[derive(Clone)]
pub(super) struct Readiness {
    pub(super) registry: Arc<Registry>,
    pub(super) lifecycle: Lifecycle,
    pub(super) checks: Arc<Checks>,
}

impl Readiness {
    /// The reason of a stopped service can quote users' data.
    pub(super) fn health(&self) -> Result<(), Unhealthy> {
        match self.registry.health() {
            Err(why) if why.is_stopped() => Err(why),
            // The hand-over of a planned stop can make a service unhealthy, so the stop is the cause to name.
            services => self.lifecycle.health().and(services).and_then(|()| self.checks.health()),
        }
    }
}
