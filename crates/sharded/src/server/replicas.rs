//! Starts and deletes this node's replicas as the metadata changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::NodeId;
use quorate_driver::handle::Publisher;
use quorate_partition::{BoxError, Partition, PartitionId, PartitionMap, Step};
use quorate_raft::error::{Misconfiguration, StartError};
use quorate_raft::recovery::RecoveryError;
use quorate_raft::status::{Availability, RoleKind, Status as RaftStatus, StopReason};
use quorate_raft::storage::StorageError;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Shared;
use super::launcher::{Launch, Launcher, METADATA_REPLICA};
use super::range_node::RangeNode;
use crate::protocol::ReplicaState;
use crate::state::metadata::recovery::Source;
use crate::state::metadata::{Metadata, Process};
use crate::types::blocking::lock;
use crate::types::span::Span;
use crate::{Event, Status};

/// A running replica of a range.
pub(super) struct Replica {
    id: u64,
    pub(super) group: u64,
    pub(super) node: RangeNode,
    /// The application version that it has declared. A bootstrapper's can be below its program's.
    version: u32,
    /// Whether it commits no version, because a recovery has left nodes out of its group.
    holds_version: bool,
    /// Whether it has been ready, which follows the trial, or needs none.
    pub(super) has_tried_migration: bool,
    /// Whether it has been ready since it began to load its range's data. A later election or delay concerns
    /// the range, and not this node.
    pub(super) has_loaded: bool,
}

impl Replica {
    pub(super) fn note_progress(&mut self, status: &RaftStatus) {
        let is_loading_snapshot = status.applied < status.snapshot.index;
        self.has_loaded = (self.has_loaded || status.is_caught_up()) && !is_loading_snapshot;
    }
}

/// A replica that does not run.
pub(super) struct Idle {
    pub(super) range: PartitionId,
    /// The panic of its [`Shard`](crate::Shard), after which it is not started again. Otherwise it waits for
    /// its parent to split.
    pub(super) panic: Option<String>,
    state: ReplicaState,
}

/// The only task that starts and stops replicas, and that touches the storage of those that do not run.
pub(super) struct Keeper<'a> {
    server: &'a Shared,
    launcher: Launcher,
    /// Each yields its replica's range and group, and why it has stopped.
    stops: JoinSet<(PartitionId, u64, StopReason)>,
    /// The replicas that may have stored data.
    stored: BTreeSet<u64>,
}

impl<'a> Keeper<'a> {
    pub(super) fn new(server: &'a Shared, launcher: Launcher) -> Self {
        let stored = launcher.store.stored().into_iter().filter(|id| *id != METADATA_REPLICA).collect();
        Self { server, launcher, stops: JoinSet::new(), stored }
    }

    /// Stops and deletes the replicas that the current metadata does not list.
    pub(super) async fn remove_surplus(&mut self, metadata: &Metadata) -> Result<(), StorageError> {
        let own = metadata
            .groups
            .values()
            .filter_map(|group| Some((*group.replicas.get(&self.server.id)?, group.id)));
        let assigned = BTreeMap::from_iter(own);
        self.stop(|_, replica| assigned.get(&replica.id) != Some(&replica.group)).await;
        lock(&self.server.idle).retain(|group, idle| {
            let current = metadata.groups.get(&idle.range);
            current.is_some_and(|it| it.id == *group && it.replicas.contains_key(&self.server.id))
        });
        // A corrupt log is replaced only once each of its groups runs.
        let keeps_spares = !self.server.metadata.status().has_damaged_log;
        let mut spares = BTreeMap::new();
        for id in Vec::from_iter(self.stored.iter().copied().filter(|id| !assigned.contains_key(id))) {
            if let Some(range) = metadata.recoveries.range_of_spare(id).filter(|_| keeps_spares) {
                let group = metadata.groups[&range].id;
                let known = lock(&self.server.spares).get(&group).cloned();
                let state = if let Some(state) = known { state } else { self.launcher.inspect(id).await };
                spares.insert(group, ReplicaState { is_spare: true, ..state });
            } else {
                self.launcher.remove(id).await?;
                self.stored.remove(&id);
            }
        }
        *lock(&self.server.spares) = spares;
        Ok(())
    }

