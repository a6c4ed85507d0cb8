//! Further faults while a dead node's replica is being replaced.

use quorate_sharded::{Config, Error, Handle, NodeState, Status};
use tokio::time::{sleep, timeout};

use crate::cluster::ShardedCluster;
use crate::store::{Command, ms};

/// Kills the last holder of the only range, and returns `delay` after the map lists its successor. The nodes
/// are the holders and that successor.
async fn repairing(replicas: u64, spares: u64, delay: u64) -> (ShardedCluster, Vec<u64>, u64) {
    let (mut cluster, holders) = formed(replicas, spares).await;
    cluster.kill(holders[holders.len() - 1]).await;
    let successor = successor(&cluster, &holders).await;
    sleep(ms(delay)).await;
    (cluster, holders, successor)
}

async fn formed(replicas: u64, spares: u64) -> (ShardedCluster, Vec<u64>) {
    let adjust: fn(&mut Config) = if replicas == 4 { |config| config.replicas = 4 } else { |_| {} };
    let mut cluster = ShardedCluster::new(replicas as usize, adjust).await;
    for node in replicas + 1..=replicas + spares {
        cluster.start(node).await;
    }
    sleep(ms(6000)).await;
    let status = cluster.until(|_| true).await;
    cluster.set_faults(|faults| faults.delay = ms(10));
    (cluster, status.ranges[0].partition.replicas().iter().map(|node| node.get()).collect())
}

async fn successor(cluster: &ShardedCluster, holders: &[u64]) -> u64 {
    let listed = async {
        loop {
            let status = cluster.servers[&holders[0]].status();
            match status.ranges[0].partition.replicas().iter().find(|node| !holders.contains(&node.get())) {
                Some(node) => return node.get(),
                None => sleep(ms(1)).await,
            }
        }
    };
    timeout(ms(60_000), listed).await.unwrap()
}

fn is_repaired(cluster: &ShardedCluster, status: &Status) -> bool {
    status
        .ranges
        .iter()
        .flat_map(|it| it.partition.replicas())
        .all(|node| cluster.servers.contains_key(&node.get()))
}

