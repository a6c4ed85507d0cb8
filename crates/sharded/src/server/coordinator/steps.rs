//! The steps of a plan. Each can be repeated from its start, by any coordinator, at any time.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate_partition::executor::{Cluster, Stuck};
use quorate_partition::{BoxError, Catalog, NodeId, Partition};
use tokio::time::{sleep, timeout};

use super::group::Group;
use crate::protocol::{Action, LOWER_VERSION, ReplicaState, Request};
use crate::server::Shared;
use crate::state::metadata::Command;
use crate::state::range::{Handover, Offspring};
use crate::types::blocking::lock;
use crate::types::span::Span;

pub(super) struct Steps(pub(super) Arc<Shared>);

impl Cluster for Steps {
    async fn load(&self) -> Result<Catalog, BoxError> {
        Ok(self.0.metadata.read(|metadata| metadata.catalog.clone()).await?.ok_or("there is no map yet")?)
    }

    async fn commit(&self, command: &quorate_partition::Command) -> Result<bool, BoxError> {
        Ok(self.0.propose(Command::Catalog(command.clone())).await?.is_ok())
    }

    // The replica that changes the membership looks the step up itself, which fences it.
    async fn add_replica(&self, partition: &Partition, node: NodeId) -> Result<(), BoxError> {
        let mut group = Group::prepare(&self.0, partition.id()).await?;
        group.avoid(node);
        let mut view = self.0.view.subscribe();
        let new = [node];
        tokio::select! {
            biased;
            () = view.wait_for(|view| view.is_outdated(node) || !view.stays(node)).map(drop) => {
                Err(Stuck::new(format!("node {node} is leaving, or has an older application version")).into())
            }
            result = group.reconfigure(&new) => result,
        }
    }

    async fn remove_replica(&self, partition: &Partition, node: NodeId) -> Result<(), BoxError> {
        let mut group = Group::prepare(&self.0, partition.id()).await?;
        group.avoid(node);
        group.reconfigure(&[]).await
    }

    async fn split(&self, left: &Partition, right: &Partition) -> Result<(), BoxError> {
        let mut from = Group::prepare(&self.0, left.id()).await?;
        let mut to = Group::prepare(&self.0, right.id()).await?;
        if to.is_in_place {
            split_in_place(&mut from, &mut to, left.epoch(), Span::of(right)).await?;
        } else {
            hand_over(&mut from, &mut to, left.epoch(), Span::of(right)).await?;
        }
        from.call(Action::HandOver(left.epoch(), Handover::Release)).await.map(drop)
    }

    async fn merge(&self, merged: &Partition, right: &Partition) -> Result<(), BoxError> {
        let mut from = Group::prepare(&self.0, right.id()).await?;
        let mut to = Group::prepare(&self.0, merged.id()).await?;
        hand_over(&mut from, &mut to, merged.epoch(), Span::of(right)).await
    }

    /// Each leader hands over to its range's first replica by itself, once the map has changed.
    async fn transfer_leadership(&self, _: &Partition, _: NodeId) -> Result<(), BoxError> {
        Ok(())
    }
}

/// Each replica of the parent starts one of the new range, with the store that its node has reserved for
/// that.
async fn split_in_place(
    parent: &mut Group<'_>,
    child: &mut Group<'_>,
    epoch: u64,
    keys: Span,
) -> Result<(), BoxError> {
    let server = parent.server;
    let is_founded = |state: &ReplicaState| state.last.1 > 0;
    let states = await_replicas(child, |state| state.reserved.is_some() || is_founded(state)).await;
    let store = |node: u64| states.get(&node)?.reserved;
    let handover = if states.values().any(is_founded) {
        // Only a parent that was recovered from an older copy still has the keys.
        Handover::Freeze(keys.start)
    } else if let Some(node) = child.initial_voters.iter().find(|node| store(**node).is_none()) {
        return Err(Stuck::new(format!("node {node} is not ready for the new range")).into());
    } else {
        let voters = child.nodes.iter().map(|node| (node.get(), store(node.get()))).collect();
        Handover::Split(Offspring { group: child.id, keys, instance: lock(&server.rng).next_u64(), voters })
    };
    parent.call(Action::HandOver(epoch, handover)).await?;
    // The new range serves already. A replica that misses the parent's state needs a snapshot.
    await_replicas(child, is_founded).await;
    // Any commit shows that a majority has that state.
    child.call(Action::HandOver(epoch, Handover::Release)).await.map(drop)
}

/// Asks the group's nodes until each that answers is ready, for at most `call_timeout`. Returns the states of
/// the ready ones.
async fn await_replicas(
    group: &Group<'_>,
    is_ready: impl Fn(&ReplicaState) -> bool,
) -> BTreeMap<u64, ReplicaState> {
    let server = group.server;
    let request = Request::Replica(group.id);
    let poll = async |node: NodeId| {
        while server.view().answers(node) {
            match server.peers.call(node, &request).await {
                Ok(state) if is_ready(&state) => return Some((node.get(), state)),
                _ => sleep(server.config.raft.heartbeat_interval).await,
            }
        }
        None
    };
    let polls = group.nodes.iter().map(|node| timeout(server.config.call_timeout, poll(*node)));
    join_all(polls).await.into_iter().flatten().flatten().collect()
}

/// Copies `keys`, which are the last that `from` serves, to `to`. In between, no range serves them.
async fn hand_over(from: &mut Group<'_>, to: &mut Group<'_>, epoch: u64, keys: Span) -> Result<(), BoxError> {
    from.call(Action::HandOver(epoch, Handover::Freeze(keys.start.clone()))).await?;
    // The state is released only after it was adopted.
    let export = |offset, bytes_max| Action::Export { epoch, offset, bytes_max };
    let imported = to.import(from, epoch, export).await;
    let needs_version = imported.as_ref().is_err_and(|error| error.to_string().contains(LOWER_VERSION));
    if needs_version && to.initial_voters.len() < to.nodes.len() {
        // A dead voter may be in the way.
        to.reconfigure(&[]).await?;
    }
    let Some(digest) = imported? else { return Ok(()) };
    to.call(Action::HandOver(epoch, Handover::Adopt { keys, digest })).await.map(drop)
}
