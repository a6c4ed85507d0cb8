//! Scheduled backups.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::cluster::{Backup, Backups, Cluster, Error, Handle, TestCluster};
use quorate::kv::lock::job::JobEvent;
use quorate::raft::recovery;

use crate::embedding::stores;
use crate::fixture::{Counter, Counters, soon};

const INTERVAL: Duration = Duration::from_secs(2);

fn names(directory: &Path) -> Vec<String> {
    let entries = directory.read_dir().expect("it exists");
    let mut names = Vec::from_iter(entries.map(|entry| entry.expect("it is read").file_name()));
    names.sort();
    names.into_iter().map(|name| name.into_string().expect("it is text")).collect()
}

#[tokio::test(start_paused = true)]
async fn a_backup_has_each_service_and_only_the_newest_are_kept() {
    let start_app = async |node: &Cluster| {
        let kv = node.kv("kv").await?;
        node.raft("counter", Counter::<true>::default()).await?;
        node.sharded::<Counters>("shards").await?;
        Ok::<_, Error>(kv)
    };
    let cluster = TestCluster::start(1, start_app).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let foreign = "20200101T000000.000Z-0000000000000001";
    fs::create_dir(directory.path().join(foreign)).unwrap();
    let backups = Backups::new(directory.path(), INTERVAL).keep(2);
    let mut events = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap().events();
    assert!(matches!(soon(events.next()).await, Some(Ok(JobEvent::Acquired(_)))));

    let mut written = Vec::new();
    for number in 1..=3 {
        assert_eq!(soon(events.next()).await, Some(Ok(JobEvent::Succeeded(number))));
        written.extend(names(directory.path()).pop());
    }
    assert_eq!(names(directory.path()), [foreign, &written[1], &written[2]]);
    let newest = directory.path().join(&written[2]);
    assert_eq!(names(&newest), ["counter.backup", "kv.backup", "shards.backup"]);
    recovery::Backup::load(newest.join("counter.backup")).unwrap().check(Counter::<true>::default()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn failing_uploads_neither_pile_up_nor_push_older_backups_out() {
    let cluster = stores(1).await;
    let directory = tempfile::tempdir().unwrap();
    let is_down = Arc::new(AtomicBool::new(false));
    let upload = {
        let is_down = Arc::clone(&is_down);
        move |backup: Backup| {
            assert!(matches!(&backup.files[..], [file] if file.is_file()));
            let is_down = is_down.load(Ordering::Relaxed);
            async move { if is_down { Err("the bucket is down".into()) } else { Ok(()) } }
        }
    };
    let backups = Backups::new(directory.path(), INTERVAL).keep(1).with_upload(upload);
    let mut events = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap().events();
    let mut until =
        async |event: JobEvent| soon(async { while events.next().await != Some(Ok(event.clone())) {} }).await;
    until(JobEvent::Succeeded(1)).await;
    let first = names(directory.path()).remove(0);

    is_down.store(true, Ordering::Relaxed);
    for _ in 0..3 {
        until(JobEvent::Failed("cannot upload the backup: the bucket is down".to_owned())).await;
    }
    assert!(matches!(&names(directory.path())[..], [old, new] if *old == first && new.ends_with(".pending")));

    is_down.store(false, Ordering::Relaxed);
    until(JobEvent::Succeeded(2)).await;
    assert!(matches!(&names(directory.path())[..], [new] if *new > first && !new.ends_with(".pending")));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_starts_empty_keeps_the_backups_of_the_lost_data() {
    let directory = tempfile::tempdir().unwrap();
    let back_up_new_cluster = async || {
        let cluster = stores(1).await;
        let backups = Backups::new(directory.path(), INTERVAL).keep(1);
        let mut events = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap().events();
        soon(async { while events.next().await != Some(Ok(JobEvent::Succeeded(2))) {} }).await;
        cluster.shutdown().await;
        names(directory.path())
    };
    let before = back_up_new_cluster().await;
    let after = back_up_new_cluster().await;
    assert_eq!((before.len(), after.len()), (1, 2));
    assert!(after.contains(&before[0]), "{before:?} is not in {after:?}");
}

#[tokio::test(start_paused = true)]
async fn bad_settings_and_a_second_schedule_are_refused() {
    let cluster = stores(1).await;
    let directory = tempfile::tempdir().unwrap();
    let schedule = |backups: Backups| cluster.node(0).schedule_backups(cluster.app(0), backups);
    let good = Backups::new(directory.path(), INTERVAL);
    for bad in
        [Backups::new("", INTERVAL), Backups::new(directory.path(), Duration::ZERO), good.clone().keep(0)]
    {
        assert!(matches!(schedule(bad), Err(Error::Config(_))));
    }

    let first = schedule(good.clone()).unwrap();
    assert!(matches!(schedule(good.clone()), Err(Error::Config(_))));
    first.shutdown().await;
    schedule(good).unwrap();
    cluster.shutdown().await;
}
