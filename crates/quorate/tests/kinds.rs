//! Each kind of service goes through a change of the nodes in the same way.

#![expect(clippy::unwrap_used, reason = "the helpers of tests may panic")]

use std::time::Duration;

use quorate::cluster::{Cluster, Config, Error, Handle, Replicated, TestCluster};
use quorate::driver::simulation::{self, DiskStall};
use quorate::replication::quorum::{Keyspace, Store};
use quorate::sharded::Client;
use serde_json::Value;
use tokio::time::sleep;

use crate::fixture::{Counters, alone, soon};

type Nodes = TestCluster<App>;

struct App {
    kv: quorate::kv::Member,
    shards: Client<Counters>,
    store: Store,
}

async fn start_app(node: &Cluster) -> Result<App, Error> {
    Ok(App {
        kv: node.kv("kv").await?,
        shards: node.sharded("shards").await?,
        store: node.quorum("shop", [("views".into(), Keyspace::COUNTER)]).await?,
    })
}

/// Starts `size` nodes, and adds the spares.
async fn start(size: usize, spares: usize) -> Nodes {
    // `TestCluster` would shorten the autopilot's times.
    let keep_timeouts = |config: &mut Config| config.tune = |_| {};
    let mut nodes = TestCluster::start_with(size, keep_timeouts, start_app).await.unwrap();
    for _ in 0..spares {
        nodes.add_node().await.unwrap();
        nodes.ready().await.unwrap();
    }
    nodes
}

/// Adds one to each key of each service, and checks the totals.
async fn increment_to(total: u64, app: &App) {
    let views = app.store.counter("views").unwrap();
    for key in (0..KEYS).map(|key| key.to_string()) {
        app.kv.put(key.clone(), total.to_string()).await.unwrap();
        assert_eq!(app.shards.propose(key.clone(), 1).await, Ok(total));
        views.increment(key.clone(), 1).await.unwrap();
        assert_eq!(views.get(key).await.unwrap(), total as i64);
    }
}

