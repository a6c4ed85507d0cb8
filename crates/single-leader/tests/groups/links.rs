//! Large writes and state transfer over slow links.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{ClusterId, NodeId};
use quorate_single_leader::{Acknowledge, Config, Error, Promotion, Replica};
use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::{Faults, Faulty, LinkQueue};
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

/// Three nodes on links of 50 Mbit/s. Node 3 has just returned, and is 40 MB behind.
async fn with_a_lagging_follower(network: &MemoryNetwork, log_bytes_max: u64) -> Vec<Replica> {
    let (mut faults, mut nodes) = (Faults::default(), Vec::new());
    (faults.bandwidth, faults.delay) = (Some(6_250_000), Duration::from_millis(2));
    for node in 1..=3 {
        nodes.push(
            start(network, faults, Config { log_bytes_max, ..Config::new(node, 1..=3).founded_by(1) }).await,
        );
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    network.isolate(NodeId::new(3));
    let value = bytes::Bytes::from(vec![0; VALUE_BYTES]);
    for key in 0..80 {
        nodes[0].put(key.to_string(), value.clone()).await.expect("it is acknowledged in time");
    }
    network.heal_all();
    nodes
}

/// With the short log, the follower needs a state transfer.
#[tokio::test(start_paused = true)]
async fn a_lagging_follower_catches_up_before_it_deposes_the_leader() {
    for log_bytes_max in [64 << 20, 2 << 20] {
        let network = MemoryNetwork::new(ClusterId::new(1));
        let nodes = with_a_lagging_follower(&network, log_bytes_max).await;
        let write = async {
            let (mut written, mut longest) = (Instant::now(), Duration::ZERO);
            loop {
                let is_old = nodes[0].put("key", "value").await.is_ok();
                let is_new = !is_old && nodes[2].put("key", "value").await.is_ok();
                if is_old || is_new {
                    longest = longest.max(std::mem::replace(&mut written, Instant::now()).elapsed());
                }
                if is_new {
                    return longest;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let (candidate, timeout) = (nodes[2].within(Duration::from_secs(30)), Duration::from_secs(40));
        let (promoted, longest) =
            tokio::join!(candidate.promote(Promotion::Lossless), tokio::time::timeout(timeout, write));
        promoted.unwrap();
        assert!(longest.unwrap() < Duration::from_millis(300), "no writes for a long time");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_cannot_catch_up_in_time_leaves_the_leader_alone() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let nodes = with_a_lagging_follower(&network, 64 << 20).await;
    let epoch = nodes[0].status().epoch;
    let error = nodes[2].promote(Promotion::Lossless).await.unwrap_err();
    assert!(matches!(error, Error::Behind { .. }), "{error}");
    assert_eq!(nodes[0].put("key", "value").await.unwrap().epoch, epoch);
    nodes[2].promote(Promotion::Lossless).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lagging_follower_is_promoted_if_the_leader_dies() {
    for dies_after in [0, 2] {
        let network = MemoryNetwork::new(ClusterId::new(1));
        let nodes = with_a_lagging_follower(&network, 64 << 20).await;
        let candidate = nodes[2].within(Duration::from_secs(12));
        let (promoted, _) = tokio::join!(candidate.promote(Promotion::Lossless), async {
            tokio::time::sleep(Duration::from_secs(dies_after)).await;
            nodes[0].shutdown().await
        });
        promoted.unwrap();
        assert!(nodes[2].get("79").await.unwrap().is_some());
    }
}