#[tokio::test(start_paused = true)]
async fn a_range_keeps_its_majority_if_the_new_replica_fails_during_a_repair() {
    for delay in [0, 60, 120] {
        let (mut cluster, holders, successor) = repairing(3, 3, delay).await;
        cluster.kill(successor).await;
        assert_eq!(cluster.servers[&holders[0]].client().propose("key", Command::Append(1)).await, Ok(1));
        cluster.until(|status| is_repaired(&cluster, status)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_range_is_repaired_if_the_old_replica_returns_while_a_holder_and_the_new_one_die() {
    let (mut cluster, holders, successor) = repairing(3, 4, 0).await;
    cluster.network.crash(successor.into());
    cluster.kill(holders[0]).await;
    cluster.kill(successor).await;
    cluster.start(holders[2]).await;
    assert_repaired(cluster, holders[1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_range_is_repaired_if_its_voters_have_a_majority_and_its_listed_nodes_have_none() {
    let (mut cluster, holders, successor) = repairing(4, 4, 0).await;
    cluster.kill(successor).await;
    sleep(ms(2000)).await;
    cluster.kill(holders[2]).await;
    assert_repaired(cluster, holders[0]).await;
}

/// Without a recovery, and so that it survives the loss of `holder`.
async fn assert_repaired(mut cluster: ShardedCluster, holder: u64) {
    cluster.client = cluster.servers[cluster.servers.keys().rfind(|node| **node != holder).unwrap()].client();
    sleep(ms(4000)).await;
    let status = cluster.client.status().await.unwrap();
    assert!(status.ranges[0].has_majority, "{status:?}");
    assert_eq!(cluster.client.propose("key", Command::Append(1)).await, Ok(1));
    cluster.until(|status| is_repaired(&cluster, status) && status.fault_tolerance == 1).await;
    cluster.kill(holder).await;
    assert_eq!(cluster.client.propose("key", Command::Append(2)).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_range_that_loses_a_second_holder_during_a_repair_can_be_recovered() {
    for delay in [0, 120, 240] {
        let (mut cluster, holders, successor) = repairing(3, 3, delay).await;
        cluster.kill(holders[0]).await;
        sleep(ms(4000)).await;
        let client = cluster.servers[&successor].client();
        client.recover_range(client.status().await.unwrap().ranges[0].partition.id()).await.unwrap();
        assert_eq!(client.propose("key", Command::Append(1)).await, Ok(1));
        cluster.client = client;
        cluster.until(|status| is_repaired(&cluster, status)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_range_does_not_split_while_its_listed_nodes_have_no_majority() {
    let (mut cluster, holders, successor) = repairing(4, 1, 0).await;
    cluster.kill(successor).await;
    sleep(ms(6000)).await;
    cluster.kill(holders[2]).await;
    sleep(ms(5000)).await;
    cluster.client = cluster.servers[&holders[0]].client();
    for key in ["a", "z"] {
        cluster.client.propose(key, Command::Resize(400)).await.unwrap();
    }
    sleep(ms(3000)).await;
    for node in [6, 7] {
        cluster.start(node).await;
    }
    cluster.until(|status| is_repaired(&cluster, status) && status.ranges.len() == 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_drain_goes_on_while_its_node_is_needed_for_a_majority() {
    let (mut cluster, holders) = formed(3, 4).await;
    let (client, drained) = (cluster.servers[&holders[1]].client(), holders[2]);
    cluster.kill(drained).await;
    sleep(ms(2000)).await;
    let drain = tokio::spawn(async move { client.drain(drained).await });
    let successor = successor(&cluster, &holders).await;
    cluster.network.crash(successor.into());
    cluster.kill(holders[0]).await;
    cluster.kill(successor).await;
    cluster.start(drained).await;
    assert_eq!(timeout(ms(60_000), drain).await.unwrap().unwrap(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_dead_holder_is_replaced_although_the_new_replica_cannot_get_its_vote() {
    let (mut cluster, holders) = formed(3, 4).await;
    move_coordinator_off(&mut cluster, &holders).await;
    cluster.kill(holders[2]).await;
    let successor = successor(&cluster, &holders).await;
    for node in [holders[0], holders[2]] {
        cluster.network.cut(node.into(), successor.into());
    }
    cluster.kill(holders[1]).await;
    cluster.start(holders[2]).await;
    sleep(ms(15_000)).await;
    assert!(is_repaired(&cluster, &cluster.servers[&holders[0]].status()));
}

#[tokio::test(start_paused = true)]
async fn a_drain_is_blocked_if_the_majority_needs_a_node_that_the_coordinator_does_not_hear() {
    let (mut cluster, holders) = formed(3, 4).await;
    move_coordinator_off(&mut cluster, &holders).await;
    for node in (1..=7).filter(|node| !holders[..2].contains(node)) {
        cluster.network.cut(holders[1].into(), node.into());
    }
    cluster.kill(holders[2]).await;
    sleep(ms(5000)).await;
    let result = timeout(ms(60_000), cluster.servers[&holders[0]].client().drain(holders[2])).await;
    assert!(matches!(result, Ok(Err(Error::DrainBlocked { .. }))), "{result:?}");
}

/// Restarts the holders and the first successor in turn, until the coordinator hears a node that they do not.
async fn move_coordinator_off(cluster: &mut ShardedCluster, holders: &[u64]) {
    let nodes = [holders, &[4]].concat();
    for node in nodes.repeat(10) {
        nodes.iter().for_each(|node| cluster.network.cut((*node).into(), 7.into()));
        sleep(ms(2000)).await;
        let state = cluster.servers[&node].status().node(7).unwrap().state;
        cluster.network.heal_all();
        sleep(ms(1000)).await;
        if state == NodeState::Up {
            return cluster.set_faults(|faults| faults.delay = ms(10));
        }
        cluster.kill(node).await;
        sleep(ms(700)).await;
        cluster.start(node).await;
        sleep(ms(1000)).await;
    }
    panic!("the coordinator stays on one of {nodes:?}");
}
