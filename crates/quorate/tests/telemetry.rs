//! The help texts, and recorders of both versions of `metrics`.
#![expect(clippy::unwrap_used, reason = "the helpers of a test")]

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use metrics_025::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use quorate::cluster::{Cluster, Handle};

use crate::fixture::{Deployment, alone, soon};

#[test]
fn each_documented_metric_has_a_help_text_of_its_type() {
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/metrics.md")).unwrap();
    let rows = page.lines().filter(|line| line.starts_with("| `quorate_"));
    let name_and_type = |row: &str| {
        Vec::from_iter(row.split('|').skip(1).take(2).map(|cell| cell.trim().replace('`', ""))).join(" ")
    };
    let mut documented = BTreeSet::from_iter(rows.map(name_and_type));
    // The route writes this one itself.
    assert!(documented.remove("quorate_cluster_healthy gauge"));
    let mut described = BTreeSet::new();
    for line in include_str!("../src/telemetry/help.txt").lines() {
        let columns = Vec::from_iter(line.splitn(3, ' '));
        assert!(columns[2].ends_with('.'), "{line}");
        described.insert(columns[..2].join(" "));
    }
    assert_eq!(Vec::from_iter(described.symmetric_difference(&documented)), [] as [&String; 0]);
}

/// A recorder for 0.25 that keeps the described names, and the sum of a store's proposals.
#[derive(Clone, Default)]
struct Newer {
    described: Arc<Mutex<BTreeSet<String>>>,
    proposals: Arc<AtomicU64>,
}

impl Recorder for Newer {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.described.lock().unwrap().insert(name.as_str().to_owned());
    }

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let is_wanted = key.name() == PROPOSALS && key.labels().any(|label| label.key() == "group");
        if is_wanted { Counter::from_arc(self.proposals.clone()) } else { Counter::noop() }
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// A process has one global recorder, so a test that installs its own runs again in a new process. Returns
/// whether this is that process.
fn is_alone(test: &str) -> bool {
    if std::env::var_os(ALONE).is_some() {
        return true;
    }
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test])
        .env(ALONE, "1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
    false
}

async fn write_once() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = alone(directory.path());
    config.http = Some("127.0.0.1:0".to_owned());
    config.tune = |raft| raft.bootstrap_wait = std::time::Duration::ZERO;
    let cluster = Cluster::start(config).await.unwrap();
    soon(cluster.kv("kv").await.unwrap().put("key", "value")).await.unwrap();
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_programs_recorder_for_0_25_gets_the_series_and_their_help() {
    if !is_alone("telemetry::a_programs_recorder_for_0_25_gets_the_series_and_their_help") {
        return;
    }
    let recorder = Newer::default();
    assert!(metrics_025::set_global_recorder(recorder.clone()).is_ok());
    quorate::telemetry::forward_to_metrics_0_25().unwrap();
    write_once().await;
    assert!(recorder.proposals.load(Ordering::Relaxed) > 0);
    assert!(recorder.described.lock().unwrap().contains(PROPOSALS));
    assert!(quorate::telemetry::forward_to_metrics_0_25().is_err());
}

#[test]
fn forwarding_in_both_directions_is_refused() {
    if !is_alone("telemetry::forwarding_in_both_directions_is_refused") {
        return;
    }
    quorate::telemetry::forward_from_metrics_0_25().unwrap();
    assert!(quorate::telemetry::forward_to_metrics_0_25().is_err());
}

#[tokio::test]
async fn a_programs_recorder_for_0_24_gets_the_series_and_their_help() {
    if !is_alone("telemetry::a_programs_recorder_for_0_24_gets_the_series_and_their_help") {
        return;
    }
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().install_recorder().unwrap();
    write_once().await;
    let text = recorder.render();
    assert!(
        text.contains(&format!("# HELP {PROPOSALS} ")) && text.contains(&format!("\n{PROPOSALS}{{")),
        "{text}"
    );
    // The node has left the other version's recorder to the program too.
    assert!(metrics_025::set_global_recorder(Newer::default()).is_ok());
}

#[tokio::test]
async fn a_program_installs_its_recorder_for_0_25_after_the_start() {
    if !is_alone("telemetry::a_program_installs_its_recorder_for_0_25_after_the_start") {
        return;
    }
    write_once().await;
    assert!(metrics_025::set_global_recorder(Newer::default()).is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_recorder_that_is_installed_between_the_node_and_its_services_gets_all_series() {
    if !is_alone("telemetry::a_recorder_that_is_installed_between_the_node_and_its_services_gets_all_series")
    {
        return;
    }
    let deployment = Deployment::new();
    let mut config = deployment.config(0);
    config.size = 1;
    deployment.network.set_seed("memory:seed", ["memory:host-0"]);
    let cluster = deployment.start(config).await;
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().install_recorder().unwrap();
    let kv = cluster.kv("kv").await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    kv.put("key", "value").await.unwrap();
    let text = recorder.render();
    assert!(text.contains(&format!("\n{PROPOSALS}{{")), "{text}");
    assert!(text.contains(&format!("# HELP {PROPOSALS} ")), "{text}");
    assert_eq!(text.contains("\nquorate_cluster_disk_size_bytes{"), cfg!(unix), "{text}");
}

const PROPOSALS: &str = "quorate_raft_proposals_total";
const ALONE: &str = "TELEMETRY_TEST_IS_ALONE";
