//! The operator's calls on the nodes and versions.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_core::{NodeId, Outcome};
use quorate_partition::{Partition, PartitionId};
use tokio::time::{Instant, sleep};

use super::{Client, Shared};
use crate::protocol::{Acted, Admin, Request, Whole};
use crate::state::metadata::{Metadata, Rejection};
use crate::{Error, NodeState, RangeStatus, Shard, Status};

/// A remote client needs [`remote_admin`](crate::Config::remote_admin) for these, and a credential that may
/// administer.
impl<S: Shard> Client<S> {
    /// Moves all replicas off a node, which may be dead, and removes it permanently. It returns when the node
    /// can be stopped, however long the moves take. Repeating it is safe.
    ///
    /// # Errors
    ///
    /// [`Error::Rejected`] for an unknown node or if too few would remain. Later, [`Error::DrainBlocked`] if
    /// only ranges without a majority are left, or [`Error::DrainNeedsNode`].
    ///
    /// # Cancel safety
    ///
    /// The drain goes on if the future is dropped.
    #[doc(alias = "decommission")]
    pub async fn drain(&self, node: impl Into<NodeId>) -> Result<(), Error> {
        self.0.drain(node.into()).await
    }

    /// Commits an application version in all ranges, in a cluster with `raft.manual_version_commit`. No node
    /// can then go back to an older program. Repeating it is safe.
    ///
    /// # Errors
    ///
    /// [`Error::Rejected`] names a node that is down but not dead, or runs an older program.
    /// [`Error::Indeterminate`] names a range that has not answered, has a dead node, or has failed the trial
    /// of its migration. Other ranges may have the version then.
    #[doc(alias = "finalize upgrade")]
    pub async fn commit_version(&self, version: u32) -> Result<(), Error> {
        self.0.commit_version(version).await
    }

    /// Ends the [dispute](RangeStatus::is_disputed) of a range: keeps this node's replica, and backs up and
    /// rebuilds those that differ from it. Deploy a deterministic [`Shard`] first. It returns once all
    /// reachable replicas have that state.
    ///
    /// # Errors
    ///
    /// [`Error::Rejected`] if the node has no voting replica of the range, or another replica cannot write
    /// its backup. After [`Error::Indeterminate`], repeat the call with the same node to resume it.
    ///
    /// # Cancel safety
    ///
    /// The rebuilds go on if the future is dropped.
    #[doc(alias("resolve dispute", "divergence"))]
    pub async fn keep_replica(&self, range: PartitionId, node: impl Into<NodeId>) -> Result<(), Error> {
        self.0.keep_replica(range, node.into()).await
    }

    /// For `quorate` and `quorate-admin` only: the service's part of `Cluster::raise_replicas`. It returns
    /// the number of replicas once each range has them.
    #[doc(hidden)]
    pub async fn raise_replicas(&self) -> Result<usize, Error> {
        self.0.raise_replicas().await
    }

    /// Asks a node for its [`health`](crate::Handle::health).
    ///
    /// # Errors
    ///
    /// [`Error::Rejected`] with the reason why it is unhealthy, or [`Error::Unavailable`] if it does not
    /// answer.
    pub async fn node_health(&self, node: impl Into<NodeId>) -> Result<(), Error> {
        self.0.ask_node(node.into(), Admin::Health, self.0.nodes.peers.timeout).await
    }

    /// Asks a node whether the cluster can do without it, as
    /// [`Replicated::reserve_stop`](crate::handle::Replicated::reserve_stop) does. After a yes, the others
    /// count it as stopped for `time`, which may be zero. A drained node may always stop.
    ///
    /// # Errors
    ///
    /// [`Error::Rejected`] with the reason why that is not safe, or [`Error::Unavailable`] if it does not
    /// answer.
    #[doc(alias = "safe to stop")]
    pub async fn reserve_stop(&self, node: impl Into<NodeId>, time: Duration) -> Result<(), Error> {
        self.0.ask_node(node.into(), Admin::ReserveStop(time), self.0.timeout).await
    }
}

