//! The runbook's commands, on a `Cluster` that has each kind of service.

mod bare;
mod hazards;
mod replicas;
mod status;

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use quorate::cluster::{Cluster, Config, Handle};
use quorate_quorum::{Keyspace, KeyspaceId, Level, Store};
use quorate_sharded::{Client, Context, Schema, Shard};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::SECRET;

const CLIENT_SECRET: &str = "101112131415161718191a1b1c1d1e1f";
const USERS: KeyspaceId = KeyspaceId::new(1);
const SERVICES: [&str; 4] = ["kv", "locks", "shards", "users"];
const PATIENCE: Duration = Duration::from_secs(180);

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Texts {
    values: BTreeMap<Vec<u8>, String>,
}

impl Shard for Texts {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = Option<String>;
    const SCHEMA: Schema = Schema::exact();

    fn apply(&mut self, key: &[u8], value: String, _: &Context<'_>) {
        self.values.insert(key.to_vec(), value);
    }

    fn query(&self, key: &[u8], (): (), _: &Context<'_>) -> Option<String> {
        self.values.get(key).cloned()
    }

    fn split(&mut self, at: &[u8]) -> Self {
        Self { values: self.values.split_off(at) }
    }

    fn merge(&mut self, right: Self) {
        self.values.extend(right.values);
    }

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        self.values.iter().map(|(key, value)| (key, value.len() as u64))
    }
}

struct Node {
    cluster: Cluster,
    kv: quorate_kv::Member,
    shards: Client<Texts>,
    users: Store,
}

/// Nodes on loopback with the directories `node0`, `node1` and so on, and a shell beside those.
struct Deployment {
    directory: TempDir,
    addresses: Vec<String>,
    nodes: BTreeMap<usize, Node>,
    size: usize,
    /// The sharded service's own number of replicas.
    replicas: Option<usize>,
    has_formed: bool,
    is_restored: bool,
}

impl Deployment {
    fn new(size: usize) -> Self {
        // Each deployment has its own host, and outgoing connections come from 127.0.0.1. So no other test
        // can take a stopped node's port.
        static HOSTS: AtomicU8 = AtomicU8::new(1);
        let host = format!("127.78.{}.{}", std::process::id() % 256, HOSTS.fetch_add(1, Ordering::Relaxed));
        let host = if cfg!(target_os = "linux") { &host } else { "127.0.0.1" };
        let listeners = Vec::from_iter((0..=size).map(|_| TcpListener::bind((host, 0)).unwrap()));
        let addresses = listeners.iter().map(|it| it.local_addr().unwrap().to_string()).collect();
        let directory = TempDir::new().unwrap();
        fs::write(directory.path().join("member"), SECRET).unwrap();
        fs::write(directory.path().join("client"), CLIENT_SECRET).unwrap();
        Self {
            directory,
            addresses,
            nodes: BTreeMap::new(),
            size,
            replicas: None,
            has_formed: false,
            is_restored: false,
        }
    }

    fn config(&self, number: usize) -> Config {
        let seed =
            if self.has_formed && !self.is_restored { &self.addresses } else { &self.addresses[..self.size] };
        let path = self.directory.path().join(format!("node{number}"));
        let mut config = Config::new("test", path, seed.join(","), SECRET);
        config.listen = self.addresses[number].clone();
        config.client_secret = Some(CLIENT_SECRET.to_owned());
        config.size = self.size;
        config.may_bootstrap = !self.has_formed;
        config
    }

    async fn start_node(&self, number: usize) -> Node {
        let cluster = Cluster::start(self.config(number)).await.unwrap();
        let kv = cluster.kv("kv").await.unwrap();
        cluster.kv("locks").await.unwrap();
        let set_replicas =
            |config: &mut quorate_sharded::Config| config.replicas = self.replicas.unwrap_or(config.replicas);
        let shards = cluster.sharded_with::<Texts>("shards", set_replicas).await.unwrap();
        let users = cluster.quorum("users", [(USERS, Keyspace::LAST_WRITER)]).await.unwrap();
        users.found_cluster().await.unwrap();
        Node { cluster, kv, shards, users }
    }

