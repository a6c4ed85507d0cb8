//! Hosts that are replaced, and what the operator sees meanwhile.

use quorate_sharded::{Handle, NodeState};
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;
use crate::store::{Command, ms};

#[tokio::test(start_paused = true)]
async fn hosts_can_be_replaced_under_new_ids_as_soon_as_the_previous_is_ready() {
    let mut cluster = Cluster::new(3, |config| config.dead_after = ms(20_000)).await;
    cluster.split(4).await;
    for (old, new) in [(2, 4), (3, 5)] {
        cluster.kill(old).await;
        cluster.start(new).await;
        // For a while, the ranges have no majority.
        sleep(ms(2000)).await;
        cluster.network.isolate(1.into());
        sleep(ms(2000)).await;
        cluster.network.mend_all();
        sleep(ms(3000)).await;
        let problem = cluster.servers[&new].health().unwrap_err().to_string();
        assert!(problem.contains(&format!("node {old} does not answer")), "{problem}");
        timeout(ms(60_000), cluster.servers[&new].ready()).await.unwrap().unwrap();
    }
    cluster.kill(1).await;
    let client = cluster.servers[&5].client();
    for key in ["00", "01", "02", "03"] {
        assert_eq!(client.propose(key, Command::Append(1)).await, Ok(1));
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_until_a_node_is_dead_runs_on_under_other_coordinators() {
    let mut cluster = Cluster::new(5, |config| config.dead_after = ms(20_000)).await;
    sleep(ms(3000)).await;
    cluster.kill(5).await;
    sleep(ms(15_000)).await;
    // Each of the others is cut off for a while, and so is the coordinator.
    for node in 1..=4 {
        cluster.network.isolate(node.into());
        sleep(ms(1000)).await;
        cluster.network.mend_all();
        sleep(ms(500)).await;
    }
    sleep(ms(4000)).await;
    assert_eq!(cluster.servers[&1].status().node(5).unwrap().state, NodeState::Dead);
}

#[tokio::test(start_paused = true)]
async fn a_status_is_stale_while_the_metadata_group_has_no_majority() {
    let mut cluster = Cluster::new(3, |_| {}).await;
    assert!(!cluster.servers[&1].status().is_stale);
    cluster.kill(2).await;
    cluster.kill(3).await;
    sleep(ms(2000)).await;
    assert!(cluster.servers[&1].status().is_stale);
    cluster.start(2).await;
    assert!(cluster.servers[&2].status().is_stale);
    sleep(ms(3000)).await;
    assert!(cluster.servers.values().all(|server| !server.status().is_stale));
}
