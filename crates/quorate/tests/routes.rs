//! The HTTP routes.

use std::time::Duration;

use quorate::cluster::{Backups, Cluster, Handle};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::fixture::{alone, soon};

async fn ask(cluster: &Cluster, request: &str) -> (u16, String) {
    let mut stream =
        TcpStream::connect(cluster.http_address().expect("it is set")).await.expect("it listens");
    stream.write_all(format!("{request} HTTP/1.1\r\nHost: test\r\n\r\n").as_bytes()).await.expect("it reads");
    let mut answer = String::new();
    soon(stream.read_to_string(&mut answer)).await.expect("it answers");
    (answer[9..12].parse().expect("a status"), answer)
}

#[tokio::test]
async fn the_routes_follow_the_services_beside_idle_connections() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = alone(directory.path());
    config.http = Some("127.0.0.1:0".to_owned());
    let cluster = Cluster::start(config).await.unwrap();
    let (address, mut idle) = (cluster.http_address().unwrap(), Vec::new());
    for _ in 0..50 {
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    assert_eq!((ask(&cluster, "GET /live").await.0, ask(&cluster, "GET /ready").await.0), (200, 503));
    let kv = cluster.kv("kv").await.unwrap();
    let backups = Backups::new(directory.path().join("backups"), Duration::from_secs(3600));
    cluster.schedule_backups(&kv, backups).unwrap();
    soon(cluster.ready()).await.unwrap();
    for (request, status) in
        [("GET /ready?probe", 200), ("HEAD /live", 200), ("POST /ready", 405), ("GET /", 404)]
    {
        assert_eq!(ask(&cluster, request).await.0, status, "{request}");
    }
    let page = ask(&cluster, "GET / HTTP/1.1\r\nAccept: text/html,*/*;q=0.8\r\nIgnored:").await.1;
    assert!(page.contains("content-type: text/html") && page.contains("default-src 'none'"), "{page}");
    let document = ask(&cluster, "GET /status").await.1;
    assert!(document.contains("application/json") && document.contains(r#""state":"healthy""#), "{document}");
    assert_eq!(ask(&cluster, "POST /status").await.0, 405);
    let (status, refusal) = ask(&cluster, "GET /safe-to-stop").await;
    assert!(status == 503 && refusal.contains("not safe to stop: kv: "), "{refusal}");

    quorate::metrics::counter!("own_total", "kind" => "a").increment(2);
    quorate::metrics::describe_gauge!("own_gauge", "Its help.");
    quorate::metrics::gauge!("own_gauge", "kind" => "b").set(3);
    kv.put("key", "value").await.unwrap();
    let metrics = ask(&cluster, "GET /metrics").await.1;
    for line in [
        "own_total{kind=\"a\"} 2",
        "# HELP own_gauge Its help.",
        "own_gauge{kind=\"b\"} 3",
        "# TYPE quorate_raft_commit_duration_seconds histogram",
        "# TYPE quorate_raft_sync_duration_seconds histogram",
    ] {
        assert!(metrics.lines().any(|it| it == line), "{line} is not in {metrics}");
    }
    for family in metrics.lines().filter_map(|line| line.strip_prefix("# TYPE quorate_")?.split(' ').next()) {
        assert!(metrics.contains(&format!("# HELP quorate_{family} ")), "quorate_{family} has no help text");
    }
    let rules =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/kv/alerts.yaml"))
            .unwrap();
    let words = rules.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_');
    for name in words.filter(|word| word.starts_with("quorate_")) {
        assert!(metrics.contains(&format!("\n{name}{{")), "the alerts use {name}, which is not in {metrics}");
    }
    let age = format!("\nquorate_cluster_backup_age_seconds{{node=\"{}\"}} ", cluster.node_id());
    let is_recent = |metrics: String| {
        let value = metrics.split_once(&age).expect("the gauge exists").1.lines().next().expect("a value");
        value.parse().is_ok_and(|seconds: f64| seconds < 120.0)
    };
    soon(async { while !is_recent(ask(&cluster, "GET /metrics").await.1) {} }).await;
    cluster.shutdown().await;
    assert_eq!(soon(idle.pop().unwrap().read(&mut [0])).await.unwrap_or(0), 0);
}

#[tokio::test]
async fn the_routes_name_a_failing_check_without_its_error() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = alone(directory.path());
    config.http = Some("127.0.0.1:0".to_owned());
    config.tune = |raft| raft.bootstrap_wait = Duration::ZERO;
    let cluster = Cluster::start(config).await.unwrap();
    cluster.add_check("database", Duration::from_secs(60), || async { Err::<(), _>("hunter2") }).unwrap();
    cluster.add_check("port", Duration::from_secs(60), || async { Ok::<_, String>(()) }).unwrap();
    cluster.kv("kv").await.unwrap();
    let mut statuses = cluster.watch();
    soon(async { while !statuses.next().await.unwrap().services.iter().any(|it| it.health.is_ok()) {} })
        .await;

    let (code, reason) = ask(&cluster, "GET /ready").await;
    assert!(code == 503 && reason.contains("`database`") && !reason.contains("`port`"), "{reason}");
    assert_eq!(ask(&cluster, "GET /live").await.0, 200);
    let document = ask(&cluster, "GET /status").await.1;
    assert!(document.contains("check_failing") && !(document + &reason).contains("hunter2"));
    let metrics = ask(&cluster, "GET /metrics").await.1;
    for line in [
        "quorate_cluster_check_passes{check=\"database\"} 0",
        "quorate_cluster_check_passes{check=\"port\"} 1",
    ] {
        assert!(metrics.lines().any(|it| it == line), "{line} is not in {metrics}");
    }
    cluster.shutdown().await;
}
