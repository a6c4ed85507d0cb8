//! The services of a cluster, from their start to their stop.

use std::time::Duration;

use quorate::cluster::{Client, Cluster, Error, Event, Handle, Replicated};
use quorate::discovery::Instance;
use quorate::driver::handle::Stop;
use quorate::replication::quorum::admin::Admin;
use quorate::replication::quorum::procedure::MemberChange;
use quorate::replication::quorum::{Keyspace, KeyspaceId, Store};

use crate::fixture::{CLIENT_SECRET, Counter, Counters, Deployment, SECRET, alone, soon};

const USERS: KeyspaceId = KeyspaceId::new(1);

async fn start_everything(deployment: &Deployment, node: usize) -> (Cluster, Store) {
    let cluster = deployment.start(deployment.config(node)).await;
    cluster.kv("a").await.expect("it starts");
    cluster.kv("b").await.expect("it starts");
    cluster.raft("counter", Counter::<true>::default()).await.expect("it starts");
    cluster.sharded::<Counters>("counters").await.expect("it starts");
    cluster.discovery("registry").await.expect("it starts");
    let store = cluster.quorum("users", [(USERS, Keyspace::LAST_WRITER)]).await.expect("it starts");
    soon(cluster.ready()).await.expect("it forms");
    (cluster, store)
}

async fn start_two_services(deployment: &Deployment, node: usize) -> Cluster {
    let cluster = deployment.start(deployment.config(node)).await;
    cluster.raft("a", Counter::<true>::default()).await.expect("it starts");
    cluster.raft("b", Counter::<true>::default()).await.expect("it starts");
    soon(cluster.ready()).await.expect("it forms");
    cluster
}

