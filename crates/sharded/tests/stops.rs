//! Whether a server may stop.

use futures_util::future::join_all;
use quorate_sharded::handle::Replicated;
use tokio::time::sleep;

use crate::cluster::ShardedCluster;
use crate::store::{Command, ms};

#[tokio::test(start_paused = true)]
async fn a_range_forbids_a_stop_that_the_metadata_group_allows() {
    let mut cluster = ShardedCluster::new(5, |config| config.dead_after = ms(600_000)).await;
    let status = cluster.until(|status| status.fault_tolerance == 1).await;
    let holders = Vec::from_iter(status.ranges[0].partition.replicas().iter().map(|node| node.get()));
    cluster.kill(holders[0]).await;
    assert!(cluster.servers[&holders[1]].safe_to_stop().await.is_err());
    cluster.until(|status| status.fault_tolerance == 0).await;
    for (node, server) in &cluster.servers {
        let result = server.until_safe_to_stop(ms(1000)).await;
        assert_eq!(result.is_err(), holders.contains(node), "{result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn servers_that_all_try_to_stop_leave_each_range_its_majority() {
    let cluster = ShardedCluster::new(5, |config| config.dead_after = ms(600_000)).await;
    cluster.split(8).await;
    // The ranges fall asleep.
    sleep(ms(3000)).await;
    assert_eq!(join_all(cluster.servers.values().map(Replicated::safe_to_stop)).await, vec![Ok(()); 5]);
    let stops = join_all(cluster.servers.values().map(|server| server.shutdown_when_safe(ms(2000)))).await;
    assert!(stops.iter().any(Result::is_ok), "{stops:?}");
    for key in 0..8 {
        cluster.client.propose(format!("{key:02}"), Command::Append(1)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_reserved_server_gets_its_new_replicas_afterwards() {
    let cluster = ShardedCluster::new(3, |_| {}).await;
    cluster.servers[&3].until_safe_to_stop(ms(10_000)).await.unwrap();
    cluster.servers[&3].reserve_stop(ms(5000)).await.unwrap();
    let began = tokio::time::Instant::now();
    cluster.split(2).await;
    assert!(began.elapsed() >= ms(5000));
}

#[tokio::test(start_paused = true)]
async fn a_node_drains_itself_through_its_own_client() {
    for node in [1, 4] {
        let cluster = ShardedCluster::new(4, |_| {}).await;
        cluster.split(3).await;
        let own = cluster.servers[&node].client();
        for _ in 0..2 {
            own.drain(node).await.unwrap();
        }
        let status = cluster.client.status().await.unwrap();
        assert_eq!(status.node(node).unwrap().state, quorate_sharded::NodeState::Removed);
    }
}
