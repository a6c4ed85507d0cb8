//! The status names what is wrong with a canary's program.
#![expect(clippy::unwrap_used, reason = "the helpers of a test")]

use std::marker::PhantomData;

use quorate::cluster::{Error, Handle};
use quorate::raft::{ApplyContext, Node, SerdeStateMachine};
use quorate::sharded::{Context, Shard};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::events::healthy;
use super::*;

trait Command: Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<C: Serialize + DeserializeOwned + Send + Sync + 'static> Command for C {}

#[derive(Serialize, Deserialize)]
enum Original {
    Add { item: String, count: u32 },
    Clear,
}

#[derive(Serialize, Deserialize)]
enum Reordered {
    Clear,
    Add { count: u32, item: String },
}

#[derive(Serialize, Deserialize)]
enum Renamed {
    Add { item: String, amount: u32 },
    Clear,
}

#[derive(Serialize, Deserialize)]
enum Retyped<T> {
    Add { item: String, count: T },
    Clear,
}

#[derive(Serialize, Deserialize)]
enum WithData {
    Add { item: String, count: u32 },
    Clear(bool),
}

#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Orders<C, const VERSION: u32> {
    #[serde(skip)]
    command: PhantomData<C>,
}

impl<C, const VERSION: u32> Default for Orders<C, VERSION> {
    fn default() -> Self {
        Self { command: PhantomData }
    }
}

impl<C: Command, const VERSION: u32> SerdeStateMachine for Orders<C, VERSION> {
    type Command = C;
    type Response = ();
    const APPLICATION_VERSION: u32 = VERSION;

    fn apply(&mut self, _: C, _: &ApplyContext) {}
}

impl<C: Command, const VERSION: u32> Shard for Orders<C, VERSION> {
    type Command = C;
    type Response = ();
    type Query = ();
    type Answer = ();
    const APPLICATION_VERSION: u32 = VERSION;

