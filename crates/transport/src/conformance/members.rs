use std::sync::Arc;

use async_trait::async_trait;

use super::Cluster;
use crate::Transport;

/// A [`Cluster`] whose nodes are started by a closure and crashed by dropping them.
pub struct Members<S> {
    start: S,
    nodes: Vec<Option<Arc<dyn Transport>>>,
    calls_max: Option<usize>,
    lanes_apart: bool,
}

impl<S> Members<S>
where
    S: FnMut(usize) -> Arc<dyn Transport> + Send + Sync,
{
    /// Starts `count` nodes. `start` receives a zero-based node index and must use a new boot ID on each invocation.
    pub fn start(count: usize, mut start: S) -> Self {
        let nodes = (0..count).map(|index| Some(start(index))).collect();
        Self { start, nodes, calls_max: None, lanes_apart: true }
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
}
