//! The move of a Raft group, a key-value store and a leaderless store from the separate crates to a `Cluster`.

#![expect(clippy::unwrap_used, reason = "the helpers of tests may panic")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate::cluster::{Cluster, Config, Error, TestCluster};
use quorate::core::ClusterId;
use quorate::kv::{self, Handle, Member, ServerConfig};
use quorate::raft::recovery::Backup;
use quorate::raft::storage::Memory;
use quorate::raft::{self, Log, Node};
use quorate::replication::quorum::storage::{Redb, backup};
use quorate::replication::quorum::{self, Keyspace, KeyspaceId, Store};
use quorate::transport::{MemoryNetwork, Transport};
use tokio::time::sleep;

use crate::fixture::{Counter, Deployment, soon};

const GROUP: u64 = 7;

fn transport(cluster: &str) -> Arc<dyn Transport> {
    Arc::new(MemoryNetwork::new(ClusterId::from_name(cluster).unwrap()).join(1.into()))
}

fn raft_config(group: u64) -> raft::Config {
    let mut config = raft::Config::new(1_u64).group(group).members([(1_u64, "")]);
    config.bootstrap_wait = Duration::ZERO;
    config
}

fn keyspaces() -> [(KeyspaceId, Keyspace); 4] {
    [
        ("names".into(), Keyspace::LAST_WRITER),
        ("views".into(), Keyspace::COUNTER),
        ("tags".into(), Keyspace::SET),
        ("fields".into(), Keyspace::MAP),
    ]
}

/// A bare Raft node whose total is 5.
async fn bare_counter(log: Log, cluster: &str) -> Node<Counter> {
    let machine = Counter::<true>::default();
    let node = Node::start(raft_config(GROUP), log.group(GROUP), machine, transport(cluster)).await.unwrap();
    node.propose(5_u64).await.unwrap();
    node
}

/// A bare key-value store with one key. Only its file is on disk.
async fn bare_kv(file: &Path) -> Member {
    let store = kv::Store::open(file, 1 << 20).unwrap();
    let server = ServerConfig::default();
    let member = Member::start_with(raft_config(0), Memory::new(1), transport("old"), store, server).await;
    let member = member.unwrap();
    member.put("key", "value").await.unwrap();
    member
}

/// A bare leaderless store with one key in each keyspace.
async fn bare_store(file: &Path) -> Store {
    let mut config = quorum::Config::single_node(1_u64);
    for (id, keyspace) in keyspaces() {
        config = config.keyspace(id, keyspace);
    }
    let store = Store::start(transport("old"), Redb::open(file).unwrap(), config).await.unwrap();
    soon(store.ready()).await.unwrap();
    store.last_writer("names".into()).unwrap().put("key", "ada").await.unwrap();
    store.counter("views").unwrap().increment("key", 7).await.unwrap();
    store.set("tags").unwrap().add("key", "book").await.unwrap();
    store.map("fields").unwrap().insert("key", "city", "Oslo").await.unwrap();
    store
}

/// A folder with `orders.backup`, `kv.backup` and `shop.backup`. Beside it is `node.backup`, which has one
/// node's storage.
async fn back_up_all(old: &Path) -> PathBuf {
    let folder = old.join("move");
    fs::create_dir(&folder).unwrap();
    let counter = bare_counter(Log::open(old.join("log")).unwrap(), "old").await;
    counter.backup_to(folder.join("orders.backup")).await.unwrap();
    counter.shutdown().await;
    let kv = bare_kv(&old.join("store.redb")).await;
    kv.node().backup_to(folder.join("kv.backup")).await.unwrap();
    kv.shutdown().await;
    let store = bare_store(&old.join("shop.redb")).await;
    store.backup_whole_store(folder.join("shop.backup")).await.unwrap();
    store.backup(old.join("node.backup")).await.unwrap();
    store.shutdown().await;
    folder
}

fn contents(path: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let inside = fs::read_dir(path).into_iter().flatten().flat_map(|entry| contents(&entry.unwrap().path()));
    inside.chain([(path.to_owned(), fs::read(path).ok())]).collect()
}

