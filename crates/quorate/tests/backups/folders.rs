//! A backup's folder is complete or refused, and the order of the backups decides which are kept.

use quorate::kv::Member;
use quorate::replication::quorum::{Keyspace, KeyspaceId};

use super::*;

#[tokio::test(start_paused = true)]
async fn retention_follows_the_order_of_the_backups_and_not_their_dates() {
    let cluster = stores(1).await;
    let directory = tempfile::tempdir().unwrap();
    let backups = Backups::new(directory.path(), INTERVAL).keep(3);
    let mut events = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap().events();
    let mut written: Vec<String> = Vec::new();
    for (number, days_ahead) in (1..).zip([0, 1, 1, 1, 0, 0, 0]) {
        cluster.set_clock_ahead(0, days_ahead * Duration::from_secs(86_400));
        until(&mut events, JobEvent::Succeeded(number)).await;
        let present = names(directory.path());
        written.push(present.iter().find(|name| !written.contains(*name)).unwrap().clone());
        let mut newest = written[written.len().saturating_sub(3)..].to_vec();
        newest.sort();
        assert_eq!(present, newest, "after run {number}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_lacks_a_file_is_refused_and_a_folder_without_a_manifest_restores() {
    let start_app = async |node: &Cluster| {
        let kv = node.kv("kv").await?;
        node.raft("counter", Counter::<true>::default()).await?;
        Ok::<_, Error>(kv)
    };
    let mut cluster = TestCluster::start(1, start_app).await.unwrap();
    cluster.app(0).put("key", "value").await.unwrap();
    let [directory, bucket] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let target = bucket.path().to_owned();
    let backups = Backups::new(directory.path(), INTERVAL).with_upload(move |backup| {
        // The upload ends before the last file.
        for file in &backup.files[..backup.files.len() - 1] {
            fs::copy(file, target.join(file.file_name().unwrap())).unwrap();
        }
        async { Ok(()) }
    });
    let runner = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap();
    until(&mut runner.events(), JobEvent::Succeeded(1)).await;
    runner.shutdown().await;
    let error = cluster.restore(&bucket).await.unwrap_err().to_string();
    assert!(error.contains("kv.backup is missing"), "{error}");

    // The node that was starting releases its directory.
    tokio::time::sleep(INTERVAL).await;
    let folder = directory.path().join(&names(directory.path())[0]);
    fs::remove_file(folder.join("manifest.json")).unwrap();
    cluster.restore(&folder).await.unwrap();
    assert_eq!(cluster.app(0).get("key").await.unwrap().unwrap().value, "value");
}

async fn start_release(node: &Cluster, keyspaces: &[&str]) -> Result<Member, Error> {
    let kv = node.kv("kv").await?;
    let keyspaces = keyspaces.iter().map(|name| (KeyspaceId::from_name(name), Keyspace::LAST_WRITER));
    node.quorum("carts", Vec::from_iter(keyspaces)).await?;
    Ok(kv)
}

#[tokio::test(start_paused = true)]
async fn a_service_that_cannot_be_read_leaves_a_partial_backup_that_displaces_no_complete_one() {
    let old = async |node: &Cluster| start_release(node, &["open"]).await;
    let new = async |node: &Cluster| start_release(node, &["open", "paid"]).await;
    let mut cluster = TestCluster::start(3, old).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let backups = Backups::new(directory.path(), INTERVAL).keep(1);
    let schedule = |cluster: &TestCluster<Member>| {
        cluster.node(2).schedule_backups(cluster.app(2), backups.clone()).unwrap()
    };
    let runner = schedule(&cluster);
    until(&mut runner.events(), JobEvent::Succeeded(1)).await;
    runner.shutdown().await;
    let complete = names(directory.path()).remove(0);

    // The last old node cannot read the keyspace that the others have added.
    for number in [0, 1] {
        cluster.restart_with(number, new).await.unwrap();
        cluster.ready().await.unwrap();
    }
    cluster.app(0).put("key", "late").await.unwrap();
    let mut events = schedule(&cluster).events();
    let mut partials: Vec<String> = Vec::new();
    while partials.len() < 3 {
        match soon(events.next()).await.unwrap().unwrap() {
            JobEvent::Failed(error) => assert!(error.contains("the service `carts`"), "{error}"),
            JobEvent::Acquired(_) => continue,
            event => panic!("{event:?}"),
        }
        let [first, partial]: [String; 2] = names(directory.path()).try_into().unwrap();
        assert!(first == complete && partial.ends_with(".partial") && !partials.contains(&partial));
        assert_eq!(names(&directory.path().join(&partial)), ["kv.backup", "manifest.json"]);
        partials.push(partial);
    }
    let by_hand = tempfile::tempdir().unwrap();
    let error = cluster.node(2).back_up(&by_hand).await.unwrap_err();
    assert!(matches!(&error, Error::Task { service, .. } if service == "carts"), "{error}");

    cluster.restart_with(2, new).await.unwrap();
    until(&mut schedule(&cluster).events(), JobEvent::Succeeded(2)).await;
    assert!(
        matches!(&names(directory.path())[..], [name] if *name > complete && !name.ends_with(".partial"))
    );

    let mut other = stores(1).await;
    let error = other.restore(&by_hand).await.unwrap_err().to_string();
    assert!(error.contains("the backup is partial") && error.contains("`carts`"), "{error}");
    tokio::time::sleep(INTERVAL).await;
    fs::remove_file(by_hand.path().join("manifest.json")).unwrap();
    other.restore(&by_hand).await.unwrap();
    assert_eq!(other.app(0).get("key").await.unwrap().unwrap().value, "late");
}

#[tokio::test(start_paused = true)]
async fn a_second_backup_into_a_folder_changes_nothing() {
    let cluster = stores(1).await;
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().join("backups/monday");
    cluster.node(0).back_up(&folder).await.unwrap();
    let contents = || ["kv.backup", "manifest.json"].map(|name| fs::read(folder.join(name)).unwrap());
    let before = contents();
    cluster.app(0).put("key", "value").await.unwrap();
    cluster.node(0).back_up(&folder).await.unwrap_err();
    assert_eq!(contents(), before);
}

async fn start_with_cache(node: &Cluster) -> Result<Member, Error> {
    node.kv("cache").await?;
    node.kv("kv").await
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stores_a_service_and_does_not_run_it_makes_no_complete_backup() {
    let mut cluster = TestCluster::start(1, start_with_cache).await.unwrap();
    tokio::time::sleep(INTERVAL).await;
    let rolled_back = async |node: &Cluster| node.kv("kv").await;
    cluster.restart_with(0, rolled_back).await.unwrap();
    cluster.ready().await.unwrap();
    let [by_hand, directory] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let error = cluster.node(0).back_up(&by_hand).await.unwrap_err();
    assert!(matches!(&error, Error::Task { service, .. } if service == "cache"), "{error}");
    assert_eq!(names(by_hand.path()), ["kv.backup", "manifest.json"]);

    let backups = Backups::new(directory.path(), INTERVAL);
    let mut events = cluster.node(0).schedule_backups(cluster.app(0), backups.clone()).unwrap().events();
    assert!(matches!(soon(events.next()).await, Some(Ok(JobEvent::Acquired(_)))));
    let event = soon(events.next()).await;
    assert!(matches!(&event, Some(Ok(JobEvent::Failed(error))) if error.contains("`removing`")), "{event:?}");

    cluster.config_mut(0).removing = vec!["cache".to_owned()];
    cluster.restart(0).await.unwrap();
    let mut events = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap().events();
    until(&mut events, JobEvent::Succeeded(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_rolled_back_node_on_a_new_disk_makes_no_complete_backup() {
    let mut cluster = TestCluster::start(3, start_with_cache).await.unwrap();
    cluster.restart_with(2, async |node: &Cluster| node.kv("kv").await).await.unwrap();
    cluster.replace_disk_keeping_id(2).await.unwrap();
    cluster.ready().await.unwrap();
    let [partial, complete] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let error = cluster.node(2).back_up(&partial).await.unwrap_err();
    assert!(matches!(&error, Error::Task { service, .. } if service == "cache"), "{error}");
    assert_eq!(names(partial.path()), ["kv.backup", "manifest.json"]);

    cluster.config_mut(2).removing = vec!["cache".to_owned()];
    cluster.restart(2).await.unwrap();
    cluster.ready().await.unwrap();
    cluster.node(2).back_up(&complete).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_lacks_the_file_of_the_first_service_is_refused_instead_of_awaiting_init() {
    let mut cluster = stores(1).await;
    let folder = tempfile::tempdir().unwrap();
    cluster.node(0).back_up(&folder).await.unwrap();
    fs::remove_file(folder.path().join("kv.backup")).unwrap();
    let error = cluster.restore(&folder).await.unwrap_err().to_string();
    assert!(error.contains("kv.backup is missing"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_backup_without_a_manifest_outlasts_the_older_ones_that_have_one() {
    let cluster = stores(1).await;
    let directory = tempfile::tempdir().unwrap();
    let backups = Backups::new(directory.path(), INTERVAL).keep(2);
    let mut events = cluster.node(0).schedule_backups(cluster.app(0), backups).unwrap().events();
    until(&mut events, JobEvent::Succeeded(2)).await;
    // As if a node of an earlier release had written it.
    let second = names(directory.path()).remove(1);
    fs::remove_file(directory.path().join(&second).join("manifest.json")).unwrap();
    for number in [3, 4] {
        until(&mut events, JobEvent::Succeeded(number)).await;
        assert_eq!(names(directory.path()).contains(&second), number == 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_truncated_file_or_an_unreadable_manifest_is_refused() {
    for (file, contents, cause) in [
        ("kv.backup", "QR", "truncated"),
        ("manifest.json", "{", "cannot read the manifest"),
        ("manifest.json", r#"{"version":2,"time":"","services":[]}"#, "does not know the manifest's format"),
    ] {
        let mut cluster = stores(1).await;
        let folder = tempfile::tempdir().unwrap();
        cluster.node(0).back_up(&folder).await.unwrap();
        fs::write(folder.path().join(file), contents).unwrap();
        let error = cluster.restore(&folder).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_backup_is_refused() {
    let mut cluster = TestCluster::start(3, start_with_cache).await.unwrap();
    cluster.set_round_trip(Duration::from_millis(20));
    let folder = tempfile::tempdir().unwrap();
    tokio::select! {
        biased;
        () = async { while !folder.path().join("cache.backup").exists() { tokio::time::sleep(Duration::from_millis(1)).await; } } => {}
        result = cluster.node(0).back_up(&folder) => panic!("{result:?}"),
    }
    let error = cluster.restore(&folder).await.unwrap_err().to_string();
    assert!(error.contains("has not finished"), "{error}");
}
