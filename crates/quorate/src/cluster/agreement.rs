//! Reports the settings on which the nodes differ, and keeps a stop from taking a small cluster's majority
//! away.

use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::NodeId;
use quorate_driver::handle::{Stop, UnsafeToStop};
use quorate_raft::seed;
use tokio::time::{Instant, sleep};

use super::{Cluster, Handle, Replicated};

/// A setting that must be the same on all nodes, and that another node has differently. See
/// [`Cluster::disagreements`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Disagreement {
    /// The field of [`Config`](super::Config), such as `size`.
    pub setting: &'static str,
    /// The other node.
    pub node: NodeId,
    /// The other node's value.
    pub theirs: String,
    /// This node's value.
    pub ours: String,
}

impl fmt::Display for Disagreement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { setting, node, theirs, ours } = self;
        write!(f, "`{setting}` is {theirs} on node {node}, and {ours} on this node")
    }
}

impl From<seed::Disagreement> for Disagreement {
    fn from(size: seed::Disagreement) -> Self {
        Self {
            setting: "size",
            node: size.node,
            theirs: size.theirs.to_string(),
            ours: size.ours.to_string(),
        }
    }
}

/// # Settings that differ between nodes
impl Cluster {
    /// The running nodes whose `size` differs from this node's. A service's leader compares itself with all
    /// nodes, and the other nodes compare themselves with that leader.
    ///
    /// The node stays ready meanwhile, because a change of size passes through this state. Each
    /// difference is also logged, and counted in the gauge `quorate_raft_disagreements`.
    pub fn disagreements(&self) -> Vec<Disagreement> {
        let mut all = Vec::new();
        for disagreement in self.registry.services().iter().flat_map(|service| service.disagreements()) {
            if !all.contains(&disagreement) {
                all.push(disagreement);
            }
        }
        all
    }

    /// [`Replicated::shutdown_when_safe`], which first hands over what a service cannot do without.
    pub(super) async fn hand_over_and_shut_down(&self, limit: Duration) -> Result<Stop, UnsafeToStop> {
        let start = Instant::now();
        loop {
            // A request for a reservation holds up the other nodes, so check without one first.
            let mut answer = self.safe_to_stop().await;
            if answer.is_err() {
                let services = self.registry.services();
                join_all(services.iter().map(|service| service.hand_over())).await;
            } else {
                answer = self.reserve_stop(SHUTDOWN_RESERVATION).await;
            }
            match answer {
                Ok(()) => return Ok(self.shutdown().await),
                Err(_) if start.elapsed() < limit => sleep(RETRY_PAUSE).await,
                Err(refusal) => return Err(refusal),
            }
        }
    }

    /// Whether the other nodes could keep serving without this node, so that a stop should wait until that is
    /// safe.
    pub(super) async fn can_outlast_stop(&self) -> bool {
        if self.config.size >= FAULT_TOLERANT_SIZE_MIN {
            return true;
        }
        let services = self.registry.services();
        let answers = join_all(services.iter().map(|service| service.can_outlast_stop())).await;
        answers.contains(&true)
    }
}

/// The fewest nodes that have a majority without one of them.
const FAULT_TOLERANT_SIZE_MIN: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const SHUTDOWN_RESERVATION: Duration = Duration::from_secs(30);
