//! The life cycle that each kind of service provides. The files in `kinds` implement it.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_driver::handle::{Stop, Unhealthy, UnsafeToStop};
use quorate_operator::report::ReplicaReport;

use super::Disagreement;
use super::error::BoxError;

/// This node's part of a running service.
///
/// Three duties need no call, so the method that starts a kind sets them up:
///
/// - It restores the backup that [admission](super::admission::Admitted) has found in the directory.
/// - The service gives the place of a lost member to a new node, and never gives up an acknowledged write for
///   that. If it cannot proceed, its health names the cause and the command.
/// - The service's voters or replicas follow [`size`](super::Config::size). Replicas rise above three only
///   in [`raise_replicas`](Self::raise_replicas).
#[async_trait]
pub(super) trait Service: Send + Sync {
    /// Whether the service has formed or joined on this node.
    fn has_data(&self) -> bool;

    /// Whether this node knows that the service has formed, even if it has none of the data yet.
    fn has_formed(&self) -> bool {
        self.has_data()
    }

    /// Succeeds once this node has loaded the service's data, and while its calls can succeed.
    fn health(&self) -> Result<(), Unhealthy>;

    /// The members that this node knows, which may include itself. It needs no majority.
    async fn members(&self) -> Result<Vec<NodeId>, BoxError>;

    /// This node's part of the cluster's status. It sends no message, and names no key or value.
    async fn report(&self) -> Result<ReplicaReport, BoxError>;

    /// The settings on which the service has found other nodes to differ.
    fn disagreements(&self) -> Vec<Disagreement> {
        Vec::new()
    }

    /// Whether the other nodes could serve without this node, at the latest after a
    /// [hand-over](Self::hand_over). If no service says so, a stop does not wait.
    async fn can_outlast_stop(&self) -> bool;

    /// Gives a vote or data to the other nodes, if they cannot do without this node otherwise. A planned stop
    /// repeats the call while [`reserve_stop`](Self::reserve_stop) refuses, so a failure is only logged.
    async fn hand_over(&self);

    /// As [`Replicated::reserve_stop`](super::Replicated::reserve_stop).
    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop>;

    /// Turns further calls of other processes away as not done, and waits until the accepted calls are
    /// answered. The node limits the wait, and then calls [`shutdown`](Self::shutdown).
    async fn drain(&self);

    async fn shutdown(&self) -> Stop;

    /// Removes a stopped node from the service, and returns once the service has all its copies without that
    /// node. It succeeds if the node is no member. It fails and changes nothing if the node is running, or if
    /// fewer than `size` members would remain. The caller limits the wait, and may repeat the call after an
    /// error.
    async fn remove_member(&self, node: NodeId) -> Result<(), BoxError>;

    /// Raises the number of each key's replicas to `size`, and returns once they have their data. The caller
    /// limits the wait, and may repeat the call after an error. A kind whose voters follow `size` does
    /// nothing.
    async fn raise_replicas(&self) -> Result<(), BoxError> {
        Ok(())
    }

    /// Writes the whole service to one new file, with each write that was acknowledged before the call.
    async fn back_up(&self, file: &Path, history: History) -> Result<(), BoxError>;

    /// Reads the files that the service has beside the node's log, and checks their checksums.
    async fn verify(&self) -> Result<(), BoxError>;

    /// Returns the disk space that this node's part no longer needs. A kind that only reuses its space does
    /// nothing.
    async fn reclaim_space(&self) -> Result<(), BoxError> {
        Ok(())
    }
}

/// Whether a backup has the history of a key-value store.
#[derive(Clone, Copy, Debug)]
pub(super) enum History {
    Included,
    #[cfg_attr(
        not(feature = "kv-redb"),
        expect(dead_code, reason = "only scheduled backups have the option")
    )]
    Omitted,
}
