//! Polls the nodes for their reports, and records which of them are down or dead.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_partition::BoxError;
use tokio::time::{Instant, sleep};

use crate::Shard;
use crate::client::lock;
use crate::metadata::{Command, Health, Replicas, State};
use crate::protocol::{Report, Reports, Request};
use crate::server::Shared;

/// The latest reports of each node that answers.
#[derive(Default)]
pub(super) struct Monitor(Mutex<BTreeMap<u64, Vec<Report>>>);

impl Monitor {
    pub(super) fn reports(&self) -> Vec<Report> {
        lock(&self.0).values().flatten().cloned().collect()
    }

    /// Each node is polled at its own pace, so that a silent one delays no other.
    pub(super) async fn run<S: Shard>(&self, server: &Shared<S>) -> Result<Infallible, BoxError> {
        let (mut view, mut polled, mut polls) =
            (server.view.subscribe(), BTreeSet::new(), FuturesUnordered::new());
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

    async fn poll<S: Shard>(&self, server: &Shared<S>, node: u64) {
        let config = &server.config;
        // The time under earlier coordinators counts, but the node gets `down_after` to answer this one.
        let earlier = lock(&server.down_since)
            .get(&node)
            .map(|since| since.elapsed().saturating_add(config.down_after));
        let mut silence = earlier.unwrap_or(Duration::ZERO).min(config.dead_after - config.down_after);
        while server.view().nodes[&node].state != State::Removed {
            let start = Instant::now();
            let reports = server.peers.call::<Reports>(node.into(), &Request::Report).await;
            // A pause of this process must not count against the node.
            let waited = start.elapsed().min(config.call_timeout).saturating_add(config.interval);
            let recorded = server.view().nodes[&node].health;
            silence = if reports.is_ok() { Duration::ZERO } else { silence.saturating_add(waited) };
            let health = match silence.saturating_sub(config.interval) {
                _ if reports.is_ok() => Health::Up,
                silence if silence >= config.dead_after => Health::Dead,
                silence if silence >= config.down_after => recorded.max(Health::Down),
                _ => recorded,
            };
            let (led, replicas) = reports.ok().map(|it| (it.led, it.replicas)).unzip();
            lock(&self.0).insert(node, led.unwrap_or_default());
            let view = server.view();
            let is_news = |it: &Replicas| {
                it.version > view.version || it.without_vote != view.nodes[&node].without_vote
            };
            if let Some(replicas) = replicas.filter(is_news) {
                // The next poll repeats it.
                let _ = server.propose(Command::Report { node, replicas }).await;
            }
            if health != recorded {
                let result = server.propose(Command::Observe { node, health }).await;
                tracing::info!(node, ?health, is_recorded = result.is_ok(), "a node's health has changed");
            }
            sleep(config.interval).await;
        }
        lock(&self.0).remove(&node);
    }
}
