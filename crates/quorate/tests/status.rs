//! The status of the whole cluster. The life-cycle test checks its verdict in each event.

mod canaries;
mod disputes;
mod events;
mod jobs;
mod page;
mod remedies;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use quorate::cluster::{Backups, Cluster, Config, Job, TestCluster};
use quorate::core::{ClusterId, NodeId};
use quorate::kv::Member;
use quorate::replication::quorum::Keyspace;
use quorate::transport::{
    Body, Handler, Incoming, MemoryNetwork, NodeIdentity, Status, StatusCode, Transport,
};
use quorate_operator::protocol::PROTOCOL;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::fixture::{Counter, Counters};

async fn status(node: &Cluster) -> Value {
    serde_json::from_str(&node.status_json().await.expect("it runs")).expect("it is JSON")
}

async fn until(node: &Cluster, holds: impl Fn(&Value) -> bool) -> Value {
    let mut last = status(node).await;
    let waiting = async {
        while !holds(&last) {
            last = status(node).await;
        }
    };
    let ended = timeout(Duration::from_secs(120), waiting).await;
    assert!(ended.is_ok(), "{last:#}");
    last
}

fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().expect("a list").iter().map(|row| row[field].clone()).collect()
}

async fn three_stores() -> TestCluster<Member> {
    TestCluster::start(3, async |node: &Cluster| node.kv("kv").await).await.expect("it forms")
}

