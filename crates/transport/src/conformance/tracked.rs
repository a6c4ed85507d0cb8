//! Knows which nodes of a fixture are running, so that the kit can ask them for their errors after a case.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::cluster::{Cluster, NODES};
use crate::Transport;

pub(super) struct Tracked {
    fixture: Box<dyn Cluster>,
    running: BTreeSet<usize>,
}

impl Tracked {
    pub(super) fn new(fixture: Box<dyn Cluster>) -> Self {
        Self { fixture, running: (0..NODES).collect() }
    }

    /// The first error that a running node has about another.
    pub(super) fn last_error(&self) -> Option<String> {
        let nodes: Vec<_> = self.running.iter().map(|index| self.fixture.node(*index)).collect();
        for node in &nodes {
            for peer in nodes.iter().map(|peer| peer.local().node) {
                if let Some(error) = node.last_error(peer) {
                    return Some(format!("node {} reports for node {peer}: {error}", node.local().node));
                }
            }
        }
        None
    }
}

#[async_trait]
impl Cluster for Tracked {
    fn node(&self, index: usize) -> Arc<dyn Transport> {
        self.fixture.node(index)
    }

    async fn crash(&mut self, index: usize) {
        self.running.remove(&index);
        self.fixture.crash(index).await;
    }

    async fn restart(&mut self, index: usize) {
        self.fixture.restart(index).await;
        self.running.insert(index);
    }

    fn calls_max(&self) -> Option<usize> {
        self.fixture.calls_max()
    }

    fn lanes_apart(&self) -> bool {
        self.fixture.lanes_apart()
    }

    fn loss_detection(&self) -> Duration {
        self.fixture.loss_detection()
    }

    async fn partition(&mut self, a: usize, b: usize) -> bool {
        self.fixture.partition(a, b).await
    }

    async fn heal(&mut self, a: usize, b: usize) {
        self.fixture.heal(a, b).await;
    }
}
