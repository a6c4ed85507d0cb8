//! The manual's steps that move a Raft group, a key-value store and a leaderless store into a `Cluster`.

use std::sync::Arc;

use quorate_kv::{Member, ServerConfig};
use quorate_net::Endpoint;
use quorate_quorum::MemoryStorage;
use quorate_raft::storage::Memory;
use quorate_raft::{ApplyContext, SerdeStateMachine};

use super::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Total {
    total: u64,
}

impl SerdeStateMachine for Total {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, amount: u64, _: &ApplyContext) -> u64 {
        self.total += amount;
        self.total
    }
}

fn keyspaces() -> [(KeyspaceId, Keyspace); 3] {
    [("views".into(), Keyspace::COUNTER), ("tags".into(), Keyspace::SET), ("fields".into(), Keyspace::MAP)]
}

/// Node 1 of a cluster without a name, and its address.
async fn endpoint() -> (Arc<Endpoint>, String) {
    let endpoint = Endpoint::builder(1.into(), 1.into()).bind("127.0.0.1:0").await.unwrap();
    let address = endpoint.local_addr().to_owned();
    (Arc::new(endpoint), address)
}

/// Runs a command on the old node at `seed`.
async fn on_old_node(deployment: &Deployment, seed: &str, command: &str) {
    let line = format!("{command} --seed {seed} --timeout 1m");
    let (status, output, errors) = crate::run(deployment.directory.path(), &line).await;
    assert_eq!(status, 0, "{command}: {output}{errors}");
}

/// Writes `move/orders.backup` from group 7, and `move/kv.backup` from group 0.
async fn back_up_groups(deployment: &Deployment) {
    let (transport, seed) = endpoint().await;
    let config = quorate_raft::Config::new(1).group(7).members([(1, &seed)]);
    let node = quorate_raft::Node::start(config, Memory::new(1), Total::default(), transport).await.unwrap();
    let _server = quorate_raft::client::Server::admin_only(&node).unwrap();
    node.propose(5_u64).await.unwrap();
    on_old_node(deployment, &seed, "backup move/orders.backup --group 7").await;

    let (transport, seed) = endpoint().await;
    let config = quorate_raft::Config::new(1).members([(1, &seed)]);
    let store = quorate_kv::Store::in_memory();
    let server = ServerConfig::default().with_admin();
    let kv = Member::start_with(config, Memory::new(2), transport, store, server).await.unwrap();
    kv.put("key", "value").await.unwrap();
    on_old_node(deployment, &seed, "backup move/kv.backup").await;
}

/// Writes `move/shop.backup`, and the member's own file into `members`.
async fn back_up_store(deployment: &Deployment) {
    let (transport, seed) = endpoint().await;
    let mut config = quorate_quorum::Config::single_node(1_u64);
    for (id, keyspace) in keyspaces() {
        config = config.keyspace(id, keyspace);
    }
    let store = Store::start(transport.clone(), MemoryStorage::random().unwrap(), config).await.unwrap();
    store.ready().await.unwrap();
    let _server = quorate_quorum::admin::Server::start(&store, transport).unwrap();
    store.counter("views").unwrap().increment("key", 7).await.unwrap();
    store.set("tags").unwrap().add("key", "book").await.unwrap();
    store.map("fields").unwrap().insert("key", "city", "Oslo").await.unwrap();
    on_old_node(deployment, &seed, "quorum backup move/shop.backup --whole-store").await;
    on_old_node(deployment, &seed, "quorum backup members").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backups_of_bare_groups_and_a_bare_store_make_one_restore() {
    let deployment = Deployment::new(1);
    fs::create_dir(deployment.directory.path().join("move")).unwrap();
    back_up_groups(&deployment).await;
    back_up_store(&deployment).await;
    let staged = deployment.done("restore move node0 --yes").await;
    assert_eq!(staged["services"].as_array().unwrap().len(), 3);

    let mut config = deployment.config(0);
    config.may_bootstrap = false;
    let cluster = Cluster::start(config).await.unwrap();
    let orders = cluster.state_machine("orders", Total::default()).await.unwrap();
    let kv = cluster.kv("kv").await.unwrap();
    let shop = cluster.quorum("shop", keyspaces()).await.unwrap();
    timeout(PATIENCE, cluster.ready()).await.unwrap().unwrap();
    assert_eq!(orders.propose(1_u64).await.unwrap(), 6);
    assert_eq!(kv.get("key").await.unwrap().unwrap().value, "value");
    assert_eq!(shop.counter("views").unwrap().get("key").await.unwrap(), 7);
    assert_eq!(shop.set("tags").unwrap().get("key").await.unwrap().to_vec(), ["book"]);
    assert_eq!(shop.map("fields").unwrap().get("key").await.unwrap().get("city").unwrap(), "Oslo");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_folder_whose_data_would_be_left_behind_is_not_staged() {
    let deployment = Deployment::new(1);
    let path = |name: &str| deployment.directory.path().join(name);
    let restore = "restore move node0 --yes";
    fs::create_dir(path("move")).unwrap();
    back_up_store(&deployment).await;

    // The members' own files, as the folder and inside it.
    deployment.refused("restore members node0 --yes", 6, "--whole-store").await;
    fs::rename(path("members"), path("move/users")).unwrap();
    deployment.refused(restore, 6, "--whole-store").await;
    fs::remove_dir_all(path("move/users")).unwrap();

    fs::copy(path("move/shop.backup"), path("move/users.backup")).unwrap();
    deployment.refused(restore, 1, "both leaderless stores").await;
    fs::remove_file(path("move/users.backup")).unwrap();

    fs::rename(path("move/shop.backup"), path("move/my.shop.backup")).unwrap();
    deployment.refused(restore, 6, "no service can be named `my.shop`").await;
    assert!(!path("node0").exists());
}
