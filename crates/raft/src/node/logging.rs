//! Log lines that name their node, group and service. One process runs many groups, so a line without those
//! is ambiguous.

use quorate_core::NodeId;
use tracing::Span;

use crate::types::config::Config;

/// The fields that each log line of a node starts with.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub(crate) node: NodeId,
    pub(crate) group: u64,
    pub(crate) service: Option<String>,
}

impl Origin {
    pub(crate) fn of(config: &Config) -> Self {
        Self { node: config.node, group: config.group, service: config.service.clone() }
    }

    /// Names the service in the lines of code that does not know it. Without a service, it does nothing.
    pub(crate) fn span(&self) -> Span {
        match &self.service {
            // At this level, each filter that passes a line passes the span too. It outlives the caller's
            // span, so it has no parent.
            Some(service) => tracing::error_span!(parent: None, "quorate", service),
            None => Span::none(),
        }
    }
}

impl Config {
    /// A span that names the service, for the tasks of a crate that builds on this group.
    #[doc(hidden)]
    pub fn log_span(&self) -> Span {
        Origin::of(self).span()
    }
}

/// Calls the `tracing` macro of this level, with the fields of an [`Origin`] or a [`Config`].
macro_rules! log {
    ($level:ident, $origin:expr, $($line:tt)+) => {
        tracing::$level!(service = $origin.service.as_deref(), group = $origin.group, node = %$origin.node, $($line)+)
    };
}

pub(crate) use log;
