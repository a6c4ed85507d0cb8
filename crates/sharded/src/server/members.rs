//! Keeps the members and the leader of each range's group in line with the metadata.

use std::collections::BTreeMap;
use std::convert::Infallible;

use futures_util::StreamExt;
use futures_util::stream::iter;
use quorate_core::NodeId;
use quorate_partition::{BoxError, PartitionId, Step};
use quorate_raft::error::AdminError;
use quorate_raft::members::{Change, MemberRole, Members};
use tokio::time::{sleep, timeout};

use super::Shared;
use super::range_node::RangeNode;
use crate::protocol::{Acted, ReplicaState, Request};
use crate::state::metadata::{Command, Group, Metadata, recovery};

/// Tends the groups that this node leads.
pub(super) async fn maintain(server: &Shared) -> Result<Infallible, BoxError> {
    // The epoch at which each group was last seen with all its voters.
    let mut complete = BTreeMap::new();
    loop {
        sleep(server.config.interval).await;
        let view = server.view();
        let previous = std::mem::take(&mut complete);
        let mut rounds = Vec::new();
        for (partition, node) in server.led_replicas() {
            rounds.push(server.tend(&view, partition, node, previous.get(&partition).copied()));
        }
        let mut rounds = iter(rounds).buffer_unordered(CONCURRENCY_MAX);
        while let Some(result) = rounds.next().await {
            complete.extend(result);
        }
    }
}

impl Shared {
    /// Returns the range and its epoch if its group has all its voters.
    async fn tend(
        &self,
        view: &Metadata,
        id: PartitionId,
        node: RangeNode,
        complete_at: Option<u64>,
    ) -> Option<(PartitionId, u64)> {
        let is_ready = |group: &&Group| group.bootstrapper.is_none() && view.recoveries.source(id).is_none();
        let group = view.groups.get(&id).filter(is_ready)?;
        // A running move may remove the only node that counts as a voter.
        if view.recoveries.involves(id) {
            let members = node.local_members().await.ok()?;
            for node in members.voters().map(NodeId::get).filter(|it| view.recoveries.is_excused(id, *it)) {
                let rejoined = recovery::Command::Rejoined { range: id, group: group.id, node };
                self.propose(Command::Recovery(rejoined)).await.ok()?.ok()?;
            }
        }
        replica_step(view, id).is_none().then_some(())?;
        let partition = view.map()?.get(id);
        let mut epoch = partition.map(|partition| partition.epoch());
        if epoch.is_none() || epoch != complete_at || view.recoveries.involves(id) {
            let members = node.local_members().await.ok()?;
            if !group.replicas.keys().all(|node| members.voters().any(|voter| voter.get() == *node)) {
                epoch = None;
            }
            if missing(view, group, &members).next().is_some() {
                self.reconfigure(&node, group.id)
                    .await
                    .inspect_err(|error| tracing::debug!(%id, %error, "cannot add a voter"))
                    .ok()?;
            }
        }
        let preferred = partition?.replicas()[0];
        // A replica that is damaged or behind would hand the leadership back.
        let request = Request::Replica(group.id);
        let is_fit =
            async || self.peers.call::<ReplicaState>(preferred, &request).await.is_ok_and(|it| it.may_lead);
        if preferred.get() != self.id && view.answers(preferred) && view.stays(preferred) && is_fit().await {
            let _ = node
                .transfer_leadership(preferred)
                .await
                .inspect_err(|error| tracing::debug!(%id, %error, "still leading"));
        }
        Some((id, epoch?))
    }

