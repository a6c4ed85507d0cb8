//! Polls the nodes for their reports, and records which of them are down or dead.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_partition::{BoxError, PartitionId};
use tokio::time::{Instant, sleep};

use crate::protocol::{Report, Reports, Request};
use crate::server::Shared;
use crate::state::metadata::{Command, Health, Replicas, State};
use crate::types::blocking::lock;

#[derive(Default)]
pub(super) struct Monitor {
    /// The latest ones of each node that answers.
    reports: Mutex<BTreeMap<u64, Vec<Report>>>,
    loads: Mutex<BTreeMap<PartitionId, u64>>,
    /// Since when, and for how long, plans avoid a node that has failed to take a replica.
    avoided: Mutex<BTreeMap<u64, (Instant, Duration)>>,
}

impl Monitor {
    pub(super) fn reports(&self) -> Vec<Report> {
        lock(&self.reports).values().flatten().cloned().collect()
    }

    pub(super) fn avoid(&self, node: u64, time: Duration) {
        lock(&self.avoided).insert(node, (Instant::now(), time));
    }

    pub(super) fn avoided(&self) -> BTreeSet<u64> {
        lock(&self.avoided)
            .iter()
            .filter(|(_, (since, time))| since.elapsed() < *time)
            .map(|(node, _)| *node)
            .collect()
    }

    /// Each range's load. It falls by a tenth at each call, so that it outlasts a lull, and a new leader's
    /// first measurement.
    pub(super) fn loads(&self) -> BTreeMap<PartitionId, u64> {
        let mut loads = lock(&self.loads);
        loads.values_mut().for_each(|load| *load -= load.div_ceil(10));
        for report in self.reports() {
            let load = loads.entry(report.partition).or_default();
            *load = report.activity.map_or(0, |it| it.load).max(*load);
        }
        loads.retain(|_, load| *load > 0);
        loads.clone()
    }

    /// Each node is polled at its own pace, so that a silent one delays no other.
    pub(super) async fn run(&self, server: &Shared) -> Result<Infallible, BoxError> {
        let mut view = server.view.subscribe();
        let mut polled = BTreeSet::new();
        let mut polls = FuturesUnordered::new();
        loop {
            let nodes = Vec::from_iter(view.borrow_and_update().nodes.keys().copied());
            polls.extend(
                nodes.into_iter().filter(|node| polled.insert(*node)).map(|node| self.poll(server, node)),
            );
            tokio::select! {
                biased;
                changed = view.changed() => changed?,
                Some(()) = polls.next() => {}
            }
        }
    }

    async fn poll(&self, server: &Shared, node: u64) {
        let config = &server.config;
        // The time under earlier coordinators counts, but the node gets `down_after` to answer this one.
        let mut silence = server.view().nodes[&node].silence.min(config.dead_after - config.down_after);
        let replace_after = config.replace_after();
        while server.view().nodes[&node].state != State::Removed {
            if is_absent(server, node).await {
                sleep(config.interval).await;
                continue;
            }
            let start = Instant::now();
            let reports = server.peers.call::<Reports>(node.into(), &Request::Report).await;
            // A pause of this process must not count against the node.
            let waited = start.elapsed().min(config.call_timeout).saturating_add(config.interval);
            let recorded = server.view().nodes[&node].health;
            silence = if reports.is_ok() { Duration::ZERO } else { silence.saturating_add(waited) };
            let health = match silence.saturating_sub(config.interval) {
                _ if reports.is_ok() => Health::Up,
                silence if silence >= config.dead_after => Health::Dead,
                // A restore's splits would wait for it, and the backup has all that it holds.
                silence if silence >= config.down_after && server.view().running_restore().is_some() => {
                    Health::Dead
                }
                // A node that was up has `down_after` to answer, however short the autopilot's time is.
                silence
                    if recorded == Health::Down
                        && replace_after.is_some_and(|time| silence >= time)
                        && server.view().has_spare(config.size()) =>
                {
                    Health::Dead
                }
                silence if silence >= config.down_after => recorded.max(Health::Down),
                _ => recorded,
            };
            let (led, replicas) = reports.ok().map(|it| (it.led, it.replicas)).unzip();
            lock(&self.reports).insert(node, led.unwrap_or_default());
            let view = server.view();
            let is_news = |it: &Replicas| {
                let member = &view.nodes[&node];
                it.version > view.version
                    || it.without_vote != member.without_vote
                    || it.voters != member.voters
            };
            if let Some(replicas) = replicas.filter(is_news) {
                // The next poll repeats it.
                let _ = server.propose(Command::Report { node, replicas }).await;
            }
            let member = &view.nodes[&node];
            // The next coordinator counts on from the recorded time.
            let is_counting = health == Health::Down
                || (health == Health::Dead && config.managed.is_some() && member.silence < config.dead_after);
            let has_lasted = silence >= member.silence.saturating_add(config.down_after);
            let is_forgotten = health == Health::Dead
                && (member.is_forgotten || (silence >= config.dead_after && forget(server, node).await));
            if health != recorded || (is_counting && has_lasted) || is_forgotten != member.is_forgotten {
                let result = server.propose(Command::Observe { node, health, silence, is_forgotten }).await;
                tracing::info!(
                    node,
                    ?health,
                    ?silence,
                    is_recorded = result.is_ok(),
                    "observed a node's health"
                );
            }
            sleep(config.interval).await;
        }
        lock(&self.reports).remove(&node);
    }
}

/// Removes a dead node from the metadata group, if the cluster no longer needs it. Returns whether the node
/// is out.
async fn forget(server: &Shared, node: u64) -> bool {
    let view = server.view();
    let is_surplus = view.replicas_on(node) == 0 && view.answering(Some(node)) >= server.config.size();
    server.config.managed.is_some() && is_surplus && server.remove_from_metadata_group(node).await.is_ok()
}

/// Whether a forgotten node has yet to return. The autopilot adds it to the metadata group when it does.
async fn is_absent(server: &Shared, node: u64) -> bool {
    server.view().is_forgotten(node)
        && server.metadata.local_members().await.is_ok_and(|members| members.get(node).is_none())
}
