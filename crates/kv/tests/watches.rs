//! Watches through gaps, compaction and restores.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::join_all;
use quorate_kv::raft::storage::Memory;
use quorate_kv::{Config, Error, Handle, Keys, Limits, Member, Op, Txn};
use tokio::time::{sleep, timeout};

use crate::api::on_both;
use crate::cluster::{KvCluster, SECOND};

#[tokio::test(start_paused = true)]
async fn a_watch_starts_now_or_at_a_past_or_future_revision() {
    on_both(async |kv| {
        kv.put("a", "2").await.unwrap();
        let mut watches = [kv.watch_from("a", 0), kv.watch("a").await.unwrap(), kv.watch_from("a", 5)];
        assert!(timeout(SECOND, watches[2].next()).await.is_err());
        for key in ["ab", "a", "a"] {
            kv.put(key, "").await.unwrap();
        }
        for (watch, expected) in watches.iter_mut().zip([2, 4, 5]) {
            assert_eq!(watch.next().await.unwrap()[0].revision, expected);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_revision_that_is_larger_than_a_page_arrives_whole() {
    for feed_bytes_max in [1, 16 << 20] {
        let mut cluster = KvCluster::with(0, feed_bytes_max).await;
        let kv = cluster.client(100);
        for batch in 0..8u8 {
            let put = |txn: Txn, key| txn.then(Op::put([&[batch, key][..], &[0; 1000]].concat(), ""));
            kv.txn((0..100).fold(Txn::new(), put)).await.unwrap();
        }
        let mut watch = kv.watch(Keys::all()).await.unwrap();
        assert_eq!(kv.delete(Keys::all()).await, Ok(800));
        let changes = watch.next().await.unwrap();
        assert!(changes.len() == 800 && changes.is_sorted_by_key(|change| &change.key));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_watch_ends_at_a_compaction_and_a_quiet_one_does_not() {
    let mut cluster = KvCluster::with(0, 20_000).await;
    let kv = cluster.client(100);
    kv.set_limits(Limits::default().with_history_bytes_max(100_000)).await.unwrap();
    let (slow, mut quiet) = (kv.watch("busy").await.unwrap(), kv.watch("quiet").await.unwrap());
    let quiet = tokio::spawn(async move { quiet.next().await });
    for _ in 0..1000 {
        kv.put("busy", [0; 2000]).await.unwrap();
        sleep(SECOND / 200).await;
    }
    let mut seen = slow.collect::<Vec<_>>().await;
    let next = seen.len() as u64 + 1;
    assert!(matches!(seen.pop(), Some(Err(Error::Compacted { requested, .. })) if requested == next));
    assert!(seen.into_iter().map(|changes| changes.unwrap()[0].revision).eq(2..next));
    // No member keeps its feed, so the quiet watch needs the history.
    sleep(3 * SECOND).await;
    cluster.freeze(100);
    cluster.members[&1].put("quiet", "").await.unwrap();
    for id in 1..=3 {
        cluster.members[&id].node().snapshot().await.unwrap();
        cluster.crash(id);
        cluster.start(id).await;
        cluster.settle().await;
    }
    cluster.heal();
    assert_eq!(quiet.await.unwrap().unwrap()[0].revision, 1002);
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_an_outage_and_then_continues() {
    let mut cluster = KvCluster::formed().await;
    let mut watch = cluster.client(100).watch("a").await.unwrap();
    cluster.freeze(100);
    cluster.members[&1].put("a", "").await.unwrap();
    assert!(watch.next().await.unwrap_err().is_transient());
    cluster.heal();
    assert_eq!(watch.next().await.unwrap()[0].revision, 2);
}

#[tokio::test(start_paused = true)]
async fn more_watches_than_each_limit_get_their_changes_and_leave_room_for_writes() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    let watches = join_all((0..1200).map(|_| kv.watch("a"))).await;
    let waiting = watches.into_iter().map(|watch| tokio::spawn(async { watch.unwrap().next().await }));
    let waiting = join_all(Vec::from_iter(waiting));
    sleep(SECOND / 4).await;
    let written = async { (kv.put("a", "").await, waiting.await) };
    let (revision, seen) = timeout(SECOND / 5, written).await.unwrap();
    assert!(seen.into_iter().all(|changes| Ok(changes.unwrap().unwrap()[0].revision) == revision));
}

#[tokio::test(start_paused = true)]
async fn a_restore_ends_watches_and_scans() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    kv.put("a", "").await.unwrap();
    let backup = cluster.members[&1].node().backup().await.unwrap();
    kv.put("b", "").await.unwrap();
    let (mut watch, mut scan) = (kv.watch("a").await.unwrap(), kv.scan(Keys::all()).page_size(1));
    scan.next_page().await.unwrap();
    let mut unused = scan.watch();
    (1..=3).for_each(|id| cluster.crash(id));
    let disk = Memory::new(99);
    backup.restore(disk.clone(), 1).unwrap();
    let restored =
        Member::start(Config::new(1), disk, Arc::new(cluster.network.join(1.into()))).await.unwrap();
    let revision = restored.put("a", "after the restore").await.unwrap();
    assert_eq!(kv.put("a", "").await, Ok(revision + 1));
    assert_eq!([watch.next().await, unused.next().await], [Err(Error::Restored), Err(Error::Restored)]);
    assert_eq!(scan.next_page().await, Err(Error::Restored));
}

#[tokio::test(start_paused = true)]
async fn a_members_watch_ends_with_the_member() {
    let cluster = KvCluster::formed().await;
    let member = &cluster.members[&1];
    let watch = member.watch("a").await.unwrap();
    member.put("a", "").await.unwrap();
    member.shutdown().await;
    assert!(matches!(&watch.collect::<Vec<_>>().await[..], [Ok(_), Err(error)] if !error.is_transient()));
    assert!(timeout(SECOND, member.put("a", "")).await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_cut_off_tells_its_watches() {
    let cluster = KvCluster::formed().await;
    let mut watch = cluster.members[&1].watch("a").await.unwrap();
    cluster.freeze(1);
    assert!(watch.next().await.unwrap_err().to_string().contains("no leader"));
}

#[tokio::test(start_paused = true)]
async fn a_quiet_watch_that_is_not_awaited_outlasts_the_history() {
    on_both(async |kv| {
        kv.set_limits(Limits::default().with_history_bytes_max(1 << 20)).await.unwrap();
        let mut quiet = kv.watch("quiet").await.unwrap();
        for _ in 0..2 {
            for _ in 0..20 {
                kv.put("busy", vec![0; 400_000]).await.unwrap();
                sleep(SECOND / 4).await;
            }
            let revision = kv.put("quiet", "").await.unwrap();
            assert_eq!(quiet.next().await.unwrap()[0].revision, revision);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_its_progress_and_catches_up_on_request() {
    on_both(async |kv| {
        let mut watch = kv.watch("a").await.unwrap();
        for key in ["b", "a", "b"] {
            kv.put(key, "").await.unwrap();
        }
        sleep(3 * SECOND).await;
        assert!(watch.progress() < 3, "it does not pass a change that has not been yielded");
        watch.next().await.unwrap();
        assert_eq!(watch.progress(), 4);
        for key in ["a", "b"] {
            kv.put(key, "").await.unwrap();
        }
        let caught_up = async { (watch.next_until(6).await, watch.next_until(6).await) };
        let (changes, end) = timeout(SECOND / 10, caught_up).await.unwrap();
        assert_eq!((changes.unwrap().unwrap()[0].revision, end), (5, Ok(None)));
        assert!(matches!(
            watch.next_until(7).await,
            Err(Error::FutureRevision { requested: 7, current: 6, .. })
        ));
        kv.put("a", "").await.unwrap();
        assert_eq!(watch.next().await.unwrap()[0].revision, 7);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_has_previous_entries_on_request() {
    on_both(async |kv| {
        kv.put("a", "1").await.unwrap();
        let (mut plain, live) = (kv.watch("a").await.unwrap(), kv.watch("a").await.unwrap().with_previous());
        kv.put("a", "2").await.unwrap();
        kv.delete("a").await.unwrap();
        kv.put("a", "3").await.unwrap();
        assert_eq!(plain.next().await.unwrap()[0].previous, None);
        for watch in [live, kv.watch_from("a", 3).with_previous()] {
            let previous =
                watch.take(3).map(|changes| changes.unwrap().remove(0).previous.map(|it| it.value));
            assert_eq!(previous.collect::<Vec<_>>().await, [Some("1".into()), Some("2".into()), None]);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_catches_up_from_the_feed_if_the_history_is_gone() {
    on_both(async |kv| {
        kv.set_limits(Limits::default().with_history_bytes_max(1000)).await.unwrap();
        let mut watch = kv.watch_from("a", 2);
        sleep(SECOND).await;
        for key in ["a"].into_iter().chain(["b"; 20]) {
            kv.put(key, "").await.unwrap();
        }
        assert_eq!(watch.next_until(22).await.unwrap().unwrap()[0].revision, 2);
        assert_eq!(watch.next_until(22).await, Ok(None));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_quiet_watch_keeps_its_place_when_another_starts_after_a_burst() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    kv.set_limits(Limits::default().with_history_bytes_max(1 << 20)).await.unwrap();
    let mut quiet = kv.watch("quiet").await.unwrap();
    for _ in 0..40 {
        kv.put("busy", vec![0; 100_000]).await.unwrap();
        sleep(SECOND / 100).await;
    }
    let _other = kv.watch("other").await.unwrap();
    sleep(3 * SECOND).await;
    let revision = kv.put("quiet", "").await.unwrap();
    sleep(SECOND).await;
    assert_eq!(quiet.progress(), revision - 1);
    assert_eq!(quiet.next().await.unwrap()[0].revision, revision);
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_was_made_on_an_idle_runtime_works_on_another() {
    let cluster = KvCluster::formed().await;
    let kv = cluster.members[&1].clone();
    let make = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        (runtime.block_on(async { kv.watch_from("a", 1) }), runtime)
    };
    let (mut watch, idle) = std::thread::spawn(make).join().unwrap();
    cluster.members[&1].put("a", "").await.unwrap();
    let changes = timeout(SECOND, watch.next()).await;
    idle.shutdown_background();
    assert_eq!(changes.unwrap().unwrap()[0].revision, 2);
}

#[tokio::test(start_paused = true)]
async fn a_watch_reads_the_history_only_for_previous_entries_that_it_has_not_seen() {
    on_both(async |kv| {
        kv.put("b", "1").await.unwrap();
        let mut watch = kv.watch(Keys::all()).await.unwrap().with_previous();
        let mut previous = async || {
            let changes = watch.next().await.unwrap();
            Vec::from_iter(changes.into_iter().map(|change| change.previous.map(|it| it.value)))
        };
        let put = |value| ["a", "b", "c"].iter().fold(Txn::new(), |txn, key| txn.then(Op::put(key, value)));
        kv.txn(put("2")).await.unwrap();
        assert_eq!(previous().await, [None, Some("1".into()), None]);

        // The history loses each of these changes before the watch is asked for it.
        kv.set_limits(Limits::default().with_history_bytes_max(0)).await.unwrap();
        kv.txn(put("3")).await.unwrap();
        kv.delete("b").await.unwrap();
        kv.put("b", "4").await.unwrap();
        kv.put("b", "5").await.unwrap();
        assert_eq!(previous().await, vec![Some("2".into()); 3]);
        assert_eq!(previous().await, [Some("3".into())]);
        assert_eq!(previous().await, [None]);
    })
    .await;
}
