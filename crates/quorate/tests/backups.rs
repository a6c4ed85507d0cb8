//! Scheduled backups.

mod folders;
mod versions;

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::cluster::{Backup, Backups, Cluster, Error, Handle, TestCluster};
use quorate::kv::handle::Events;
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
    assert_eq!(names(&newest), ["counter.backup", "kv.backup", "manifest.json", "shards.backup"]);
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
            assert!(matches!(&backup.files[..], [manifest, file] if manifest.is_file() && file.is_file()));
            let is_down = is_down.load(Ordering::Relaxed);
            async move { if is_down { Err("the bucket is down".into()) } else { Ok(()) } }
        }
    };
    let backups = Backups::new(directory.path(), INTERVAL).keep(1).with_upload(upload);
    let mut events = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap().events();
    until(&mut events, JobEvent::Succeeded(1)).await;
    let first = names(directory.path()).remove(0);

    is_down.store(true, Ordering::Relaxed);
    for _ in 0..3 {
        until(&mut events, JobEvent::Failed("cannot upload the backup: the bucket is down".to_owned())).await;
    }
    assert!(matches!(&names(directory.path())[..], [old, new] if *old == first && new.ends_with(".pending")));

    is_down.store(false, Ordering::Relaxed);
    until(&mut events, JobEvent::Succeeded(2)).await;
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

/// Waits for an event, and passes over the others.
async fn until(runner_events: &mut Events<JobEvent>, event: JobEvent) {
    soon(async { while runner_events.next().await != Some(Ok(event.clone())) {} }).await;
}