    async fn start(&mut self, numbers: &[usize]) {
        let starts = join_all(numbers.iter().map(|number| Box::pin(self.start_node(*number))));
        let nodes = timeout(PATIENCE, starts).await.expect("the nodes start");
        self.nodes.extend(numbers.iter().copied().zip(nodes));
        self.has_formed = true;
    }

    /// Returns the node's ID.
    async fn stop(&mut self, number: usize) -> String {
        let node = self.nodes.remove(&number).unwrap();
        node.cluster.shutdown().await;
        node.cluster.node_id().to_string()
    }

    fn erase(&self, number: usize) {
        fs::remove_dir_all(self.directory.path().join(format!("node{number}"))).unwrap();
    }

    async fn run_as(&self, secret: &str, seed: &str, command: &str) -> (i32, Value) {
        let line = format!("{command} --name test --seed {seed} --secret-file {secret} --timeout 1m --json");
        let (status, output, errors) = crate::run(self.directory.path(), &line).await;
        (status, serde_json::from_str(&output).expect(&errors))
    }

    async fn run(&self, command: &str) -> (i32, Value) {
        self.run_as("member", &self.addresses.join(","), command).await
    }

    async fn done(&self, command: &str) -> Value {
        let (status, output) = self.run(command).await;
        assert_eq!(status, 0, "{command}: {output}");
        output
    }

    async fn refused(&self, command: &str, expected_status: i32, cause: &str) {
        let (status, output) = self.run(command).await;
        assert!(
            status == expected_status && output.to_string().contains(cause),
            "{command}: {status} {output}"
        );
    }

    /// Waits until `health` succeeds, and each service survives as many failures as `size` allows.
    async fn until_healthy(&self) {
        let mut last = Value::Null;
        let tolerance = (self.replicas.unwrap_or(self.size) - 1) / 2;
        let wait = async {
            while last["healthy"] != true || last["fault_tolerance"] != tolerance {
                sleep(Duration::from_millis(200)).await;
                last = self.run("health").await.1;
            }
        };
        let ended = timeout(PATIENCE, wait).await;
        assert!(ended.is_ok(), "{last:#}");
    }

    /// Checks that each service lists exactly the running nodes.
    async fn check_members(&self) {
        let mut running = Vec::from_iter(self.nodes.values().map(|node| node.cluster.node_id().to_string()));
        running.sort();
        let ids = |report: &Value| {
            let members = report["members"].as_array().unwrap().iter();
            let mut ids = Vec::from_iter(members.map(|member| member["id"].as_str().unwrap().to_owned()));
            ids.sort();
            ids
        };
        assert_eq!(ids(&self.done("members").await), running);
        for service in SERVICES {
            assert_eq!(ids(&self.done(&format!("members --service {service}")).await), running, "{service}");
        }
    }

    async fn write(&self, value: &'static str) {
        let node = self.nodes.values().next().unwrap();
        node.kv.put("key", value).await.unwrap();
        node.shards.propose("key", value.to_owned()).await.unwrap();
        node.users.last_writer(USERS).unwrap().at(Level::ALL).put("key", value).await.unwrap();
    }