    /// Starts the replicas that the current metadata lists. Returns false if that must be repeated later.
    pub(super) async fn start_missing(&mut self, metadata: &Metadata) -> Result<bool, BoxError> {
        let is_reserved = Instant::now() < *lock(&self.server.reserved_until);
        // A replica declares its version when it starts.
        let is_behind = |range: &PartitionId, replica: &Replica| {
            let group = &metadata.groups[range];
            let may_rise = replica.version
                < metadata.lowest_version(group).min(self.server.shard_type.version)
                || (replica.holds_version
                    && !metadata.recoveries.involves(*range)
                    && replica.node.status().application_version < replica.version);
            !is_reserved && group.bootstrapper.is_none() && may_rise
        };
        self.stop(is_behind).await;
        let is_due = |(range, _): &(_, u64)| !is_reserved || metadata.recoveries.source(*range).is_some();
        let mut is_complete = !is_reserved;
        for (range, id) in self.missing(metadata).into_iter().filter(is_due) {
            match self.start(metadata, range, id).await {
                Ok(has_started) => is_complete &= has_started,
                // A log that heals takes no new group until it is replaced.
                Err(StartError::Storage(error)) if error.is_corruption() && self.is_new(id) => {
                    is_complete = false
                }
                Err(error) => return Err(format!("the replica of {range} did not start: {error}").into()),
            }
        }
        Ok(is_complete)
    }

    /// Starts the stored replicas that metadata of any age lists. Returns whether there are any.
    pub(super) async fn start_stored(&mut self, metadata: &Metadata) -> bool {
        let stored = self.launcher.store.stored();
        // The forced recovery of a group that has grown since would lose its writes.
        let is_due =
            |(range, id): &(_, u64)| stored.contains(id) && metadata.recoveries.source(*range).is_none();
        let due = Vec::from_iter(self.missing(metadata).into_iter().filter(is_due));
        for &(range, id) in &due {
            // It may be half deleted. Otherwise the error recurs once the metadata is current.
            if let Err(error) = self.start(metadata, range, id).await {
                tracing::warn!(%range, %error, "a replica did not start");
            }
        }
        !due.is_empty()
    }

    /// Waits until a replica stops, and returns its panic if it had one. Fails if the server cannot go on. It
    /// is cancel safe.
    pub(super) async fn next_panic(&mut self) -> Result<Option<(PartitionId, String)>, BoxError> {
        let Some(stop) = self.stops.join_next().await else { return std::future::pending().await };
        match stop? {
            (_, _, StopReason::Shutdown) => Ok(None),
            (range, group, _) if self.server.replica(range, group).is_none() => Ok(None),
            (range, _, StopReason::StateMachine(cause)) if is_panic(&cause) => Ok(Some((range, cause))),
            // It has declared the version of other nodes' programs, and starts again with its own.
            (range, _, StopReason::Misconfigured(Misconfiguration::ApplicationTooOld { cluster, .. }))
                if cluster <= self.server.shard_type.version =>
            {
                lock(&self.server.replicas).remove(&range);
                Ok(None)
            }
            (range, _, reason) => Err(format!("the replica of {range} stopped: {reason}").into()),
        }
    }

    /// Notes the panic that [`next_panic`](Self::next_panic) has returned.
    pub(super) async fn note_stop(&mut self, panic: Option<(PartitionId, String)>) {
        let Some((range, cause)) = panic else { return };
        let Some((id, group)) = lock(&self.server.replicas).get(&range).map(|it| (it.id, it.group)) else {
            return;
        };
        self.note_panic(range, id, group, cause).await;
    }

    async fn note_panic(&mut self, range: PartitionId, id: u64, group: u64, cause: String) {
        tracing::error!(%range, cause, "a replica has stopped; restart the server with a fixed program, or skip the command");
        let state = ReplicaState { has_panicked: true, ..self.launcher.inspect(id).await };
        lock(&self.server.idle).insert(group, Idle { range, panic: Some(cause.clone()), state });
        lock(&self.server.replicas).remove(&range);
        self.server.publisher.emit(Event::ReplicaFailed { range, cause });
    }

    fn is_new(&self, replica: u64) -> bool {
        !self.launcher.store.stored().contains(&replica) || self.server.metadata.status().has_damaged_log
    }

