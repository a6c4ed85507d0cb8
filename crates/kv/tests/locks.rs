//! Locks and elections.

use std::pin::pin;

use futures_util::future::join_all;
use quorate_kv::{Error, Keys, Op, Txn};
use tokio::time::{sleep, timeout};

use crate::api::on_both;
use crate::cluster::{KvCluster, SECOND};

#[tokio::test(start_paused = true)]
async fn holders_take_turns_through_failovers() {
    let mut cluster = KvCluster::formed().await;
    let workers = Vec::from_iter((100..106).map(|id| cluster.client(id))).into_iter().map(|kv| async move {
        let lock = kv.lock("lock", 5 * SECOND).await.unwrap();
        assert!(kv.put_if_absent("inside", "").await.unwrap());
        sleep(2 * SECOND).await;
        let left = kv.txn(Txn::new().when(lock.is_held()).then(Op::delete("inside"))).await.unwrap();
        assert!(left.succeeded);
        (left.revision, lock.token())
    });
    let failovers = async {
        for _ in 0..3 {
            sleep(3 * SECOND).await;
            let leader = cluster.leader().unwrap();
            cluster.crash(leader);
            cluster.start(leader).await;
            cluster.settle().await;
        }
    };
    let (mut turns, ()) = tokio::join!(join_all(workers), failovers);
    turns.sort_unstable();
    assert!(turns.is_sorted_by(|a, b| a.1 < b.1));
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_is_cut_off_is_told_first_and_then_fenced() {
    let mut cluster = KvCluster::formed().await;
    let (kv, other) = (cluster.client(100), cluster.client(101));
    let mut lock = kv.lock("lock", 3 * SECOND).await.unwrap();
    cluster.freeze(100);
    let mut next = pin!(other.lock("lock", 3 * SECOND));
    tokio::select! { () = lock.lost() => {}, _ = &mut next => panic!("two holders") }
    let next = next.await.unwrap();
    cluster.heal();
    assert!(next.token() > lock.token() && !kv.txn(Txn::new().when(lock.is_held())).await.unwrap().succeeded);
    assert!(matches!(lock.resume().await, Err(Error::LeaseNotFound(_))));
}

#[tokio::test(start_paused = true)]
async fn cancelled_and_suspended_waiters_block_nobody() {
    on_both(async |kv| {
        let ttl = 3 * SECOND;
        let (first, _nested) = (kv.lock("a", ttl).await.unwrap(), kv.lock("a\0b", ttl).await.unwrap());
        assert!(kv.try_lock("a", ttl).await.unwrap().is_none());
        assert!(timeout(SECOND, kv.lock("a", 1000 * SECOND)).await.is_err());
        let mut suspended = pin!(kv.lock("a", ttl));
        assert!(timeout(SECOND, &mut suspended).await.is_err());
        first.release().await.unwrap();
        drop(timeout(ttl + SECOND, kv.lock("a", ttl)).await.unwrap().unwrap());
        suspended.await.unwrap().release().await.unwrap();
        assert_eq!(kv.count(Keys::all()).await, Ok(1));
        assert!(kv.try_lock("a", ttl).await.unwrap().is_some());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_observer_follows_the_leader_and_its_value() {
    on_both(async |kv| {
        let mut observer = kv.observe("leader");
        let mut next = async || observer.next().await.unwrap().map(|holder| holder.value);
        assert_eq!(next().await, None);
        let first = kv.campaign("leader", "one", SECOND).await.unwrap();
        assert_eq!(next().await.unwrap(), "one");
        first.proclaim("uno").await.unwrap();
        assert_eq!(next().await.unwrap(), "uno");
        let (second, ()) = tokio::join!(kv.campaign("leader", "two", SECOND), async {
            sleep(5 * SECOND).await;
            first.release().await.unwrap();
        });
        assert_eq!(next().await.unwrap(), "two");
        assert_eq!(kv.holder("leader").await.unwrap().unwrap().token, second.unwrap().token());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_standby_waits_through_partitions_that_end_its_lease() {
    let mut cluster = KvCluster::formed().await;
    let (holder, kv) = (cluster.members[&1].lock("lock", 5 * SECOND).await.unwrap(), cluster.client(100));
    let partitions = async {
        for _ in 0..6 {
            sleep(20 * SECOND).await;
            cluster.freeze(100);
            sleep(8 * SECOND).await;
            cluster.heal();
        }
        holder.release().await.unwrap();
    };
    assert!(tokio::join!(kv.lock("lock", 5 * SECOND), partitions).0.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_call_that_meets_an_outage_does_not_wait_for_its_own_claim() {
    for step in 0..12 {
        let mut cluster = KvCluster::formed().await;
        let kv = cluster.client(100);
        kv.put("a", "").await.unwrap();
        cluster.delay(100, SECOND / 100);
        let outage = async {
            sleep(step * SECOND / 150).await;
            cluster.outage(20 * SECOND).await;
        };
        let (lock, ()) = tokio::join!(timeout(40 * SECOND, kv.lock("lock", 120 * SECOND)), outage);
        assert!(matches!(lock, Ok(Ok(_))), "at step {step}");
    }
}
