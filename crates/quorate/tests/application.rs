//! The application as a part of the node: its start, and what makes the node ready.
#![expect(clippy::unwrap_used, reason = "the helpers of a test")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use quorate::cluster::{Cluster, Error, Handle, Replicated, TestCluster};
use quorate::core::Outcome;
use quorate::raft::Node;
use quorate::replication::quorum::error::StoreError;
use quorate::replication::quorum::{Keyspace, Level, Store};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::fixture::{Counter, Counters, Deployment, soon};

async fn start_store(node: &Cluster) -> Result<Store, Error> {
    node.quorum("shop", [("views".into(), Keyspace::COUNTER)]).await
}

async fn status(node: &Cluster) -> Value {
    serde_json::from_str(&node.status_json().await.unwrap()).unwrap()
}

async fn lone_empty_node(deployment: &Deployment) -> Cluster {
    deployment.start(deployment.config(0)).await
}

#[tokio::test(start_paused = true)]
async fn each_service_returns_its_handle_without_the_other_nodes() {
    let deployment = Deployment::new();
    let node = lone_empty_node(&deployment).await;
    let began = Instant::now();
    let store = start_store(&node).await.unwrap();
    node.kv("kv").await.unwrap();
    node.raft("raft", Counter::<true>::default()).await.unwrap();
    node.state_machine("machine", Counter::<true>::default()).await.unwrap();
    node.sharded::<Counters>("shards").await.unwrap();
    assert!(began.elapsed() < SECOND, "{:?}", began.elapsed());

    let error = store.counter("views").unwrap().increment("key", 1).await.unwrap_err();
    assert_eq!((error.outcome(), error), (Outcome::NotDone, StoreError::NoCluster));
    assert_eq!(began.elapsed().as_secs(), 5);
    assert!(node.health().is_err() && store.health().is_err() && store.view().members.is_empty());
    let second = node.quorum("other", []).await.unwrap_err();
    assert!(matches!(second, Error::Config(_)) && second.to_string().contains("`shop`"), "{second}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_searches_for_its_store_stops_at_once_and_releases_its_files() {
    let deployment = Deployment::new();
    for _ in 0..2 {
        let node = lone_empty_node(&deployment).await;
        let store = start_store(&node).await.unwrap();
        let mut statuses = store.watch();
        let views = store.counter("views").unwrap();
        let began = Instant::now();
        let (call, stopped) = tokio::join!(views.increment("key", 1), node.stop());
        stopped.unwrap();
        assert_eq!(call, Err(StoreError::NotRunning));
        assert!(began.elapsed() < SECOND, "{:?}", began.elapsed());
        assert!(store.ready().await.unwrap_err().is_stopped());
        soon(async { while statuses.next().await.is_some() {} }).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_added_leaderless_store_holds_up_only_its_own_calls() {
    let start_old = async |node: &Cluster| node.kv("kv").await.map(|kv| (kv, None));
    let start_new =
        async |node: &Cluster| Ok::<_, Error>((node.kv("kv").await?, Some(start_store(node).await?)));
    let mut nodes = TestCluster::start_with(3, |it| it.may_bootstrap = false, start_old).await.unwrap();
    for number in 0..3 {
        nodes.stop_when_safe(number).await.unwrap();
        nodes.restart_with(number, start_new).await.unwrap();
        nodes.ready().await.unwrap();
        nodes.app(number).0.put("key", "value").await.unwrap();
    }
    sleep(3 * SECOND).await;

    let store = nodes.app(0).1.as_ref().unwrap();
    let views = store.counter("views").unwrap();
    let (incremented, initialized) = tokio::join!(views.increment("key", 1), nodes.node(1).init(60 * SECOND));
    assert_eq!(initialized.unwrap().created, ["shop"]);
    incremented.unwrap();
    soon(store.ready()).await.unwrap();
    assert_eq!(views.get("key").await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn keys_without_a_quorum_only_degrade_the_cluster() {
    let mut nodes = TestCluster::start_with(
        5,
        |it| it.size = 5,
        async |node: &Cluster| {
            node.quorum_with("shop", [("views".into(), Keyspace::COUNTER)], |it| it.set_replicas(3)).await
        },
    )
    .await
    .unwrap();
    nodes.crash(3).await;
    nodes.crash(4).await;
    let views = Vec::from_iter((0..3).map(|number| nodes.app(number).counter("views").unwrap()));
    let mut key = 0;
    while views[0].increment(key.to_string(), 1).await.is_ok() {
        key += 1;
    }

    let began = Instant::now();
    while began.elapsed() < 12 * SECOND {
        let results = join_all(views.iter().map(|views| views.increment(key.to_string(), 1))).await;
        assert!(results.iter().all(Result::is_err), "{results:?}");
        sleep(SECOND / 2).await;
        for number in 0..3 {
            assert_eq!(nodes.node(number).health(), Ok(()));
        }
    }
    let status = status(nodes.node(0)).await;
    assert_eq!(status["state"], "degraded", "{status:#}");
    assert_eq!(status["findings"][0]["cause"], "no_majority", "{status:#}");

    nodes.crash(2).await;
    sleep(12 * SECOND).await;
    let reason = nodes.node(0).health().unwrap_err().to_string();
    assert!(reason.contains("no quorum"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_local_calls_fail_is_unready_only_without_a_majority_of_its_zone() {
    let two_zones = |config: &mut quorate::cluster::Config| {
        config.size = 6;
        config.zone = Some(if config.node.unwrap().get() <= 3 { "east" } else { "west" }.to_owned());
    };
    let mut nodes = TestCluster::start_with(6, two_zones, async |node: &Cluster| {
        node.quorum("shop", [("names".into(), Keyspace::LAST_WRITER)]).await
    })
    .await
    .unwrap();
    nodes.crash(1).await;
    nodes.crash(2).await;
    let put = async |number: usize| {
        let names = nodes.app(number).last_writer("names".into()).unwrap();
        names.at(Level::LOCAL_QUORUM).put("key", "value").await
    };
    let began = Instant::now();
    while began.elapsed() < 12 * SECOND {
        let (east, west) = tokio::join!(put(0), put(3));
        assert!(east.is_err() && west.is_ok(), "{east:?}, {west:?}");
        sleep(SECOND / 2).await;
    }
    // Four of the six members answer, but only the other zone can serve these calls.
    assert!(nodes.node(0).health().unwrap_err().to_string().contains("no quorum"));
    assert_eq!(nodes.node(3).health(), Ok(()));
}

/// How the application's database answers.
#[derive(Clone, Copy)]
enum Database {
    Up,
    Down,
    Silent,
    Panics,
}

async fn start_with_database(node: &Cluster) -> Result<watch::Sender<Database>, Error> {
    let (database, state) = watch::channel(Database::Up);
    node.add_check("database", SECOND, move || {
        let state = *state.borrow();
        async move {
            match state {
                Database::Up => Ok(()),
                Database::Down => Err("refused"),
                Database::Silent => std::future::pending().await,
                Database::Panics => panic!("a bug in the check"),
            }
        }
    })?;
    node.state_machine("counter", Counter::<true>::default()).await?;
    Ok(database)
}

#[tokio::test(start_paused = true)]
async fn a_check_that_fails_hangs_or_panics_makes_only_its_node_unready() {
    let mut nodes = TestCluster::start(3, start_with_database).await.unwrap();
    for fault in [Database::Down, Database::Silent, Database::Panics] {
        nodes.app(0).send_replace(fault);
        sleep(3 * SECOND).await;
        let reason = nodes.node(0).health().unwrap_err();
        assert!(!reason.is_stopped() && reason.to_string().contains("`database`"), "{reason}");
        assert_eq!(nodes.node(1).health(), Ok(()));

        let status = status(nodes.node(1)).await;
        assert_eq!(status["state"], "degraded", "{status:#}");
        assert_eq!(status["findings"][0]["cause"], "check_failing", "{status:#}");
        assert_eq!(status["nodes"][0]["state"], "not_ready");
        assert_eq!(status["nodes"][0]["safe_to_stop"], true);
        assert_eq!(status["nodes"][0]["checks"], json!([{ "name": "database", "passes": false }]));
        assert_eq!(status["nodes"][1]["checks"], json!([{ "name": "database", "passes": true }]));

        nodes.app(0).send_replace(Database::Up);
        sleep(2 * SECOND).await;
        assert_eq!(nodes.node(0).health(), Ok(()));
    }
    let database = nodes.app(0).clone();
    nodes.stop(0).await;
    assert!(database.is_closed(), "the node has kept the check");
}

#[tokio::test(start_paused = true)]
async fn a_check_fails_from_its_addition_and_is_repeated_each_second_until_its_first_success() {
    let nodes = TestCluster::start(1, async |node: &Cluster| node.kv("kv").await).await.unwrap();
    let node = nodes.node(0);
    let is_bound = Arc::<AtomicBool>::default();
    let runs = Arc::<AtomicUsize>::default();
    let (checked, counted) = (Arc::clone(&is_bound), Arc::clone(&runs));
    let check = move || {
        counted.fetch_add(1, Relaxed);
        std::future::ready(if checked.load(Relaxed) { Ok(()) } else { Err("refused") })
    };
    node.add_check("port", 3600 * SECOND, check).unwrap();
    assert!(node.health().is_err(), "the check has not run yet");

    sleep(SECOND * 5 / 2).await;
    is_bound.store(true, Relaxed);
    sleep(10 * SECOND).await;
    assert_eq!((node.health(), runs.load(Relaxed)), (Ok(()), 4));
}

#[tokio::test(start_paused = true)]
async fn the_names_the_interval_and_the_number_of_checks_are_limited() {
    let deployment = Deployment::new();
    let node = lone_empty_node(&deployment).await;
    let add = |name: &str, interval| node.add_check(name, interval, || async { Ok::<_, Error>(()) });
    add("0", SECOND).unwrap();
    for (name, interval) in
        [("0", SECOND), ("", SECOND), ("<b>", SECOND), ("a", Duration::ZERO), ("a", Duration::MAX)]
    {
        assert!(matches!(add(name, interval), Err(Error::Config(_))), "{name}, {interval:?}");
    }
    for number in 1..64 {
        add(&number.to_string(), SECOND).unwrap();
    }
    assert!(matches!(add("64", SECOND), Err(Error::Config(_))));
    node.shutdown().await;
    assert!(matches!(add("late", SECOND), Err(Error::Stopping)));
}

#[tokio::test(start_paused = true)]
async fn a_node_is_ready_while_its_optional_service_is_not() {
    let start = async |node: &Cluster| {
        node.state_machine("orders", Counter::<true>::default()).await?;
        let store = start_store(node).await?;
        node.set_optional("shop")?;
        Ok::<_, Error>(store)
    };
    let nodes = TestCluster::start(3, start).await.unwrap();
    soon(nodes.app(0).ready()).await.unwrap();
    assert!(matches!(nodes.node(0).set_optional("shoop"), Err(Error::Config(_))));
    let folder = tempfile::tempdir().unwrap();
    sleep(3 * SECOND).await;
    nodes.node(0).back_up(&folder).await.unwrap();
    assert!(folder.path().join("shop.backup").exists());

    nodes.app(1).shutdown().await;
    nodes.app(2).shutdown().await;
    sleep(10 * SECOND).await;
    assert!(nodes.app(0).health().unwrap_err().to_string().contains("no quorum"));
    assert_eq!(nodes.node(0).health(), Ok(()));
    assert!(nodes.node(0).safe_to_stop().await.unwrap_err().reason().starts_with("shop: "));
    let status = status(nodes.node(0)).await;
    assert_eq!(
        (&status["state"], &status["nodes"][0]["state"]),
        (&json!("degraded"), &json!("ready")),
        "{status:#}"
    );
    assert_eq!(status["services"][0]["optional"], false);
    assert_eq!(status["services"][1]["optional"], true);
    assert_eq!(status["services"][1]["state"], "unavailable");
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_an_optional_service_stops_only_that_service() {
    let start = async |node: &Cluster| {
        let orders = node.state_machine("orders", Counter::<true>::default()).await?;
        let views = node.state_machine("views", Counter::<true>::default()).await?;
        node.set_optional("views")?;
        Ok::<[Node<Counter>; 2], Error>([orders, views])
    };
    let mut nodes = TestCluster::start(3, start).await.unwrap();
    let [orders, views] = nodes.app(0).clone();
    views.propose(u64::MAX).await.unwrap();
    views.propose(1_u64).await.unwrap_err();
    sleep(5 * SECOND).await;
    let has_stopped = |number: &usize| nodes.app(*number)[1].health().is_err_and(|why| why.is_stopped());
    let stopped = (0..3).find(has_stopped).unwrap();

    assert_eq!(orders.propose(1_u64).await.unwrap(), 1);
    for number in 0..3 {
        assert_eq!(nodes.node(number).health(), Ok(()));
    }
    let status = status(nodes.node(0)).await;
    assert_eq!(status["state"], "degraded", "{status:#}");
    assert_eq!(status["findings"][0]["cause"], "service_stopped", "{status:#}");
    assert!(!status.to_string().contains("the total fits"), "{status:#}");
    let began = Instant::now();
    nodes.stop_when_safe(stopped).await.unwrap();
    assert!(began.elapsed() < 5 * SECOND, "{:?}", began.elapsed());
}

const SECOND: Duration = Duration::from_secs(1);
