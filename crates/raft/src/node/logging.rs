//! Log lines that name their node, group and service. One process runs many groups, so a line without those is ambiguous.

use quorate_core::NodeId;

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
}

/// Calls the `tracing` macro of this level, with the fields of an [`Origin`] or a [`Config`].
macro_rules! log {
    ($level:ident, $origin:expr, $($line:tt)+) => {
        tracing::$level!(service = $origin.service.as_deref(), group = $origin.group, node = %$origin.node, $($line)+)
    };
}

pub(crate) use log;