    /// The version is read first, and each step commits a change before the metadata moves on. So a change
    /// that was derived from an outdated step fails its version check.
    pub(super) async fn reconfigure(&self, node: &RangeNode, group: u64) -> Result<Acted, BoxError> {
        let members = node.members().await?;
        let version = members.version;
        let read = move |metadata: &Metadata| {
            (required_change(metadata, group, &members), newcomer(metadata, group, &members))
        };
        let (change, newcomer) = self.metadata.read(move |metadata| read(metadata)).await?;
        let mut change = change.ok_or("the group was deleted, or is being recovered")?;
        if let Some(newcomer) = newcomer {
            match self.may_vote(node, group, version, &newcomer).await {
                Ok(false) => {
                    sleep(self.config.raft.heartbeat_interval).await;
                    return Ok(Acted::Pending);
                }
                Ok(true) if newcomer.is_successor => change = change.add_voter(newcomer.node, ""),
                Err(error) if !newcomer.is_successor => return Err(error),
                // A removal cannot be rolled back, so it goes on without a successor that has failed.
                _ => {}
            }
        }
        match node.change_members(change.if_version(version)).await {
            Ok(_) => Ok(Acted::Done),
            Err(AdminError::TimedOut) => Ok(Acted::Pending),
            Err(error) => Err(error.into()),
        }
    }

    /// Adds a new replica as a learner, and returns whether that has applied the log up to the members'
    /// `version`. A voter whose program panics at an entry would cost the range its majority.
    async fn may_vote(
        &self,
        node: &RangeNode,
        group: u64,
        version: u64,
        newcomer: &Newcomer,
    ) -> Result<bool, BoxError> {
        // A step that is only pending is never set aside, and keeps each later plan waiting.
        let state = timeout(self.config.call_timeout / 2, self.await_newcomer(group, newcomer)).await;
        match state.map_err(|_| {
            format!("the new replica on node {} does not run, or hears no leader", newcomer.node)
        })? {
            state if state.id.is_none() => {
                Err(format!("the new replica on node {} has panicked", newcomer.node).into())
            }
            state if newcomer.is_learner => Ok(state.applied >= version || state.is_spare),
            _ => {
                let change = Change::new().add_learner(newcomer.node, "").if_version(version);
                Ok(node.change_members(change).await.map(|_| false)?)
            }
        }
    }

    /// Waits until a new replica has panicked, or runs and as a learner has a leader.
    async fn await_newcomer(&self, group: u64, newcomer: &Newcomer) -> ReplicaState {
        loop {
            match self.peers.call::<ReplicaState>(newcomer.node, &Request::Replica(group)).await {
                Ok(state) if state.has_panicked && state.id.is_none() => return state,
                // A node that is behind the metadata may still run an earlier replica, which would get the
                // vote and then be deleted.
                Ok(state)
                    if state.id == Some(newcomer.replica)
                        && (!newcomer.is_learner || state.leader.is_some()) =>
                {
                    return state;
                }
                _ => sleep(self.config.raft.heartbeat_interval).await,
            }
        }
    }
}

/// A node that a step has yet to make a voter.
struct Newcomer {
    node: NodeId,
    replica: u64,
    is_learner: bool,
    /// Whether it gets its vote with the removal of the replica that it replaces.
    is_successor: bool,
}

/// The change that the metadata asks of a group. It may be empty, and still has to be committed.
fn required_change(metadata: &Metadata, group: u64, members: &Members) -> Option<Change> {
    let (&id, group) = metadata.groups.iter().find(|(_, other)| other.id == group)?;
    let add = |change: Change, node: NodeId| match members.get(node) {
        Some(member) if member.role == MemberRole::Voter && !member.changing => change,
        _ => change.add_voter(node, ""),
    };
    let remove =
        |change: Change, node: NodeId| if members.get(node).is_some() { change.remove(node) } else { change };
    if group.bootstrapper.is_some() {
        let nodes = group.replicas.keys().copied();
        let voters = metadata.initial_voters(nodes.clone());
        return Some(nodes.fold(Change::new(), |change, node| {
            if voters.contains(&node) { add(change, node.into()) } else { remove(change, node.into()) }
        }));
    }
    // Its node would recover it again at a restart.
    metadata.recoveries.source(id).is_none().then_some(())?;
    let is_dead = |node| !metadata.stays(node) && !metadata.answers(node);
    let step = replica_step(metadata, id);
    let change = match step {
        // A recovery has left only the replica that is to go.
        Some(Step::RemoveReplica { node, .. }) if members.voters().eq([*node]) => {
            remove(missing(metadata, group, members).filter(|it| it != node).fold(Change::new(), add), *node)
        }
        // Beside a dead voter, a fourth one would be needed for the majority. So the successor stays a
        // learner until the removal.
        Some(Step::AddReplica { node, .. })
            if is_learner(members, *node)
                && running_move(metadata, id).is_some_and(|(from, _)| is_dead(from)) =>
        {
            Change::new()
        }
        Some(Step::AddReplica { node, .. }) => add(Change::new(), *node),
        Some(Step::RemoveReplica { node, .. }) => remove(Change::new(), *node),
        _ => {
            let change = missing(metadata, group, members).fold(Change::new(), add);
            blocking_voters(metadata, id, group).into_iter().fold(change, remove)
        }
    };
    // A removal that the metadata has given up still waits in the group.
    let is_removed = |node| matches!(step, Some(Step::RemoveReplica { node: other, .. }) if *other == node);
    let leaving =
        members.nodes.iter().filter(|it| it.role == MemberRole::Voter && it.changing).map(|it| it.id);
    let kept = leaving
        .filter(|it| group.replicas.contains_key(&it.get()) && metadata.answers(*it) && !is_removed(*it));
    Some(kept.fold(change, add))
}

