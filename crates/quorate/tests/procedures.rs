//! The operator's tasks in the manual.

use std::fs;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::Duration;

use quorate::cluster::{Cluster, Config, Error, Handle, Replicated};
use quorate::raft::Log;
use quorate::raft::recovery::Backup;
use quorate::replication::quorum::storage::{Redb, backup};
use quorate::replication::quorum::{Keyspace, KeyspaceId, Store};
use tokio::time::sleep;

use crate::fixture::{Counter, Counters, Deployment, soon};

const USERS: KeyspaceId = KeyspaceId::new(1);
const CANARY: &str = "a value that occurs nowhere else";
const MINUTE: Duration = Duration::from_secs(60);

struct Node {
    cluster: Cluster,
    users: Option<Store>,
}

impl Deployment {
    async fn try_node(&self, config: Config, services: &str) -> Result<Node, Error> {
        let (cluster, mut users) = (self.start(config).await, None);
        for name in services.split(' ') {
            match name {
                "kv" => drop(Box::pin(cluster.kv(name)).await?),
                "shards" => drop(Box::pin(cluster.sharded::<Counters>(name)).await?),
                "shards-for-a-restore" => {
                    let start = cluster.sharded_with::<Counters>("shards", |it| it.await_restore = true);
                    drop(Box::pin(start).await?);
                }
                "users" => {
                    users = Some(Box::pin(cluster.quorum(name, [(USERS, Keyspace::LAST_WRITER)])).await?)
                }
                "users-with-one-replica" => {
                    let keyspaces = [(USERS, Keyspace::LAST_WRITER)];
                    let start = cluster.quorum_with("users", keyspaces, |it| it.set_replicas(1));
                    users = Some(Box::pin(start).await?);
                }
                _ => drop(Box::pin(cluster.raft(name, Counter::<true>::default())).await?),
            }
        }
        Ok(Node { cluster, users })
    }

    async fn node(&self, config: Config, services: &str) -> Node {
        let node = Box::pin(self.try_node(config, services)).await.expect("it starts");
        soon(node.cluster.ready()).await.expect("it becomes ready");
        node
    }

    async fn three(&self, services: &str) -> [Node; 3] {
        let node = |node| self.node(self.config(node), services);
        tokio::join!(node(0), node(1), node(2)).into()
    }

    async fn stop(&self, node: &Node) {
        node.cluster.shutdown().await;
        self.network.crash(node.cluster.node_id());
    }

    async fn lose(&self, nodes: [Node; 3]) {
        for (number, node) in nodes.iter().enumerate() {
            self.stop(node).await;
            fs::remove_dir_all(self.path(number)).expect("it exists");
        }
    }
}

/// Changes each copy of the canary near the start of a file.
fn damage(path: &Path) -> usize {
    if let Ok(files) = path.read_dir() {
        return files.map(|file| damage(&file.expect("a file").path())).sum();
    }
    let (mut file, mut bytes) =
        (fs::File::options().read(true).write(true).open(path).expect("a file"), Vec::new());
    (&file).take(4 << 20).read_to_end(&mut bytes).expect("it reads");
    let copies =
        (0..bytes.len()).filter(|at| bytes[*at] == b'a' && bytes[*at..].starts_with(CANARY.as_bytes()));
    copies
        .map(|at| file.seek(SeekFrom::Start(at as u64)).and_then(|_| file.write(b"b")).expect("it writes"))
        .sum()
}

