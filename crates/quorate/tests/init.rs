//! Starting never creates: empty nodes wait for `init` or for a restore.

#![expect(clippy::unwrap_used, reason = "the helpers of tests may panic")]

mod restores;

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::cluster::{Cluster, Config, Error, Handle, InitError, TestCluster};
use quorate::core::{ClusterId, Outcome};
use quorate::raft::storage::Memory;
use quorate::raft::{self, Node, Seed};
use quorate::replication::quorum::{self, Keyspace, MemoryStorage, Store};
use quorate::transport::{MemoryNetwork, Transport};
use tokio::time::{Instant, sleep, timeout};

use crate::fixture::{Counter, Counters, Deployment, soon};

const MINUTE: Duration = Duration::from_secs(60);
const BRIEFLY: Duration = Duration::from_secs(5);

/// Starts a node with the default settings, and a state machine for each name.
async fn start(deployment: &Deployment, number: usize, services: &[&str]) -> Cluster {
    let node = deployment.start(Config::new("test", deployment.path(number), "memory:seed", "")).await;
    for name in services {
        node.raft(name, Counter::<true>::default()).await.unwrap();
    }
    node
}

async fn start_all(deployment: &Deployment, services: &[&str]) -> Vec<Cluster> {
    join_all((0..3).map(|number| start(deployment, number, services))).await
}

async fn stop(deployment: &Deployment, node: &Cluster) {
    node.shutdown().await;
    deployment.network.crash(node.node_id());
}

async fn until_ready(nodes: &[Cluster]) {
    for node in nodes {
        soon(node.ready()).await.unwrap();
    }
}

async fn create(deployment: &Deployment, services: &[&str]) -> Vec<Cluster> {
    let nodes = start_all(deployment, services).await;
    nodes[0].init(MINUTE).await.unwrap();
    until_ready(&nodes).await;
    nodes
}

async fn add(deployment: &Deployment, client: u64, service: &str) -> u64 {
    deployment.client(client).raft::<Counter>(service).unwrap().propose(1).await.unwrap()
}

/// The text of an error after which nothing was created.
async fn refusal(node: &Cluster) -> String {
    let error = node.init(BRIEFLY).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::NotDone, "{error}");
    error.to_string()
}

async fn assert_all_wait(nodes: &[Cluster]) {
    sleep(MINUTE).await;
    assert!(nodes.iter().all(|node| node.health().is_err()));
}

#[tokio::test(start_paused = true)]
async fn nodes_without_their_volumes_wait_and_then_start_on_them() {
    let deployment = Deployment::new();
    let nodes = create(&deployment, &["a"]).await;
    assert_eq!(add(&deployment, 1, "a").await, 1);
    for (number, node) in nodes.iter().enumerate() {
        stop(&deployment, node).await;
        fs::rename(deployment.path(number), deployment.path(format!("volume-{number}"))).unwrap();
    }

    let empty = start_all(&deployment, &["a"]).await;
    assert_all_wait(&empty).await;
    deployment.client(2).raft::<Counter>("a").unwrap().propose(1).await.unwrap_err();
    for (number, node) in empty.iter().enumerate() {
        let reason = node.health().unwrap_err().to_string();
        assert!(reason.contains("`quorate-admin init`") && reason.contains("volumes"), "{reason}");
        stop(&deployment, node).await;
        fs::remove_dir_all(deployment.path(number)).unwrap();
        fs::rename(deployment.path(format!("volume-{number}")), deployment.path(number)).unwrap();
    }

    let nodes = start_all(&deployment, &["a"]).await;
    until_ready(&nodes).await;
    assert_eq!(add(&deployment, 3, "a").await, 2);
}

