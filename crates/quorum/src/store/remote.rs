//! Runs the operations of a keyspace handle on another process's node, for a
//! [`Client`](crate::client::Client).

mod call;
mod error;
mod nodes;
pub(super) mod protocol;

use std::fmt;
use std::sync::Arc;

use quorate_transport::{ProtocolId, Transport};

pub use self::error::ClientError;
use self::nodes::Nodes;
pub(super) use self::nodes::PROBE_LIFE;

/// The default transport protocol ID on which a store serves clients.
pub const CLIENT_PROTOCOL: ProtocolId = ProtocolId::new(0x0024);

/// A client's connection to the nodes of a store. Clones share it.
#[derive(Clone)]
pub(crate) struct Connection {
    nodes: Arc<Nodes>,
}

impl Connection {
    pub(crate) fn new(transport: Arc<dyn Transport>, protocol: ProtocolId, seeds: Vec<String>) -> Self {
        Self { nodes: Arc::new(Nodes::new(transport, protocol, seeds)) }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("seeds", &self.nodes.seeds).finish_non_exhaustive()
    }
}
