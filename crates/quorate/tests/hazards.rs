//! Two events at once, and an operator's mistakes. Neither may lose data or be reported as success.

#![allow(clippy::unwrap_used, reason = "a helper of a test may panic")]

use std::fs;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::cluster::{Cluster, Error, Handle, TestCluster};
use quorate::replication::quorum::{Keyspace, KeyspaceId, Level, Store};
use tokio::time::{sleep, timeout};

use crate::fixture::Counters;

type Shards = quorate::sharded::Client<Counters>;

const KEYS: usize = 8;

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn keyspaces() -> Vec<(KeyspaceId, Keyspace)> {
    vec![("names".into(), Keyspace::LAST_WRITER), ("tags".into(), Keyspace::SET)]
}

async fn start_store(node: &Cluster) -> Result<Store, Error> {
    node.quorum("shop", keyspaces()).await
}

async fn start_shards(node: &Cluster) -> Result<Shards, Error> {
    node.sharded::<Counters>("shards").await
}

async fn stores(count: usize) -> TestCluster<Store> {
    let cluster = TestCluster::start(count, start_store).await.unwrap();
    put_keys(cluster.app(0), "value").await;
    cluster
}

async fn put_keys(store: &Store, value: &'static str) {
    for key in 0..KEYS {
        store.last_writer("names".into()).unwrap().put(key.to_string(), value).await.unwrap();
    }
}

async fn assert_keys(store: &Store, value: &'static str) {
    let names = store.last_writer("names".into()).unwrap();
    for key in 0..KEYS {
        assert_eq!(names.get(key.to_string()).await.unwrap(), Some(value.into()), "key {key}");
    }
}

fn assert_shape(store: &Store, members: usize, replicas: u8) {
    let view = store.view();
    assert_eq!((view.members.len(), view.replicas, &view.next), (members, replicas, &None), "{view:?}");
}

async fn until_changing(store: &Store) {
    let changing = async {
        while store.view().next.is_none() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(seconds(30), changing).await.unwrap();
}

/// Sends SIGTERM to all nodes at the same time, and starts them again.
async fn stop_all_and_start<A: 'static>(cluster: &mut TestCluster<A>) {
    let numbers = cluster.numbers();
    for result in join_all(numbers.iter().map(|number| cluster.node(*number).stop())).await {
        result.unwrap();
    }
    for number in numbers {
        cluster.stop(number).await;
    }
    cluster.start_stopped().await.unwrap();
    cluster.ready().await.unwrap();
}