#[tokio::test(start_paused = true)]
async fn init_needs_no_fixed_wait_and_a_second_call_changes_nothing() {
    let deployment = Deployment::new();
    let began = Instant::now();
    let nodes = start_all(&deployment, &["a", "b"]).await;
    assert_eq!(deployment.client(1).init(MINUTE).await.unwrap().created, ["a", "b"]);
    until_ready(&nodes).await;
    assert!(began.elapsed() < raft::Config::new(1).bootstrap_wait, "{:?}", began.elapsed());
    assert_eq!(add(&deployment, 2, "a").await, 1);

    let again = nodes[2].init(Duration::ZERO).await.unwrap();
    assert!(again.created.is_empty() && again.existing == ["a", "b"], "{again:?}");
    assert_eq!(add(&deployment, 3, "a").await, 2);
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_create_one_cluster() {
    let deployment = Deployment::new();
    let nodes = start_all(&deployment, &["a"]).await;
    for result in join_all(nodes.iter().map(|node| node.init(MINUTE))).await {
        result.unwrap();
    }
    until_ready(&nodes).await;
    assert_eq!((add(&deployment, 1, "a").await, add(&deployment, 2, "a").await), (1, 2));
}

async fn start_each_kind(deployment: &Deployment, number: usize) -> (Cluster, Store) {
    let node = start(deployment, number, &["a"]).await;
    node.sharded::<Counters>("shards").await.unwrap();
    let store = node.quorum("views", [("views".into(), Keyspace::COUNTER)]).await.unwrap();
    (node, store)
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn init_finishes_although_nodes_restart_during_it() {
    for (victims, millis) in [(0..1, 1), (1..3, 150), (1..3, 1010), (0..3, 1), (0..3, 520), (0..3, 1300)] {
        let deployment = Deployment::new();
        let mut nodes = join_all((0..3).map(|number| start_each_kind(&deployment, number))).await;
        sleep(BRIEFLY).await;
        let restart = async {
            sleep(Duration::from_millis(millis)).await;
            for (node, _) in &nodes[victims.clone()] {
                deployment.network.crash(node.node_id());
            }
            for (node, _) in &nodes[victims.clone()] {
                node.shutdown().await;
            }
            for number in victims.clone() {
                nodes[number] = start_each_kind(&deployment, number).await;
            }
        };
        let client = deployment.client(1);
        let (initialized, ()) = tokio::join!(client.init(MINUTE), restart);
        assert!(initialized.is_ok(), "{victims:?} after {millis} ms: {initialized:?}");
        for (node, store) in &nodes {
            soon(store.ready()).await.unwrap();
            soon(node.ready()).await.unwrap();
        }
        assert_eq!(add(&deployment, 2, "a").await, 1);
        assert_eq!(client.sharded::<Counters>().unwrap().propose("key", 1).await.unwrap(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_leaderless_node_names_the_peer_that_does_not_answer() {
    let deployment = Deployment::new();
    let node = start(&deployment, 0, &[]).await;
    node.quorum("views", []).await.unwrap();
    sleep(MINUTE).await;
    let reason = node.health().unwrap_err().to_string();
    assert!(reason.contains("memory:host-1 has not answered"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn init_needs_each_address_of_the_seed_and_size_nodes() {
    let deployment = Deployment::new();
    let mut nodes = join_all((0..2).map(|number| start(&deployment, number, &["a"]))).await;
    assert!(refusal(&nodes[0]).await.contains("memory:host-2 has not answered"));
    deployment.network.set_seed("memory:seed", ["memory:host-0", "memory:host-1"]);
    assert!(refusal(&nodes[0]).await.contains("found 2 of the 3"));

    // A refused call has left no permit behind.
    deployment.network.set_seed("memory:seed", ["memory:host-0", "memory:host-1", "memory:host-2"]);
    nodes.push(start(&deployment, 2, &["a"]).await);
    assert_all_wait(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn init_needs_a_member_that_the_seed_does_not_list() {
    let deployment = Deployment::new();
    let nodes = create(&deployment, &["a"]).await;
    let listed = ["memory:host-0", "memory:host-1", "memory:host-2"];
    deployment.network.set_seed("memory:seed", listed.into_iter().chain(["memory:host-3"]));
    let spare = start(&deployment, 3, &["a"]).await;
    soon(spare.ready()).await.unwrap();
    deployment.network.set_seed("memory:seed", listed);
    for node in &nodes {
        node.raft("b", Counter::<true>::default()).await.unwrap();
    }
    let id = spare.node_id();
    assert!(refusal(&nodes[0]).await.contains(&format!("node {id} does not run it")));
    stop(&deployment, &spare).await;
    assert!(refusal(&nodes[0]).await.contains(&format!("the member {id} has not answered")));
    nodes[0].remove_node(id, MINUTE).await.unwrap();
    assert_eq!(nodes[0].init(MINUTE).await.unwrap().created, ["b"]);
}

/// A node of the previous release refuses the protocol in the same way.
#[tokio::test(start_paused = true)]
async fn init_creates_nothing_beside_a_process_that_cannot_answer_it() {
    let deployment = Deployment::new();
    let nodes = join_all((0..2).map(|number| start(&deployment, number, &["a"]))).await;
    let _other = deployment.network.join_at(7.into(), "host-2");
    assert!(refusal(&nodes[0]).await.contains("has yet to be upgraded"));
}

#[tokio::test(start_paused = true)]
async fn an_added_service_awaits_init_while_the_nodes_stay_ready() {
    let deployment = Deployment::new();
    let mut nodes = create(&deployment, &["a"]).await;
    for number in 0..3 {
        if number > 0 {
            assert!(refusal(&nodes[0]).await.contains("b: node"));
        }
        soon(nodes[number].stop()).await.unwrap();
        stop(&deployment, &nodes[number]).await;
        // The order of the starts does not matter.
        nodes[number] = start(&deployment, number, &["b", "a"]).await;
        until_ready(&nodes).await;
    }
    // So does a node whose disk is replaced meanwhile.
    stop(&deployment, &nodes[2]).await;
    fs::remove_dir_all(deployment.path(2)).unwrap();
    let lost = std::mem::replace(&mut nodes[2], start(&deployment, 2, &["b", "a"]).await).node_id();
    until_ready(&nodes).await;
    nodes[0].remove_node(lost, MINUTE).await.unwrap();
    deployment.client(1).raft::<Counter>("b").unwrap().propose(1).await.unwrap_err();

    let initialized = nodes[1].init(MINUTE).await.unwrap();
    assert!(initialized.created == ["b"] && initialized.existing == ["a"], "{initialized:?}");
    assert_eq!(add(&deployment, 2, "b").await, 1);
}

#[tokio::test(start_paused = true)]
async fn init_does_not_replace_a_service_that_a_node_remembers() {
    let deployment = Deployment::new();
    let nodes = create(&deployment, &["a"]).await;
    sleep(BRIEFLY).await;
    for (number, node) in nodes.iter().enumerate() {
        stop(&deployment, node).await;
        let lost = if number == 1 { deployment.path("1/log") } else { deployment.path(number) };
        fs::remove_dir_all(lost).unwrap();
    }
    let nodes = start_all(&deployment, &["a"]).await;
    let error = nodes[0].init(MINUTE).await.unwrap_err();
    assert!(
        matches!(&error, Error::Init(InitError::Refused(reason)) if reason.contains("lost its data")),
        "{error}"
    );
    assert_all_wait(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn each_kind_is_created_by_init_and_restored_without_a_setting() {
    let app = async |node: &Cluster| {
        let kv = node.kv("kv").await?;
        let shards = node.sharded::<Counters>("shards").await?;
        let store = node.quorum("views", [("views".into(), Keyspace::COUNTER)]).await?;
        Ok::<_, Error>((kv, shards, store))
    };
    let mut nodes = TestCluster::start_with(3, |it| it.may_bootstrap = false, app).await.unwrap();
    nodes.app(0).0.put("key", "value").await.unwrap();
    nodes.app(0).1.propose("key", 5).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    nodes.node(0).back_up(&folder).await.unwrap();

    nodes.restore(&folder).await.unwrap();
    // No call is served from an empty state meanwhile, and `init` does not interfere.
    let call = async {
        loop {
            if let Ok(total) = nodes.app(2).1.propose("key", 0).await {
                break total;
            }
        }
    };
    let (initialized, total) = tokio::join!(nodes.node(1).init(MINUTE), soon(call));
    assert_eq!((initialized.unwrap().created.len(), total), (0, 5));
    nodes.ready().await.unwrap();
    assert_eq!(nodes.app(2).0.get("key").await.unwrap().unwrap().value, "value");
}

#[tokio::test(start_paused = true)]
async fn a_bare_group_and_a_bare_store_wait_for_init() {
    const SEED: &str = "memory:1, memory:2, memory:3";
    let network = MemoryNetwork::new(ClusterId::new(1));
    let start = async |id: u64| {
        let transport: Arc<dyn Transport> = Arc::new(network.join(id.into()));
        let config = raft::Config::new(id).seed(Seed::new(SEED, 3));
        let machine = Counter::<true>::default();
        let node =
            Node::start(config, Memory::new(u128::from(id)), machine, transport.clone()).await.unwrap();
        let builder =
            Store::builder(transport, MemoryStorage::random().unwrap(), quorum::Config::for_node(id));
        (node, builder.seed(quorum::Seed::new(SEED, 3)).start().await.unwrap())
    };
    let nodes = join_all((1..=3).map(start)).await;
    assert!(timeout(MINUTE, nodes[0].1.ready()).await.is_err());
    assert!(nodes[0].0.health().is_err());

    let initialized = raft::init(Arc::new(network.join(9.into())), SEED, MINUTE).await;
    assert_eq!(initialized.unwrap().created, ["group 0", "store 0x0020"]);
    assert_eq!(nodes[0].0.propose(1_u64).await.unwrap(), 1);
    soon(nodes[0].1.ready()).await.unwrap();
}

#[test]
fn a_config_with_the_settings_that_init_has_replaced_loads() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.toml");
    for (awaits_restore, may_bootstrap) in [(true, false), (false, true)] {
        fs::write(&file, format!("may_bootstrap = true\nawait_restore = {awaits_restore}\nadding = ['a']"))
            .unwrap();
        assert_eq!(Config::from_file(&file).unwrap().may_bootstrap, may_bootstrap);
    }
}
