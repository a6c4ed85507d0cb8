//! Scans that outlast the history, counts, and deletions in parts.

use std::time::Duration;

use quorate_core::Rng;
use quorate_kv::error::Size;
use quorate_kv::{Error, Keys, Kv, Limits, Op, Txn};
use quorate_transport::faulty::Faults;
use tokio::time::{Instant, sleep, timeout};

use crate::api::on_both;
use crate::cluster::{KvCluster, SECOND};

#[tokio::test(start_paused = true)]
async fn a_scan_shows_its_revision_after_the_history_has_lost_it() {
    let cluster = KvCluster::formed().await;
    let kv = &cluster.members[&1];
    kv.set_limits(Limits::default().with_history_bytes_max(20_000)).await.unwrap();
    for seed in 0..3 {
        println!("seed {seed}");
        let mut rng = Rng::from_seed(seed);
        for key in (0..120u8).step_by(2) {
            kv.put([key], [key; 200]).await.unwrap();
        }
        let expected = kv.scan(Keys::all()).all().await.unwrap();
        let (mut scan, mut found) = (kv.scan(Keys::all()).page_size(3), Vec::new());
        while let Some(page) = scan.next_page().await.unwrap() {
            assert!(page.len() <= 3);
            for entry in &page {
                kv.put(&entry.key, [0; 200]).await.unwrap();
            }
            kv.put([rng.index(120) as u8], "new").await.unwrap();
            kv.delete([rng.index(120) as u8]).await.unwrap();
            // In the last round, the store soon has none of the unread keys.
            if seed == 2 {
                kv.delete(Keys::starting_at([120 - found.len().min(60) as u8 * 2])).await.unwrap();
            }
            found.extend(page);
        }
        assert_eq!(found, expected);
        assert!(scan.revision() < Some(kv.usage().await.unwrap().oldest_revision));
    }
}

#[tokio::test(start_paused = true)]
async fn reads_give_counts_keys_and_the_revision() {
    on_both(async |kv| {
        for key in ["a/1", "a/2", "b"] {
            kv.put(key, "value").await.unwrap();
        }
        assert_eq!(
            (kv.count(Keys::prefix("a/")).await, kv.get_with_revision("c").await),
            (Ok(2), Ok((None, 4)))
        );
        let mut scan = kv.scan(Keys::all()).at(2).keys_only();
        assert!(
            matches!(&scan.all().await.unwrap()[..], [entry] if entry.key == "a/1" && entry.value.is_empty())
        );
        assert_eq!((scan.revision(), scan.store_revision()), (Some(2), Some(4)));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_prefix_that_exceeds_the_history_is_deleted_in_parts() {
    let directory = tempfile::tempdir().unwrap();
    let kv = crate::disk::start(directory.path(), false).await.unwrap();
    kv.set_limits(Limits::default().with_history_bytes_max(1 << 20)).await.unwrap();
    for key in 0..40u8 {
        kv.put([1, key], vec![0; 500_000]).await.unwrap();
    }
    kv.put([2], "").await.unwrap();
    let error = kv.delete(Keys::prefix([1])).await.unwrap_err();
    assert!(matches!(error, Error::TooLarge { what: Size::Deletions, .. }));
    assert!(error.to_string().contains("delete_in_parts"));
    assert_eq!((kv.delete_in_parts(Keys::prefix([1])).await, kv.count(Keys::all()).await), (Ok(40), Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn a_scan_does_not_read_the_keys_that_are_appended() {
    let cluster = KvCluster::formed().await;
    let kv = &cluster.members[&1];
    for key in 0..10u8 {
        kv.put([0, key], "").await.unwrap();
    }
    let mut scan = kv.scan(Keys::all()).page_size(2);
    for page in 1..=5 {
        assert_eq!(scan.next_page().await.unwrap().unwrap().len(), 2);
        kv.txn((0..100).fold(Txn::new(), |txn, key| txn.then(Op::put([page, key], "")))).await.unwrap();
    }
    (1..=3).for_each(|id| cluster.delay(id, SECOND / 100));
    assert_eq!(timeout(SECOND, scan.next_page()).await, Ok(Ok(None)));
}

#[tokio::test(start_paused = true)]
async fn a_count_sends_no_key() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    for high in 0..3 {
        let key = |low: u8| [&[high, low][..], &[0; 4000]].concat();
        kv.txn((0..128).fold(Txn::new(), |txn, low| txn.then(Op::put(key(low), "")))).await.unwrap();
    }
    // The keys fill several pages, and there is time for one round trip.
    cluster.delay(100, SECOND / 10);
    let start = Instant::now();
    kv.usage().await.unwrap();
    let mut scan = kv.scan(Keys::all());
    assert_eq!(timeout(start.elapsed() * 3 / 2, scan.count()).await, Ok(Ok(384)));
    assert_eq!((scan.revision(), scan.next_page().await), (Some(4), Ok(None)));
    assert_eq!(kv.scan(Keys::all()).at(3).count().await, Ok(256));
}

#[tokio::test(start_paused = true)]
async fn a_page_is_as_large_as_its_limit_allows_and_grows_only_on_a_fast_link() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    for (key, kib) in (0_u8..).zip([250, 250, 250, 250, 512, 512, 1]) {
        kv.put([key], vec![0; kib << 10]).await.unwrap();
    }
    for (delay, expected) in [(Duration::ZERO, vec![1, 3, 1, 2]), (SECOND / 5, vec![1; 7])] {
        cluster.delay(100, delay);
        let mut scan = kv.scan(Keys::all());
        let mut lengths = Vec::new();
        while let Some(page) = scan.next_page().await.unwrap() {
            lengths.push(page.len());
        }
        assert_eq!(lengths, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_page_that_does_not_arrive_is_followed_by_a_small_one() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    for key in 0..7_u8 {
        kv.put([key], vec![0; 250 << 10]).await.unwrap();
    }
    let mut scan = kv.scan(Keys::all());
    for length in [1, 3] {
        assert_eq!(scan.next_page().await.unwrap().unwrap().len(), length);
    }
    cluster.delay(100, SECOND / 5);
    assert!(timeout(SECOND / 10, scan.next_page()).await.is_err());
    assert_eq!(scan.next_page().await.unwrap().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_count_ends_while_large_values_are_rewritten() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    let writer = Kv::clone(&cluster.members[&cluster.leader().unwrap()]);
    for high in 0..133 {
        writer
            .txn((0..128).fold(Txn::new(), |txn, low| txn.then(Op::put([0, high, low], ""))))
            .await
            .unwrap();
    }
    kv.usage().await.unwrap();
    cluster.delay(100, SECOND * 3 / 10);
    // Each round trip adds more history than a step of the count follows.
    let rewrite = async {
        loop {
            writer.put([1], vec![1; 500_000]).await.unwrap();
            sleep(SECOND / 20).await;
        }
    };
    tokio::select! {
        count = timeout(9 * SECOND, kv.count(Keys::prefix([0]))) => assert_eq!(count, Ok(Ok(133 * 128))),
        () = rewrite => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_goes_on_when_its_link_becomes_too_slow_for_large_pages() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    for key in 0..120 {
        kv.put([key], vec![0; 10_000]).await.unwrap();
    }
    let mut scan = kv.scan(Keys::all());
    let first = scan.next_page().await.unwrap().unwrap();
    let mut slow = Faults::default();
    slow.bandwidth = Some(50_000);
    cluster.transports[&100].set(slow);
    assert_eq!(first.len() + scan.all().await.unwrap().len(), 120);
}
