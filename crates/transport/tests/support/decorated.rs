//! A cluster for the conformance kit, whose nodes are decorators over the in-memory network.

use std::sync::Arc;

use async_trait::async_trait;
use quorate_core::{ClusterId, NodeId};
use quorate_transport::memory::MemoryConfig;
use quorate_transport::{MemoryNetwork, Transport, conformance};

type Decorate = Box<dyn Fn(Arc<dyn Transport>) -> Arc<dyn Transport> + Send + Sync>;

pub(crate) struct DecoratedCluster {
    network: MemoryNetwork,
    nodes: Vec<Option<Arc<dyn Transport>>>,
    decorate: Decorate,
}

impl DecoratedCluster {
    /// `decorate` wraps a node's transport each time that the node starts.
    pub(crate) fn start(
        count: usize,
        config: MemoryConfig,
        decorate: impl Fn(Arc<dyn Transport>) -> Arc<dyn Transport> + Send + Sync + 'static,
    ) -> Self {
        let network = MemoryNetwork::with_config(ClusterId::new(1), config);
        let mut cluster = Self { network, nodes: vec![None; count], decorate: Box::new(decorate) };
        for index in 0..count {
            cluster.join(index);
        }
        cluster
    }

    fn join(&mut self, index: usize) {
        let inner = Arc::new(self.network.join(node_id(index)));
        self.nodes[index] = Some((self.decorate)(inner));
    }
}

#[async_trait]
impl conformance::Cluster for DecoratedCluster {
    fn node(&self, index: usize) -> Arc<dyn Transport> {
        self.nodes[index].clone().expect("the kit doesn't ask for a crashed node")
    }

    async fn crash(&mut self, index: usize) {
        self.nodes[index] = None;
        self.network.crash(node_id(index));
    }

    async fn restart(&mut self, index: usize) {
        self.join(index);
    }
}

fn node_id(index: usize) -> NodeId {
    NodeId::new(index as u64 + 1)
}
