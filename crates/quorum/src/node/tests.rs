//! Tests that read or forge the nodes' messages, or their stored entries.

mod cluster;
mod forged;
#[cfg(feature = "driver")]
mod listings;
mod pulls;
mod upgrade;

use quorate_core::NodeId;

use self::cluster::{SansIoCluster, bytes};
use crate::node::Status;
use crate::types::level::Level;
use crate::types::operation::{Action, Context};

fn put(value: &str, level: Level) -> Action {
    Action::Put { level, value: Some(bytes(value)), context: Context::default() }
}

fn status(cluster: &SansIoCluster, node: u64) -> Status {
    cluster.hosts[&NodeId::new(node)].node.as_ref().expect("it is up").status()
}
