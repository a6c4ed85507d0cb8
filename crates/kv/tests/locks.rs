//! Locks and elections.

use std::pin::pin;

use futures_util::future::join_all;
use quorate_kv::error::ClientError;
use quorate_kv::raft::client::{Client, ClientConfig, Servers};
use quorate_kv::{Error, Keys, Kv, Op, Txn};
use tokio::time::{Instant, sleep, timeout};

use crate::api::on_both;
use crate::cluster::{KvCluster, SECOND, SEED};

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

#[tokio::test(start_paused = true)]
async fn earlier_uses_do_not_slow_a_lock_down() {
    let mut cluster = KvCluster::formed().await;
    let (kv, member) = (cluster.client(100), cluster.members[&1].clone());
    kv.put("session", "").await.unwrap();
    sleep(SECOND).await;
    cluster.delay(100, SECOND / 50);
    let time_to_lock = async || {
        let start = Instant::now();
        let lock = kv.lock("lock", 60 * SECOND).await.unwrap();
        let time = start.elapsed();
        lock.release().await.unwrap();
        time
    };
    let first = time_to_lock().await;
    // The tombstones of more uses than one page of a scan passes.
    for round in 0..40_u64 {
        let keys = (0..128).map(|number| format!("lock\0{:016x}", 128 * round + number));
        member.txn(keys.fold(Txn::new(), |txn, key| txn.then(Op::put(key, "")))).await.unwrap();
        member.delete(Keys::prefix("lock\0")).await.unwrap();
    }
    assert!(time_to_lock().await <= first);
}

#[tokio::test(start_paused = true)]
async fn a_holder_is_told_that_its_key_was_deleted_or_overwritten_or_its_lease_revoked() {
    on_both(async |kv| {
        for interference in 0..3 {
            let mut lock = kv.campaign("leader", "one", 600 * SECOND).await.unwrap();
            lock.proclaim("uno").await.unwrap();
            assert!(timeout(40 * SECOND, lock.lost()).await.is_err());
            let [lease] = &kv.leases().await.unwrap()[..] else { panic!("there is one lease") };
            assert_eq!((lease.id, lease.ttl), (lock.lease().id(), 600 * SECOND));
            match interference {
                0 => assert_eq!(kv.delete(Keys::prefix("leader")).await, Ok(1)),
                1 => drop(kv.put(&lease.keys[0], "two").await.unwrap()),
                _ => kv.revoke(lease.id).await.unwrap(),
            }
            timeout(SECOND, lock.lost()).await.unwrap();
            assert!(matches!(lock.resume().await, Err(Error::LeaseNotFound(_))));
            lock.release().await.unwrap();
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_waits_only_briefly_is_told_too() {
    let mut cluster = KvCluster::formed().await;
    let lock = cluster.client(100).lock("lock", 600 * SECOND).await.unwrap();
    cluster.delay(100, SECOND / 50);
    cluster.members[&1].delete(Keys::all()).await.unwrap();
    let polls = async { while timeout(SECOND / 1000, lock.lost()).await.is_err() {} };
    timeout(SECOND, polls).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn one_of_many_pollers_soon_gets_a_free_lock() {
    let mut cluster = KvCluster::formed().await;
    let clients = Vec::from_iter((100..200).map(|id| cluster.client(id)));
    (100..200).for_each(|id| cluster.delay(id, SECOND / 50));
    let held = cluster.members[&1].lock("lock", 60 * SECOND).await.unwrap();
    let mut pollers = tokio::task::JoinSet::new();
    for (kv, number) in clients.into_iter().zip(0..) {
        pollers.spawn(async move {
            sleep(number * SECOND / 1000).await;
            loop {
                match kv.try_lock("lock", 60 * SECOND).await.unwrap() {
                    Some(lock) => return lock,
                    None => sleep(SECOND / 20).await,
                }
            }
        });
    }
    sleep(SECOND / 2).await;
    held.release().await.unwrap();
    for _ in 0..2 {
        let lock = timeout(SECOND, pollers.join_next()).await.unwrap().unwrap().unwrap();
        lock.release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_on_a_group_that_no_server_has_is_refused() {
    let cluster = KvCluster::formed().await;
    let servers = Servers::from_seed(std::sync::Arc::new(cluster.network.join(100.into())), SEED).unwrap();
    let kv = Kv::from(Client::with_config(servers, ClientConfig::default().with_group(9)).unwrap());
    let error = timeout(20 * SECOND, kv.lock("lock", 5 * SECOND)).await.unwrap().unwrap_err();
    assert!(
        matches!(&error, Error::Client(ClientError::Refused(cause)) if cause.contains("group 9")),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_lock_waits_for_servers_that_are_still_opening_their_stores() {
    let mut cluster = KvCluster::formed().await;
    (1..=3).for_each(|id| cluster.crash(id));
    let starting = Vec::from_iter((1..=3).map(|id| cluster.network.join(id.into())));
    let kv = cluster.client(100);
    let waiting = tokio::spawn(async move { kv.lock("lock", 10 * SECOND).await.map(drop) });
    sleep(25 * SECOND).await;
    drop(starting);
    cluster.outage(SECOND).await;
    assert_eq!(waiting.await.unwrap(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn try_lock_succeeds_right_after_its_guard_was_dropped() {
    on_both(async |kv| {
        for _ in 0..5 {
            assert!(kv.try_lock("lock", 10 * SECOND).await.unwrap().is_some());
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn try_lock_does_not_wait_for_the_release_of_another_lock() {
    let mut cluster = KvCluster::formed().await;
    let _held = cluster.client(101).lock("held", 10 * SECOND).await.unwrap();
    let kv = cluster.client(100);
    let other = kv.lock("other", 10 * SECOND).await.unwrap();
    cluster.delay(100, SECOND / 50);
    let start = Instant::now();
    kv.holder("held").await.unwrap();
    let round_trip = start.elapsed();

    drop(other);
    let start = Instant::now();
    assert!(kv.try_lock("held", 10 * SECOND).await.unwrap().is_none());
    assert!(start.elapsed() < round_trip * 3 / 2, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_writes_one_entry_and_does_not_read_the_queue() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    let leader = cluster.members[&cluster.leader().unwrap()].clone();
    let held = leader.lock("lock", 600 * SECOND).await.unwrap();
    let mut next = pin!(kv.lock("lock", 600 * SECOND));
    assert!(timeout(SECOND, &mut next).await.is_err());
    // The queue behind it fills three pages.
    let mut later = tokio::task::JoinSet::new();
    for _ in 0..3 {
        let leader = leader.clone();
        later.spawn(async move { leader.campaign("lock", vec![0; 500_000], 600 * SECOND).await });
    }
    assert!(timeout(SECOND, &mut next).await.is_err());
    let mut faults = quorate_transport::faulty::Faults::default();
    faults.bandwidth = Some(100_000);
    cluster.transports[&100].set(faults);
    (1..=3).for_each(|id| cluster.transports[&id].set_peer(100.into(), faults));

    let before = leader.node().status().last.index;
    held.release().await.unwrap();
    let lock = timeout(SECOND / 2, next).await.unwrap().unwrap();
    assert_eq!(leader.node().status().last.index, before + 1);
    assert_eq!(
        leader
            .get(format!("lock\0{:016x}", u64::from(lock.lease().id())))
            .await
            .unwrap()
            .unwrap()
            .create_revision,
        lock.token()
    );
}
