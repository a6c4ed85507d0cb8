//! The fixture on which the cases run.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::Transport;

/// A test fixture: several nodes that are peers of each other. Dropping it must stop them.
///
/// The provided methods declare optional capabilities. Cases that need a missing capability are reported as
/// not applicable.
#[async_trait]
pub trait Cluster: Send + Sync {
    /// Returns the transport of the node at zero-based `index`. The kit drops its references before crashing
    /// that node.
    fn node(&self, index: usize) -> Arc<dyn Transport>;

    /// Stops a node immediately, as if its process had been killed.
    async fn crash(&mut self, index: usize);

    /// Restarts a crashed node with the same node ID and a new boot ID, reachable by the others.
    async fn restart(&mut self, index: usize);

    /// Returns a node's limit on concurrent calls per protocol. The default, `None`, skips clause 19.
    ///
    /// The kit makes this many calls at once, so configure a limit of a few dozen.
    fn calls_max(&self) -> Option<usize> {
        None
    }

    /// Returns whether higher-priority lanes overtake lower ones. Default: `true`. Returning `false` skips
    /// clause 20.
    fn lanes_apart(&self) -> bool {
        true
    }

    /// Returns how long a node may take to notice that a peer has crashed or is cut off. Default: 5 s.
    ///
    /// Calls to that peer must end within this time, so leave a margin for a busy machine.
    fn loss_detection(&self) -> Duration {
        HANG
    }

    /// Stops all traffic between two running nodes until [`heal`](Self::heal), and returns `true`.
    ///
    /// The default returns `false`, which leaves the partition cases out of the report.
    async fn partition(&mut self, a: usize, b: usize) -> bool {
        let _ = (a, b);
        false
    }

    /// Ends a [`partition`](Self::partition).
    async fn heal(&mut self, a: usize, b: usize) {
        let _ = (a, b);
    }
}

/// Nodes per case.
pub(super) const NODES: usize = 3;
/// A call that takes this long counts as hung.
pub(super) const HANG: Duration = Duration::from_secs(5);