    /// The ranges, with their replica IDs, that should run here and do not.
    fn missing(&self, metadata: &Metadata) -> Vec<(PartitionId, u64)> {
        let has_panicked = |group| lock(&self.server.idle).get(&group).is_some_and(|it| it.panic.is_some());
        let groups = metadata.groups.iter();
        let idle = groups
            .filter(|(range, it)| self.server.replica(**range, it.id).is_none() && !has_panicked(it.id));
        idle.filter_map(|(range, group)| Some((*range, *group.replicas.get(&self.server.id)?))).collect()
    }

    async fn stop(&mut self, is_surplus: impl Fn(&PartitionId, &Replica) -> bool) {
        let Shared { replicas, detector, .. } = self.server;
        let surplus = Vec::from_iter(
            lock(replicas).iter().filter(|(range, it)| is_surplus(range, it)).map(|(id, _)| *id),
        );
        for partition in surplus {
            lock(detector).forget(partition);
            let Some(replica) = lock(replicas).remove(&partition) else { continue };
            replica.node.shutdown().await;
        }
    }

    /// Returns false if the replica waits for its parent to split, or for its group to be replaced.
    async fn start(&mut self, metadata: &Metadata, range: PartitionId, id: u64) -> Result<bool, StartError> {
        let server = self.server;
        let group = &metadata.groups[&range];
        let mut config = server.config.of_range(group.id);
        let mut version = server.shard_type.version;
        self.stored.insert(id);
        if group.bootstrapper == Some(Process { node: server.id, boot: server.boot() }) {
            config = config.bootstrap_alone();
            // A group starts with its bootstrapper's version, which must not lock out its other nodes.
            version = version.min(metadata.lowest_version(group));
            // Nor may a recovery commit a version that the operator has not.
            if metadata.recoveries.source(range).is_some() {
                version = version.min(metadata.version);
            }
        } else if group.bootstrapper.is_some_and(|it| it.node == server.id) {
            // As the only voter, it would commit its own version.
            return Ok(false);
        } else if metadata.in_place.contains(&group.id) {
            let parent = server.parent(metadata, range);
            if !self.found(range, id, group.id, parent.as_ref()).await? {
                return Ok(false);
            } else if parent.is_some_and(|parent| parent.status().role == RoleKind::Leader) {
                config = config.campaign_first();
            }
        } else if let Some(Source::Copy { node, skip, .. }) = metadata.recoveries.source(range) {
            if node == server.id {
                config.snapshot_keep_entries = 0;
                match self.launcher.force_recover(id, skip).await {
                    Ok(()) => tracing::warn!(%range, "recovering a range from this node's copy"),
                    Err(RecoveryError::Storage(error)) => return Err(error.into()),
                    // The disk has been replaced since, so the operator must choose again.
                    Err(error) => tracing::error!(%range, %error, "cannot recover a range"),
                }
            }
        }
        let holds_version = metadata.recoveries.involves(range) && !config.manual_version_commit;
        config.manual_version_commit |= holds_version;
        let new = NewRange {
            launch: self.launcher.prepare(config, id),
            // The first range starts with all keys. Each later one gets its keys from its first snapshot or
            // its log.
            keys: is_first(range).then(Span::default),
            version,
            observer: RangeObserver::new(server, range),
        };
        match (server.shard_type.start)(new).await {
            Ok(node) => {
                let group = group.id;
                let stopped = node.forward_events(range, server.publisher.clone());
                self.stops.spawn(async move { (range, group, stopped.await) });
                // A split in place has given it its data.
                let has_loaded = metadata.in_place.contains(&group);
                lock(&server.replicas).insert(
                    range,
                    Replica {
                        id,
                        group,
                        node,
                        version,
                        holds_version,
                        has_tried_migration: false,
                        has_loaded,
                    },
                );
                lock(&server.idle).remove(&group);
            }
            Err(StartError::Restore(cause)) if is_panic(&cause) => {
                self.note_panic(range, id, group.id, cause).await
            }
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Gives a new range's replica the state that its parent has split off. Returns whether it has that.
    async fn found(
        &mut self,
        range: PartitionId,
        id: u64,
        group: u64,
        parent: Option<&RangeNode>,
    ) -> Result<bool, StorageError> {
        let (store, has_log) = self.launcher.reserve(id).await?;
        if has_log {
            return Ok(true);
        }
        let state = ReplicaState { reserved: Some(store.get()), ..ReplicaState::default() };
        lock(&self.server.idle).insert(group, Idle { range, panic: None, state });
        let Some(parent) = parent.filter(|it| it.status().availability != Availability::Quarantined) else {
            return Ok(false);
        };
        let Ok(Some(founding)) = parent.local(move |parent| parent.founding(group)).await else {
            return Ok(false);
        };
        self.launcher.found(id, founding).await.map(|()| true)
    }
}

impl Shared {
    /// The running replica of a range, if it belongs to this group.
    pub(super) fn replica(&self, partition: PartitionId, group: u64) -> Option<RangeNode> {
        lock(&self.replicas)
            .get(&partition)
            .filter(|replica| replica.group == group)
            .map(|replica| replica.node.clone())
    }

    pub(super) fn replica_of_group(&self, group: u64) -> Option<RangeNode> {
        lock(&self.replicas).values().find(|it| it.group == group).map(|it| it.node.clone())
    }

    /// `None` until this node has acted on the group.
    pub(super) fn replica_state(&self, group: u64) -> Option<ReplicaState> {
        let own = self.own_state(group)?;
        let spare = lock(&self.spares).get(&group).filter(|spare| spare.last.1 > 0).cloned();
        Some(match spare {
            Some(spare) if !own.votes && !own.has_panicked => {
                ReplicaState { id: own.id, leader: own.leader, ..spare }
            }
            _ => own,
        })
    }

    fn own_state(&self, group: u64) -> Option<ReplicaState> {
        let running =
            lock(&self.replicas).values().find(|it| it.group == group).map(|it| (it.id, it.node.status()));
        let Some((id, status)) = running else {
            return lock(&self.idle).get(&group).map(|idle| idle.state.clone());
        };
        Some(ReplicaState {
            id: Some(id),
            last: (status.last.term, status.last.index),
            applied: status.applied,
            leader: status.leader.map(NodeId::get),
            votes: status.voter,
            may_lead: status.voter
                && status.availability == Availability::Ready
                && !status.has_damaged_log
                && !self.refuses_calls.load(Ordering::Relaxed)
                && Instant::now() >= *lock(&self.reserved_until),
            is_quarantined: status.availability == Availability::Quarantined,
            ..ReplicaState::default()
        })
    }

    pub(super) fn led_replicas(&self) -> Vec<(PartitionId, RangeNode)> {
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

    /// This node's replica of the range that `range` splits off from.
    fn parent(&self, metadata: &Metadata, range: PartitionId) -> Option<RangeNode> {
        let left = metadata.steps().find_map(|step| match step {
            Step::Split { left, right } if right.id() == range => Some(left.id()),
            _ => None,
        })?;
        self.replica(left, metadata.groups[&left].id)
    }
}

/// A range's replica that is about to start.
pub(super) struct NewRange {
    pub(super) launch: Launch,
    /// The keys that it serves before its first snapshot or command.
    pub(super) keys: Option<Span>,
    /// The application version that it declares.
    pub(super) version: u32,
    pub(super) observer: RangeObserver,
}

/// Tells the server how a replica's state has changed.
pub(super) struct RangeObserver {
    range: PartitionId,
    /// The latest epoch that it has reported.
    epoch: u64,
    publisher: Publisher<Status, Event>,
    keys_changed: Arc<Notify>,
    /// [`Shared::is_closed`], for the first range.
    is_closed: Option<Arc<AtomicBool>>,
}

impl RangeObserver {
    fn new(server: &Shared, range: PartitionId) -> Self {
        Self {
            range,
            epoch: 0,
            publisher: server.publisher.clone(),
            keys_changed: server.keys_changed.clone(),
            is_closed: is_first(range).then(|| server.is_closed.clone()),
        }
    }

    pub(super) fn observe(&mut self, epoch: u64, keys: Option<&Span>, awaits_restore: bool) {
        if let Some(is_closed) = &self.is_closed {
            is_closed.store(awaits_restore, Ordering::Relaxed);
        }
        if self.epoch != epoch {
            self.epoch = epoch;
            self.keys_changed.notify_one();
            self.publisher.emit(Event::KeysChanged {
                range: self.range,
                epoch,
                keys: keys.map(Span::to_keys),
            });
        }
    }
}

fn is_first(range: PartitionId) -> bool {
    range.get() == 1
}

/// Raft's reason for a stop tells a panic from unreadable data only by its text.
fn is_panic(cause: &str) -> bool {
    cause.contains("panicked")
}