#[tokio::test(start_paused = true)]
async fn backups_go_on_in_a_full_store_and_each_interval_keeps_one() {
    let cluster = stores(1).await;
    let directory = tempfile::tempdir().unwrap();
    cluster.app(0).set_bytes_max(1).await.unwrap();
    let backups = Backups::new(directory.path(), INTERVAL).keep(3);
    let mut events = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap().events();
    for number in 1..=3 {
        until(&mut events, JobEvent::Succeeded(number)).await;
        assert_eq!(names(directory.path()).len() as u64, number);
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_run_keeps_its_backup_and_writes_no_other() {
    let cluster = stores(1).await;
    let directory = tempfile::tempdir().unwrap();
    let backups = Backups::new(directory.path(), INTERVAL).keep(3);
    let back_up_until_run_3 = async || {
        let runner = cluster.node(0).schedule_backups(cluster.app(0), backups.clone()).unwrap();
        until(&mut runner.events(), JobEvent::Succeeded(3)).await;
        runner.shutdown().await;
        names(directory.path())
    };
    let before = back_up_until_run_3().await;
    for _ in 0..3 {
        // The store is as a crash before the run's record leaves it.
        cluster.app(0).put("quorate/jobs/runs/quorate-backups", "2").await.unwrap();
        assert_eq!(back_up_until_run_3().await, before);
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_cannot_be_deleted_is_reported_and_stops_no_other() {
    let cluster = stores(1).await;
    let directory = tempfile::tempdir().unwrap();
    let backups = Backups::new(directory.path(), INTERVAL).keep(1);
    let runner = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap();
    let mut events = runner.events();
    until(&mut events, JobEvent::Succeeded(1)).await;
    let first = directory.path().join(names(directory.path()).remove(0));
    // Even root cannot delete a file as a folder.
    fs::remove_dir_all(&first).unwrap();
    fs::write(&first, "").unwrap();

    until(&mut events, JobEvent::Succeeded(4)).await;
    let warning = runner.status().warning.unwrap();
    assert!(warning.starts_with("cannot delete an old backup"), "{warning}");
    let left = names(directory.path());
    assert!(matches!(&left[..], [stuck, _newest] if stuck.ends_with(".partial")), "{left:?}");

    fs::remove_file(directory.path().join(&left[0])).unwrap();
    until(&mut events, JobEvent::Succeeded(5)).await;
    assert_eq!(runner.status().warning, None);
}

#[tokio::test(start_paused = true)]
async fn a_lower_keep_frees_space_before_an_attempt_and_a_hung_upload_times_out() {
    let cluster = stores(1).await;
    let directory = tempfile::tempdir().unwrap();
    let backups = Backups::new(directory.path(), INTERVAL);
    let runner = cluster.node(0).schedule_backups(cluster.app(0), backups.clone()).unwrap();
    until(&mut runner.events(), JobEvent::Succeeded(3)).await;
    runner.shutdown().await;
    let before = names(directory.path());

    let hangs = backups.keep(1).with_upload(|_| std::future::pending()).with_timeout(INTERVAL);
    let mut events = cluster.node(0).schedule_backups(cluster.app(0), hangs).unwrap().events();
    until(&mut events, JobEvent::Failed("the run was cancelled after its timeout of 2s".to_owned())).await;
    let after = names(directory.path());
    assert!(matches!(&after[..], [old, new] if *old == before[2] && new.ends_with(".pending")), "{after:?}");
    assert_eq!(cluster.node(0).health(), Ok(()));
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn trying_one_backup_after_another_in_restores_pushes_none_out() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = stores(1).await;
    let backups = Backups::new(directory.path(), INTERVAL).keep(3);
    let runner = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap();
    until(&mut runner.events(), JobEvent::Succeeded(3)).await;
    runner.shutdown().await;
    let before = names(directory.path());

    for (index, name) in before.iter().enumerate().rev() {
        cluster.restore(directory.path().join(name)).await.unwrap();
        cluster.ready().await.unwrap();
        // The restored store has no record of the run that wrote its backup, so it repeats that run.
        let backups = Backups::new(directory.path(), INTERVAL).keep(3);
        let runner = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap();
        until(&mut runner.events(), JobEvent::Succeeded(index as u64 + 1)).await;
        runner.shutdown().await;
        assert_eq!(names(directory.path()), before);
        let newest = cluster.app(0).get("quorate/backups/newest").await.unwrap().unwrap().value;
        let time = std::str::from_utf8(&newest).unwrap();
        assert!(time.len() == 24 && name.starts_with(&time.replace(['-', ':'], "")), "{time}");
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_restored_store_keeps_its_version_and_its_jobs_run_although_it_is_full() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = stores(1).await;
    cluster.app(0).set_bytes_max(1).await.unwrap();
    let backups = Backups::new(directory.path(), INTERVAL).without_history();
    let runner = cluster.node(0).schedule_backups(cluster.app(0), backups.clone()).unwrap();
    until(&mut runner.events(), JobEvent::Succeeded(2)).await;

    cluster.restore(directory.path().join(&names(directory.path())[1])).await.unwrap();
    cluster.ready().await.unwrap();
    assert_eq!(cluster.app(0).status().application_version, 3);
    let runner = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap();
    until(&mut runner.events(), JobEvent::Succeeded(4)).await;
    assert_eq!(names(directory.path()).len(), 4);
}

/// A store without an application version, as after an upgrade.
async fn old_store(count: usize) -> TestCluster<quorate::kv::Member> {
    let hold_back =
        |config: &mut quorate::cluster::Config| config.tune = |raft| raft.withholds_version = true;
    TestCluster::start_with(count, hold_back, async |node: &Cluster| node.kv("kv").await)
        .await
        .expect("it starts")
}

#[tokio::test(start_paused = true)]
async fn a_full_store_that_cannot_commit_version_2_loses_no_backup_to_repeats() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = old_store(1).await;
    let backups = Backups::new(directory.path(), INTERVAL).keep(3);
    let runner = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap();
    until(&mut runner.events(), JobEvent::Succeeded(3)).await;
    let before = names(directory.path());
    let limits = cluster.app(0).usage().await.unwrap().limits;
    cluster.app(0).set_limits(limits.with_bytes_max(1)).await.unwrap();
    tokio::time::sleep(INTERVAL * 5 / 2).await;
    let after = names(directory.path());
    assert!(after.len() == 3 && after[0] == before[2], "{before:?} {after:?}");
}

#[tokio::test(start_paused = true)]
async fn an_upgraded_store_commits_version_2_only_if_it_is_full_after_the_upgrade() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = old_store(1).await;
    let limits = cluster.app(0).usage().await.unwrap().limits;
    cluster.app(0).set_limits(limits.with_bytes_max(1)).await.unwrap();
    cluster.app(0).put("key", "value").await.unwrap_err();
    cluster.app(0).set_limits(limits).await.unwrap();

    cluster.config_mut(0).tune = |_| {};
    cluster.restart(0).await.unwrap();
    let runner = cluster.node(0).schedule_backups(cluster.app(0), Backups::new(directory.path(), INTERVAL));
    let runner = runner.unwrap();
    until(&mut runner.events(), JobEvent::Succeeded(5)).await;
    assert!(cluster.app(0).status().application_version < 2);

    cluster.app(0).set_limits(limits.with_bytes_max(1)).await.unwrap();
    until(&mut runner.events(), JobEvent::Succeeded(7)).await;
    assert_eq!(cluster.app(0).status().application_version, 2);
}