    fn apply(&mut self, _: &[u8], _: C, _: &Context<'_>) {}

    fn query(&self, _: &[u8], (): (), _: &Context<'_>) {}

    fn split(&mut self, _: &[u8]) -> Self {
        Self::default()
    }

    fn merge(&mut self, _: Self) {}

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        std::iter::empty::<(&[u8], u64)>()
    }
}

async fn start_orders<C: Command, const VERSION: u32>(node: &Cluster) -> Result<(), Error> {
    node.state_machine("orders", Orders::<C, VERSION>::default()).await.map(drop)
}

async fn start_shards<C: Command>(node: &Cluster) -> Result<(), Error> {
    node.sharded::<Orders<C, 0>>("shards").await.map(drop)
}

/// The status must not be healthy at any moment, or `quorate-admin wait` would let the rollout go on.
async fn until_types_differ(cluster: &TestCluster<()>) -> Value {
    let is_named = |status: &Value| {
        assert_ne!(status["state"], "healthy");
        column(&status["findings"], "cause") == json!(["types_differ"])
    };
    until(cluster.node(0), is_named).await
}

#[tokio::test(start_paused = true)]
async fn a_changed_command_is_a_problem_unless_its_version_is_higher() {
    let mut cluster = TestCluster::start(3, start_orders::<Original, 0>).await.unwrap();
    cluster.restart_with(2, start_orders::<Renamed, 0>).await.unwrap();
    let renamed = until_types_differ(&cluster).await;
    assert_eq!(
        renamed["verdict"],
        "The cluster serves, but the command types of `orders` differ in `Add.amount` and `Add.count` between \
         node memory:3 and nodes memory:1 and memory:2, which have the same application version."
    );
    assert_eq!(renamed["services"][0]["state"], "degraded");

    cluster.restart_with(2, start_orders::<WithData, 0>).await.unwrap();
    let verdict = until_types_differ(&cluster).await["verdict"].to_string();
    assert!(verdict.contains("differ in `Clear` and `Clear(..)` between"), "{verdict}");

    cluster.restart_with(2, start_orders::<Reordered, 0>).await.unwrap();
    assert_eq!(healthy(cluster.node(0)).await["findings"], json!([]));
    cluster.restart_with(2, start_orders::<Renamed, 1>).await.unwrap();
    assert_eq!(column(&healthy(cluster.node(0)).await["findings"], "cause"), json!(["versions_differ"]));
}

#[tokio::test(start_paused = true)]
async fn a_changed_type_of_a_value_is_a_problem() {
    let mut cluster = TestCluster::start(3, start_orders::<Original, 0>).await.unwrap();
    cluster.restart_with(2, start_orders::<Retyped<String>, 0>).await.unwrap();
    let verdict = until_types_differ(&cluster).await["verdict"].to_string();
    assert!(verdict.contains("differ in `Add.count: text` and `Add.count: u32` between"), "{verdict}");

    cluster.restart_with(2, start_orders::<Retyped<Vec<u32>>, 0>).await.unwrap();
    let verdict = until_types_differ(&cluster).await["verdict"].to_string();
    assert!(verdict.contains("`Add.count: [u32]`"), "{verdict}");

    cluster.restart_with(2, start_orders::<Retyped<Option<u32>>, 0>).await.unwrap();
    let verdict = until_types_differ(&cluster).await["verdict"].to_string();
    assert!(verdict.contains("`Add.count: Option<u32>`"), "{verdict}");

    cluster.restart_with(2, start_orders::<Retyped<i32>, 0>).await.unwrap();
    until_types_differ(&cluster).await;
    cluster.restart_with(2, start_orders::<Retyped<u32>, 0>).await.unwrap();
    assert_eq!(healthy(cluster.node(0)).await["findings"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_command_that_is_a_single_value_is_compared() {
    let mut cluster = TestCluster::start(3, start_orders::<u64, 0>).await.unwrap();
    cluster.restart_with(2, start_orders::<String, 0>).await.unwrap();
    let verdict = until_types_differ(&cluster).await["verdict"].to_string();
    assert!(verdict.contains("`the command: text` and `the command: u64`"), "{verdict}");
}

#[tokio::test(start_paused = true)]
async fn the_elements_of_a_tuple_command_are_compared() {
    let mut cluster = TestCluster::start(3, start_orders::<(u32, Vec<u8>), 0>).await.unwrap();
    cluster.restart_with(2, start_orders::<(String, Vec<u8>), 0>).await.unwrap();
    until_types_differ(&cluster).await;
    cluster.restart_with(2, start_orders::<(u32, bytes::Bytes), 0>).await.unwrap();
    assert_eq!(healthy(cluster.node(0)).await["findings"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_changed_command_of_a_sharded_service_is_a_problem() {
    let mut cluster = TestCluster::start(3, start_shards::<Original>).await.unwrap();
    cluster.restart_with(2, start_shards::<Renamed>).await.unwrap();
    assert_eq!(until_types_differ(&cluster).await["findings"][0]["services"], json!(["shards"]));
}

/// It keeps its last command, so a program with another type can read neither its log nor its state.
#[derive(Default, Serialize, Deserialize)]
struct Last<T> {
    value: T,
}

impl<T: Command + Default> SerdeStateMachine for Last<T> {
    type Command = T;
    type Response = ();

    fn apply(&mut self, value: T, _: &ApplyContext) {
        self.value = value;
    }
}

async fn start_texts(node: &Cluster) -> Result<Option<Node<Last<String>>>, Error> {
    node.state_machine("last", Last::default()).await.map(Some)
}

async fn start_numbers(node: &Cluster) -> Result<Option<Node<Last<String>>>, Error> {
    node.state_machine("last", Last::<u64>::default()).await.map(|_| None)
}

async fn with_a_private_value() -> TestCluster<Option<Node<Last<String>>>> {
    let cluster = TestCluster::start(3, start_texts).await.unwrap();
    cluster.app(2).as_ref().unwrap().propose("private".to_owned()).await.unwrap();
    cluster
}

#[tokio::test(start_paused = true)]
async fn the_peers_show_that_a_canary_cannot_load_its_state_until_it_starts_again() {
    let mut cluster = with_a_private_value().await;
    cluster.app(2).as_ref().unwrap().snapshot().await.unwrap();
    let error = cluster.restart_with(2, start_numbers).await.unwrap_err();
    assert!(error.to_string().contains("private"), "{error}");
    cluster.crash(2).await;
    // A peer that has restarted since gets the error from the other peer.
    cluster.restart(0).await.unwrap();
    let failed = until(cluster.node(0), |it| it["state"] == "degraded").await;
    let reason = "its program cannot load the stored state of `last`";
    assert_eq!(failed["findings"][0]["summary"], format!("node memory:3 has stopped, because {reason}"));
    assert_eq!(failed["nodes"][2]["reason"], reason);
    assert!(failed["next_step"].as_str().unwrap().contains("older program"), "{failed:#}");
    assert!(!failed.to_string().contains("private") && !failed.to_string().contains("remove-node"));

    // No status is read between the rollback and the crash.
    cluster.restart_with(2, start_texts).await.unwrap();
    cluster.ready().await.unwrap();
    cluster.crash(2).await;
    let crashed = until(cluster.node(0), |it| it["state"] == "degraded").await;
    assert_eq!(column(&crashed["findings"], "cause"), json!(["node_unreachable"]));
}

#[tokio::test(start_paused = true)]
async fn the_peers_show_that_a_canary_cannot_decode_a_command() {
    let mut cluster = with_a_private_value().await;
    cluster.restart_with(2, start_numbers).await.unwrap();
    let stop = timeout(60 * SECOND, cluster.node(2).stopped()).await.unwrap();
    assert!(stop.to_string().contains("private"), "{stop}");
    let failed = until(cluster.node(0), |it| it["findings"][0]["cause"] == "node_failed").await;
    let reason = "its program cannot decode a command or snapshot of `last`, or has panicked";
    assert_eq!(failed["nodes"][2]["reason"], reason);
    assert!(!failed.to_string().contains("private"), "{failed:#}");
}

#[tokio::test(start_paused = true)]
async fn the_peers_show_that_a_canary_cannot_decode_a_command_of_a_range() {
    let mut cluster = TestCluster::start(3, start_shards::<String>).await.unwrap();
    let shards = cluster.client().sharded::<Orders<String, 0>>().unwrap();
    shards.propose("private-key", "private".to_owned()).await.unwrap();
    cluster.restart_with(2, start_shards::<Original>).await.unwrap();
    let failed = until(cluster.node(0), |it| it["findings"][0]["cause"] == "node_failed").await;
    assert!(failed["nodes"][2]["reason"].as_str().unwrap().contains("`shards`"), "{failed:#}");
    assert!(!failed.to_string().contains("private"), "{failed:#}");
}

#[tokio::test(start_paused = true)]
async fn the_peers_show_that_a_canary_cannot_start_its_leaderless_store() {
    use quorate::replication::quorum::Keyspace;

    let as_set = async |node: &Cluster| node.quorum("shop", [("carts".into(), Keyspace::SET)]).await;
    let as_counter = async |node: &Cluster| node.quorum("shop", [("carts".into(), Keyspace::COUNTER)]).await;
    let mut cluster = TestCluster::start(3, as_set).await.unwrap();
    cluster.app(2).set("carts").unwrap().add("ada", "book").await.unwrap();
    healthy(cluster.node(0)).await;
    cluster.restart_with(2, as_counter).await.unwrap_err();
    let failed = until(cluster.node(0), |it| it["findings"][0]["cause"] == "node_failed").await;
    assert!(failed["nodes"][2]["reason"].as_str().unwrap().contains("`shop`"), "{failed:#}");
}

#[derive(Serialize, Deserialize)]
enum Accounts {
    Open { account: String },
    Close { account: String },
    Deposit { account: String, amount: u32 },
}

#[derive(Serialize, Deserialize)]
enum OpenedWithAmount {
    Open { account: String, amount: u32 },
    Close { account: String },
    Deposit { account: String, amount: u32 },
}

#[tokio::test(start_paused = true)]
async fn a_variant_that_gains_the_fields_of_another_variant_is_a_problem() {
    let mut cluster = TestCluster::start(3, start_orders::<Accounts, 0>).await.unwrap();
    cluster.restart_with(2, start_orders::<OpenedWithAmount, 0>).await.unwrap();
    let verdict = until_types_differ(&cluster).await["verdict"].to_string();
    assert!(verdict.contains("differ in `Open.amount` between"), "{verdict}");
}

#[derive(Serialize, Deserialize)]
enum Extended {
    Add { item: String, count: u32, note: Option<String> },
    Remove { item: String },
    Clear,
}

#[tokio::test(start_paused = true)]
async fn a_rollout_that_adds_a_field_and_a_variant_with_a_version_is_healthy_after_each_node() {
    async fn start<C: Command, const VERSION: u32>(node: &Cluster) -> Result<(), Error> {
        start_orders::<C, VERSION>(node).await?;
        node.sharded::<Orders<C, VERSION>>("shards").await.map(drop)
    }
    let mut cluster = TestCluster::start(3, start::<Original, 0>).await.unwrap();
    for number in 0..3 {
        cluster.restart_with(number, start::<Extended, 1>).await.unwrap();
        healthy(cluster.node(0)).await;
    }
    until(cluster.node(0), |it| it["findings"] == json!([])).await;
}

#[derive(Serialize, Deserialize)]
struct Addition {
    item: String,
    count: u32,
}

#[derive(Serialize, Deserialize)]
enum Refactored {
    Add(Box<Addition>),
    Clear,
}

#[tokio::test(start_paused = true)]
async fn a_variant_whose_fields_move_into_a_struct_is_no_problem() {
    let mut cluster = TestCluster::start(3, start_orders::<Original, 0>).await.unwrap();
    cluster.restart_with(2, start_orders::<Refactored, 0>).await.unwrap();
    assert_eq!(healthy(cluster.node(0)).await["findings"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_canary_that_runs_on_after_a_failed_start_quotes_no_data() {
    let mut cluster = with_a_private_value().await;
    cluster.app(2).as_ref().unwrap().snapshot().await.unwrap();
    let start = async |node: &Cluster| Ok::<_, Error>(start_numbers(node).await.unwrap_or_default());
    cluster.restart_with(2, start).await.unwrap();
    for _ in 0..3 {
        let status = status(cluster.node(0)).await;
        assert!(status["state"] == "degraded" && !status.to_string().contains("private"), "{status:#}");
    }
}