async fn assert_refused(directory: &Path, data: &str) {
    let before = contents(directory);
    let config = Config::new("test", directory, "memory:seed", "");
    let unused = |_, _| async { Err::<Arc<dyn Transport>, _>("the directory was accepted") };
    let error = Cluster::start_with(config, unused).await.unwrap_err().to_string();
    assert!(error.contains(data) && error.contains("Moving from the separate crates"), "{error}");
    assert!(before == contents(directory), "the files have changed");
}

#[tokio::test(start_paused = true)]
async fn the_directory_of_a_bare_raft_node_is_refused_and_not_changed() {
    // The cluster's name does not matter, and the log need not be where a `Cluster` has its own.
    for (folder, cluster) in [("data/log", "old"), ("data/log", "test"), ("data", "old")] {
        let old = tempfile::tempdir().unwrap();
        let node = bare_counter(Log::open_healing(old.path().join(folder)).unwrap(), cluster).await;
        node.shutdown().await;
        assert_refused(&old.path().join("data"), "Raft group 7").await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_directory_of_a_bare_key_value_store_is_refused_and_not_changed() {
    let old = tempfile::tempdir().unwrap();
    let kv = bare_kv(&old.path().join("store.redb")).await;
    kv.shutdown().await;
    assert_refused(old.path(), "`store.redb`").await;
}

#[tokio::test(start_paused = true)]
async fn the_directory_of_a_bare_leaderless_store_is_refused_and_not_changed() {
    let old = tempfile::tempdir().unwrap();
    let store = bare_store(&old.path().join("1.redb")).await;
    store.shutdown().await;
    assert_refused(old.path(), "`1.redb`").await;
}

#[tokio::test(start_paused = true)]
async fn a_directory_that_a_restore_or_an_interrupted_start_has_prepared_is_accepted() {
    let old = tempfile::tempdir().unwrap();
    let folder = back_up_all(old.path()).await;
    let deployment = Deployment::new();
    drop(Log::open_healing(deployment.path("0/log")).unwrap());
    Backup::restore_file(folder.join("orders.backup"), Log::open(deployment.path("1/log")).unwrap(), 7_u64)
        .unwrap();
    fs::create_dir(deployment.path(2)).unwrap();
    let mut storage = Redb::open(deployment.path("2/shop.quorum.redb")).unwrap();
    backup::restore(old.path().join("node.backup"), &mut storage).unwrap();
    drop(storage);
    for number in 0..3 {
        deployment.start(deployment.config(number)).await.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_backups_of_the_separate_crates_become_services_with_all_their_data() {
    let old = tempfile::tempdir().unwrap();
    let folder = back_up_all(old.path()).await;
    let app = async |node: &Cluster| {
        let orders = node.state_machine("orders", Counter::<true>::default()).await?;
        let kv = node.kv("kv").await?;
        let shop = node.quorum("shop", keyspaces()).await?;
        Ok::<_, Error>((orders, kv, shop))
    };
    let mut cluster = TestCluster::start(3, app).await.unwrap();
    cluster.restore(&folder).await.unwrap();
    cluster.ready().await.unwrap();

    let (orders, kv, shop) = cluster.app(2);
    assert_eq!(orders.propose(1_u64).await.unwrap(), 6);
    assert_eq!(kv.get("key").await.unwrap().unwrap().value, "value");
    assert_eq!(shop.last_writer("names".into()).unwrap().get("key").await.unwrap(), Some("ada".into()));
    assert_eq!(shop.set("tags").unwrap().get("key").await.unwrap().to_vec(), ["book"]);
    assert_eq!(shop.map("fields").unwrap().get("key").await.unwrap().get("city").unwrap(), "Oslo");
    let views = shop.counter("views").unwrap();
    views.increment("key", 1).await.unwrap();
    assert_eq!(views.get("key").await.unwrap(), 8);
}

async fn start_moved(
    deployment: &Deployment,
    number: usize,
    may_bootstrap: bool,
) -> (Cluster, Node<Counter>) {
    let mut config = deployment.config(number);
    config.may_bootstrap = may_bootstrap;
    let node = deployment.start(config).await;
    node.kv("kv").await.unwrap();
    let orders = node.state_machine("orders", Counter::<true>::default()).await.unwrap();
    (node, orders)
}

async fn status_of(node: &Cluster) -> serde_json::Value {
    serde_json::from_str(&node.status_json().await.unwrap()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_misnamed_backup_is_a_problem_until_its_service_has_restored_it() {
    let old = tempfile::tempdir().unwrap();
    let folder = back_up_all(old.path()).await;
    for may_bootstrap in [false, true] {
        let deployment = Deployment::new();
        let staged = deployment.path("0/restore");
        fs::create_dir_all(&staged).unwrap();
        fs::copy(folder.join("kv.backup"), staged.join("kv.backup")).unwrap();
        fs::copy(folder.join("orders.backup"), staged.join("order.backup")).unwrap();
        let mut nodes = Vec::new();
        for number in 0..3 {
            nodes.push(start_moved(&deployment, number, may_bootstrap).await);
        }
        sleep(Duration::from_secs(20)).await;
        assert!(nodes[1].1.health().is_err(), "the service has started empty");
        let status = status_of(&nodes[1].0).await;
        assert_ne!(status["state"], "healthy", "{status:#}");
        assert_eq!(status["findings"][0]["cause"], "backup_unclaimed", "{status:#}");
        let verdict = status["verdict"].as_str().unwrap();
        assert!(verdict.contains("`order.backup`") && verdict.contains("`orders`"), "{verdict}");

        // The finding's next step. A backup of a service that the program lacks is only a warning.
        nodes[0].0.shutdown().await;
        deployment.network.crash(nodes[0].0.node_id());
        fs::rename(staged.join("order.backup"), staged.join("orders.backup")).unwrap();
        fs::copy(folder.join("shop.backup"), staged.join("shop.backup")).unwrap();
        nodes[0] = start_moved(&deployment, 0, may_bootstrap).await;
        soon(async { while status_of(&nodes[1].0).await["state"] != "healthy" {} }).await;
        assert_eq!(nodes[1].1.propose(1_u64).await.unwrap(), 6);
        assert_eq!(status_of(&nodes[1].0).await["findings"][0]["cause"], "backup_unclaimed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_of_another_kind_is_refused_and_stays_in_place() {
    let old = tempfile::tempdir().unwrap();
    back_up_all(old.path()).await;
    for (file, is_leaderless, cause) in [
        ("node.backup", true, "--whole-store"),
        ("move/orders.backup", true, "a backup of a Raft group"),
        ("move/shop.backup", false, "a backup of a leaderless store"),
    ] {
        let deployment = Deployment::new();
        let staged = deployment.path("0/restore/data.backup");
        fs::create_dir_all(deployment.path("0/restore")).unwrap();
        fs::copy(old.path().join(file), &staged).unwrap();
        let node = deployment.start(deployment.config(0)).await;
        let error = if is_leaderless {
            node.quorum("data", keyspaces()).await.unwrap_err()
        } else {
            node.kv("data").await.unwrap_err()
        };
        assert!(error.to_string().contains(cause), "{error}");
        assert!(staged.exists() && !deployment.path("0/data.pending").exists());
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_state_machine_does_not_start_on_the_backup_of_a_key_value_store() {
    let old = tempfile::tempdir().unwrap();
    let folder = back_up_all(old.path()).await;
    let deployment = Deployment::new();
    fs::create_dir_all(deployment.path("0/restore")).unwrap();
    fs::copy(folder.join("kv.backup"), deployment.path("0/restore/orders.backup")).unwrap();
    let node = deployment.start(deployment.config(0)).await;
    let started = soon(node.state_machine("orders", Counter::<true>::default())).await;
    assert!(matches!(started, Err(Error::Start { .. })));
}
