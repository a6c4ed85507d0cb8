//! The registered handlers, and the limits on the calls that they serve.

mod limits;

use std::sync::Arc;

use quorate_transport::backend::Registry;

pub(crate) use self::limits::{CallLimits, Share, Taken};
use crate::bulk::BulkRegistry;
use crate::config::EndpointConfig;
use crate::throttle::Throttle;

/// State shared by all accepted connections.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) registry: Registry,
    pub(crate) limits: CallLimits,
    pub(crate) bulk: BulkRegistry,
    /// Rate-limits warnings that any client can trigger.
    pub(crate) warnings: Arc<Throttle>,
}

impl Services {
    pub(crate) fn new(config: &EndpointConfig) -> Self {
        Self {
            registry: Registry::with_limits(config.calls_in_max, config.calls_in_of.clone()),
            limits: CallLimits::new(config),
            bulk: BulkRegistry::default(),
            warnings: Arc::default(),
        }
    }
}