/// Checks that the status calls the cluster healthy, and lists this many nodes.
async fn assert_healthy(node: &Cluster, count: usize) {
    let status: Value = serde_json::from_str(&node.status_json().await.unwrap()).unwrap();
    assert_eq!(status["state"], "healthy", "{}", status["findings"]);
    assert_eq!(status["nodes"].as_array().unwrap().len(), count, "{}", status["nodes"]);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_lost_node_leaves_the_status_once_a_spare_has_taken_over() {
    let mut nodes = start(3, 1).await;
    increment_to(1, nodes.app(0)).await;
    nodes.crash(1).await;
    sleep(seconds(330)).await;
    assert_healthy(nodes.node(0), 3).await;
    increment_to(2, nodes.app(3)).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn each_kind_has_replaced_a_lost_node_before_the_next_one_stops() {
    let mut nodes = start(3, 1).await;
    increment_to(1, nodes.app(0)).await;
    nodes.crash(1).await;
    sleep(seconds(30)).await;
    nodes.node(2).reserve_stop(Duration::ZERO).await.unwrap();
    nodes.stop_when_safe(2).await.unwrap();
    increment_to(2, nodes.app(0)).await;

    nodes.start_stopped().await.unwrap();
    sleep(seconds(30)).await;
    assert_healthy(nodes.node(0), 4).await;
    increment_to(3, nodes.app(1)).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_leaderless_store_abandons_the_join_of_a_node_whose_disk_stalls() {
    let _simulation = simulation::enter(1);
    let start_store = async |node: &Cluster| {
        let disk = DiskStall::default();
        let store = disk.scope(node.quorum("shop", [("names".into(), Keyspace::LAST_WRITER)])).await?;
        Ok::<_, Error>((store, disk))
    };
    let put_all = async |store: &Store| {
        for key in 0..KEYS {
            store.last_writer("names".into()).unwrap().put(key.to_string(), "value").await.unwrap();
        }
    };
    let mut nodes = TestCluster::start(3, start_store).await.unwrap();
    put_all(&nodes.app(0).0).await;
    nodes.set_round_trip(Duration::from_millis(40));
    let new = nodes.add_node().await.unwrap();
    // The node has stored the view of its join, and has yet to get its keys.
    soon(async {
        while nodes.app(new).0.view().next.is_none() {
            sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
    sleep(Duration::from_millis(5)).await;
    nodes.app(new).1.set(true);
    sleep(seconds(20)).await;
    assert!(nodes.app(0).0.view().next.is_some());

    sleep(seconds(25)).await;
    let aborted = nodes.app(0).0.view();
    assert_eq!((aborted.members.len(), &aborted.next), (3, &None));
    sleep(seconds(20)).await;
    assert_eq!(nodes.app(0).0.view(), aborted);
    nodes.crash(2).await;
    put_all(&nodes.app(0).0).await;

    nodes.restart(2).await.unwrap();
    nodes.app(new).1.set(false);
    sleep(seconds(10)).await;
    assert_healthy(nodes.node(0), 4).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_node_rejoins_after_an_unfinished_or_finished_removal() {
    let mut nodes = start(3, 1).await;
    nodes.set_round_trip(Duration::from_millis(10));
    let id = nodes.node(1).node_id();
    for (total, is_finished) in [(1, false), (2, true)] {
        nodes.stop_when_safe(1).await.unwrap();
        sleep(seconds(7)).await;
        let limit = if is_finished { seconds(60) } else { Duration::from_millis(300) };
        match nodes.node(0).remove_node(id, limit).await {
            Ok(()) if is_finished => assert_healthy(nodes.node(0), 3).await,
            Err(Error::NotRemoved { service, .. }) if !is_finished => assert_eq!(service, "shards"),
            result => panic!("{result:?}"),
        }
        nodes.restart(1).await.unwrap();
        sleep(seconds(20)).await;
        assert_healthy(nodes.node(0), 4).await;
        nodes.restart(1).await.unwrap();
        sleep(seconds(20)).await;
        assert_healthy(nodes.node(0), 4).await;
        increment_to(total, nodes.app(1)).await;
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_sharded_service_survives_a_failure_as_soon_as_a_removal_has_returned() {
    let keep_timeouts = |config: &mut Config| config.tune = |_| {};
    let start_app = async |node: &Cluster| node.sharded::<Counters>("shards").await;
    let mut nodes = TestCluster::start_with(3, keep_timeouts, start_app).await.unwrap();
    nodes.add_node().await.unwrap();
    nodes.ready().await.unwrap();
    nodes.remove_node(0).await.unwrap();
    nodes.crash(1).await;
    sleep(seconds(12)).await;
    nodes.app(2).status().await.unwrap();
    assert_eq!(nodes.app(2).propose("k", 1).await, Ok(1));
}

/// The numbers of replicas of the sharded service's range, and of the leaderless store.
async fn replicas(app: &App) -> (usize, u8) {
    (app.shards.status().await.unwrap().ranges[0].partition.replicas().len(), app.store.view().replicas)
}

/// Restarts each node in turn with another `size`.
async fn roll(nodes: &mut Nodes, numbers: std::ops::Range<usize>, size: usize) {
    for number in numbers {
        nodes.config_mut(number).size = size;
        nodes.stop_when_safe(number).await.unwrap();
        nodes.restart(number).await.unwrap();
        nodes.ready().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_size_of_five_survives_two_failures_also_after_a_restore() {
    let mut nodes = start(5, 0).await;
    assert_eq!(replicas(nodes.app(0)).await, (5, 5));
    increment_to(1, nodes.app(0)).await;
    let folder = tempfile::tempdir().unwrap();
    nodes.node(0).back_up(folder.path()).await.unwrap();
    for _ in 0..2 {
        nodes.crash(0).await;
        nodes.crash(1).await;
        sleep(seconds(15)).await;
        increment_to(2, nodes.app(4)).await;
        nodes.restore(folder.path()).await.unwrap();
        sleep(seconds(40)).await;
        assert_healthy(nodes.node(0), 5).await;
        assert_eq!(replicas(nodes.app(0)).await, (5, 5));
    }
}

/// The grown cluster is in the state in which the previous release leaves one with a `size` of 5.
#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn an_existing_service_keeps_three_replicas_until_the_operator_raises_them() {
    let mut nodes = start(3, 2).await;
    increment_to(1, nodes.app(0)).await;
    roll(&mut nodes, 0..4, 5).await;
    let error = nodes.node(0).raise_replicas(seconds(2)).await.unwrap_err().to_string();
    assert!(error.contains("the same `size`"), "{error}");
    roll(&mut nodes, 4..5, 5).await;
    sleep(seconds(30)).await;
    assert_eq!(replicas(nodes.app(0)).await, (3, 3));

    for _ in 0..2 {
        nodes.node(0).raise_replicas(seconds(60)).await.unwrap();
        assert_eq!(replicas(nodes.app(0)).await, (5, 5));
    }
    nodes.crash(1).await;
    nodes.crash(2).await;
    sleep(seconds(15)).await;
    increment_to(2, nodes.app(0)).await;

    // Each new disk takes the place of one lost node, so there are fewer members than replicas meanwhile.
    for number in [1, 2] {
        nodes.replace_disk(number).await.unwrap();
        sleep(seconds(30)).await;
    }
    nodes.ready().await.unwrap();
    assert_eq!(replicas(nodes.app(0)).await, (5, 5));
    increment_to(3, nodes.app(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_number_of_replicas_that_the_program_has_set_is_not_raised() {
    let start_app = async |node: &Cluster| {
        Ok::<_, Error>(App {
            kv: node.kv("kv").await?,
            shards: node.sharded_with("shards", |it| it.replicas = 3).await?,
            store: node.quorum_with("shop", [], |it| it.set_replicas(3)).await?,
        })
    };
    let nodes = TestCluster::start(4, start_app).await.unwrap();
    nodes.node(0).raise_replicas(seconds(10)).await.unwrap();
    assert_eq!(replicas(nodes.app(0)).await, (3, 3));
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn five_replicas_take_as_large_a_record_as_three() {
    let start_store = async |node: &Cluster| node.quorum("shop", [("carts".into(), Keyspace::SET)]).await;
    let nodes = TestCluster::start(5, start_store).await.unwrap();
    assert_eq!(nodes.app(0).view().replicas, 5);
    let carts = nodes.client().quorum().unwrap().set("carts");
    for item in 0..2 {
        carts.add("ada", vec![item; 300 << 10]).await.unwrap();
    }
    assert_eq!(carts.get("ada").await.unwrap().to_vec().len(), 2);
}

#[tokio::test]
async fn a_nodes_endpoint_has_room_for_the_records_of_fifteen_replicas() {
    let directory = tempfile::tempdir().unwrap();
    let node = Cluster::start(alone(directory.path())).await.unwrap();
    let store = node.quorum_with("shop", [("views".into(), Keyspace::COUNTER)], |it| it.set_replicas(15));
    let store = store.await.unwrap();
    soon(store.ready()).await.unwrap();
    assert_eq!(store.view().replicas, 15);
    node.shutdown().await;
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

const KEYS: usize = 20;
