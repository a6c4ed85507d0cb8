//! Starts and deletes this node's replicas as the metadata changes.

use std::convert::Infallible;
use std::sync::{Arc, PoisonError};

use quorate_partition::PartitionId;
use quorate_raft::{Node, StopReason};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;

use super::machine::RangeMachine;
use super::{Launcher, METADATA_REPLICA, Server};
use crate::BoxError;
use crate::metadata::{Metadata, Seed};

/// A running replica of a range.
#[derive(Clone)]
pub(super) struct Replica {
    id: u64,
    pub(super) group: u64,
    pub(super) node: Node<RangeMachine>,
}

/// Keeps the replicas in line with the metadata. It fails if one of them does.
pub(super) async fn follow_metadata(server: &Server, mut launcher: Launcher) -> Result<Infallible, BoxError> {
    // A restarted node replays its log from an old state. Acting on that would delete replicas that it still has, and
    // revive those that it deleted. After one linearizable read, it only moves forward from what it has acted on.
    while let Err(error) = server.metadata.read(|_| ()).await {
        tracing::info!(%error, "waiting for the metadata group");
        sleep(server.settings.interval).await;
    }
    let (mut stops, mut stored) = (JoinSet::new(), launcher.host.stored());
    loop {
        let applied = server.metadata.status().applied;
        let metadata = Arc::new(server.metadata.local(Metadata::clone).await?);
        let assigned = |id: u64| metadata.groups.values().any(|it| it.replicas.get(&server.id) == Some(&id));
        stop_replicas(server, assigned).await;
        for id in stored.iter().copied().filter(|id| *id != METADATA_REPLICA && !assigned(*id)) {
            let host = launcher.host.clone();
            if host.blocks() { spawn_blocking(move || host.remove(id)).await?? } else { host.remove(id)? }
        }
        for Replica { node, .. } in start_replicas(server, &metadata, &mut launcher).await? {
            stops.spawn(async move { node.stopped().await });
        }
        stored = server.replicas.borrow().values().map(|replica| replica.id).collect();
        launcher.host.observe(&metadata);
        server.view.send_replace(metadata);
        tokio::select! {
            biased;
            Some(stop) = stops.join_next() => match stop? {
                StopReason::Shutdown => {}
                reason => return Err(reason.into()),
            },
            status = server.metadata.wait(|status| status.applied > applied) => drop(status?),
        }
    }
}

async fn stop_replicas(server: &Server, assigned: impl Fn(u64) -> bool) {
    let running = server.replicas.borrow().clone();
    for (partition, replica) in running.into_iter().filter(|(_, replica)| !assigned(replica.id)) {
        server.replicas.send_modify(|replicas| drop(replicas.remove(&partition)));
        server.detector.lock().unwrap_or_else(PoisonError::into_inner).forget(PartitionId::new(partition));
        replica.node.shutdown().await;
    }
}

/// Returns the replicas that it started.
async fn start_replicas(
    server: &Server,
    metadata: &Metadata,
    launcher: &mut Launcher,
) -> Result<Vec<Replica>, BoxError> {
    let mut started = Vec::new();
    for (&partition, group) in &metadata.groups {
        let Some(&id) = group.replicas.get(&server.id) else { continue };
        if server.replicas.borrow().contains_key(&partition) {
            continue;
        }
        let mut config = server.settings.raft.clone();
        config.group = group.id;
        if group.seed == Some(Seed { node: server.id, boot: server.boot() }) {
            config = config.bootstrap([server.id]);
        }
        let machine = RangeMachine::new(partition, launcher.host.clone());
        let replica = Replica { id, group: group.id, node: launcher.start(config, id, machine).await? };
        server.replicas.send_modify(|replicas| drop(replicas.insert(partition, replica.clone())));
        started.push(replica);
    }
    Ok(started)
}
