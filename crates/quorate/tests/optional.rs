//! An optional service that has stopped holds up only itself, and no operator's task passes over its data.
#![expect(clippy::unwrap_used, reason = "the helpers of a test")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::cluster::{Backup, Backups, Cluster, Error, Replicated, TestCluster};
use quorate::kv::Member;
use quorate::raft::Node;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::fixture::{Counter, soon};

struct App {
    kv: Member,
    clicks: Node<Counter>,
}

/// The optional service's name sorts first.
async fn start_app(node: &Cluster) -> Result<App, Error> {
    let kv = node.kv("kv").await?;
    let clicks = node.state_machine("clicks", Counter::<true>::default()).await?;
    node.set_optional("clicks")?;
    Ok(App { kv, clicks })
}

async fn nodes_with_clicks(count: usize) -> TestCluster<App> {
    let nodes = TestCluster::start_with(count, |it| it.size = count.min(3), start_app).await.unwrap();
    assert_eq!(nodes.app(0).clicks.propose(1_u64).await.unwrap(), 1);
    sleep(SECOND).await;
    nodes
}

async fn stop_clicks(nodes: &TestCluster<App>) {
    for number in nodes.numbers() {
        nodes.app(number).clicks.shutdown().await;
    }
}

fn assert_names_remedy(error: &Error) {
    let text = error.to_string();
    assert!(text.contains("`clicks`") && text.contains("optional service has stopped"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_node_leaves_the_other_services_and_the_removal_names_the_stopped_one() {
    let mut nodes = nodes_with_clicks(4).await;
    stop_clicks(&nodes).await;
    let leaving = nodes.node(3).node_id();
    nodes.stop_when_safe(3).await.unwrap();
    let began = Instant::now();
    let error = nodes.node(0).remove_node(leaving, 60 * SECOND).await.unwrap_err();
    assert!(nodes.app(0).kv.node().members().await.unwrap().get(leaving).is_none());
    assert_names_remedy(&error);
    assert!(began.elapsed() < 60 * SECOND, "no attempt can succeed");

    for number in 0..3 {
        nodes.stop_when_safe(number).await.unwrap();
        nodes.restart(number).await.unwrap();
        nodes.ready().await.unwrap();
    }
    nodes.node(0).remove_node(leaving, 60 * SECOND).await.unwrap();
    assert_eq!(nodes.app(0).clicks.propose(1_u64).await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_backup_saves_the_other_services_and_each_task_names_the_stopped_one() {
    let nodes = nodes_with_clicks(1).await;
    stop_clicks(&nodes).await;
    let folder = tempfile::tempdir().unwrap();
    assert_names_remedy(&nodes.node(0).back_up(&folder).await.unwrap_err());
    assert!(folder.path().join("kv.backup").exists());
    assert_names_remedy(&nodes.node(0).verify().await.unwrap_err());
}

#[tokio::test(start_paused = true)]
async fn scheduled_backups_upload_the_other_services_and_keep_the_last_complete_backup() {
    let nodes = nodes_with_clicks(1).await;
    let directory = tempfile::tempdir().unwrap();
    let uploads = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&uploads);
    let upload = move |backup: Backup| {
        assert!(backup.files.iter().all(|file| file.exists()), "{backup:?}");
        recorded.lock().unwrap().push(backup);
        async { Ok(()) }
    };
    let backups = Backups::new(directory.path(), 10 * SECOND).keep(1).with_upload(upload);
    nodes.node(0).schedule_backups(&nodes.app(0).kv, backups).unwrap();
    let until_uploaded = async |count: usize| {
        while uploads.lock().unwrap().len() < count {
            sleep(SECOND).await;
        }
        sleep(SECOND).await;
    };
    soon(until_uploaded(1)).await;
    stop_clicks(&nodes).await;
    soon(until_uploaded(4)).await;

    let uploads = uploads.lock().unwrap().clone();
    let last = uploads.last().unwrap();
    let files = Vec::from_iter(last.files.iter().map(|file| file.file_name().unwrap()));
    assert_eq!(files, ["manifest.json", "kv.backup"]);
    assert!(last.name.ends_with(".partial"), "{last:?}");
    assert!(directory.path().join(&uploads[0].name).join("clicks.backup").exists());
    assert_eq!(directory.path().read_dir().unwrap().count(), 2);
    let status: Value = serde_json::from_str(&nodes.node(0).status_json().await.unwrap()).unwrap();
    assert_eq!(status["jobs"][0]["result"], "warning", "{status:#}");
}

#[tokio::test(start_paused = true)]
async fn scheduled_backups_pass_to_a_node_on_which_the_service_runs() {
    let nodes = nodes_with_clicks(3).await;
    let directory = tempfile::tempdir().unwrap();
    let uploads = Arc::new(Mutex::new(Vec::<(usize, Backup)>::new()));
    for number in 0..3 {
        let recorded = Arc::clone(&uploads);
        let upload = move |backup: Backup| {
            recorded.lock().unwrap().push((number, backup));
            async { Ok(()) }
        };
        let backups = Backups::new(directory.path(), 10 * SECOND).with_upload(upload);
        nodes.node(number).schedule_backups(&nodes.app(number).kv, backups).unwrap();
    }
    let uploaded = async |index: usize| {
        while uploads.lock().unwrap().len() <= index {
            sleep(SECOND).await;
        }
        uploads.lock().unwrap()[index].clone()
    };
    let (holder, _) = soon(uploaded(0)).await;
    nodes.app(holder).clicks.shutdown().await;

    let (next_holder, backup) = soon(uploaded(1)).await;
    assert_ne!(next_holder, holder);
    assert!(backup.files.iter().any(|file| file.ends_with("clicks.backup")), "{backup:?}");
}

#[tokio::test(start_paused = true)]
async fn the_status_lets_a_node_restart_whose_optional_service_has_stopped() {
    let nodes = nodes_with_clicks(3).await;
    stop_clicks(&nodes).await;
    sleep(3 * SECOND).await;
    nodes.node(0).safe_to_stop().await.unwrap();
    let status: Value = serde_json::from_str(&nodes.node(0).status_json().await.unwrap()).unwrap();
    assert_eq!(status["findings"][0]["cause"], "service_stopped", "{status:#}");
    assert_eq!(status["nodes"][0]["safe_to_stop"], true, "{status:#}");
}

#[tokio::test(start_paused = true)]
async fn nodes_restart_although_the_log_has_the_command_that_stops_their_optional_service() {
    let mut nodes = nodes_with_clicks(3).await;
    nodes.app(0).clicks.propose(u64::MAX).await.unwrap_err();
    sleep(5 * SECOND).await;
    for number in [0, 1, 2, 0, 1, 2] {
        nodes.stop_when_safe(number).await.unwrap();
        nodes.restart(number).await.unwrap();
        nodes.ready().await.unwrap();
        nodes.app(number).kv.put("key", "value").await.unwrap();
    }
}

const SECOND: Duration = Duration::from_secs(1);
