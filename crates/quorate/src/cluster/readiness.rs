//! The one rule for whether a node should get requests.

use std::sync::Arc;

use quorate_driver::handle::Unhealthy;

use super::checks::Checks;
use super::lifecycle::Lifecycle;
use super::registry::Registry;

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
