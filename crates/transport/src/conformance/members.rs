//! A ready-made fixture for transports that start synchronously.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::cluster::{Cluster, HANG};
use crate::Transport;

/// A [`Cluster`] whose nodes are started by a closure and crashed by dropping them.
pub struct Members<S> {
    start: S,
    nodes: Vec<Option<Arc<dyn Transport>>>,
    calls_max: Option<usize>,
    lanes_apart: bool,
    loss_detection: Duration,
    partitions: Option<PartitionHooks>,
}

struct PartitionHooks {
    partition: Hook,
    heal: Hook,
}

type Hook = Box<dyn FnMut(usize, usize) + Send + Sync>;

impl<S> Members<S>
where
    S: FnMut(usize) -> Arc<dyn Transport> + Send + Sync,
{
    /// Starts `count` nodes. `start` receives a zero-based node index and must use a new boot ID on each
    /// invocation.
    pub fn start(count: usize, mut start: S) -> Self {
        let nodes = (0..count).map(|index| Some(start(index))).collect();
        Self { start, nodes, calls_max: None, lanes_apart: true, loss_detection: HANG, partitions: None }
    }

    /// Declares the limit on concurrent calls per protocol. See [`Cluster::calls_max`].
    #[must_use]
    pub fn with_calls_max(mut self, calls_max: usize) -> Self {
        self.calls_max = Some(calls_max);
        self
    }

    /// Declares that the transport does not prioritize lanes. See [`Cluster::lanes_apart`].
    #[must_use]
    pub fn with_lanes_together(mut self) -> Self {
        self.lanes_apart = false;
        self
    }

    /// Declares how long a node may take to notice a lost peer. See [`Cluster::loss_detection`].
    #[must_use]
    pub fn with_loss_detection(mut self, within: Duration) -> Self {
        self.loss_detection = within;
        self
    }

    /// Enables the partition cases. Both closures receive two node indexes. See [`Cluster::partition`].
    #[must_use]
    pub fn with_partitions(
        mut self,
        partition: impl FnMut(usize, usize) + Send + Sync + 'static,
        heal: impl FnMut(usize, usize) + Send + Sync + 'static,
    ) -> Self {
        self.partitions = Some(PartitionHooks { partition: Box::new(partition), heal: Box::new(heal) });
        self
    }
}

#[async_trait]
impl<S> Cluster for Members<S>
where
    S: FnMut(usize) -> Arc<dyn Transport> + Send + Sync,
{
    fn node(&self, index: usize) -> Arc<dyn Transport> {
        self.nodes[index].clone().expect("the kit doesn't ask for a crashed node")
    }

    async fn crash(&mut self, index: usize) {
        self.nodes[index] = None;
    }

    async fn restart(&mut self, index: usize) {
        self.nodes[index] = Some((self.start)(index));
    }

    fn calls_max(&self) -> Option<usize> {
        self.calls_max
    }

    fn lanes_apart(&self) -> bool {
        self.lanes_apart
    }

    fn loss_detection(&self) -> Duration {
        self.loss_detection
    }

    async fn partition(&mut self, a: usize, b: usize) -> bool {
        let Some(hooks) = &mut self.partitions else { return false };
        (hooks.partition)(a, b);
        true
    }

    async fn heal(&mut self, a: usize, b: usize) {
        if let Some(hooks) = &mut self.partitions {
            (hooks.heal)(a, b);
        }
    }
}
