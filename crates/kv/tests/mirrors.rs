//! A local copy of some keys, through a slow start, outages, compaction and a restore.

use std::sync::Arc;

use quorate_kv::handle::{Mirror, MirrorEvent};
use quorate_kv::raft::storage::Memory;
use quorate_kv::{Config, Handle, Keys, Kv, Member, Op, Txn};
use quorate_transport::MemoryNetwork;
use tokio::time::{sleep, timeout};

use crate::api::on_both;
use crate::cluster::{KvCluster, SECOND};

fn contents(mirror: &Mirror) -> String {
    let entries = mirror.entries().unwrap();
    let texts =
        entries.iter().map(|entry| format!("{}={}", entry.key.escape_ascii(), entry.value.escape_ascii()));
    Vec::from_iter(texts).join(" ")
}

#[tokio::test(start_paused = true)]
async fn a_mirror_loads_its_keys_and_shows_each_transaction_whole() {
    on_both(async |kv| {
        kv.put("c/a", "1").await.unwrap();
        let mut mirror = kv.mirror(Keys::prefix("c/"));
        assert!(mirror.get("c/a").unwrap_err().is_transient() && mirror.health().is_err());
        mirror.changed().await.unwrap();
        assert_eq!(contents(&mirror), "c/a=1");

        let mut events = mirror.events();
        kv.put("other", "").await.unwrap();
        assert!(timeout(5 * SECOND, mirror.changed()).await.is_err());
        kv.txn(Txn::new().then(Op::delete("c/a")).then(Op::put("c/b", "2"))).await.unwrap();
        mirror.changed().await.unwrap();
        assert_eq!(contents(&mirror), "c/b=2");
        assert_eq!(mirror.get("c/b"), kv.get("c/b").await);
        assert_eq!(mirror.get("other"), Ok(None));
        assert!(matches!(events.next().await, Some(Ok(MirrorEvent::Changed(changes))) if changes.len() == 2));

        mirror.shutdown().await;
        assert!(!mirror.get("c/b").unwrap_err().is_transient());
        assert!(mirror.changed().await.is_err() && mirror.loaded().await.is_err());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_mirror_waits_for_a_cluster_that_starts_late() {
    let mut cluster = KvCluster::formed().await;
    cluster.client(100).put("a", "1").await.unwrap();
    cluster.crash(2);
    cluster.crash(3);
    let mirrors = [cluster.members[&1].mirror(Keys::all()), cluster.client(101).mirror(Keys::all())];
    sleep(60 * SECOND).await;
    for mirror in &mirrors {
        let reason = mirror.health().unwrap_err();
        assert!(!reason.is_stopped() && reason.to_string().contains("unavailable"), "{reason}");
    }
    cluster.start(2).await;
    for mirror in &mirrors {
        timeout(30 * SECOND, mirror.loaded()).await.unwrap().unwrap();
        assert_eq!(contents(mirror), "a=1");
    }
}

#[tokio::test(start_paused = true)]
async fn a_mirror_serves_through_an_outage_and_is_healthy_again_without_a_change() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    kv.put("a", "1").await.unwrap();
    let mirror = kv.mirror(Keys::all());
    mirror.loaded().await.unwrap();
    cluster.outage(60 * SECOND).await;
    assert!(mirror.health().unwrap_err().to_string().contains("stale"));
    assert_eq!(contents(&mirror), "a=1");
    sleep(30 * SECOND).await;
    assert_eq!(mirror.health(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_mirror_loads_again_after_its_missed_changes_were_compacted() {
    let mut cluster = KvCluster::with(0, 1).await;
    let kv = cluster.client(100);
    kv.set_history_bytes_max(1 << 10).await.unwrap();
    kv.put("c/gone", "").await.unwrap();
    let mirror = cluster.client(101).mirror(Keys::prefix("c/"));
    mirror.loaded().await.unwrap();
    let mut events = mirror.events();
    cluster.freeze(101);
    kv.delete("c/gone").await.unwrap();
    kv.put("c/new", "1").await.unwrap();
    for _ in 0..20 {
        kv.put("filler", [0; 1000]).await.unwrap();
    }
    sleep(10 * SECOND).await;
    cluster.heal();
    sleep(30 * SECOND).await;
    assert_eq!(contents(&mirror), "c/new=1");
    assert!(matches!(events.next().await, Some(Ok(MirrorEvent::Loaded { .. }))));
}

#[tokio::test(start_paused = true)]
async fn a_mirror_goes_back_to_a_restored_backup_and_stops_with_its_member() {
    let network = MemoryNetwork::new(1.into());
    let start = async |disk| {
        let config = Config::new(1).members([(1, "memory:1")]);
        Member::start(config, disk, Arc::new(network.join(1.into()))).await.unwrap()
    };
    let old = start(Memory::new(1)).await;
    old.put("a", "kept").await.unwrap();
    let backup = old.node().backup().await.unwrap();
    old.put("a", "lost").await.unwrap();
    let remote = Kv::connect(Arc::new(network.join(9.into())), "memory:1").unwrap().mirror(Keys::all());
    let local = old.mirror(Keys::all());
    remote.loaded().await.unwrap();
    local.loaded().await.unwrap();

    old.shutdown().await;
    timeout(30 * SECOND, local.stopped()).await.unwrap();
    assert!(!local.get("a").unwrap_err().is_transient());
    network.crash(1.into());
    let disk = Memory::new(2);
    backup.restore(disk.clone(), 1).unwrap();
    let _restored = start(disk).await;
    sleep(60 * SECOND).await;
    assert_eq!(contents(&remote), "a=kept");
    assert_eq!(remote.health(), Ok(()));
}
