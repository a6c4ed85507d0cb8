//! Starts and deletes this node's replicas as the metadata changes.

use std::convert::Infallible;
use std::sync::Arc;

use quorate_core::Rng;
use quorate_partition::{BoxError, Partition, PartitionId, PartitionMap};
use quorate_raft::config::Draws;
use quorate_raft::error::StartError;
use quorate_raft::links::TransportGroups;
use quorate_raft::status::{RoleKind, StopReason};
use quorate_raft::{Config, Node, StateMachine};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, sleep_until};

use super::Shared;
use super::storage::Store;
use crate::client::lock;
use crate::machine::Machine;
use crate::metadata::{Metadata, Process};
use crate::range::{Range, Span};
use crate::{Event, NodeState, Shard, Status};

pub(super) type RangeNode<S> = Node<Machine<Range<S>>>;

/// A running replica of a range.
pub(super) struct Replica<S: Shard> {
    id: u64,
    pub(super) group: u64,
    pub(super) node: RangeNode<S>,
}

/// Starts Raft nodes on the shared transport and log.
pub(super) struct Launcher {
    pub(super) groups: TransportGroups,
    pub(super) store: Arc<dyn Store>,
    pub(super) rng: Rng,
}

impl Launcher {
    pub(super) async fn start<M: StateMachine>(
        &mut self,
        config: Config,
        replica: u64,
        machine: M,
    ) -> Result<Node<M>, StartError> {
        let links = Arc::new(self.groups.links(config.group));
        let draws = Draws { boot: self.rng.next_u64().into(), seed: self.rng.next_u64() };
        Node::start_with(config, self.store.open(replica), machine, links, draws).await
    }
}

/// Keeps the replicas in line with the metadata. It fails if one of them does.
pub(super) async fn follow_metadata<S: Shard>(
    server: &Shared<S>,
    mut launcher: Launcher,
) -> Result<Infallible, BoxError> {
    // A restarted node replays its log from an old state. Acting on that would delete replicas that it still has, and
    // revive those that it deleted. After one linearizable read, it only moves forward from what it has acted on.
    while let Err(error) = server.metadata.read(|_| ()).await {
        tracing::debug!(%error, "waiting for the metadata group");
        sleep(server.config.interval / 4).await;
    }
    let (mut stops, mut stored) = (JoinSet::new(), launcher.store.stored());
    loop {
        let applied = server.metadata.status().applied;
        let metadata = Arc::new(server.metadata.local(|metadata| Metadata::clone(metadata)).await?);
        let assigned = metadata.groups.values().filter_map(|group| group.replicas.get(&server.id).copied());
        let assigned = std::collections::BTreeSet::from_iter(assigned.chain([METADATA_REPLICA]));
        server.stop_replicas(|id| !assigned.contains(&id)).await;
        for id in stored.into_iter().filter(|id| !assigned.contains(id)) {
            let store = launcher.store.clone();
            if store.blocks() {
                spawn_blocking(move || store.remove(id)).await??
            } else {
                store.remove(id)?
            }
        }
        let reserved_until = *lock(&server.reserved_until);
        let is_reserved = Instant::now() < reserved_until;
        if !is_reserved {
            for (partition, node) in server.start_replicas(&metadata, &mut launcher).await? {
                stops.spawn(async move { (partition, node.stopped().await) });
            }
        }
        stored = assigned.into_iter().collect();
        server.publish(metadata);
        tokio::select! {
            biased;
            Some(stop) = stops.join_next() => match stop? {
                (_, StopReason::Shutdown) => {}
                (partition, reason) => return Err(format!("the replica of {partition} stopped: {reason}").into()),
            },
            status = server.metadata.wait(|status| status.applied > applied) => drop(status?),
            () = sleep_until(reserved_until), if is_reserved => {}
        }
    }
}

impl<S: Shard> Shared<S> {
    /// The running replica of a range, if it belongs to this group.
    pub(super) fn replica(&self, partition: PartitionId, group: u64) -> Option<RangeNode<S>> {
        lock(&self.replicas)
            .get(&partition)
            .filter(|replica| replica.group == group)
            .map(|replica| replica.node.clone())
    }

