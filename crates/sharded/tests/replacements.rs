//! Hosts that are replaced, and what the operator sees meanwhile.

use quorate_sharded::partition::Step;
use quorate_sharded::{Handle, NodeState};
use tokio::time::{sleep, timeout};

use crate::cluster::{ShardedCluster, scan};
use crate::store::{Command, ms};

#[tokio::test(start_paused = true)]
async fn hosts_can_be_replaced_under_new_ids_as_soon_as_the_previous_is_ready() {
    let mut cluster = ShardedCluster::new(3, |config| config.dead_after = ms(20_000)).await;
    cluster.split(4).await;
    for (old, new) in [(2, 4), (3, 5)] {
        cluster.kill(old).await;
        cluster.start(new).await;
        // For a while, the ranges have no majority.
        sleep(ms(2000)).await;
        cluster.network.isolate(1.into());
        sleep(ms(2000)).await;
        cluster.network.heal_all();
        sleep(ms(1500)).await;
        cluster.kill(new).await;
        cluster.start(new).await;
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
    let mut cluster = ShardedCluster::new(5, |config| config.dead_after = ms(20_000)).await;
    sleep(ms(3000)).await;
    cluster.kill(5).await;
    sleep(ms(15_000)).await;
    for node in 1..=4 {
        cluster.kill(node).await;
        cluster.start(node).await;
        sleep(ms(1500)).await;
    }
    sleep(ms(6000)).await;
    assert_eq!(cluster.servers[&1].status().node(5).unwrap().state, NodeState::Dead);
}

#[tokio::test(start_paused = true)]
async fn a_status_is_stale_while_the_metadata_group_has_no_majority() {
    let mut cluster = ShardedCluster::new(3, |_| {}).await;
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

#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_without_a_metadata_majority_serves_its_ranges() {
    let mut cluster = ShardedCluster::new(5, |_| {}).await;
    cluster.split(5).await;
    let status = cluster.until(|status| status.nodes.iter().all(|node| node.replicas == 3)).await;
    sleep(ms(3000)).await;
    let kept = Vec::from_iter(status.ranges[2].partition.replicas()[..2].iter().map(|node| node.get()));
    for node in 1..=5 {
        cluster.kill(node).await;
    }
    for node in &kept {
        cluster.start(*node).await;
    }
    let server = &cluster.servers[&kept[0]];
    assert_eq!(server.client().propose("02", Command::Append(1)).await, Ok(1));
    assert!(server.status().is_stale && server.status().ranges.len() == 5 && server.health().is_err());
}

#[tokio::test(start_paused = true)]
async fn seed_hosts_that_are_drained_and_reinstalled_join() {
    let mut cluster = ShardedCluster::new(3, |config| config.raft.bootstrap_wait = ms(2500)).await;
    cluster.split(2).await;
    for node in 4..=6 {
        cluster.start(node).await;
    }
    cluster.ready().await;
    let client = cluster.servers[&4].client();
    for node in 1..=3 {
        client.drain(node).await.unwrap();
    }
    for node in 1..=3 {
        cluster.kill(node).await;
    }
    for node in 7..=9 {
        cluster.reinstall(node - 6, node).await;
    }
    cluster.ready().await;
    assert_eq!(scan(&cluster.servers[&7].client()).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn seed_hosts_that_are_lost_at_once_and_reinstalled_form_no_second_cluster() {
    for absence in [15_000, 15_500, 16_000] {
        let mut cluster = ShardedCluster::new(3, |config| config.raft.bootstrap_wait = ms(750)).await;
        for node in 4..=6 {
            cluster.start(node).await;
        }
        sleep(ms(3000)).await;
        (1..=3).for_each(|node| cluster.network.crash(node.into()));
        for node in 1..=3 {
            cluster.kill(node).await;
        }
        sleep(ms(absence)).await;
        for node in 7..=9 {
            cluster.reinstall(node - 6, node).await;
        }
        sleep(ms(3000)).await;
        assert!(cluster.servers[&7].status().ranges.is_empty() && cluster.servers[&7].health().is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn both_halves_of_a_split_serve_after_a_restart_without_a_metadata_majority() {
    for wait in [160, 200, 230] {
        let mut cluster = ShardedCluster::new(7, |config| config.dead_after = ms(600_000)).await;
        sleep(ms(4000)).await;
        let kept = cluster.until(|_| true).await.ranges[0].partition.replicas()[..2].to_vec();
        cluster.set_faults(|faults| faults.delay = ms(20));
        let mut statuses = cluster.servers[&kept[0].get()].watch();
        for key in ["a", "z"] {
            cluster.client.propose(key, Command::Resize(400)).await.unwrap();
        }
        while statuses.next().await.unwrap().steps.is_empty() {}
        sleep(ms(wait)).await;
        (1..=7).for_each(|node| cluster.network.crash(node.into()));
        for node in 1..=7 {
            cluster.kill(node).await;
        }
        for node in &kept {
            cluster.start(node.get()).await;
        }
        sleep(ms(5000)).await;
        assert_eq!(scan(&cluster.servers[&kept[0].get()].client()).await.len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_broken_link_to_a_new_replica_blocks_no_repair() {
    let mut cluster = ShardedCluster::new(5, |_| {}).await;
    cluster.split(6).await;
    cluster.until(|status| status.nodes.iter().all(|node| node.replicas >= 3)).await;
    cluster.set_faults(|faults| faults.delay = ms(5));
    cluster.start(6).await;
    let mut statuses = cluster.servers[&1].watch();
    let range = loop {
        if let Some(Step::AddReplica { partition, .. }) = statuses.next().await.unwrap().steps.first() {
            break partition.clone();
        }
    };
    cluster.network.cut(range.replicas()[0], 6.into());
    cluster.network.cut(6.into(), range.replicas()[0]);
    let dead = (1..=5).rev().find(|node| !range.replicas().contains(&(*node).into())).unwrap();
    cluster.kill(dead).await;
    let repaired = async { while statuses.next().await.unwrap().node(dead).unwrap().replicas > 0 {} };
    timeout(ms(120_000), repaired).await.unwrap();
}