#[tokio::test(start_paused = true)]
async fn all_kinds_of_service_share_a_node_and_keep_their_data() {
    let deployment = Deployment::new();
    for round in 1..=2 {
        let start = |node| Box::pin(start_everything(&deployment, node));
        let ((a, store), (b, _), (c, _)) = tokio::join!(start(0), start(1), start(2));
        let (client, users) = (deployment.client(round), store.last_writer(USERS).unwrap());
        assert_eq!(client.kv("a").unwrap().put_if_absent("key", "").await.unwrap(), round == 1);
        assert!(client.kv("b").unwrap().get("key").await.unwrap().is_none());
        assert_eq!(client.raft::<Counter>("counter").unwrap().propose(1).await.unwrap(), round);
        assert_eq!(client.sharded::<Counters>().unwrap().propose("key", 1).await.unwrap(), round);
        assert_eq!(users.get("key").await.unwrap().is_none(), round == 1);
        users.put("key", "").await.unwrap();
        let (discovery, instance) = (client.discovery().unwrap(), Instance::new("one", "10.0.0.7:80"));
        let _registration = discovery.register("web", instance, Duration::from_secs(10)).await.unwrap();
        assert_eq!(discovery.watch("web").unwrap().next().await.unwrap().instances().len(), 1);
        a.until_safe_to_stop(Duration::from_secs(60)).await.unwrap();
        for cluster in [a, b, c] {
            assert!(matches!(soon(cluster.shutdown()).await, Stop::Shutdown));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_one_of_three_nodes_stops_when_all_try() {
    let deployment = Deployment::new();
    let start = |node| start_two_services(&deployment, node);
    let (a, b, c) = tokio::join!(start(0), start(1), start(2));
    let stop = async |cluster: &Cluster| cluster.shutdown_when_safe(Duration::from_secs(60)).await.is_ok();
    let stops: [bool; 3] = tokio::join!(stop(&a), stop(&b), stop(&c)).into();
    assert_eq!(stops.into_iter().filter(|has_stopped| *has_stopped).count(), 1);
    assert_eq!(deployment.client(1).raft::<Counter>("b").unwrap().propose(1).await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn health_names_each_service_that_waits() {
    let deployment = Deployment::new();
    let cluster = deployment.start(deployment.config(0)).await;
    assert!(cluster.health().is_err_and(|why| !why.is_stopped()) && cluster.safe_to_stop().await.is_err());
    let mut events = cluster.events();
    cluster.raft("a", Counter::<true>::default()).await.unwrap();
    cluster.raft("b", Counter::<true>::default()).await.unwrap();
    let why = cluster.health().unwrap_err().to_string();
    assert!(why.starts_with("a: ") && why.contains("; b: "), "{why}");
    assert!(
        matches!(events.next().await, Some(Ok(Event::HealthChanged(it))) if it.name == "a" && it.health.is_err())
    );
    let _others = tokio::join!(start_two_services(&deployment, 1), start_two_services(&deployment, 2));
    soon(cluster.ready()).await.unwrap();
    let mut changes = cluster.watch();
    while !soon(changes.next()).await.unwrap().services.iter().all(|it| it.health.is_ok()) {}
}

#[tokio::test(start_paused = true)]
async fn a_failed_service_stops_the_node_and_frees_its_directory() {
    let deployment = Deployment::new();
    let start = |node| start_two_services(&deployment, node);
    let nodes: [Cluster; 3] = tokio::join!(start(0), start(1), start(2)).into();
    let counter = deployment.client(1).raft::<Counter>("b").unwrap();
    counter.propose(1).await.unwrap();
    counter.propose(u64::MAX).await.unwrap_err();
    // Once two nodes have stopped, the third may never learn that the command was committed. So any node may
    // be the one to check.
    let stops = nodes.iter().map(|node| Box::pin(node.stopped()));
    let (stop, index, _) = soon(futures_util::future::select_all(stops)).await;
    let stopped = &nodes[index];
    let reason = stop.to_string();
    assert!(reason.contains("`b`") && reason.contains("the total fits"), "{reason}");
    assert_eq!(stopped.kv("kv").await.unwrap_err().to_string(), reason);
    assert!(stopped.status().services.iter().all(|it| it.health.is_err()));
    assert!(deployment.start(deployment.config(index)).await.node_id() == stopped.node_id());
}

#[tokio::test(start_paused = true)]
async fn unsafe_requests_are_refused_and_take_no_name() {
    let deployment = Deployment::new();
    let cluster = deployment.start(deployment.config(0)).await;
    let field =
        |error| if let Error::Config(error) = error { error.field().to_owned() } else { error.to_string() };
    assert_eq!(field(cluster.raft("a", Counter::<false>::default()).await.unwrap_err()), "SCHEMA");
    cluster.discovery("a").await.unwrap();
    for name in ["a", "A", "", "../a"] {
        assert_eq!(field(cluster.kv(name).await.unwrap_err()), "service");
    }
    assert!(matches!(cluster.discovery("b").await, Err(Error::Start { .. })));
    cluster.kv("b").await.unwrap();

    let connect = |_, _| async { Ok::<_, Error>(cluster.transport().unwrap()) };
    let mut config = deployment.config(1);
    assert!(matches!(Cluster::start_with(config.clone(), connect).await, Err(Error::Start { .. })));
    config.secret = SECRET.to_owned();
    assert_eq!(field(Cluster::start_with(config, connect).await.unwrap_err()), "secret");
}

#[tokio::test]
async fn a_client_cannot_administer_and_a_directory_keeps_its_name() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = alone(directory.path());
    // The start of a node must be possible in a task.
    let cluster = tokio::spawn(Cluster::start(config.clone())).await.unwrap().unwrap();
    let cluster =
        tokio::spawn(async { cluster.kv("kv").await.map(|_| ()).map(|()| cluster) }).await.unwrap().unwrap();
    soon(cluster.ready()).await.unwrap();
    let connect = |secret| Client::new("test", &config.seed, secret).unwrap().kv("kv").unwrap();
    connect(CLIENT_SECRET).put("key", "value").await.unwrap();
    connect(CLIENT_SECRET).set_bytes_max(1 << 30).await.unwrap_err();
    connect(SECRET).set_bytes_max(1 << 30).await.unwrap();
    assert!(matches!(Cluster::start(config.clone()).await, Err(Error::Start { .. })));
    cluster.shutdown().await;

    config.name = "other".to_owned();
    let error = Cluster::start(config).await.unwrap_err();
    assert!(error.to_string().contains("name"), "{error}");
}

/// `quorate-admin --service` and the stored data depend on it.
#[tokio::test(start_paused = true)]
async fn a_services_group_and_file_never_change() {
    let deployment = Deployment::new();
    let start = async |node| {
        let cluster = deployment.start(deployment.config(node)).await;
        cluster.kv("db-0").await.unwrap();
        soon(cluster.ready()).await.map(|()| cluster).unwrap()
    };
    tokio::join!(start(0), start(1), start(2)).0.shutdown().await;
    let directory = deployment.path(0);
    assert_eq!(quorate::raft::Log::open(directory.join("log")).unwrap().groups(), [41_448_534_490_885]);
    assert!(directory.join("db-0.redb").exists());
}

#[tokio::test(start_paused = true)]
async fn a_leaderless_store_serves_its_operator() {
    let deployment = Deployment::new();
    let start = async |node| {
        let cluster = deployment.start(deployment.config(node)).await;
        cluster.quorum("users", [(USERS, Keyspace::LAST_WRITER)]).await.unwrap();
        soon(cluster.ready()).await.unwrap();
        cluster
    };
    let (_a, _b, lost) = tokio::join!(Box::pin(start(0)), Box::pin(start(1)), Box::pin(start(2)));
    let admin = Admin::new(std::sync::Arc::new(deployment.network.join(1.into())), "memory:seed");
    assert!(admin.status().await.unwrap().is_healthy());
    assert_eq!(admin.backup(deployment.path("backup")).await.unwrap().len(), 3);

    deployment.network.isolate(lost.node_id());
    let status = admin.status().await.unwrap();
    let silent = Vec::from_iter(status.nodes.iter().filter(|node| node.details.is_none()));
    assert_eq!(silent.len(), 1);
    assert_eq!(silent[0].address.as_deref(), Some("memory:host-2"));
    let removed = admin.change_members(MemberChange::new().remove_node(lost.node_id())).await.unwrap();
    assert_eq!(removed.unreachable, [lost.node_id()]);
    assert!(admin.status().await.unwrap().is_healthy());
}
