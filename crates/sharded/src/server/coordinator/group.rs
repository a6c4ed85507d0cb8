//! Calls a range's Raft group from any node.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_partition::executor::Stuck;
use quorate_partition::{BoxError, NodeId, PartitionId};

use crate::protocol::{Acted, Action, Request};
use crate::server::Shared;
use crate::state::metadata::Command;
use crate::state::metadata::recovery::{self, Assumption, Source};
use crate::state::range::Handover;
use crate::types::pace::Pace;

/// A handle to a range's Raft group, through any of its replicas.
pub(crate) struct Group<'a> {
    pub(super) server: &'a Shared,
    pub(super) id: u64,
    /// In the order in which to try them.
    pub(super) nodes: VecDeque<NodeId>,
    /// Whether it starts from its parent's state, in a split that is not finished.
    pub(super) is_in_place: bool,
    /// Whether a recovery has left some of its nodes without a vote.
    is_recovered: bool,
    /// The nodes that a new group must have.
    pub(super) initial_voters: Vec<u64>,
}

impl<'a> Group<'a> {
    /// Returns a range's group once it is ready for a step. A bootstrapped group first grows from one node to
    /// its initial voters, and a recovered one takes the keys that the map gives it.
    pub(crate) async fn prepare(server: &'a Shared, range: PartitionId) -> Result<Self, BoxError> {
        let found = server.metadata.read(move |metadata| {
            let group = metadata.groups.get(&range)?;
            let voters = metadata.initial_voters(group.replicas.keys().copied());
            Some((
                group.clone(),
                voters,
                [metadata.in_place.contains(&group.id), metadata.recoveries.involves(range)],
                metadata.assumption(range),
            ))
        });
        let (found, initial_voters, [is_in_place, is_recovered], assumption) =
            found.await?.ok_or("the range was merged away")?;
        let mut group =
            Self { server, id: found.id, nodes: VecDeque::new(), is_in_place, is_recovered, initial_voters };
        if let Some(process) = found.bootstrapper {
            group.nodes = [process.node.into()].into();
            group.reconfigure(&Vec::from_iter(group.initial_voters.iter().copied().map(NodeId::new))).await?;
            server.propose(Command::Ready { group: group.id }).await??;
        }
        let view = server.view();
        let counts = |node: &u64| {
            view.answers(*node) || view.reported_voters(range).is_none_or(|it| it.contains(node))
        };
        group.nodes = found.replicas.into_keys().filter(counts).map(NodeId::new).collect();
        group.nodes.make_contiguous().sort_by_key(|node| node.get() != server.id);
        if let Some(assumption) = assumption {
            Box::pin(group.settle(range, assumption)).await?;
        }
        Ok(group)
    }

    /// The group whose salvage has keys of a range, and that range's first key.
    pub(crate) async fn salvage_holder(
        server: &'a Shared,
        range: PartitionId,
    ) -> Result<Option<(Self, Bytes)>, BoxError> {
        let (start, holders) =
            server.metadata.read(move |it| it.salvage_holders(range)).await?.unwrap_or_default();
        for holder in holders {
            let mut group = Self::prepare(server, holder).await?;
            if group.has_salvage(start.clone()).await? {
                return Ok(Some((group, start)));
            }
        }
        Ok(None)
    }

    /// Whether its salvage has keys from `start` on. It is a linearizable read.
    pub(super) async fn has_salvage(&mut self, start: Bytes) -> Result<bool, BoxError> {
        Ok(matches!(self.call(Action::Salvage { start, offset: 0, bytes_max: 0 }).await?, Acted::Exported(_)))
    }

    async fn settle(&mut self, range: PartitionId, assumption: Assumption) -> Result<(), BoxError> {
        let server = self.server;
        let stamp = assumption.stamp;
        if assumption.source == Some(Source::Salvage) {
            let holder = Self::salvage_holder(server, range).await?;
            let (mut from, start) = holder.ok_or("the range that has its keys has no majority")?;
            let export = |offset, bytes_max| Action::Salvage { start: start.clone(), offset, bytes_max };
            self.import(&mut from, stamp.1, export).await?.ok_or("its keys are gone")?;
        }
        self.call(Action::Assume(assumption)).await?;
        let has_salvage = self.has_salvage(Bytes::new()).await?;
        Ok(server
            .propose(Command::Recovery(recovery::Command::Settled { range, stamp, has_salvage }))
            .await??)
    }

    /// Copies a state page by page. Returns its digest, or `None` if `from` has no such state any more.
    pub(super) async fn import(
        &mut self,
        from: &mut Group<'_>,
        epoch: u64,
        export: impl Fn(usize, usize) -> Action,
    ) -> Result<Option<u64>, BoxError> {
        let config = &self.server.config;
        let mut offset = 0;
        let mut pace = Pace::new(config.page_bytes, config.call_timeout);
        while let Acted::Exported(page) = from.call(export(offset, pace.bytes)).await? {
            let digest = page.digest;
            let is_last = page.is_last;
            offset += page.bytes.len();
            // An earlier attempt may have got further.
            if let Acted::Imported(length) =
                self.call(Action::HandOver(epoch, Handover::Import(page))).await?
            {
                offset = offset.max(length);
            }
            pace.advance();
            if is_last {
                return Ok(Some(digest));
            }
        }
        Ok(None)
    }

    /// Leaves out a node that is being added or removed, unless it may be the only voter.
    pub(super) fn avoid(&mut self, node: NodeId) {
        self.nodes.retain(|other| *other != node || self.is_recovered);
    }

    /// Waits for the `new` voters to catch up, as long as they answer.
    pub(super) async fn reconfigure(&mut self, new: &[NodeId]) -> Result<(), BoxError> {
        loop {
            if let Some(node) = new.iter().find(|node| !self.server.view().answers(**node)) {
                return Err(Stuck::new(format!("node {node} does not answer")).into());
            }
            if let Acted::Done = self.call(Action::Reconfigure).await? {
                return Ok(());
            }
        }
    }

    pub(crate) async fn call(&mut self, action: Action) -> Result<Acted, BoxError> {
        let view = self.server.view();
        let request = Request::Act(self.id, action);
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
