//! Bursts of proposals that exceed a node's window.

use std::time::Duration;

use quorate_transport::faulty::Faults;
use tokio::time::sleep;

use super::{CounterService, SECOND};

/// Proposes a batch on a follower. Each response is the command's place in the log.
async fn propose_from_afar(cluster: &CounterService, round_trip: Duration, count: u64) {
    let follower = cluster.leader().await % 3 + 1;
    let mut faults = Faults::default();
    faults.delay = round_trip / 2;
    for transport in cluster.transports.values() {
        for peer in 1..=3_u64 {
            transport.set_peer(peer.into(), faults);
        }
    }
    sleep(SECOND).await;
    let responses = cluster.node(follower).propose_batch(vec![1_u64; count as usize]).await;
    for (response, place) in responses.into_iter().zip(1..) {
        assert_eq!(response, Ok(place));
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_short_proposal_timeout_does_not_keep_the_window_from_growing() {
    let cluster = CounterService::formed(|config, _| config.proposal_timeout = SECOND).await;
    propose_from_afar(&cluster, Duration::from_millis(80), 12_000).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn the_largest_batch_crosses_a_slow_network_in_order() {
    let cluster = CounterService::formed(|_, _| {}).await;
    propose_from_afar(&cluster, Duration::from_millis(200), 16_384).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn held_proposals_keep_their_order_through_a_transfer_of_leadership() {
    let cluster = CounterService::formed(|_, _| {}).await;
    let leader = cluster.leader().await;
    let mut faults = Faults::default();
    faults.delay = SECOND / 50;
    for peer in 1..=3_u64 {
        cluster.transports[&leader].set_peer(peer.into(), faults);
    }
    let node = cluster.node(leader);
    let transfer = async {
        sleep(SECOND / 100).await;
        node.transfer_leadership(leader % 3 + 1).await.unwrap();
    };
    let (responses, ()) = tokio::join!(node.propose_batch(vec![1_u64; 12_000]), transfer);
    for (response, place) in responses.into_iter().zip(1..) {
        assert_eq!(response, Ok(place));
    }
}
