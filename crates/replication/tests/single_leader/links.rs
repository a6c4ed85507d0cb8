//! Large writes and state transfer over slow links.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{ClusterId, NodeId};
use quorate_replication::single_leader::{Acknowledge, Config, Replica};
use quorate_transport::{Faults, Faulty, LinkQueue, MemoryNetwork};
use tokio::time::Instant;

use super::disks::empty;

const VALUE_BYTES: usize = 500_000;
const VALUES: u32 = 10;

/// 10 Mbit/s and 1 Mbit/s, with each queueing discipline.
fn links() -> impl Iterator<Item = Faults> {
    let queues = |rate| [LinkQueue::Fifo, LinkQueue::ByLane].map(|queue| (rate, queue));
    [1_250_000, 125_000].into_iter().flat_map(queues).map(|(rate, queue)| {
        let mut faults = Faults::default();
        (faults.bandwidth, faults.queue, faults.delay) = (Some(rate), queue, Duration::from_millis(2));
        faults
    })
}

async fn start(network: &MemoryNetwork, faults: Faults, config: Config) -> Replica {
    let transport = Faulty::new(Arc::new(network.join(config.node)), 1);
    transport.set(faults);
    Replica::start(Arc::new(transport), empty(config.node.get().into()), config).await.expect("it starts")
}

async fn put_all(leader: &Replica) {
    for key in 0..VALUES {
        leader.put(key.to_string(), vec![0; VALUE_BYTES]).await.expect("it is acknowledged in time");
    }
}

/// One repeated value would add 10 %.
fn assert_sent_once(since: Instant, faults: Faults) {
    let ideal = f64::from(VALUES) * VALUE_BYTES as f64 / faults.bandwidth.expect("limited") as f64;
    assert!(since.elapsed().as_secs_f64() < ideal * 1.08, "{:?} with {faults:?}", since.elapsed());
}

#[tokio::test(start_paused = true)]
async fn sequential_large_puts_are_sent_once() {
    for faults in links() {
        let network = MemoryNetwork::new(ClusterId::new(1));
        let config = |node| Config::new(node, 1..=2).founded_by(1);
        let (leader, _follower) =
            (start(&network, faults, config(1)).await, start(&network, faults, config(2)).await);
        let since = Instant::now();
        put_all(&leader).await;
        assert_sent_once(since, faults);
    }
}

#[tokio::test(start_paused = true)]
async fn a_state_transfer_is_sent_once() {
    for faults in links() {
        let network = MemoryNetwork::new(ClusterId::new(1));
        let config = |node| Config { log_bytes_max: 0, ..Config::new(node, 1..=2) };
        let leader = start(&network, faults, config(1).founded_by(NodeId::new(1))).await;
        put_all(&leader.acknowledged(Acknowledge::Asynchronous)).await;
        let (since, follower) = (Instant::now(), start(&network, faults, config(2)).await);
        let caught_up =
            tokio::time::timeout(Duration::from_secs(100), follower.until(|status| status.is_full));
        caught_up.await.expect("the transfer ends").expect("the node runs");
        assert_sent_once(since, faults);
    }
}