/// The dead nodes of a range that is to receive keys, if the others are a majority. They would keep it from
/// committing the application version of those keys, and cannot be replaced before the step ends.
fn blocking_voters(metadata: &Metadata, id: PartitionId, group: &Group) -> Vec<NodeId> {
    let receives = metadata.steps().any(|step| {
        matches!(step, Step::Merge { merged: target, .. } | Step::Split { right: target, .. } if target.id() == id)
    });
    let nodes = group.replicas.keys().copied();
    let kept = metadata.initial_voters(group.replicas.keys().copied());
    nodes.filter(|node| receives && !kept.contains(node)).map(NodeId::new).collect()
}

fn newcomer(metadata: &Metadata, group: u64, members: &Members) -> Option<Newcomer> {
    let (&id, group) = metadata.groups.iter().find(|(_, other)| other.id == group)?;
    let (node, is_successor) = match *replica_step(metadata, id)? {
        Step::AddReplica { node, .. } => (node, false),
        Step::RemoveReplica { node, .. } => {
            let (_, to) = running_move(metadata, id).filter(|(from, _)| *from == node)?;
            (is_learner(members, to) && metadata.answers(to)).then_some((to, true))?
        }
        _ => return None,
    };
    let is_learner = is_learner(members, node);
    let replica = *group.replicas.get(&node.get())?;
    (is_learner || members.get(node).is_none()).then_some(Newcomer {
        node,
        replica,
        is_learner,
        is_successor,
    })
}

/// Whether it is a member that has no vote and awaits none.
fn is_learner(members: &Members, node: NodeId) -> bool {
    members.get(node).is_some_and(|member| member.role != MemberRole::Voter && !member.changing)
}

/// The source and the target of a range's move, unless a recovery has left nodes out of its group.
fn running_move(metadata: &Metadata, id: PartitionId) -> Option<(NodeId, NodeId)> {
    let catalog = metadata.catalog.as_ref().filter(|_| !metadata.recoveries.involves(id))?;
    let step = replica_step(metadata, id)?;
    let (index, _) = catalog.steps().find(|(_, other)| *other == step)?;
    let operation = &catalog.plan().operations()[index];
    operation.source().zip(operation.target())
}

fn replica_step(metadata: &Metadata, id: PartitionId) -> Option<&Step> {
    metadata.steps().find(|step| {
        matches!(step, Step::AddReplica { partition, .. } | Step::RemoveReplica { partition, .. } if partition.id() == id)
    })
}

/// The nodes that answer, but were left out of a new or recovered group.
fn missing(metadata: &Metadata, group: &Group, members: &Members) -> impl Iterator<Item = NodeId> {
    let present = group.replicas.keys().map(|node| NodeId::new(*node)).filter(|node| metadata.answers(*node));
    present.filter(|node| members.get(*node).is_none() || is_learner(members, *node))
}

const CONCURRENCY_MAX: usize = 16;
