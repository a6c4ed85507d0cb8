//! Commands at which replicas panic.

use quorate_sharded::handle::Events;
use quorate_sharded::partition::PartitionId;
use quorate_sharded::{Config, Error, Event, Handle, Server};
use tokio::time::sleep;

use crate::cluster::{ShardedCluster, scan, until_event};
use crate::recovery::{patient, until_repaired};
use crate::store::{Command, Newer, OLD_POISON, POISON, ms};

/// Three nodes with one range, whose leader is node 1. The first `upgraded` of them run the newer program.
async fn three(upgraded: u64) -> (ShardedCluster, Vec<Server<Newer>>) {
    let (mut cluster, mut servers) = (ShardedCluster::new(3, patient).await, Vec::new());
    for node in 1..=upgraded {
        sleep(ms(3000)).await;
        cluster.kill(node).await;
        servers.push(cluster.start_as(node, patient).await.0);
    }
    sleep(ms(3000)).await;
    cluster.until(|status| status.ranges[0].leader == Some(1.into())).await;
    cluster.set_faults(|faults| faults.delay = ms(5));
    cluster.client.propose("key", Command::Append(1)).await.unwrap();
    (cluster, servers)
}

/// Appends a value, and returns the range and the entry at which the watched node has panicked.
async fn poison(cluster: &ShardedCluster, mut events: Events<Event>, value: i64) -> (PartitionId, u64) {
    let _ = cluster.client.propose("key", Command::Append(value)).await;
    let failure = until_event(&mut events, |it| matches!(it, Event::ReplicaFailed { .. })).await;
    let Event::ReplicaFailed { range, cause, .. } = failure else { unreachable!() };
    let digits = cause.split_once("entry ").unwrap().1.chars().take_while(char::is_ascii_digit);
    sleep(ms(3000)).await;
    (range, String::from_iter(digits).parse().unwrap())
}

async fn history(cluster: &ShardedCluster) -> Vec<i64> {
    scan(&cluster.client).await.remove("key").unwrap().history
}

#[track_caller]
fn assert_rejected(result: Result<(), Error>, cause: &str) {
    assert!(matches!(&result, Err(Error::Rejected(it)) if it.contains(cause)), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn a_poison_command_is_skipped_and_the_others_stay() {
    let (cluster, _) = three(0).await;
    assert_rejected(cluster.client.skip_command(PartitionId::new(1), 2).await, "majority");
    let (range, index) = poison(&cluster, cluster.servers[&1].events(), POISON).await;
    assert_rejected(cluster.client.skip_command(range, index - 1).await, &format!("skip entry {index}"));
    cluster.client.skip_command(range, index).await.unwrap();
    assert_eq!(cluster.client.propose("key", Command::Append(2)).await, Ok(2));
    until_repaired(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_command_that_a_canary_has_acknowledged_stays_and_the_range_goes_on() {
    for restarts in [false, true] {
        let (mut cluster, mut canary) = three(1).await;
        let (range, index) = poison(&cluster, cluster.servers[&2].events(), OLD_POISON).await;
        if restarts {
            cluster.network.crash(1.into());
            canary.remove(0).shutdown().await;
            sleep(ms(3000)).await;
            assert_rejected(cluster.client.skip_command(range, index).await, "may have acknowledged");
            canary.push(cluster.start_as(1, patient).await.0);
            sleep(ms(3000)).await;
        }
        assert_rejected(cluster.client.skip_command(range, index).await, "has applied");
        cluster.client.recover_range(range).await.unwrap();
        sleep(ms(5000)).await;
        assert_eq!((history(&cluster).await, canary[0].status().fault_tolerance), (vec![1, 0], 1));
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_furthest_entry_at_which_a_replica_has_stopped_is_skipped() {
    let (cluster, upgraded) = three(2).await;
    let (range, first) = poison(&cluster, cluster.servers[&3].events(), OLD_POISON).await;
    let (_, second) = poison(&cluster, upgraded[0].events(), POISON).await;
    assert_rejected(cluster.client.skip_command(range, first).await, &format!("skip entry {second}"));
    cluster.client.skip_command(range, second).await.unwrap();
    assert_eq!(history(&cluster).await, [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_command_is_skipped_in_the_new_range_of_a_running_split() {
    let (cluster, _) = three(0).await;
    cluster.set_faults(|faults| faults.delay = ms(20));
    let mut events = cluster.servers[&1].events();
    for key in ["a", "b"] {
        cluster.client.propose(key, Command::Resize(400)).await.unwrap();
    }
    until_event(&mut events, |it| matches!(it, Event::KeysChanged { .. })).await;
    cluster.servers[&1].client().propose("key", Command::Append(POISON)).await.unwrap_err();
    let (range, index) = poison(&cluster, events, 2).await;
    assert_eq!(cluster.servers[&1].status().ranges.len(), 1);
    cluster.client.skip_command(range, index).await.unwrap();
    assert_eq!(history(&cluster).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn the_other_copies_stay_until_a_recovered_range_has_replaced_them() {
    let (mut cluster, _) = three(0).await;
    let (range, index) = poison(&cluster, cluster.servers[&1].events(), POISON).await;
    let client = cluster.client.clone();
    let skip = tokio::spawn(async move { client.skip_command(range, index).await });
    let is_source = |node: &u64| {
        cluster.servers[node].health().is_err_and(|why| why.to_string().contains("being recovered"))
    };
    let source = loop {
        if let Some(node) = (1..=3).find(is_source) {
            break node;
        }
        assert!(!skip.is_finished());
        sleep(ms(1)).await;
    };
    // The source loses its disk as soon as it serves, before another node has a new replica.
    while is_source(&source) {
        sleep(ms(1)).await;
    }
    cluster.wipe(source).await;
    skip.await.unwrap().unwrap();
    sleep(ms(5000)).await;
    cluster.client.skip_command(range, index).await.unwrap();
    assert_eq!(history(&cluster).await, [1]);
    until_repaired(&cluster).await;
    assert!((1..=3).all(|node| cluster.log(node).groups().len() == 2));
}

#[tokio::test(start_paused = true)]
async fn a_new_replica_that_panics_gets_no_vote_and_another_node_takes_its_place() {
    let (mut cluster, mut canaries) = (ShardedCluster::new(3, holding).await, Vec::new());
    cluster.start(4).await;
    for node in 1..=3 {
        sleep(ms(3000)).await;
        cluster.kill(node).await;
        canaries.push(cluster.start_as::<Newer>(node, holding).await.0);
    }
    sleep(ms(3000)).await;
    cluster.client.propose("key", Command::Append(OLD_POISON)).await.unwrap();
    cluster.set_faults(|faults| faults.delay = ms(5));
    let mut events = cluster.servers[&4].events();
    cluster.network.crash(3.into());
    until_event(&mut events, |it| matches!(it, Event::ReplicaFailed { .. })).await;
    sleep(ms(10_000)).await;
    assert_eq!(history(&cluster).await, [0]);
    assert!(cluster.servers[&4].health().unwrap_err().to_string().contains("as requested"));
    let _fit = cluster.start_as::<Newer>(5, holding).await.0;
    cluster.until(|status| status.ranges[0].partition.replicas().contains(&5.into())).await;
}

fn holding(config: &mut Config) {
    (config.raft.manual_version_commit, config.raft.snapshot_after_entries) = (true, Some(1000));
}
