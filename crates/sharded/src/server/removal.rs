//! Removes a stopped node from the service of a `quorate::Cluster`.
//!
//! A drain cannot be undone, and an operator whose removal fails starts the node again. So a removal only
//! records at once what the coordinator would after `dead_after`. The coordinator takes that back when the
//! node answers.

use std::ops::ControlFlow;

use quorate_core::NodeId;
use quorate_partition::BoxError;
use quorate_raft::members::Change;

use super::Shared;
use super::managed::best_spare;
use crate::Error;
use crate::protocol::Request;
use crate::state::metadata::{Command, Health, Metadata, Rejection, State};

impl Shared {
    /// Takes the next step of a removal, and breaks once the node is out. An error names an obstacle.
    pub(super) async fn continue_removal(&self, node: NodeId) -> Result<ControlFlow<()>, BoxError> {
        let id = node.get();
        let metadata = self.metadata.read(|metadata| Metadata::clone(metadata)).await?;
        // A node without a record has stopped before it could register.
        let member = metadata.nodes.get(&id).filter(|it| it.state != State::Removed);
        self.check_stopped(&metadata, node).await?;
        let Some(member) = member.filter(|_| !metadata.is_forgotten(id)) else {
            self.remove_from_metadata_group(id).await?;
            return Ok(ControlFlow::Break(()));
        };
        let replicas = metadata.due_replicas(Some(id)).max(self.config.size());
        let is_needed = member.stays() || metadata.replicas_on(id) > 0;
        if is_needed && metadata.answering(Some(id)) < replicas {
            return Err(Rejection::TooFewNodes { node: id, replicas }.to_string().into());
        }
        // The coordinator may still hear a node that this one cannot reach.
        if member.health == Health::Up {
            return Ok(ControlFlow::Continue(()));
        }
        if member.is_forgotten {
            check_repairable(&metadata, node)?;
        } else {
            self.resize(Some(id)).await?;
            let silence = self.config.dead_after;
            self.propose(Command::Observe { node: id, health: Health::Dead, silence, is_forgotten: true })
                .await??;
        }
        Ok(ControlFlow::Continue(()))
    }

    pub(super) async fn check_stopped(&self, metadata: &Metadata, node: NodeId) -> Result<(), BoxError> {
        let is_active = metadata.nodes.get(&node.get()).is_some_and(|it| it.state == State::Active);
        if is_active && self.peers.call::<bool>(node, &Request::IsReserving).await.is_ok() {
            return Err(format!("node {node} is running; stop it first").into());
        }
        Ok(())
    }

    pub(super) async fn remove_from_metadata_group(&self, node: u64) -> Result<(), BoxError> {
        let members = self.metadata.members().await?;
        if members.get(node).is_none() {
            return Ok(());
        }
        let mut change = Change::new().remove(node).if_version(members.version);
        // The next node may stop as soon as the removal has returned, so a spare gets the vote at once.
        let is_needed = members.voters().any(|voter| voter.get() == node)
            && members.voters().count() <= self.config.size();
        if is_needed {
            let spare = best_spare(&members).ok_or_else(|| {
                format!("no spare can take the vote of node {node}; start a new node, or lower `size` first")
            })?;
            change = change.add_voter(spare, "");
        }
        self.metadata.change_members(change).await?;
        Ok(())
    }
}

/// Fails if the node's remaining replicas cannot move.
fn check_repairable(metadata: &Metadata, node: NodeId) -> Result<(), Error> {
    let Some(map) = metadata.map() else { return Ok(()) };
    let left = Vec::from_iter(map.iter().filter(|range| range.replicas().contains(&node)));
    if let Some(range) = left.first().filter(|_| left.iter().all(|range| !metadata.has_majority(range))) {
        return Err(Error::DrainBlocked { node, range: range.id() });
    }
    if left.iter().any(|range| metadata.lacks_nodes_for(range)) {
        return Err(Error::DrainNeedsNode { node });
    }
    Ok(())
}
