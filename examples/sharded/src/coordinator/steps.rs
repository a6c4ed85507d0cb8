//! The steps of a plan. Each can be repeated from its start, by any coordinator, at any time.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use quorate_partition::executor::Cluster;
use quorate_partition::{Catalog, NodeId, Partition, PartitionId};

use crate::BoxError;
use crate::metadata;
use crate::protocol::{ACTION, Action, Encoded};
use crate::range::{Command, Page, Span};
use crate::server::Server;

pub(super) struct Steps(pub(super) Arc<Server>);

impl Cluster for Steps {
    async fn load(&self) -> Result<Catalog, BoxError> {
        Ok(self
            .0
            .metadata
            .read(|metadata| metadata.catalog().cloned())
            .await?
            .ok_or("there is no map yet")?)
    }

    async fn commit(&self, command: &quorate_partition::Command) -> Result<bool, BoxError> {
        Ok(self.0.metadata.propose(metadata::Command::Catalog(Encoded(command.clone()))).await?.is_ok())
    }

    // The replica that changes the membership looks the step up itself, which fences it.
    async fn add_replica(&self, partition: &Partition, _: NodeId) -> Result<(), BoxError> {
        self.prepare(partition.id()).await?.call(Action::Reconfigure).await.map(drop)
    }

    async fn remove_replica(&self, partition: &Partition, node: NodeId) -> Result<(), BoxError> {
        let mut group = self.prepare(partition.id()).await?;
        group.nodes.retain(|other| *other != node.get());
        group.call(Action::Reconfigure).await.map(drop)
    }

    async fn split(&self, left: &Partition, right: &Partition) -> Result<(), BoxError> {
        let (mut from, mut to) = (self.prepare(left.id()).await?, self.prepare(right.id()).await?);
        transfer(&mut from, &mut to, left.epoch(), right).await?;
        from.apply(Command::Release { transfer: left.epoch() }).await
    }

    async fn merge(&self, merged: &Partition, right: &Partition) -> Result<(), BoxError> {
        let (mut from, mut to) = (self.prepare(right.id()).await?, self.prepare(merged.id()).await?);
        transfer(&mut from, &mut to, merged.epoch(), right).await
    }
}

impl Steps {
    /// Returns a range's group once it is ready to hold keys. A new group first grows from its seed to all its voters.
    pub(super) async fn prepare(&self, partition: PartitionId) -> Result<Group<'_>, BoxError> {
        let server = &*self.0;
        let group =
            server.metadata.read(move |metadata| metadata.groups.get(&partition.get()).cloned()).await?;
        let group = group.ok_or("the range was merged away")?;
        if let Some(seed) = group.seed {
            Group { server, id: group.id, nodes: [seed.node].into() }.call(Action::Reconfigure).await?;
            server.metadata.propose(metadata::Command::Ready { group: group.id }).await??;
        }
        let mut nodes = Vec::from_iter(group.replicas.into_keys());
        nodes.sort_by_key(|node| *node != server.id);
        Ok(Group { server, id: group.id, nodes: nodes.into() })
    }
}

/// Hands the keys of `keys`, which are the last that `from` serves, to `to`. In between, no range serves them.
async fn transfer(
    from: &mut Group<'_>,
    to: &mut Group<'_>,
    transfer: u64,
    keys: &Partition,
) -> Result<(), BoxError> {
    let span =
        Span { start: Bytes::copy_from_slice(keys.start()), end: keys.end().map(Bytes::copy_from_slice) };
    from.apply(Command::Freeze { transfer, start: span.start.clone() }).await?;
    let mut next = Some(span.start.clone());
    while let Some(start) = next {
        // The entries are released only after they were adopted.
        let Some(page) = from.call(Action::Export { transfer, start }).await? else { return Ok(()) };
        to.apply(Command::Import { transfer, entries: page.entries }).await?;
        next = page.next;
    }
    to.apply(Command::Adopt { transfer, span }).await
}

/// A handle to a range's Raft group, through any of its replicas.
pub(super) struct Group<'a> {
    server: &'a Server,
    id: u64,
    /// In the order in which to try them.
    nodes: VecDeque<u64>,
}

impl Group<'_> {
    async fn apply(&mut self, command: Command) -> Result<(), BoxError> {
        self.call(Action::Apply(command)).await.map(drop)
    }

    async fn call(&mut self, action: Action) -> Result<Option<Page>, BoxError> {
        let Server { id, transport, settings, .. } = self.server;
        let (request, mut answer) = ((self.id, action), Err("the group has no replica".into()));
        for _ in 0..self.nodes.len() {
            answer = if self.nodes[0] == *id {
                self.server.act(self.id, request.1.clone()).await
            } else {
                let rpc = ACTION.within(settings.call_timeout);
                rpc.call(&**transport, self.nodes[0].into(), &request).await.map_err(BoxError::from)
            };
            if answer.is_ok() {
                break;
            }
            self.nodes.rotate_left(1);
        }
        answer
    }
}
