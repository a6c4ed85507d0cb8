//! The help texts, and a program's own recorder.
#![expect(clippy::unwrap_used, reason = "the helpers of a test")]

use std::collections::BTreeSet;
use std::process::Command;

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
    // The route writes these itself.
    assert!(documented.remove("quorate_cluster_healthy gauge"));
    assert!(documented.remove("quorate_cluster_check_passes gauge"));
    let mut described = BTreeSet::new();
    for line in include_str!("../src/telemetry/help.txt").lines() {
        let columns = Vec::from_iter(line.splitn(3, ' '));
        assert!(columns[2].ends_with('.'), "{line}");
        described.insert(columns[..2].join(" "));
    }
    assert_eq!(Vec::from_iter(described.symmetric_difference(&documented)), [] as [&String; 0]);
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
async fn a_programs_recorder_gets_the_series_and_their_help() {
    if !is_alone("telemetry::a_programs_recorder_gets_the_series_and_their_help") {
        return;
    }
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().install_recorder().unwrap();
    write_once().await;
    let text = recorder.render();
    assert!(
        text.contains(&format!("# HELP {PROPOSALS} ")) && text.contains(&format!("\n{PROPOSALS}{{")),
        "{text}"
    );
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