impl Shared {
    pub(crate) fn drain(&self, node: NodeId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            // A node's own client must know the other nodes, because its node leaves the metadata group
            // before the drain ends.
            self.metadata().await?;
            let answer: Result<(), Rejection> =
                self.ask(&Request::Drain(node.get())).await.map_err(in_doubt)?;
            answer.map_err(|rejection| Error::Rejected(rejection.to_string()))?;
            let mut unblocked_at = Instant::now();
            loop {
                let metadata = self.metadata().await.map_err(in_doubt)?;
                let status = Status::of(&metadata);
                if status.node(node).is_none_or(|node| node.state == NodeState::Removed) {
                    return Ok(());
                }
                let mut left =
                    status.ranges.iter().filter(|range| range.partition.replicas().contains(&node));
                let first = left.clone().next().map(|range| range.partition.id());
                // The status is late to show a majority of other voters than the map's.
                if let Some(range) = first.filter(|_| left.all(|range| !range.has_majority)) {
                    // It never shows one that needs a node which the coordinator does not hear.
                    if unblocked_at.elapsed() >= self.timeout || !self.has_leader(&metadata, range).await {
                        return Err(Error::DrainBlocked { node, range });
                    }
                } else {
                    unblocked_at = Instant::now();
                }
                let is_short = |range: &RangeStatus| {
                    range.partition.replicas().contains(&node) && metadata.lacks_nodes_for(&range.partition)
                };
                if status.is_idle && status.ranges.iter().any(is_short) {
                    return Err(Error::DrainNeedsNode { node });
                }
                sleep(self.pause()).await;
            }
        })
    }

    fn raise_replicas(&self) -> BoxFuture<'_, Result<usize, Error>> {
        Box::pin(async move {
            self.administer(Admin::RaiseReplicas).await.map_err(in_doubt)?;
            loop {
                let metadata = self.metadata().await.map_err(in_doubt)?;
                let is_complete = |range: &Partition| metadata.voters(range).len() >= metadata.replicas;
                if metadata.map().is_some_and(|map| map.iter().all(is_complete)) {
                    return Ok(metadata.replicas);
                }
                sleep(self.pause()).await;
            }
        })
    }

    fn commit_version(&self, version: u32) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut metadata = self.metadata().await?;
            let is_unready = |node: &&u64| {
                metadata.replicas_on(**node) > 0
                    && (metadata.stays(**node) || metadata.answers(**node))
                    && (!metadata.answers(**node) || metadata.nodes[node].version < version)
            };
            if let Some(node) = metadata.nodes.keys().find(is_unready) {
                return Err(Error::Rejected(format!(
                    "node {node} is down, or does not have version {version}"
                )));
            }
            self.administer(Admin::CommitVersion(None)).await.map_err(in_doubt)?;
            // A range that splits meanwhile passes on its old version.
            let mut committed = BTreeSet::new();
            let mut outcome = Ok(());
            loop {
                let ranges = metadata.groups.iter().filter(|(_, group)| committed.insert(group.id));
                let ranges = Vec::from_iter(ranges.map(|(range, _)| *range));
                if ranges.is_empty() {
                    return outcome;
                }
                for range in ranges {
                    let result = match metadata.map().and_then(|map| map.get(range)) {
                        Some(it) if !metadata.has_majority(it) => {
                            Err(Error::Rejected("it has no majority".into()))
                        }
                        _ => self.administer(Admin::CommitVersion(Some((range, version)))).await,
                    };
                    let Err(error) = result else { continue };
                    outcome =
                        outcome.and(Err(Error::Indeterminate(format!("range {range}: {}", error.cause()))));
                    if !matches!(error, Error::Rejected(_)) {
                        return outcome;
                    }
                }
                metadata = self.metadata().await.map_err(in_doubt)?;
            }
        })
    }

    fn keep_replica(&self, range: PartitionId, node: NodeId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if !self.metadata().await?.nodes.contains_key(&node.get()) {
                return Err(Error::Rejected(format!("node {node} is not in the cluster")));
            }
            let mut peers = self.nodes.peers.clone();
            peers.timeout = KEEP_TIMEOUT;
            match peers.call(node, &Request::Admin(Admin::KeepReplica(range))).await {
                Ok(answer) => accepted(answer).map(drop),
                Err(error) if error.outcome == Outcome::NotDone => Err(Error::Unavailable(error.to_string())),
                Err(error) => Err(Error::Indeterminate(error.to_string())),
            }
        })
    }

    /// Reads the current metadata, and learns the nodes' addresses.
    pub(super) async fn metadata(&self) -> Result<Metadata, Error> {
        let metadata: Metadata = self.ask(&Request::Metadata).await?;
        self.nodes.learn(&metadata.directory());
        Ok(metadata)
    }

    /// Repeats a call until a node answers.
    pub(super) async fn administer(&self, request: Admin) -> Result<Acted, Error> {
        accepted(self.ask(&Request::Admin(request)).await?)
    }

    async fn ask_node(&self, node: NodeId, request: Admin, limit: Duration) -> Result<(), Error> {
        // This needs no majority of the metadata group.
        let Whole { nodes, .. } = self.ask(&Request::Map).await?;
        self.nodes.learn(&nodes);
        if !nodes.contains_key(&node.get()) {
            match (Status::of(&self.metadata().await?).node(node).map(|it| it.state), &request) {
                (Some(NodeState::Removed), Admin::ReserveStop(_)) => return Ok(()),
                (Some(NodeState::Removed), _) => {
                    return Err(Error::Rejected(format!("node {node} is drained")));
                }
                (None, _) => return Err(Error::Unavailable(format!("node {node} is not in the cluster"))),
                _ => {}
            }
        }
        let mut peers = self.nodes.peers.clone();
        peers.timeout = limit;
        let answer = peers.call(node, &Request::Admin(request)).await;
        accepted(answer.map_err(|error| Error::Unavailable(error.to_string()))?).map(drop)
    }
}

pub(super) fn accepted(answer: Acted) -> Result<Acted, Error> {
    if let Acted::Refused(cause) = answer { Err(Error::Rejected(cause)) } else { Ok(answer) }
}

/// For a call that may have had an effect before it timed out.
pub(super) fn in_doubt(error: Error) -> Error {
    if let Error::Unavailable(cause) = error { Error::Indeterminate(cause) } else { error }
}

/// The server's own timeout ends the call first, and the transport notices a dead server.
const KEEP_TIMEOUT: Duration = Duration::from_secs(3600);