    pub(super) fn led_replicas(&self) -> Vec<(PartitionId, RangeNode<S>)> {
        let replicas = lock(&self.replicas);
        let led = replicas.iter().filter(|(_, replica)| replica.node.status().role == RoleKind::Leader);
        led.map(|(partition, replica)| (*partition, replica.node.clone())).collect()
    }

    /// The ranges, with their groups, in which this node should vote and does not.
    pub(super) fn without_vote<'a>(
        &'a self,
        view: &'a Metadata,
    ) -> impl Iterator<Item = (&'a Partition, u64)> {
        let own = view
            .map()
            .into_iter()
            .flat_map(PartitionMap::iter)
            .filter(|it| it.replicas().contains(&self.id.into()));
        own.map(|partition| (partition, view.groups[&partition.id()].id)).filter(|(partition, group)| {
            self.replica(partition.id(), *group).is_none_or(|node| !node.status().voter)
        })
    }

    async fn stop_replicas(&self, is_surplus: impl Fn(u64) -> bool) {
        let surplus = Vec::from_iter(
            lock(&self.replicas).iter().filter(|(_, it)| is_surplus(it.id)).map(|(id, _)| *id),
        );
        for partition in surplus {
            lock(&self.detector).forget(partition);
            let Some(replica) = lock(&self.replicas).remove(&partition) else { continue };
            replica.node.shutdown().await;
        }
    }

    /// Returns the replicas that it started.
    async fn start_replicas(
        &self,
        metadata: &Metadata,
        launcher: &mut Launcher,
    ) -> Result<Vec<(PartitionId, RangeNode<S>)>, BoxError> {
        let mut started = Vec::new();
        for (&partition, group) in &metadata.groups {
            let Some(&id) =
                group.replicas.get(&self.id).filter(|_| self.replica(partition, group.id).is_none())
            else {
                continue;
            };
            let mut config = self.config.of_range(group.id);
            if group.bootstrapper == Some(Process { node: self.id, boot: self.boot() }) {
                config = config.bootstrap_alone();
            }
            let node = launcher.start(config, id, self.machine(partition)).await;
            let node = node.map_err(|error| format!("the replica of {partition} did not start: {error}"))?;
            lock(&self.replicas).insert(partition, Replica { id, group: group.id, node: node.clone() });
            started.push((partition, node));
        }
        Ok(started)
    }

    /// The first range starts with all keys. Each later one gets its keys through its log.
    fn machine(&self, partition: PartitionId) -> Machine<Range<S>> {
        let (mut range, mut epoch, publisher) = (Range::default(), 0, self.publisher.clone());
        range.keys = (partition.get() == 1).then(Span::default);
        Machine::new(range, move |range| {
            if std::mem::replace(&mut epoch, range.epoch) != range.epoch {
                publisher.emit(Event::KeysChanged {
                    range: partition,
                    epoch,
                    keys: range.keys.as_ref().map(Span::to_keys),
                });
            }
        })
    }

    fn publish(&self, metadata: Arc<Metadata>) {
        let (status, mut events) = (Status::of(&metadata), Vec::new());
        #[cfg(feature = "metrics")]
        status.record(self.id);
        self.view.send_replace(metadata);
        self.publisher.update_status(|current| {
            events = status.changes_since(current);
            std::mem::replace(current, status) != *current
        });
        for event in events {
            match &event {
                Event::RangeUnavailable(range) => {
                    tracing::warn!(%range, "a range has no majority; restart one of its nodes")
                }
                Event::NodeChanged(node, NodeState::Outdated) => {
                    tracing::warn!(%node, "a node has an older application version than a range; upgrade it");
                }
                _ => {}
            }
            self.publisher.emit(event);
        }
    }
}

/// The replica ID of the metadata group on each node. The IDs of the ranges' replicas start at 1.
pub(super) const METADATA_REPLICA: u64 = 0;
