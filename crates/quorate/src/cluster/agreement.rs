//! Reports the settings on which the nodes differ, and keeps a stop from taking a small cluster's majority away.

use std::fmt;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use quorate_core::NodeId;
use quorate_driver::handle::{Stop, UnsafeToStop};
use quorate_raft::error::AdminError;
use quorate_raft::members::{Change, Member, MemberRole, Members};
use quorate_raft::{Node, StateMachine, seed};
use tokio::time::{Instant, sleep, timeout};

use super::{Cluster, Handle, Replicated};

/// A setting that must be the same on all nodes, and that another node has differently. See [`Cluster::disagreements`].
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

impl Cluster {
    /// The running nodes whose `size` differs from this node's. A service's leader compares itself with all nodes, and the
    /// other nodes compare themselves with that leader.
    ///
    /// The node stays ready meanwhile, because a change of size passes through this state. Each
    /// difference is also logged, and counted in the gauge `quorate_raft_disagreements`.
    pub fn disagreements(&self) -> Vec<Disagreement> {
        let mut all = Vec::new();
        for size in self.registry.groups().iter().flat_map(|group| group.disagreements()) {
            let disagreement = Disagreement::from(size);
            if !all.contains(&disagreement) {
                all.push(disagreement);
            }
        }
        all
    }

    /// [`Replicated::shutdown_when_safe`], which first gives each vote that a group cannot do without to a spare.
    pub(super) async fn hand_over_and_shut_down(&self, limit: Duration) -> Result<Stop, UnsafeToStop> {
        let start = Instant::now();
        loop {
            // A request for a reservation holds up the other nodes, so check without one first.
            let mut answer = self.safe_to_stop().await;
            if answer.is_err() {
                let groups = self.registry.groups();
                join_all(groups.iter().map(|group| hand_over_vote(&**group))).await;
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

    /// Whether the other nodes could keep serving without this node, so that a stop should wait until that is safe.
    pub(super) async fn can_outlast_stop(&self) -> bool {
        if self.config.size >= FAULT_TOLERANT_VOTERS_MIN {
            return true;
        }
        let groups = self.registry.groups();
        let answers = join_all(groups.iter().map(|group| can_outlast_stop(&**group))).await;
        answers.contains(&true)
    }
}

/// A service's Raft node, without the type of its state machine.
pub(super) trait Group: Send + Sync {
    fn id(&self) -> NodeId;
    fn disagreements(&self) -> Vec<seed::Disagreement>;
    fn members(&self) -> BoxFuture<'_, Result<Members, AdminError>>;
    fn change_members(&self, change: Change) -> BoxFuture<'_, Result<Members, AdminError>>;
}

impl<S: StateMachine> Group for Node<S> {
    fn id(&self) -> NodeId {
        self.status().node
    }

    fn disagreements(&self) -> Vec<seed::Disagreement> {
        Node::disagreements(self)
    }

    fn members(&self) -> BoxFuture<'_, Result<Members, AdminError>> {
        Node::members(self).boxed()
    }

    fn change_members(&self, change: Change) -> BoxFuture<'_, Result<Members, AdminError>> {
        Node::change_members(self, change).boxed()
    }
}

/// Moves this node's vote to a spare, if the group has too few voters to do without it.
///
/// The number of voters stays the same, so this needs no agreement on `size`. After a failure, the stop check refuses.
async fn hand_over_vote(group: &dyn Group) {
    let node = group.id();
    let Some(members) = members(group).await else { return };
    let is_needed = is_voter(&members, node) && members.voters().count() < FAULT_TOLERANT_VOTERS_MIN;
    if !is_needed {
        return;
    }
    let Some(spare) = best_spare(&members) else { return };
    let change = Change::new().add_learner(node, "").add_voter(spare, "").if_version(members.version);
    match timeout(HAND_OVER_TIMEOUT, group.change_members(change)).await {
        Ok(Ok(_)) => tracing::info!(%spare, "gave this node's vote to a spare, before a stop"),
        Ok(Err(error)) => tracing::warn!(%spare, %error, "cannot give this node's vote to a spare"),
        Err(_) => tracing::warn!(%spare, "the spare has not taken this node's vote yet"),
    }
}

/// Whether the group can keep a majority without this node: it has enough voters or a spare that answers, or this node has no vote.
async fn can_outlast_stop(group: &dyn Group) -> bool {
    let Some(members) = members(group).await else { return false };
    members.voters().count() >= FAULT_TOLERANT_VOTERS_MIN
        || members.nodes.iter().any(|member| member.role == MemberRole::Learner && member.lag.is_some())
        || !is_voter(&members, group.id())
}

/// The leader's member list, unless there is no leader.
async fn members(group: &dyn Group) -> Option<Members> {
    timeout(MEMBERS_TIMEOUT, group.members()).await.ok()?.ok()
}

fn is_voter(members: &Members, node: NodeId) -> bool {
    members.voters().any(|voter| voter == node)
}

/// The most current of the learners that answer.
fn best_spare(members: &Members) -> Option<NodeId> {
    let is_spare = |it: &&Member| it.role == MemberRole::Learner && !it.changing && it.lag.is_some();
    members.nodes.iter().filter(is_spare).min_by_key(|spare| spare.lag).map(|spare| spare.id)
}

/// The fewest voters that have a majority without one of them.
const FAULT_TOLERANT_VOTERS_MIN: usize = 3;
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const SHUTDOWN_RESERVATION: Duration = Duration::from_secs(30);
