//! Scans that outlast the history, counts, and deletions in parts.

use quorate_core::Rng;
use quorate_kv::error::Size;
use quorate_kv::{Error, Keys, Limits, Op, Txn};
use tokio::time::timeout;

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