#[tokio::test(start_paused = true)]
async fn a_service_is_added_by_a_rolling_upgrade_and_can_be_deleted_again() {
    let deployment = Deployment::new();
    let mut nodes = deployment.three("a").await;
    let (added, rolled_back) = ("a shards b", "a");
    for (number, services) in [(0, added), (0, rolled_back), (0, added), (1, added), (2, added)] {
        nodes[number].cluster.until_safe_to_stop(MINUTE).await.unwrap();
        deployment.stop(&nodes[number]).await;
        let mut config = deployment.config(number);
        config.may_bootstrap = false;
        nodes[number] = deployment.node(config, services).await;
    }
    assert_eq!(nodes[0].cluster.init(MINUTE).await.unwrap().created, ["b", "shards"]);
    assert_eq!(deployment.client(1).raft::<Counter>("b").unwrap().propose(1).await.unwrap(), 1);
    assert_eq!(deployment.client(2).sharded::<Counters>().unwrap().propose("key", 1).await.unwrap(), 1);

    // It is removed, added again with its data, and no step makes a node unready.
    for services in [added, rolled_back, added] {
        for (number, node) in nodes.iter_mut().enumerate() {
            node.cluster.until_safe_to_stop(MINUTE).await.unwrap();
            deployment.stop(node).await;
            let mut config = deployment.config(number);
            config.removing = vec!["shards".to_owned(), "b".to_owned()];
            *node = deployment.node(config, services).await;
        }
    }
    assert_eq!(deployment.client(4).raft::<Counter>("b").unwrap().propose(1).await.unwrap(), 2);

    for (number, node) in nodes.iter().enumerate() {
        assert!(matches!(node.cluster.delete_service("b").await, Err(Error::Config(_))));
        deployment.stop(node).await;
        let cluster = deployment.start(deployment.config(number)).await;
        cluster.delete_service("b").await.and(cluster.delete_service("b").await).unwrap();
        deployment.stop(&Node { cluster, users: None }).await;
    }
    let _nodes = deployment.three("a shards b").await;
    assert_eq!(deployment.client(3).raft::<Counter>("b").unwrap().propose(1).await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_before_its_cluster_has_formed_starts_again() {
    let deployment = Deployment::new();
    for pause in [Duration::ZERO, MINUTE] {
        let node = deployment.try_node(deployment.config(0), "a shards kv").await.unwrap();
        sleep(pause).await;
        assert!(node.cluster.health().is_err());
        deployment.stop(&node).await;
    }
    deployment.three("a shards kv").await;
}

#[tokio::test(start_paused = true)]
async fn a_service_forms_after_a_restart_although_a_later_one_has_formed_first() {
    let deployment = Deployment::new();
    let start = async |node, services| deployment.try_node(deployment.config(node), services).await.unwrap();
    let nodes: [Node; 3] = tokio::join!(start(0, "a b"), start(1, "b"), start(2, "b")).into();
    soon(nodes[1].cluster.ready()).await.unwrap();
    sleep(MINUTE).await;
    deployment.stop(&nodes[0]).await;
    let first = start(0, "a b").await;
    for node in &nodes[1..] {
        node.cluster.raft("a", Counter::<true>::default()).await.unwrap();
    }
    soon(first.cluster.ready()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_service_with_data_counts_although_its_peers_do_not_run_it() {
    let deployment = Deployment::new();
    for node in deployment.three("a b").await {
        deployment.stop(&node).await;
    }
    let config = deployment.config(0);
    let start = |node| deployment.node(deployment.config(node), "a");
    let (first, _second, _third) = tokio::join!(deployment.try_node(config, "a b"), start(1), start(2));
    sleep(MINUTE).await;
    assert!(first.unwrap().cluster.health().unwrap_err().to_string().starts_with("b: "));
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_lost_ones_id_takes_its_place_in_all_services() {
    let deployment = Deployment::new();
    let nodes = deployment.three("kv shards users").await;
    deployment.stop(&nodes[2]).await;
    fs::remove_dir_all(deployment.path(2)).unwrap();
    let mistaken = deployment.try_node(deployment.config(2), "users").await.unwrap();
    soon(mistaken.users.as_ref().unwrap().found_cluster()).await.unwrap();
    deployment.stop(&mistaken).await;
    let mut config = deployment.config(2);
    config.node = Some(nodes[2].cluster.node_id());
    assert!(deployment.try_node(config.clone(), "users").await.err().unwrap().to_string().contains("erased"));
    sleep(MINUTE).await;
    fs::remove_dir_all(deployment.path(2)).unwrap();
    let _new = deployment.node(config, "kv shards users").await;
    nodes[0].cluster.until_safe_to_stop(MINUTE).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_damaged_log_and_leaderless_store_heal_while_a_service_is_added() {
    let deployment = Deployment::new();
    let nodes = deployment.three("kv users").await;
    nodes[0].users.as_ref().unwrap().last_writer(USERS).unwrap().put("key", CANARY).await.unwrap();
    let kv = deployment.client(1).kv("kv").unwrap();
    for value in [CANARY, "later", "last"] {
        kv.put("key", value).await.unwrap();
    }
    sleep(Duration::from_secs(3)).await;
    deployment.stop(&nodes[2]).await;
    assert!(damage(&deployment.path("2/log")) > 0 && damage(&deployment.path("2/users.quorum.redb")) > 0);
    let healed = deployment.node(deployment.config(2), "kv new users").await;
    sleep(MINUTE).await;
    deployment.stop(&healed).await;
    fs::remove_file(deployment.path("2/users.quorum.damaged")).unwrap();
    assert!(damage(&deployment.path("2/users.quorum.redb")) > 0);
    let mut config = deployment.config(2);
    config.may_bootstrap = false;
    let healed = deployment.node(config, "kv users").await;
    nodes[0].cluster.shutdown_when_safe(MINUTE).await.unwrap();
    assert_eq!(
        healed.users.unwrap().last_writer(USERS).unwrap().get("key").await.unwrap(),
        Some(CANARY.into())
    );
    assert_eq!(kv.get("key").await.unwrap().unwrap().value, "last");
}

#[tokio::test(start_paused = true)]
async fn a_restore_under_another_name_does_not_start_empty() {
    let deployment = Deployment::new();
    let start = async |node| {
        let cluster = deployment.start(deployment.config(node)).await;
        let counter = cluster.raft("a", Counter::<true>::default()).await.unwrap();
        soon(cluster.ready()).await.unwrap();
        counter.backup_to(deployment.path(format!("backup-{node}"))).await.unwrap();
        Node { cluster, users: None }
    };
    deployment.lose(tokio::join!(start(0), start(1), start(2)).into()).await;
    Backup::restore_file(deployment.path("backup-0"), Log::open(deployment.path("0/log")).unwrap(), 7)
        .unwrap();
    let start = async |node| deployment.try_node(deployment.config(node), "a").await.unwrap();
    for _ in 0..2 {
        let nodes: [Node; 3] = tokio::join!(start(0), start(1), start(2)).into();
        sleep(MINUTE).await;
        assert!(nodes.iter().all(|node| node.cluster.health().is_err()));
        assert!(nodes[0].cluster.health().unwrap_err().to_string().contains("--service"));
        for node in &nodes {
            deployment.stop(node).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_sharded_service_and_a_leaderless_store_are_restored_and_do_not_start_empty() {
    let deployment = Deployment::new();
    let nodes = deployment.three("shards users").await;
    let (ids, shards) = (
        nodes.each_ref().map(|node| node.cluster.node_id()),
        deployment.client(1).sharded::<Counters>().unwrap(),
    );
    shards.propose("key", 5).await.unwrap();
    shards.backup_to(deployment.path("shards")).await.unwrap();
    nodes[0].users.as_ref().unwrap().last_writer(USERS).unwrap().put("key", CANARY).await.unwrap();
    for (number, node) in nodes.iter().enumerate() {
        node.users.as_ref().unwrap().backup(deployment.path(format!("users-{number}"))).await.unwrap();
    }
    deployment.lose(nodes).await;

    let start = async |number: usize| {
        let mut config = deployment.config(number);
        config.may_bootstrap = false;
        let waiting = deployment.start(config.clone()).await;
        let store = waiting.quorum("users", []).await.unwrap();
        assert!(tokio::time::timeout(MINUTE, store.ready()).await.is_err());
        deployment.stop(&Node { cluster: waiting, users: None }).await;
        sleep(MINUTE).await;
        config.node = Some(ids[number]);
        let empty = deployment.start(config.clone()).await;
        let store = empty.quorum("users", []).await.unwrap();
        assert!(tokio::time::timeout(MINUTE, store.ready()).await.is_err());
        deployment.stop(&Node { cluster: empty, users: None }).await;
        let file = config.directory.join("users.quorum.redb");
        fs::remove_file(&file).unwrap();
        backup::restore(deployment.path(format!("users-{number}")), &mut Redb::open(file).unwrap()).unwrap();
        Box::pin(deployment.try_node(config, "shards-for-a-restore users")).await.unwrap()
    };
    let nodes = tokio::join!(start(0), start(1), start(2));
    let shards = deployment.client(2).sharded::<Counters>().unwrap();
    shards.propose("key", 1).await.unwrap_err();
    assert!(nodes.0.cluster.health().is_err());
    shards.restore_from(deployment.path("shards")).await.unwrap();
    soon(nodes.0.cluster.ready()).await.unwrap();
    assert_eq!(shards.propose("key", 1).await.unwrap(), 6);
    assert_eq!(
        nodes.0.users.unwrap().last_writer(USERS).unwrap().get("key").await.unwrap(),
        Some(CANARY.into())
    );
}

#[tokio::test(start_paused = true)]
async fn a_leaderless_store_with_one_replica_starts_with_a_higher_size_and_is_not_set_aside() {
    let deployment = Deployment::new();
    deployment.network.set_seed("memory:seed", ["memory:host-0"]);
    let mut config = deployment.config(0);
    config.size = 1;
    // The sharded service's timeouts follow these.
    config.tune = |raft| {
        (raft.election_timeout_min, raft.election_timeout_max) =
            (Duration::from_secs(1), Duration::from_secs(2))
    };
    let node = deployment.node(config, "shards users").await;
    node.users.as_ref().unwrap().last_writer(USERS).unwrap().put("key", CANARY).await.unwrap();
    deployment.stop(&node).await;
    let with_higher_size = deployment.node(deployment.config(0), "users").await;
    deployment.stop(&with_higher_size).await;
    deployment.network.crash(node.cluster.node_id());
    sleep(MINUTE).await;
    assert!(damage(&deployment.path("0/users.quorum.redb")) > 0);
    let mut config = deployment.config(0);
    config.size = 1;
    assert!(matches!(deployment.try_node(config, "users").await, Err(Error::Start { .. })));
    assert!(!deployment.path("0/users.quorum.damaged").exists());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_heal_is_not_ready_beside_a_sound_service() {
    let deployment = Deployment::new();
    let nodes = deployment.three("kv old users").await;
    let kv = deployment.client(1).kv("kv").unwrap();
    for value in [CANARY, "later", "last"] {
        kv.put("key", value).await.unwrap();
    }
    sleep(Duration::from_secs(3)).await;
    deployment.stop(&nodes[2]).await;
    assert!(damage(&deployment.path("2/log")) > 0);
    let config = deployment.config(2);
    fs::write(deployment.path("2/old.toml"), "").unwrap();
    let damaged = deployment.try_node(config, "kv users").await.unwrap();
    sleep(MINUTE).await;
    assert!(damaged.cluster.health().is_err());
    damaged.cluster.delete_service("old").await.unwrap();
    soon(damaged.cluster.ready()).await.unwrap();
    assert!(deployment.path("2/old.toml").exists());
}

#[tokio::test(start_paused = true)]
async fn a_node_keeps_its_id_without_any_group_and_rejoins_a_deleted_service() {
    let deployment = Deployment::new();
    let nodes = deployment.three("a users").await;
    deployment.stop(&nodes[2]).await;
    fs::remove_dir_all(deployment.path("2/log")).unwrap();
    let restarted = deployment.node(deployment.config(2), "a users").await;
    assert_eq!(restarted.cluster.node_id(), nodes[2].cluster.node_id());
    deployment.stop(&restarted).await;

    let (mut mistyped, unused) = (deployment.config(2), |_, _| async { Err("the ID was accepted") });
    mistyped.node = Some(7.into());
    assert!(Cluster::start_with(mistyped, unused).await.unwrap_err().to_string().contains("`node` differs"));
    fs::remove_dir_all(deployment.path("2/log")).unwrap();
    fs::remove_file(deployment.path("2/node-id")).unwrap();
    let mut config = deployment.config(2);
    config.node = Some(7.into());
    assert!(deployment.try_node(config.clone(), "users").await.is_err());
    sleep(MINUTE).await;
    config.node = Some(nodes[2].cluster.node_id());
    deployment.stop(&deployment.node(config, "users").await).await;
    assert!(deployment.path("2/node-id").exists());
    for text in ["", "quorate node 2\n7\n", "quorate node 1\n7x\n"] {
        fs::write(deployment.path("2/node-id"), text).unwrap();
        let error = Cluster::start_with(deployment.config(2), unused).await.unwrap_err();
        assert!(error.to_string().contains("node-id"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_with_another_name_or_kind_does_not_start_empty() {
    let deployment = Deployment::new();
    for node in deployment.three("users a orders").await {
        deployment.stop(&node).await;
    }
    let start = async |node| deployment.try_node(deployment.config(node), "users a order").await.unwrap();
    let nodes: [Node; 3] = tokio::join!(start(0), start(1), start(2)).into();
    sleep(MINUTE).await;
    let cluster = &nodes[0].cluster;
    assert!(cluster.health().unwrap_err().to_string().contains("check its name"));
    for (error, remedy) in [
        (cluster.kv("orders").await.unwrap_err(), "Cluster::raft"),
        (cluster.sharded::<Counters>("orders").await.unwrap_err(), "Cluster::raft"),
        (cluster.quorum("people", []).await.unwrap_err(), "`users`"),
    ] {
        assert!(matches!(error, Error::Config(_)) && error.to_string().contains(remedy), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_whose_data_is_gone_does_not_start_empty() {
    for (service, data, marker) in [
        ("a", "log", "a.raft"),
        ("shards", "log", "shards.sharded"),
        ("users", "users.quorum.redb", "users.quorum"),
    ] {
        let deployment = Deployment::new();
        deployment.network.set_seed("memory:seed", ["memory:host-0"]);
        let mut config = deployment.config(0);
        config.size = 1;
        let node = deployment.node(config.clone(), service).await;
        deployment.stop(&node).await;
        let data = config.directory.join(data);
        fs::remove_dir_all(&data).or_else(|_| fs::remove_file(&data)).unwrap();
        assert!(
            tokio::time::timeout(MINUTE, deployment.node(config.clone(), service)).await.is_err(),
            "{service}"
        );
        sleep(MINUTE).await;
        fs::remove_file(config.directory.join(format!("{marker}.joined"))).unwrap();
        deployment.node(config, service).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leaderless_store_does_not_serve_without_its_only_replica() {
    let deployment = Deployment::new();
    let nodes = deployment.three("users-with-one-replica").await;
    let store = nodes[0].users.as_ref().unwrap();
    for key in 0..20u8 {
        store.last_writer(USERS).unwrap().put(vec![key], CANARY).await.unwrap();
    }
    deployment.stop(&nodes[2]).await;
    assert!(damage(&deployment.path("2/users.quorum.redb")) > 0);
    for size in [3, 1] {
        let mut config = deployment.config(2);
        config.size = size;
        // A node that has to search learns the number of replicas only after its start.
        let error = match deployment.try_node(config, "users-with-one-replica").await {
            Ok(node) => soon(node.cluster.ready()).await.unwrap_err(),
            Err(error) => error,
        };
        assert!(error.to_string().contains("had the only replica"), "{error}");
        sleep(MINUTE).await;
    }
}
