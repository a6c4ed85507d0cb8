//! History by age, and reclaiming disk space.

use std::sync::Arc;

use quorate_kv::raft::storage::LogConfig;
use quorate_kv::{Config, Error, Handle, Keys, Limits, Log, Member, ServerConfig, Store};
use quorate_transport::MemoryNetwork;
use tokio::time::sleep;

use crate::cluster::{KvCluster, SECOND};
use crate::disk::start;

#[tokio::test(start_paused = true)]
async fn the_history_is_kept_for_its_age_and_no_longer() {
    let mut cluster = KvCluster::formed().await;
    cluster.store = || Store::in_memory().with_history_age(60 * SECOND);
    cluster.outage(SECOND).await;
    let kv = cluster.client(100);
    for _ in 0..10 {
        kv.put("a", vec![0; 300_000]).await.unwrap();
    }
    sleep(40 * SECOND).await;
    kv.put("a", "").await.unwrap();
    cluster.crash(cluster.leader().unwrap());
    sleep(15 * SECOND).await;
    assert_eq!(kv.usage().await.unwrap().oldest_revision, 1);
    sleep(15 * SECOND).await;
    assert_eq!(kv.scan(Keys::all()).at(11).count().await, Ok(1), "it was current 30 s ago");
    assert!(matches!(kv.scan(Keys::all()).at(10).count().await, Err(Error::Compacted { oldest: 11, .. })));
    sleep(40 * SECOND).await;
    assert_eq!(kv.usage().await.unwrap().oldest_revision, 12);
}

#[tokio::test(start_paused = true)]
async fn the_history_expires_although_the_members_restart_more_often_than_its_age() {
    let mut cluster = KvCluster::formed().await;
    cluster.store = || Store::in_memory().with_history_age(60 * SECOND);
    let kv = cluster.client(100);
    kv.put("a", "").await.unwrap();
    let last = kv.put("a", "").await.unwrap();
    for round in 1..=6 {
        cluster.outage(SECOND).await;
        sleep(20 * SECOND).await;
        if round == 2 {
            assert_eq!(kv.usage().await.unwrap().oldest_revision, 1);
        }
    }
    assert_eq!(kv.usage().await.unwrap().oldest_revision, last);
}

#[tokio::test(start_paused = true)]
async fn reclaiming_space_shrinks_the_file_and_keeps_the_data() {
    let directory = tempfile::tempdir().unwrap();
    let length = || directory.path().join("store.redb").metadata().unwrap().len();
    let member = start(directory.path(), true).await.unwrap();
    for round in 0..60u8 {
        member.put([round % 2], vec![round; 400_000]).await.unwrap();
    }
    member.node().snapshot().await.unwrap();
    let (before, expected) = (length(), member.scan(Keys::all()).all().await.unwrap());
    member.set_limits(Limits::default().with_history_bytes_max(1 << 20)).await.unwrap();
    member.reclaim_space().await.unwrap();
    assert!(before > 20 << 20 && length() < 6 << 20, "{before}, then {}", length());
    member.put([2], "").await.unwrap();
    member.shutdown().await;
    let member = start(directory.path(), true).await.unwrap();
    assert_eq!(member.scan(Keys::range([0], [2])).all().await, Ok(expected));
    assert_eq!(member.count(Keys::all()).await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn smaller_segments_shrink_an_existing_log_and_bound_it_under_churn() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let segments = || {
        let files = path.read_dir().unwrap().flatten();
        let segments = files.filter(|file| file.path().extension().is_some_and(|it| it == "segment"));
        segments.filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>()
    };
    let member = start(directory.path(), true).await.unwrap();
    member.set_history_bytes_max(1 << 20).await.unwrap();
    for round in 0..50u8 {
        member.put([round % 2], vec![round; 500_000]).await.unwrap();
    }
    member.shutdown().await;
    drop(member);
    assert!(segments() > 64 << 20);

    let log = Log::open_healing_with(&path, LogConfig::with_segment_bytes(4 << 20)).unwrap();
    let store = Store::open(directory.path().join("store.redb"), 1 << 20).unwrap();
    let mut config = Config::new(1);
    (config.snapshot_after_bytes, config.snapshot_keep_bytes) = (4 << 20, Some(1 << 20));
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let member = Member::start_with(config, log, transport, store, ServerConfig::default()).await.unwrap();
    for round in 0..70u8 {
        member.put([round % 2], vec![round; 500_000]).await.unwrap();
        if round == 4 {
            member.reclaim_space().await.unwrap();
        }
        assert!(round < 5 || segments() <= 25 << 20, "{} bytes in round {round}", segments());
    }
    member.shutdown().await;
    drop(member);
    let member = start(directory.path(), true).await.unwrap();
    assert_eq!(member.get([1]).await.unwrap().unwrap().value, vec![69; 500_000]);
}
