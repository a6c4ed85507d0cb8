//! The kit, run over the in-memory network.

use std::sync::Arc;

use quorate_core::{ClusterId, NodeId};
use quorate_transport::conformance::Revision;
use quorate_transport::memory::MemoryConfig;
use quorate_transport::{MemoryNetwork, Transport, conformance};

async fn memory(count: usize) -> impl conformance::Cluster {
    configured(count, MemoryConfig::default())
}

fn configured(count: usize, mut config: MemoryConfig) -> impl conformance::Cluster {
    config.calls_max = CALLS_MAX;
    let network = MemoryNetwork::with_config(ClusterId::new(1), config);
    let (cutter, mender, node) = (network.clone(), network.clone(), |index| NodeId::new(index as u64 + 1));
    let start = move |index| Arc::new(network.join(node(index))) as Arc<dyn Transport>;
    conformance::Members::start(count, start)
        .with_calls_max(CALLS_MAX)
        .with_partitions(move |a, b| cutter.cut(node(a), node(b)), move |a, b| mender.heal(node(a), node(b)))
}

const CALLS_MAX: usize = 256;

#[tokio::test(start_paused = true)]
async fn memory_keeps_the_contract() {
    let report = conformance::run_revision(Revision::V2, memory).await;
    println!("{report}");
    report.assert_kept();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_keeps_the_contract_on_threads() {
    conformance::run_revision(Revision::V2, memory).await.assert_kept();
}

#[tokio::test(start_paused = true)]
async fn a_queue_bounded_only_by_count_is_caught() {
    for queue_messages in [8, 64, 4096] {
        let mut config = MemoryConfig::default();
        (config.queue_messages, config.queue_bytes) = (queue_messages, usize::MAX);
        let report = conformance::run_clause(7, |count| async move { configured(count, config) }).await;
        let failed: Vec<_> = report.breaches().map(|outcome| outcome.name).collect();
        assert_eq!(failed, ["no_queue_is_bounded_by_count_alone"], "{queue_messages} messages");
    }
}