#[tokio::test(start_paused = true)]
async fn the_status_has_each_kind_of_service_and_no_key_or_value() {
    let start = async |node: &Cluster| {
        let kv = node.kv("kv").await?;
        node.raft("counter", Counter::<true>::default()).await?;
        let shards = node.sharded::<Counters>("shards").await?;
        node.quorum("users", [("names".into(), Keyspace::LAST_WRITER)]).await?;
        Ok::<_, quorate::cluster::Error>((kv, shards))
    };
    let mut cluster =
        TestCluster::start_with(3, |config| config.zone = Some("east".to_owned()), start).await.unwrap();
    cluster.app(0).0.put("private-key", "private-value").await.unwrap();
    cluster.app(0).1.propose("private-key", 1_u64).await.unwrap();

    let has_sizes = |service: &Value| {
        service["replicas"].as_array().unwrap().iter().all(|it| it["bytes"].as_u64() > Some(0))
    };
    let status = until(cluster.node(1), |it| {
        it["state"] == "healthy" && it["services"].as_array().unwrap().iter().all(has_sizes)
    })
    .await;
    assert!(!status.to_string().contains("private"), "{status:#}");
    assert_eq!(status["fault_tolerance"], 1);
    assert_eq!(column(&status["services"], "kind"), json!(["raft", "kv", "sharded", "quorum"]));
    assert_eq!(column(&status["nodes"], "address"), json!(["memory:1", "memory:2", "memory:3"]));
    assert_eq!(column(&status["nodes"], "zone"), json!(["east", "east", "east"]));
    assert_eq!(column(&status["nodes"], "safe_to_stop"), json!([true, true, true]));
    assert!(status["nodes"][2]["disk_used_bytes"].as_u64() > Some(0));
    let leader = cluster.app(0).0.node().status().leader.unwrap().get() as usize - 1;
    assert_eq!(status["services"][1]["replicas"][leader]["role"], "leader");

    // A node that restarts alone still knows the members of each service.
    for number in 0..3 {
        cluster.crash(number).await;
    }
    cluster.restart(0).await.unwrap();
    let alone = self::status(cluster.node(0)).await;
    assert_eq!(column(&alone["findings"], "cause"), json!(["no_majority"]), "{alone:#}");
    assert_eq!(alone["findings"][0]["services"], json!(["counter", "kv", "shards", "users"]));
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_verdict_follows_the_loss_of_one_node_of_two_and_of_their_disks() {
    let mut cluster = three_stores().await;
    cluster.crash(2).await;
    let degraded = until(cluster.node(0), |it| it["state"] == "degraded").await;
    assert_eq!(degraded["verdict"], "The cluster serves, but node memory:3 does not answer.");
    assert_eq!(degraded["fault_tolerance"], 0);
    assert_eq!(column(&degraded["nodes"], "state"), json!(["ready", "ready", "unreachable"]));
    assert_eq!(column(&degraded["nodes"], "safe_to_stop"), json!([false, false, null]));

    // The survivor has not noticed yet, so this needs a survey that began after the crash.
    cluster.crash(1).await;
    let down = status(cluster.node(0)).await;
    let verdict =
        "The cluster is unavailable: there is no majority for `kv` without nodes memory:2 and memory:3.";
    assert_eq!(down["verdict"], verdict);
    assert!(!down.to_string().contains("remove-node"), "{down:#}");

    cluster.replace_disk(1).await.unwrap();
    cluster.replace_disk_keeping_id(2).await.unwrap();
    for number in 0..3 {
        let lost = until(cluster.node(number), |it| it["findings"][0]["cause"] == "majority_lost").await;
        assert!(lost["next_step"].as_str().unwrap().contains("`quorate-admin recover`"));
        assert_eq!(
            column(&lost["nodes"], "state"),
            json!(["not_ready", "not_ready", "replaced", "not_ready"])
        );
    }
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_spare_is_safe_to_stop_beside_the_only_voter_and_a_stopped_node_has_no_status() {
    let mut cluster = TestCluster::start(1, async |node: &Cluster| node.kv("kv").await).await.unwrap();
    cluster.add_node().await.unwrap();
    let status = until(cluster.node(0), |it| it["state"] == "healthy" && it["nodes"][1].is_object()).await;
    assert_eq!(column(&status["services"][0]["replicas"], "role"), json!(["leader", "spare"]));
    assert_eq!(column(&status["nodes"], "safe_to_stop"), json!([false, true]));
    let node = cluster.node(0).clone();
    cluster.shutdown().await;
    assert!(matches!(node.status_json().await, Err(quorate::cluster::Error::Stopping)));
}

#[tokio::test(start_paused = true)]
async fn jobs_show_their_node_and_result_but_not_their_errors() {
    let cluster = three_stores().await;
    let backups = tempfile::tempdir().unwrap();
    let hour = Duration::from_secs(3600);
    for number in 0..3 {
        cluster
            .node(number)
            .schedule_backups(cluster.app(number), Backups::new(backups.path(), hour))
            .unwrap();
    }
    let leak = Job::every("export", hour, async |_| Err("the password is private".into()));
    cluster.node(2).start_job(cluster.app(2), leak).unwrap();
    until(cluster.node(0), |it| it["backup_age_seconds"].is_u64()).await;
    sleep(Duration::from_secs(5)).await;

    let status = until(cluster.node(0), |it| it["jobs"][0]["result"] == "failed").await;
    assert_eq!(
        status["verdict"],
        "The cluster is healthy, but the job `export` has failed on node memory:3."
    );
    assert!(!status.to_string().contains("private"), "{status:#}");
    assert_eq!(column(&status["jobs"], "name"), json!(["export", "quorate-backups"]));
    assert!(status["jobs"][1]["node"].is_string() && status["jobs"][1]["result"] == "ok", "{status:#}");
    assert!((5..60).contains(&status["backup_age_seconds"].as_u64().unwrap()), "{status:#}");

    let folder = backups.path().read_dir().unwrap().next().unwrap().unwrap().path();
    let manifest: Value =
        serde_json::from_slice(&std::fs::read(folder.join("manifest.json")).unwrap()).unwrap();
    assert_eq!(manifest["services"][0]["bytes"], folder.join("kv.backup").metadata().unwrap().len());
    cluster.shutdown().await;
}

/// Answers the operator's protocol as a release before the previous one does, and counts the calls.
#[derive(Default)]
struct EarlierRelease(AtomicUsize);

#[async_trait::async_trait]
impl Handler for EarlierRelease {
    async fn on_call(&self, _: NodeIdentity, _: Incoming) -> Result<Body, Status> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Err(Status::new(StatusCode::Unsupported, "unknown protocol"))
    }
}

#[tokio::test(start_paused = true)]
async fn an_earlier_release_is_told_to_upgrade_and_gets_one_survey_a_second_from_many_viewers() {
    let directory = tempfile::tempdir().unwrap();
    let network = MemoryNetwork::new(ClusterId::from_name("test").unwrap());
    let earlier = Arc::new(EarlierRelease::default());
    let mut registrations = Vec::new();
    let mut stores = Vec::new();
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let transport: Arc<dyn Transport> = Arc::new(network.join_at(NodeId::new(id), &id.to_string()));
        if id == 3 {
            registrations.push(transport.register(PROTOCOL, earlier.clone()).unwrap());
        }
        let mut config =
            Config::new("test", directory.path().join(id.to_string()), "memory:1,memory:2,memory:3", "");
        config.may_bootstrap = true;
        config.node = Some(NodeId::new(id));
        let node =
            Cluster::start_with(config, async |_, _| Ok::<_, std::io::Error>(transport)).await.unwrap();
        stores.push(node.kv("kv").await.unwrap());
        nodes.push(node);
    }
    let mixed =
        until(&nodes[0], |it| column(&it["nodes"], "state") == json!(["ready", "ready", "unreachable"]))
            .await;
    assert!(mixed["nodes"][2]["reason"].as_str().unwrap().contains("upgrade it to 0.1.5"), "{mixed}");

    sleep(Duration::from_secs(5)).await;
    earlier.0.store(0, Ordering::Relaxed);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(earlier.0.load(Ordering::Relaxed), 0, "no viewer, no query");
    let end = Instant::now() + Duration::from_secs(5);
    // Half of the viewers leave before their answer.
    let view = async |number: u64| {
        while Instant::now() < end {
            let _ = timeout(Duration::from_millis(100 + number % 2 * 5000), nodes[0].status_json()).await;
        }
    };
    join_all((0..50).map(view)).await;
    let queries = earlier.0.load(Ordering::Relaxed);
    // Each survey asks a member without a report by its ID, and again at the seed's address.
    assert!((10..=14).contains(&queries), "{queries}");
}

const SECOND: Duration = Duration::from_secs(1);
