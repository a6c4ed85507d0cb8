//! A program whose new version converts the state.

use quorate_sharded::{Error, Handle, Server};
use tokio::time::{sleep, timeout};

use crate::cluster::{ShardedCluster, scan};
use crate::store::{Command, Newer, UNMIGRATABLE, ms};

async fn upgrade(cluster: &mut ShardedCluster, node: u64) -> Server<Newer> {
    cluster.kill(node).await;
    cluster.start_as(node, cluster.adjust).await.0
}

async fn versions(cluster: &ShardedCluster) -> Vec<u32> {
    scan(&cluster.client).await.into_values().map(|slot| slot.version).collect()
}

#[tokio::test(start_paused = true)]
async fn each_key_is_migrated_once_when_the_operator_commits_the_version() {
    let mut cluster =
        ShardedCluster::new(3, |it| (it.remote_admin, it.raft.manual_version_commit) = (true, true)).await;
    cluster.split(3).await;
    let mut upgraded = Vec::new();
    for node in 1..=3 {
        assert!(matches!(cluster.client.commit_version(1).await, Err(Error::Rejected(_))));
        upgraded.push(upgrade(&mut cluster, node).await);
        timeout(ms(60_000), upgraded.last().unwrap().ready()).await.unwrap().unwrap();
    }
    cluster.split(5).await;
    assert_eq!(versions(&cluster).await, [0; 5]);
    cluster.client.commit_version(1).await.unwrap();
    assert_eq!(versions(&cluster).await, [1; 5]);
    cluster.split(7).await;
    for key in 0..7 {
        cluster.client.propose(format!("{key:02}"), Command::Resize(1)).await.unwrap();
    }
    cluster.until(|status| status.ranges.len() == 1).await;
    assert_eq!(versions(&cluster).await, [1; 7]);
}

#[tokio::test(start_paused = true)]
async fn the_first_canary_reports_a_migration_that_panics_and_can_go_back() {
    let mut cluster = ShardedCluster::new(3, |config| config.remote_admin = true).await;
    cluster.split(2).await;
    cluster.client.propose(UNMIGRATABLE, Command::Append(1)).await.unwrap();
    let canary = upgrade(&mut cluster, 2).await;
    // It must not be healthy even for a moment, or the next node would be restarted.
    assert!(timeout(ms(5000), canary.ready()).await.is_err());
    let problem = cluster.client.node_health(2).await.unwrap_err().to_string();
    assert!(problem.contains("as requested"), "{problem}");
    canary.shutdown().await;
    cluster.network.crash(2.into());
    cluster.start(2).await;
    cluster.ready().await;
    sleep(ms(1000)).await;
    assert_eq!((cluster.client.node_health(2).await, versions(&cluster).await), (Ok(()), vec![0; 3]));
}

#[tokio::test(start_paused = true)]
async fn a_range_that_fails_its_trial_holds_no_other_back_and_does_not_merge() {
    let mut cluster =
        ShardedCluster::new(3, |it| (it.remote_admin, it.raft.manual_version_commit) = (true, true)).await;
    let keys = ["a", UNMIGRATABLE, "z"];
    for key in keys {
        cluster.client.propose(key, Command::Resize(400)).await.unwrap();
    }
    cluster.until(|status| status.ranges.len() == 3).await;
    let mut upgraded = Vec::new();
    for node in 1..=3 {
        upgraded.push(upgrade(&mut cluster, node).await);
        sleep(ms(2000)).await;
    }
    assert!(matches!(cluster.client.commit_version(1).await, Err(Error::Indeterminate(_))));
    for key in keys {
        cluster.client.propose(key, Command::Resize(1)).await.unwrap();
    }
    sleep(ms(5000)).await;
    assert_eq!(versions(&cluster).await, [1, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_range_commits_no_version_before_the_operator() {
    let mut cluster = ShardedCluster::new(3, |it| {
        (it.remote_admin, it.replicas, it.raft.manual_version_commit) = (true, 1, true)
    })
    .await;
    sleep(ms(3000)).await;
    let range = cluster.until(|_| true).await.ranges.remove(0).partition;
    cluster.client.commit_version(0).await.unwrap();
    let node = range.replicas()[0].get();
    cluster.kill(node).await;
    cluster.logs.remove(&node);
    let _upgraded = cluster.start_as::<Newer>(node, cluster.adjust).await;
    sleep(ms(3000)).await;
    cluster.client.abandon_range(range.id()).await.unwrap();
    cluster.client.propose("key", Command::Append(1)).await.unwrap();
    assert_eq!(versions(&cluster).await, [0]);
}
