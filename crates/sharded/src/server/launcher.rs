//! Starts Raft nodes on the shared transport and log, and prepares their storage.

use std::sync::Arc;

use quorate_core::{NodeId, Rng, StoreId};
use quorate_driver::handle::Publisher;
use quorate_driver::simulation::DiskStall;
use quorate_partition::PartitionId;
use quorate_raft::config::Draws;
use quorate_raft::error::StartError;
use quorate_raft::links::{Links, TransportGroups};
use quorate_raft::recovery::{self, Founding, RecoveryError, offline};
use quorate_raft::status::{Event as RaftEvent, StopReason};
use quorate_raft::storage::StorageError;
use quorate_raft::{Config, Node, StateMachine};
use tokio::sync::broadcast::error::RecvError;
use tokio::time::Instant;

use super::storage::{ReplicaStorage, Store};
use crate::protocol::ReplicaState;
use crate::state::machine::Machine;
use crate::state::metadata::Metadata;
use crate::types::blocking::blocking;
use crate::{Event, Status};

pub(super) struct Launcher {
    pub(super) node: NodeId,
    pub(super) groups: TransportGroups,
    pub(super) store: Arc<dyn Store>,
    pub(super) rng: Rng,
    /// When the server started.
    pub(super) started: Instant,
    /// In a simulation, the faults of this server's disk, which the replicas that start later share.
    pub(super) simulated_disk: Option<DiskStall>,
}

/// All that a replica starts with, except for its state machine.
pub(super) struct Launch {
    config: Config,
    storage: ReplicaStorage,
    links: Arc<dyn Links>,
    draws: Draws,
    simulated_disk: Option<DiskStall>,
}

impl Launch {
    pub(super) async fn start<M: StateMachine>(self, machine: M) -> Result<Node<M>, StartError> {
        let start = Node::start_with(self.config, self.storage, machine, self.links, self.draws);
        match self.simulated_disk {
            Some(disk) => disk.scope(Box::pin(start)).await,
            None => start.await,
        }
    }
}

impl Launcher {
    pub(super) fn prepare(&mut self, mut config: Config, replica: u64) -> Launch {
        // A simulated wall clock is given for the server's start, and a replica may start much later.
        config.start_time = config.start_time.and_then(|time| time.checked_add(self.started.elapsed()));
        let links = Arc::new(self.groups.links(config.group));
        let draws = Draws { boot: self.rng.next_u64().into(), seed: self.rng.next_u64() };
        Launch {
            config,
            storage: self.store.open(replica),
            links,
            draws,
            simulated_disk: self.simulated_disk.clone(),
        }
    }

    /// Returns the replica's store ID, and whether it has a log.
    pub(super) async fn reserve(&mut self, replica: u64) -> Result<(StoreId, bool), StorageError> {
        let node = self.node;
        let salt = self.rng.next_u64();
        self.run(move |store| Founding::reserve(store.open(replica), node, salt)).await
    }

    pub(super) async fn found(&mut self, replica: u64, founding: Founding) -> Result<(), StorageError> {
        self.run(move |store| founding.install(store.open(replica))).await
    }

    /// Makes this node the only voter of a new metadata group, unless it has that group's log. The group's
    /// first state keeps the nodes that join from serving before the restore.
    pub(super) async fn create_for_restore(&mut self) -> Result<(), StorageError> {
        let (store, has_log) = self.reserve(METADATA_REPLICA).await?;
        if has_log {
            return Ok(());
        }
        let metadata = Metadata { awaits_restore: true, ..Metadata::default() };
        let machine = Machine::new(metadata, |_| {});
        let founding = Founding {
            instance: self.rng.next_u64(),
            voters: [(self.node, Some(store))].into(),
            application_version: machine.version,
            state: machine.snapshot(),
        };
        self.found(METADATA_REPLICA, founding).await
    }

    /// Makes the replica the only voter of its group. It can be repeated while the group has no other member.
    pub(super) async fn force_recover(
        &mut self,
        replica: u64,
        skip: Option<u64>,
    ) -> Result<(), RecoveryError> {
        let node = self.node;
        let recover = move |store: &dyn Store| match skip
            .map(|index| recovery::skip_command(store.open(replica), node, index))
        {
            None | Some(Err(RecoveryError::NotSkipped { .. })) => {
                recovery::force_recover(store.open(replica), node)
            }
            Some(skipped) => skipped,
        };
        self.run(recover).await.map(drop)
    }

    /// Describes a stopped replica. One that cannot be read counts as empty.
    pub(super) async fn inspect(&mut self, replica: u64) -> ReplicaState {
        let stored = self.run(move |store| offline::Replica::read(store.open(replica), false)).await;
        stored.map_or_else(
            |_| ReplicaState::default(),
            |it| ReplicaState {
                last: (it.last.term, it.last.index),
                is_quarantined: it.is_quarantined,
                has_panicked: it.poison.is_some(),
                poison: it.poison.filter(|(first, last)| first == last).map(|(index, _)| index),
                ..ReplicaState::default()
            },
        )
    }

    pub(super) async fn remove(&mut self, replica: u64) -> Result<(), StorageError> {
        self.run(move |store| store.remove(replica)).await
    }

    async fn run<T: Send + 'static>(&mut self, work: impl FnOnce(&dyn Store) -> T + Send + 'static) -> T {
        let store = self.store.clone();
        blocking(!store.blocks(), move || work(&*store)).await
    }
}

/// Passes on the events of a node that an operator needs, until it stops.
pub(super) fn watch<M: StateMachine>(
    node: Node<M>,
    range: Option<PartitionId>,
    publisher: Publisher<Status, Event>,
) -> impl Future<Output = StopReason> {
    let mut events = node.events();
    async move {
        loop {
            match events.recv().await {
                Ok(
                    event @ (RaftEvent::BackupFailed { .. }
                    | RaftEvent::Damaged { .. }
                    | RaftEvent::Disputed { .. }
                    | RaftEvent::Diverged { .. }
                    | RaftEvent::FieldsDropped { .. }
                    | RaftEvent::LogSetAside
                    | RaftEvent::MigrationFailed { .. }
                    | RaftEvent::Quarantined { .. }
                    | RaftEvent::Rebuilt
                    | RaftEvent::ReplicaKept { .. }
                    | RaftEvent::RollbackDetected { .. }
                    | RaftEvent::SnapshotFailed { .. }
                    | RaftEvent::StateBackedUp { .. }),
                ) => publisher.emit(Event::Raft { range, event }),
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return node.stopped().await,
            }
        }
    }
}

/// The replica ID of the metadata group on each node. The IDs of the ranges' replicas start at 1.
pub(super) const METADATA_REPLICA: u64 = 0;
