//! Urgent commands on a node that has all the proposals that it takes.

use quorate_raft::ProposeError;
use quorate_raft::client::Client;
use quorate_transport::Faults;
use tokio::time::sleep;

use super::{CounterService, SECOND};

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn an_urgent_command_passes_the_limits_and_the_waiting_proposals() {
    const PROPOSALS: u64 = 10_000;
    for is_remote in [false, true] {
        let mut cluster = CounterService::formed(|config, _| config.proposals_max = PROPOSALS as usize).await;
        let leader = cluster.leader().await;
        let node = cluster.node(leader).clone();
        let client = if is_remote { cluster.client(100) } else { Client::local(&node) };
        client.query(0).await.unwrap();
        sleep(SECOND).await;
        let mut faults = Faults::default();
        faults.delay = SECOND / 10;
        for peer in 1..=3_u64 {
            cluster.transports[&leader].set_peer(peer.into(), faults);
        }

        let writer = node.clone();
        let burst = tokio::spawn(async move { writer.propose_batch(vec![1_u64; PROPOSALS as usize]).await });
        sleep(SECOND / 100).await;
        assert_eq!(node.propose(1_u64).await, Err(ProposeError::Overloaded("proposals_max")));
        // The response is the number of commands that were applied earlier.
        let ahead = client.propose_urgent(0_u64).await.unwrap();
        assert!((1..=2048).contains(&ahead), "{ahead} commands were ahead");
        assert!(burst.await.unwrap().iter().all(Result::is_ok));
    }
}