/// Erases all nodes, and gives the backup to those in `staged`.
async fn stage<A: 'static>(cluster: &mut TestCluster<A>, folder: &Path, staged: &[usize]) {
    for number in cluster.numbers() {
        cluster.crash(number).await;
    }
    for number in cluster.numbers() {
        let config = cluster.config_mut(number);
        config.may_bootstrap = false;
        fs::remove_dir_all(&config.directory).unwrap();
        if staged.contains(&number) {
            let target = config.directory.join("restore");
            fs::create_dir_all(&target).unwrap();
            for file in folder.read_dir().unwrap().map(Result::unwrap) {
                fs::copy(file.path(), target.join(file.file_name())).unwrap();
            }
        }
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_running_node_is_not_removed_from_a_leaderless_store() {
    let mut cluster = stores(3).await;
    let spare = cluster.add_node().await.unwrap();
    cluster.ready().await.unwrap();
    let error = cluster.node(0).remove_node(cluster.node(spare).node_id(), seconds(10)).await.unwrap_err();
    assert!(error.to_string().contains("stop it first"), "{error}");
    assert_shape(cluster.app(0), 4, 3);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_removal_does_not_take_a_leaderless_store_below_its_size() {
    let mut cluster = stores(3).await;
    let id = cluster.node(2).node_id();
    cluster.stop(2).await;
    let error = cluster.node(0).remove_node(id, seconds(12)).await.unwrap_err();
    assert!(error.to_string().contains("lower `size` from 3"), "{error}");
    assert_shape(cluster.app(0), 3, 3);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_services_does_no_task() {
    let deployment = crate::fixture::Deployment::new();
    let node = deployment.start(deployment.config(0)).await;
    let errors = [
        node.back_up(deployment.path("backup")).await.unwrap_err(),
        node.remove_node(7.into(), seconds(1)).await.unwrap_err(),
    ];
    for error in errors {
        assert!(error.to_string().contains("no service has been started"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_new_disk_is_not_ready_without_the_leaderless_store() {
    let app = async |node: &Cluster| {
        node.kv("kv").await?;
        start_store(node).await
    };
    let mut cluster = TestCluster::start_with(3, |it| it.may_bootstrap = false, app).await.unwrap();
    cluster.replace_disk(2).await.unwrap();
    cluster.ready().await.unwrap();
    cluster.app(2).health().unwrap();
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_new_disk_is_not_ready_without_a_raft_service() {
    let app = async |node: &Cluster| {
        node.kv("kv").await?;
        node.kv("added").await
    };
    let mut cluster = TestCluster::start_with(3, |it| it.may_bootstrap = false, app).await.unwrap();
    for key in 0..60 {
        cluster.app(0).put(key.to_string(), vec![7; 100 << 10]).await.unwrap();
    }
    cluster.app(0).node().snapshot().await.unwrap();
    cluster.set_round_trip(Duration::from_millis(80));
    cluster.replace_disk(2).await.unwrap();
    cluster.ready().await.unwrap();
    cluster.app(2).health().unwrap();
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_backup_on_two_nodes_starts_no_second_leaderless_store() {
    let mut cluster = stores(3).await;
    let folder = tempfile::tempdir().unwrap();
    cluster.node(0).back_up(&folder).await.unwrap();
    stage(&mut cluster, folder.path(), &[0, 1]).await;
    let error = cluster.start_stopped().await.unwrap_err().to_string();
    assert!(error.contains("give the backup to only one node"), "{error}");

    // The nodes that were starting release their directories. Then one node starts first.
    sleep(seconds(5)).await;
    stage(&mut cluster, folder.path(), &[0, 1]).await;
    cluster.restart(0).await.unwrap();
    let error = cluster.restart(1).await.unwrap_err().to_string();
    assert!(error.contains("node 1 has this store"), "{error}");
    fs::remove_dir_all(&cluster.config_mut(1).directory).unwrap();
    cluster.start_stopped().await.unwrap();
    cluster.ready().await.unwrap();
    put_keys(cluster.app(0), "new").await;
    assert_keys(cluster.app(1), "new").await;
}

#[tokio::test(start_paused = true)]
async fn health_names_the_restore_if_the_backup_lacks_a_service() {
    let app = async |node: &Cluster| {
        node.kv("kv").await?;
        node.kv("other").await?;
        // The call waits for the store's data.
        let node = node.clone();
        tokio::spawn(async move { start_store(&node).await });
        Ok::<_, Error>(())
    };
    let mut cluster = TestCluster::start(1, app).await.unwrap();
    sleep(seconds(3)).await;
    let folder = tempfile::tempdir().unwrap();
    cluster.node(0).back_up(&folder).await.unwrap();
    for file in ["other.backup", "shop.backup", "manifest.json"] {
        fs::remove_file(folder.path().join(file)).unwrap();
    }
    cluster.restore(&folder).await.unwrap();
    sleep(seconds(3)).await;
    cluster.ready().await.unwrap();
    let services = cluster.node(0).status().services;
    let reasons =
        Vec::from_iter(services.iter().filter_map(|it| Some(it.health.as_ref().err()?.to_string())));
    assert!(
        reasons.len() == 2 && reasons.iter().all(|it| it.contains("`quorate-admin init`")),
        "{reasons:?}"
    );

    assert_eq!(cluster.node(0).init(seconds(60)).await.unwrap().created, ["other", "shop"]);
    sleep(seconds(3)).await;
    cluster.ready().await.unwrap();
    assert_eq!(cluster.node(0).status().services.len(), 3);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_backup_fails_while_only_a_stale_node_and_an_empty_disk_answer() {
    let mut cluster = stores(3).await;
    cluster.crash(1).await;
    put_keys(cluster.app(0), "new").await;
    cluster.app(0).last_writer("names".into()).unwrap().put("extra", "new").await.unwrap();
    cluster.crash(0).await;
    cluster.restart(1).await.unwrap();
    cluster.replace_disk_keeping_id(2).await.unwrap();
    sleep(seconds(3)).await;
    let folder = tempfile::tempdir().unwrap();
    cluster.node(1).back_up(&folder).await.unwrap_err();
    cluster.node(2).back_up(&folder).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_backup_through_a_node_that_is_joining_has_all_keys() {
    let mut cluster = stores(3).await;
    cluster.set_round_trip(Duration::from_millis(80));
    cluster.replace_disk(2).await.unwrap();
    cluster.app(2).found_cluster().await.unwrap();
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    cluster.node(2).back_up(&folders[0]).await.unwrap();
    until_changing(cluster.app(2)).await;
    cluster.node(2).back_up(&folders[1]).await.unwrap();
    for folder in folders {
        cluster.restore(&folder).await.unwrap();
        cluster.ready().await.unwrap();
        assert_keys(cluster.app(1), "value").await;
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_replacement_that_is_lost_during_its_state_transfer_is_replaced_too() {
    let mut cluster = stores(3).await;
    cluster.set_round_trip(Duration::from_millis(80));
    cluster.replace_disk(2).await.unwrap();
    until_changing(cluster.app(0)).await;
    cluster.replace_disk(2).await.unwrap();
    cluster.ready().await.unwrap();
    sleep(seconds(2)).await;
    assert_shape(cluster.app(0), 3, 3);
    assert_keys(cluster.app(2), "value").await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_replacement_waits_for_a_second_node_that_is_down() {
    let mut cluster = stores(3).await;
    cluster.crash(1).await;
    put_keys(cluster.app(0), "new").await;
    cluster.isolate(0);
    cluster.restart(1).await.unwrap();
    cluster.replace_disk(2).await.unwrap();
    sleep(seconds(25)).await;
    let reason = cluster.node(2).health().unwrap_err().to_string();
    assert!(reason.contains("no quorum of the members has the data"), "{reason}");
    cluster.heal();
    sleep(seconds(3)).await;
    cluster.ready().await.unwrap();
    cluster.crash(0).await;
    assert_keys(cluster.app(2), "new").await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_replaced_node_that_returns_after_a_purge_brings_no_deleted_key_back() {
    let app = async |node: &Cluster| {
        let change = |settings: &mut quorate::cluster::QuorumSettings| {
            let config = settings.config_mut();
            config.tombstones_after = seconds(20);
            config.operation_max = seconds(5);
            config.hints.life = seconds(5);
        };
        node.quorum_with("shop", keyspaces(), change).await
    };
    let mut cluster = TestCluster::start(3, app).await.unwrap();
    put_keys(cluster.app(0), "value").await;
    cluster.app(2).set("tags").unwrap().add("a", "old").await.unwrap();
    sleep(seconds(1)).await;
    cluster.crash(2).await;
    cluster.add_node().await.unwrap();
    cluster.ready().await.unwrap();
    cluster.app(0).set("tags").unwrap().remove("a", "old").await.unwrap();
    for key in 0..KEYS {
        cluster.app(0).last_writer("names".into()).unwrap().delete(key.to_string()).await.unwrap();
    }
    sleep(seconds(60)).await;
    assert_eq!(cluster.app(0).verify().await.unwrap(), 0, "the tombstones are purged");
    cluster.restart(2).await.unwrap();
    cluster.ready().await.unwrap();
    sleep(seconds(5)).await;
    let names = cluster.app(2).last_writer("names".into()).unwrap().at(Level::ALL);
    for key in 0..KEYS {
        assert_eq!(names.get(key.to_string()).await.unwrap(), None, "key {key}");
    }
    assert!(cluster.app(2).set("tags").unwrap().get("a").await.unwrap().to_vec().is_empty());
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn all_nodes_of_a_small_store_stop_at_once() {
    for size in [1, 2] {
        let mut cluster = stores(size).await;
        cluster.add_node().await.unwrap();
        cluster.ready().await.unwrap();
        for round_trip in [0, 40] {
            cluster.set_round_trip(Duration::from_millis(round_trip));
            stop_all_and_start(&mut cluster).await;
            assert_keys(cluster.app(0), "value").await;
        }
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn all_nodes_of_a_small_sharded_service_stop_at_once() {
    for size in [1, 2] {
        let mut cluster = TestCluster::start(size, start_shards).await.unwrap();
        cluster.app(0).propose("key", 5).await.unwrap();
        cluster.add_node().await.unwrap();
        cluster.ready().await.unwrap();
        sleep(seconds(3)).await;
        cluster.set_round_trip(Duration::from_millis(20));
        stop_all_and_start(&mut cluster).await;
        assert_eq!(cluster.app(0).propose("key", 0).await, Ok(5));
    }
}
