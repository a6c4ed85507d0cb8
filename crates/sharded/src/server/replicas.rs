//! Starts and deletes this node's replicas as the metadata changes.

use std::convert::Infallible;
use std::sync::Arc;

use quorate_core::Rng;
use quorate_partition::{BoxError, Partition, PartitionId, PartitionMap};
use quorate_raft::config::Draws;
use quorate_raft::error::StartError;
use quorate_raft::links::TransportGroups;
use quorate_raft::status::{RoleKind, Status as RaftStatus, StopReason};
use quorate_raft::{Config, Node, StateMachine};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, sleep_until};

use super::Shared;
use super::storage::Store;
use crate::client::lock;
use crate::machine::Machine;
use crate::metadata::{Health, Metadata, Process};
use crate::range::{Range, Span};
use crate::{Event, NodeState, Shard, Status};

pub(super) type RangeNode<S> = Node<Machine<Range<S>>>;

/// A running replica of a range.
pub(super) struct Replica<S: Shard> {
    id: u64,
    pub(super) group: u64,
    pub(super) node: RangeNode<S>,
    /// The application version that it has declared. A bootstrapper's can be below its program's.
    version: u32,
}

/// A replica whose [`Shard`] has panicked.
pub(super) struct Failed {
    pub(super) range: PartitionId,
    pub(super) cause: String,
}

/// A replica that has stopped.
struct Stopped {
    id: u64,
    range: PartitionId,
    reason: StopReason,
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

/// Keeps the replicas in line with the metadata. It fails if one of them does, except by a panic of the user's.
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
        let RaftStatus { applied, leader, .. } = server.metadata.status();
        let metadata = Arc::new(server.metadata.local(|metadata| Metadata::clone(metadata)).await?);
        let assigned = metadata.groups.values().filter_map(|group| group.replicas.get(&server.id).copied());
        let assigned = std::collections::BTreeSet::from_iter(assigned.chain([METADATA_REPLICA]));
        server.stop_replicas(|_, replica| !assigned.contains(&replica.id)).await;
        lock(&server.failed).retain(|id, _| assigned.contains(id));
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
            // A replica declares its version when it starts.
            let is_behind = |range: &PartitionId, replica: &Replica<S>| {
                let group = &metadata.groups[range];
                group.bootstrapper.is_none()
                    && replica.version < metadata.lowest_version(group).min(S::APPLICATION_VERSION)
            };
            server.stop_replicas(is_behind).await;
            server.start_replicas(&metadata, &mut launcher, &mut stops).await?;
        }
        stored = assigned.into_iter().collect();
        server.publish(metadata, leader.is_none());
        let is_news =
            |status: &RaftStatus| status.applied > applied || status.leader.is_none() != leader.is_none();
        tokio::select! {
            biased;
            Some(stop) = stops.join_next() => server.note_stop(stop?)?,
            status = server.metadata.wait(is_news) => drop(status?),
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

    async fn stop_replicas(&self, is_surplus: impl Fn(&PartitionId, &Replica<S>) -> bool) {
        let surplus = Vec::from_iter(
            lock(&self.replicas).iter().filter(|(range, it)| is_surplus(range, it)).map(|(id, _)| *id),
        );
        for partition in surplus {
            lock(&self.detector).forget(partition);
            let Some(replica) = lock(&self.replicas).remove(&partition) else { continue };
            replica.node.shutdown().await;
        }
    }

    async fn start_replicas(
        &self,
        metadata: &Metadata,
        launcher: &mut Launcher,
        stops: &mut JoinSet<Stopped>,
    ) -> Result<(), BoxError> {
        for (&range, group) in &metadata.groups {
            let is_due =
                |id: &&u64| self.replica(range, group.id).is_none() && !lock(&self.failed).contains_key(id);
            let Some(&id) = group.replicas.get(&self.id).filter(is_due) else { continue };
            let (mut config, mut machine) = (self.config.of_range(group.id), self.machine(range));
            if group.bootstrapper == Some(Process { node: self.id, boot: self.boot() }) {
                config = config.bootstrap_alone();
                // A group starts with its bootstrapper's version, which must not lock out its other nodes.
                machine.version = machine.version.min(metadata.lowest_version(group));
            }
            let version = machine.version;
            let node = match launcher.start(config, id, machine).await {
                Ok(node) => node,
                Err(StartError::Restore(cause)) if is_panic(&cause) => {
                    self.note_panic(id, range, cause);
                    continue;
                }
                Err(error) => return Err(format!("the replica of {range} did not start: {error}").into()),
            };
            lock(&self.replicas).insert(range, Replica { id, group: group.id, node: node.clone(), version });
            stops.spawn(async move { Stopped { id, range, reason: node.stopped().await } });
        }
        Ok(())
    }

    fn note_stop(&self, Stopped { id, range, reason }: Stopped) -> Result<(), String> {
        match reason {
            StopReason::Shutdown => {}
            StopReason::StateMachine(cause) if is_panic(&cause) => self.note_panic(id, range, cause),
            reason => return Err(format!("the replica of {range} stopped: {reason}")),
        }
        Ok(())
    }

    fn note_panic(&self, id: u64, range: PartitionId, cause: String) {
        tracing::error!(%range, cause, "a replica has stopped; restart the server with a fixed program");
        lock(&self.replicas).retain(|_, replica| replica.id != id);
        lock(&self.failed).insert(id, Failed { range, cause: cause.clone() });
        self.publisher.emit(Event::ReplicaFailed { range, cause });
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

    fn publish(&self, metadata: Arc<Metadata>, is_stale: bool) {
        let (status, mut events) = (Status { is_stale, ..Status::of(&metadata) }, Vec::new());
        let mut down_since = lock(&self.down_since);
        let down = metadata.nodes.iter().filter(|(_, member)| member.health == Health::Down);
        *down_since = down
            .map(|(node, _)| (*node, down_since.get(node).copied().unwrap_or_else(Instant::now)))
            .collect();
        drop(down_since);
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

/// Raft's reason for a stop tells a panic from unreadable data only by its text.
fn is_panic(cause: &str) -> bool {
    cause.contains("panicked")
}

/// The replica ID of the metadata group on each node. The IDs of the ranges' replicas start at 1.
pub(super) const METADATA_REPLICA: u64 = 0;