    async fn check_data(&self, value: &str) {
        let node = self.nodes.values().last().unwrap();
        assert_eq!(node.kv.get("key").await.unwrap().unwrap().value, value);
        assert_eq!(node.shards.query("key", ()).await.unwrap().unwrap(), value);
        assert_eq!(node.users.last_writer(USERS).unwrap().get("key").await.unwrap().unwrap(), value);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn all_services_are_checked_backed_up_and_restored_and_lose_a_stopped_node() {
    let mut deployment = Deployment::new(3);
    deployment.start(&[0, 1, 2]).await;
    deployment.until_healthy().await;
    deployment.check_members().await;
    deployment.write("old").await;
    let id = deployment.nodes[&2].cluster.node_id();

    // The seed lists neither node 2 nor its address.
    let first = &deployment.addresses[0];
    let (status, verdict) = deployment.run_as("member", first, &format!("safe-to-stop {id} --wait 1m")).await;
    assert_eq!(status, 0, "{verdict}");
    let (status, error) = deployment.run_as("member", first, &format!("remove-node {id}")).await;
    assert!(status == 1 && error.to_string().contains("is running"), "{error}");
    for command in
        [format!("safe-to-stop {id} --reserve 1m"), "remove-node 9".to_owned(), "backup denied".to_owned()]
    {
        let (status, error) = deployment.run_as("client", first, &command).await;
        assert!(status == 1 && error.to_string().contains("`administer`"), "{command}: {error}");
    }
    for service in SERVICES {
        assert_eq!(deployment.done(&format!("health --service {service}")).await["disputed"], false);
        deployment.done(&format!("safe-to-stop {id} --wait 1m --service {service}")).await;
        deployment.done(&format!("backup {service}.file --service {service}")).await;
        deployment.done(&format!("verify {service}.file")).await;
    }
    deployment.done(&format!("keep-replica {id} --service shards")).await;
    deployment.refused(&format!("keep-replica {id} --service users"), 1, "leaderless").await;
    assert_eq!(deployment.done("remove-node 9").await["removed"], serde_json::json!([]));

    deployment.done("backup monday/").await;
    deployment.refused("backup monday", 1, "exists").await;
    assert_eq!(deployment.done("verify monday").await["services"].as_array().unwrap().len(), SERVICES.len());
    for service in SERVICES {
        let file = deployment.directory.path().join(format!("monday/{service}.backup"));
        let intact = fs::read(&file).unwrap();
        fs::write(&file, &intact[..intact.len() - 1]).unwrap();
        deployment.refused("restore monday new --yes", 4, &format!("{service}.backup")).await;
        fs::write(&file, intact).unwrap();
    }
    let left = |name: &str| deployment.directory.path().join(name).exists();
    assert!(!left("new") && !left("denied") && !left("denied.partial"));

    deployment.write("new").await;
    deployment.stop(2).await;
    assert_eq!(deployment.run("health").await.0, 1);
    deployment.refused(&format!("remove-node {id} --wait 2s"), 3, "has not finished").await;
    deployment.done("verify node2").await;
    deployment.start(&[3]).await;
    assert_eq!(deployment.done(&format!("remove-node {id} --wait 3m")).await["removed"][0], id.to_string());
    deployment.until_healthy().await;
    deployment.check_members().await;
    deployment.check_data("new").await;

    for number in [0, 1, 3] {
        deployment.stop(number).await;
    }
    deployment.refused("restore monday node1 --yes", 1, "empty directory").await;
    (0..4).for_each(|number| deployment.erase(number));
    deployment.done("restore monday node1 --yes").await;
    deployment.is_restored = true;
    deployment.start(&[0, 1, 2]).await;
    deployment.until_healthy().await;
    deployment.check_data("old").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn all_services_recover_from_a_lost_majority_by_the_same_commands() {
    let mut deployment = Deployment::new(3);
    deployment.start(&[0, 1, 2]).await;
    deployment.until_healthy().await;
    deployment.start(&[3]).await;
    deployment.until_healthy().await;
    deployment.write("kept").await;
    // A stop check passes once the other voters have the writes, so the recovery must keep those.
    for number in [1, 2] {
        deployment
            .done(&format!("safe-to-stop {} --wait 1m", deployment.nodes[&number].cluster.node_id()))
            .await;
    }
    let mut ids = Vec::new();
    for number in [2, 1, 3, 0] {
        ids.push(deployment.stop(number).await);
    }
    [1, 2].into_iter().for_each(|number| deployment.erase(number));

    // These services are recovered by hand, and the command for all services then leaves them as they are.
    recover_by_hand(&deployment, "locks").await;
    recover_by_hand(&deployment, "users").await;
    for directory in ["node0", "node3"] {
        let found = deployment.done(&format!("verify {directory}")).await;
        fs::write(deployment.directory.path().join(format!("{directory}.json")), found.to_string()).unwrap();
    }
    deployment.refused("recover node0 --survivors node3.json --yes", 1, "no file describes").await;
    deployment.refused("recover node0 --survivors member --yes", 6, "does not describe").await;
    deployment.refused("recover node0 --survivors node0.json node3.json", 1, "not confirmed").await;
    let mut recovered = Vec::new();
    // The order of the files does not matter, and a repeat changes nothing.
    for arguments in
        ["node0 --survivors node0.json node3.json", "node3 --survivors node3.json node0.json"].repeat(2)
    {
        let done = deployment.done(&format!("recover {arguments} --yes")).await;
        let services = done["services"].as_array().unwrap().iter().filter(|it| it["action"] == "recover");
        recovered.extend(services.map(|service| service["name"].as_str().unwrap().to_owned()));
    }
    recovered.sort();
    assert_eq!(recovered, ["kv", "shards"]);
    deployment.start(&[0, 3, 1]).await;
    deployment.done(&format!("remove-node {} {} --lost --yes --wait 3m", ids[0], ids[1])).await;
    deployment.until_healthy().await;
    deployment.check_members().await;
    deployment.check_data("kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_lost_node_is_given_up_if_only_a_range_has_no_majority_without_it() {
    let mut deployment = Deployment::new(3);
    deployment.replicas = Some(2);
    deployment.start(&[0, 1, 2]).await;
    deployment.until_healthy().await;
    deployment.write("kept").await;
    let holder = deployment.done("sharded status").await["ranges"][0]["nodes"][0].clone();
    let is_holder = |number: &usize| holder == deployment.nodes[number].cluster.node_id().to_string();
    let number = (0..3).find(is_holder).unwrap();
    let id = deployment.stop(number).await;
    deployment.start(&[3]).await;

    let removal = deployment.done(&format!("remove-node {id} --lost --yes --wait 3m")).await;
    assert!(removal["losses"].to_string().contains("shards: range p1"), "{removal}");
    deployment.until_healthy().await;
    deployment.check_members().await;
    deployment.check_data("kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_creates_the_services_once_and_needs_the_nodes_secret() {
    let deployment = Deployment::new(1);
    let mut config = deployment.config(0);
    config.may_bootstrap = false;
    let node = Cluster::start(config).await.unwrap();
    let kv = node.kv("kv").await.unwrap();
    let (status, error) = deployment.run_as("client", &deployment.addresses[0], "init").await;
    assert!(status == 1 && error.to_string().contains("`administer`"), "{error}");
    // It would also create the services that it does not name.
    deployment.refused("init --service other", 1, "leave out --service").await;
    assert!(node.health().is_err());

    assert_eq!(deployment.done("init").await["created"], serde_json::json!(["kv"]));
    kv.put("key", "value").await.unwrap();
    assert_eq!(deployment.done("init").await, serde_json::json!({ "created": [], "existing": ["kv"] }));
    assert_eq!(kv.get("key").await.unwrap().unwrap().value, "value");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_fails_while_a_check_of_the_application_does() {
    let deployment = Deployment::new(1);
    let node = Cluster::start(deployment.config(0)).await.unwrap();
    node.kv("kv").await.unwrap();
    deployment.until_healthy().await;
    node.add_check("port", Duration::from_secs(1), || async { Err::<(), _>("refused") }).unwrap();
    let (status, health) = deployment.run("health").await;
    assert!(status == 1 && health["healthy"] == false, "{health:#}");
    assert!(health["not_ready"].as_array().unwrap().iter().any(|it| it["check"] == "port"), "{health:#}");
}

async fn recover_by_hand(deployment: &Deployment, service: &str) {
    let mut copies = Vec::new();
    for directory in ["node0", "node3"] {
        let found = deployment.done(&format!("inspect {directory}")).await;
        let group = found["groups"].as_array().unwrap().iter().find(|group| group["service"] == service);
        let number = |field: &str| group.map_or(0, |group| group["last"][field].as_u64().unwrap());
        copies.push((number("term"), number("index"), directory));
    }
    copies.sort_unstable();
    let [(.., other), (term, index, best)] = copies[..] else { panic!("two copies") };
    deployment.done(&format!("recover {best} --service {service} --yes")).await;
    deployment
        .done(&format!("rejoin-service {other} --service {service} --recovered {term}/{index} --yes"))
        .await;
}
