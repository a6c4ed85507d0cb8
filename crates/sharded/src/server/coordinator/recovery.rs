//! The coordinator's part in forced recoveries.

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::iter;
use futures_util::{StreamExt, TryStreamExt};
use quorate_partition::BoxError;
use quorate_raft::members::Change;
use tokio::time::Instant;

use super::group::Group;
use crate::Error;
use crate::client::Remedy;
use crate::protocol::{Action, Request};
use crate::server::Shared;
use crate::state::metadata::{Command, Metadata, recovery};
use crate::state::range::Handover;

/// Has each marked range take the keys that the map gives it. A split or merge does that for its own ranges.
pub(super) async fn settle(server: &Shared) -> Result<(), BoxError> {
    let view = server.view();
    let marked = view.recoveries.ranges.keys().copied();
    let due = Vec::from_iter(
        marked.filter(|range| view.assumption(*range).is_some_and(|it| it.handover.is_none())),
    );
    let results = iter(due).map(|range| Group::prepare(server, range)).buffer_unordered(CONCURRENCY_MAX);
    results.fold(Ok(()), async |all, one| all.and(one.map(drop))).await
}

/// Deletes each salvage once all ranges serve. The metadata alone would be late to show a lost one.
pub(super) async fn discard_salvage(server: &Shared) -> Result<(), BoxError> {
    let view = server.view();
    let is_due = !view.recoveries.salvaged.is_empty() && view.recoveries.ranges.is_empty();
    let Some(map) = view.map().filter(|map| is_due && map.iter().all(|it| view.has_majority(it))) else {
        return Ok(());
    };
    let read =
        |range| async move { Group::prepare(server, range).await?.has_salvage(Bytes::new()).await.map(drop) };
    let ranges = Vec::from_iter(map.iter().map(|partition| partition.id()));
    iter(ranges).map(read).buffer_unordered(CONCURRENCY_MAX).try_collect::<()>().await?;
    for &range in &view.recoveries.salvaged {
        Group::prepare(server, range).await?.call(Action::HandOver(0, Handover::Discard)).await?;
        server.propose(Command::Recovery(recovery::Command::Discarded(range))).await??;
    }
    Ok(())
}

/// After a recovery of the metadata group, recovers the ranges that have lost their majority too.
pub(super) async fn survey(server: &Shared, elected: Instant) -> Result<(), BoxError> {
    let view = server.view();
    let config = &server.config;
    let Some(map) = view.map().filter(|_| view.recoveries.needs_survey) else { return Ok(()) };
    // The other survivors may have a majority of a range, or a later copy.
    let wait = config.down_after.saturating_add(config.call_timeout).saturating_mul(2);
    if !gather_survivors(server, &view).await? || elected.elapsed() < wait {
        return Ok(());
    }
    let view = &*view;
    let ranges = Vec::from_iter(map.iter().map(|partition| partition.id()));
    let recover = |range| async move {
        server.client.begin_recovery(view, range, Remedy::Copy).await.is_err().then_some(range)
    };
    let failed: Vec<_> = iter(ranges).map(recover).buffered(CONCURRENCY_MAX).collect().await;
    // An earlier range, which is recovered now, may have their keys.
    for range in failed.into_iter().flatten() {
        let current = server.metadata.read(|metadata| Metadata::clone(metadata)).await?;
        match server.client.begin_recovery(&current, range, Remedy::Copy).await {
            Err(Error::Rejected(cause)) => tracing::error!(%range, cause, "a range cannot be recovered"),
            result => _ = result?,
        }
    }
    Ok(server.propose(Command::Recovery(recovery::Command::Surveyed)).await??)
}

/// Adds the nodes that run to the metadata group, because the seed may list none of them. Returns whether all
/// of those are up.
async fn gather_survivors(server: &Shared, view: &Metadata) -> Result<bool, BoxError> {
    let members = server.metadata.members().await?;
    let absent =
        view.directory().into_iter().filter(|(node, (_, is_up))| !is_up || members.get(*node).is_none());
    let probe = async |(node, (address, _)): (u64, (String, bool))| {
        server.peers.transport.set_peer_address(node.into(), &address).ok()?;
        server.peers.call::<bool>(node.into(), &Request::IsReserving).await.ok().map(|_| (node, address))
    };
    let running = Vec::from_iter(join_all(absent.map(probe)).await.into_iter().flatten());
    for (node, address) in running.iter().filter(|(node, _)| members.get(*node).is_none()) {
        server.metadata.change_members(Change::new().add_learner(*node, address)).await?;
    }
    running
        .iter()
        .for_each(|(node, _)| tracing::info!(node, "the recovery waits for a node that runs to join"));
    Ok(running.is_empty())
}

const CONCURRENCY_MAX: usize = 64;
