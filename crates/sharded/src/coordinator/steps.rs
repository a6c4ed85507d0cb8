//! The steps of a plan. Each can be repeated from its start, by any coordinator, at any time.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_partition::executor::{Cluster, Stuck};
use quorate_partition::{BoxError, Catalog, NodeId, Partition, PartitionId};
use tokio::time::Instant;

use crate::Shard;
use crate::metadata::Command;
use crate::protocol::{Acted, Action, Request};
use crate::range::{Handover, Span};
use crate::server::Shared;

pub(super) struct Steps<S: Shard>(pub(super) Arc<Shared<S>>);

impl<S: Shard> Cluster for Steps<S> {
    async fn load(&self) -> Result<Catalog, BoxError> {
        Ok(self.0.metadata.read(|metadata| metadata.catalog.clone()).await?.ok_or("there is no map yet")?)
    }

    async fn commit(&self, command: &quorate_partition::Command) -> Result<bool, BoxError> {
        Ok(self.0.propose(Command::Catalog(command.clone())).await?.is_ok())
    }

    // The replica that changes the membership looks the step up itself, which fences it.
    async fn add_replica(&self, partition: &Partition, node: NodeId) -> Result<(), BoxError> {
        let mut group = self.prepare(partition.id()).await?;
        group.nodes.retain(|other| *other != node);
        let (mut view, new) = (self.0.view.subscribe(), [node]);
        tokio::select! {
            biased;
            () = view.wait_for(|view| view.is_outdated(node) || !view.stays(node)).map(drop) => {
                Err(Stuck::new(format!("node {node} is leaving, or has an older application version")).into())
            }
            result = group.reconfigure(&new) => result,
        }
    }

    async fn remove_replica(&self, partition: &Partition, node: NodeId) -> Result<(), BoxError> {
        let mut group = self.prepare(partition.id()).await?;
        group.nodes.retain(|other| *other != node);
        group.reconfigure(&[]).await
    }

    async fn split(&self, left: &Partition, right: &Partition) -> Result<(), BoxError> {
        let (mut from, mut to) = (self.prepare(left.id()).await?, self.prepare(right.id()).await?);
        hand_over(&mut from, &mut to, left.epoch(), right).await?;
        from.call(Action::HandOver(left.epoch(), Handover::Release)).await.map(drop)
    }

    async fn merge(&self, merged: &Partition, right: &Partition) -> Result<(), BoxError> {
        let (mut from, mut to) = (self.prepare(right.id()).await?, self.prepare(merged.id()).await?);
        hand_over(&mut from, &mut to, merged.epoch(), right).await
    }

    /// Each leader hands over to its range's first replica by itself, once the map has changed.
    async fn transfer_leadership(&self, _: &Partition, _: NodeId) -> Result<(), BoxError> {
        Ok(())
    }
}

impl<S: Shard> Steps<S> {
    /// Returns a range's group once it is ready to hold keys. A new group first grows from one node to its initial voters.
    pub(super) async fn prepare(&self, partition: PartitionId) -> Result<Group<'_, S>, BoxError> {
        let server = &*self.0;
        let found = server.metadata.read(move |metadata| {
            let group = metadata.groups.get(&partition)?;
            Some((group.clone(), metadata.initial_voters(group.replicas.keys().copied())))
        });
        let (group, voters) = found.await?.ok_or("the range was merged away")?;
        if let Some(process) = group.bootstrapper {
            let mut new = Group { server, id: group.id, nodes: [process.node.into()].into() };
            new.reconfigure(&Vec::from_iter(voters.into_iter().map(NodeId::new))).await?;
            server.propose(Command::Ready { group: group.id }).await??;
        }
        let mut nodes = Vec::from_iter(group.replicas.into_keys().map(NodeId::new));
        nodes.sort_by_key(|node| node.get() != server.id);
        Ok(Group { server, id: group.id, nodes: nodes.into() })
    }
}

/// Hands the keys of `keys`, which are the last that `from` serves, to `to`. In between, no range serves them.
async fn hand_over<S: Shard>(
    from: &mut Group<'_, S>,
    to: &mut Group<'_, S>,
    epoch: u64,
    keys: &Partition,
) -> Result<(), BoxError> {
    let keys =
        Span { start: Bytes::copy_from_slice(keys.start()), end: keys.end().map(Bytes::copy_from_slice) };
    from.call(Action::HandOver(epoch, Handover::Freeze(keys.start.clone()))).await?;
    let config = &from.server.config;
    let (mut offset, mut bytes_max, mut start) = (0, config.page_bytes.min(SMALL_PAGE_BYTES), Instant::now());
    // The state is released only after it was adopted.
    while let Acted::Exported(page) = from.call(Action::Export { epoch, offset, bytes_max }).await? {
        let (digest, is_last) = (page.digest, page.is_last);
        offset += page.bytes.len();
        // An earlier attempt may have got further.
        if let Acted::Imported(length) = to.call(Action::HandOver(epoch, Handover::Import(page))).await? {
            offset = offset.max(length);
        }
        // On a slow link, a full page would time out, and delay the heartbeats.
        let is_fast = std::mem::replace(&mut start, Instant::now()).elapsed() < config.call_timeout / 8;
        bytes_max =
            if is_fast { bytes_max * 2 } else { SMALL_PAGE_BYTES.max(bytes_max / 2) }.min(config.page_bytes);
        if is_last {
            return to.call(Action::HandOver(epoch, Handover::Adopt { keys, digest })).await.map(drop);
        }
    }
    Ok(())
}

/// A handle to a range's Raft group, through any of its replicas.
pub(super) struct Group<'a, S: Shard> {
    server: &'a Shared<S>,
    id: u64,
    /// In the order in which to try them.
    nodes: VecDeque<NodeId>,
}

impl<S: Shard> Group<'_, S> {
    /// Waits for the `new` voters to catch up, as long as they answer.
    async fn reconfigure(&mut self, new: &[NodeId]) -> Result<(), BoxError> {
        loop {
            if let Some(node) = new.iter().find(|node| !self.server.view().answers(**node)) {
                return Err(Stuck::new(format!("node {node} does not answer")).into());
            }
            if let Acted::Done = self.call(Action::Reconfigure).await? {
                return Ok(());
            }
        }
    }

    async fn call(&mut self, action: Action) -> Result<Acted, BoxError> {
        let (view, request) = (self.server.view(), Request::Act(self.id, action));
        let live = self.nodes.iter().filter(|node| view.answers(**node)).count();
        let mut failure: BoxError = Stuck::new("the range has no majority").into();
        // Half may be enough, because a node that is added or removed is not listed.
        if 2 * live < self.nodes.len() {
            return Err(failure);
        }
        for _ in 0..self.nodes.len() {
            if view.answers(self.nodes[0]) {
                match self.server.peers.call(self.nodes[0], &request).await {
                    Ok(acted) => return Ok(acted),
                    Err(error) => failure = error.into(),
                }
            }
            self.nodes.rotate_left(1);
        }
        Err(failure)
    }
}

const SMALL_PAGE_BYTES: usize = 16 << 10;
