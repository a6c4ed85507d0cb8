//! Measures this node's replicas, for the coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_partition::hot_spots::Advice;
use quorate_partition::{BoxError, NodeId, PartitionId};
use quorate_raft::storage::Index;
use tokio::time::{Instant, sleep, timeout};

use super::Shared;
use super::range_node::RangeNode;
use crate::Event;
use crate::protocol::{Activity, Report, Reports};
use crate::state::metadata::{Metadata, Replicas};
use crate::types::blocking::{blocking, lock};
use crate::types::shard::catch_panic;

pub(super) async fn measure(server: &Shared) -> Result<Infallible, BoxError> {
    // Each range's latest report, with the log index that it describes.
    let started = Instant::now();
    let mut latest = BTreeMap::<PartitionId, (Index, Report)>::new();
    // Since when it has lacked its vote in each group.
    let mut waiting = BTreeMap::new();
    // One trial stands for all merges, because a server can lead thousands of cold ranges.
    let mut merges_work = None;
    loop {
        sleep(server.config.interval).await;
        lock(&server.downloads).expire(server.config.call_timeout.saturating_mul(2));
        let view = server.view();
        let mut previous = std::mem::take(&mut latest);
        for (id, node) in server.led_replicas() {
            let Some(partition) = view.map().and_then(|map| map.get(id)).cloned() else { continue };
            let epoch = partition.epoch();
            let applied = node.status().applied;
            let detector = server.detector.clone();
            let old = previous.remove(&id).filter(|(_, report)| report.epoch == epoch);
            let unchanged =
                old.as_ref().filter(|(index, _)| *index == applied).map(|(_, report)| report.bytes);
            let prefix = server.config.split_prefix();
            let measured = node.local(move |range| {
                let bytes = unchanged.map_or_else(|| catch_panic("bytes", || range.bytes()), Ok)?;
                let sizes = std::iter::once_with(|| range.sizes(&prefix)).flatten();
                catch_panic("sizes", || {
                    (bytes, lock(&detector).evaluate(started.elapsed(), &partition, bytes, sizes))
                })
            });
            let Ok(measured) = measured.await else { continue };
            let Ok((bytes, advice)) = measured.map_err(|cause| server.refuse_split(id, cause)) else {
                continue;
            };
            // The detector advises a split once, and the coordinator may be busy.
            let split_at = old.and_then(|(_, report)| report.split_at);
            let load = lock(&server.detector).load(id);
            let application_version = node.status().application_version;
            let activity = Some(Activity { load, application_version });
            let is_disputed = node.status().is_disputed;
            let mut report =
                Report { partition: id, epoch, bytes, split_at, is_cold: false, activity, is_disputed };
            match advice {
                Some(Advice::SplitBySize(key) | Advice::SplitByLoad(key)) => {
                    let at = Bytes::from(key);
                    let tried = server.try_split(id, &node, Some(at.clone())).await;
                    report.split_at = (tried == Some(true)).then_some(at);
                }
                Some(Advice::Cold) => {
                    if merges_work.is_none() && bytes > 0 {
                        merges_work = server.try_split(id, &node, None).await;
                    }
                    report.split_at = None;
                    report.is_cold = merges_work != Some(false);
                }
                Some(Advice::Unsplittable(key)) => {
                    tracing::info!(range = %id, key = %key.escape_ascii(), "no split helps this hot or large range");
                    server.publisher.emit(Event::Unsplittable { range: id, key });
                }
                _ => {}
            }
            latest.insert(id, (applied, report));
        }
        previous.into_keys().for_each(|id| lock(&server.detector).forget(id));
        let voters = server.unlisted_majorities(&view).await;
        let since = |group| waiting.get(&group).copied().unwrap_or_else(Instant::now);
        waiting = server.without_vote(&server.view()).map(|(_, group)| (group, since(group))).collect();
        let overdue = waiting.iter().filter(|(_, since)| since.elapsed() >= server.config.down_after);
        let mut version = 0;
        for replica in lock(&server.replicas).values_mut() {
            let status = replica.node.status();
            replica.note_progress(&status);
            version = version.max(status.application_version);
        }
        let replicas = Replicas { without_vote: overdue.map(|(group, _)| *group).collect(), version, voters };
        *lock(&server.reports) =
            Reports { led: latest.values().map(|(_, report)| report.clone()).collect(), replicas };
    }
}

impl Shared {
    /// The voters of each group that has confirmed this node as its leader, although the map shows no
    /// majority.
    async fn unlisted_majorities(&self, view: &Metadata) -> BTreeMap<u64, BTreeSet<u64>> {
        let ask = async |(range, _)| {
            view.map()?.get(range).filter(|partition| view.needs_reported_voters(partition))?;
            let group = view.groups[&range].id;
            let node = self.replica(range, group)?;
            timeout(self.config.call_timeout, node.read(|_| ())).await.ok()?.ok()?;
            let members = node.local_members().await.ok()?;
            Some((group, members.voters().map(NodeId::get).collect()))
        };
        join_all(self.led_replicas().into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Whether the trial has passed. `None` if the replica cannot be read now, or has no key to try.
    async fn try_split(&self, range: PartitionId, node: &RangeNode, at: Option<Bytes>) -> Option<bool> {
        let state = node.local(|range| catch_panic("serialize", || range.encode_state())).await.ok()?;
        let try_split = self.shard_type.try_split;
        let trial = move || catch_panic("deserialize", || try_split(&state??, at.as_deref()))?;
        let result = blocking(self.config.simulation_seed.is_some(), trial).await;
        result.map(|has_tried| has_tried.then_some(true)).unwrap_or_else(|cause| {
            self.refuse_split(range, cause);
            Some(false)
        })
    }

    fn refuse_split(&self, range: PartitionId, cause: String) {
        tracing::error!(%range, cause, "a range cannot split or merge; fix the program's `Shard`");
        self.publisher.emit(Event::SplitRefused { range, cause });
    }
}
