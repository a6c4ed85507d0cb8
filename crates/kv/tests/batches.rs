//! Concurrent calls of one client, which share messages and log entries.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate_kv::error::{ClientError, Outcome};
use quorate_kv::raft::state_machine::Schema;
use quorate_kv::raft::storage::Memory;
use quorate_kv::{Error, Handle, Keys, Kv, Member};
use quorate_transport::MemoryNetwork;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

use crate::cluster::{KvCluster, SECOND, config_alone};

#[tokio::test(start_paused = true)]
async fn concurrent_puts_share_entries_and_each_has_its_own_revision_and_result() {
    let mut cluster = KvCluster::formed().await;
    let (kv, leader) =
        (cluster.client(100).with_batching().await.unwrap(), &cluster.members[&cluster.leader().unwrap()]);
    let (mut watch, before) = (kv.watch(Keys::all()).await.unwrap(), leader.status().commit);
    let put = async |key: u8| match key {
        7 => kv.put_with_lease([key], "", 9.into()).await,
        _ => kv.put([key], [key]).await,
    };
    let results = join_all((0..100).map(put)).await;
    assert!(leader.status().commit - before <= 12);
    assert_eq!(results[7], Err(Error::LeaseNotFound(9.into())));
    for _ in 0..99 {
        let [change] = &watch.next().await.unwrap()[..] else { panic!("a revision has several changes") };
        assert_eq!(results[usize::from(change.key[0])], Ok(change.revision));
    }
    for (key, entry) in (0..).zip(join_all((0..100).map(|key| kv.get([key]))).await) {
        assert_eq!(entry.unwrap().map(|it| it.value.to_vec()), (key != 7).then(|| vec![key]));
    }
    let winners = join_all((0..10).map(|_| kv.put_if_absent("once", ""))).await;
    assert_eq!(winners.iter().filter(|it| **it == Ok(true)).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn concurrent_gets_of_the_largest_values_succeed() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100).with_batching().await.unwrap();
    kv.put("large", vec![1; 512 << 10]).await.unwrap();
    for entry in join_all((0..20).map(|_| kv.get("large"))).await {
        assert_eq!(entry.unwrap().unwrap().value.len(), 512 << 10);
    }
}

#[tokio::test(start_paused = true)]
async fn batching_is_refused_if_a_batch_could_exceed_the_limit_of_a_command() {
    for (limit, is_refused) in [(16 << 10, true), (17 << 10, false)] {
        let mut config = config_alone(1);
        config.command_bytes_max = limit;
        let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
        let member = Member::start(config, Memory::new(1), transport).await.unwrap();
        let result = member.with_batching().await;
        assert_eq!(matches!(result, Err(Error::Client(ClientError::TooLarge(_)))), is_refused);
        let kv = result.unwrap_or(Kv::clone(&member));
        let revisions = join_all((0..40).map(|key| kv.put([key], [0; 1000]))).await;
        assert_eq!(revisions.into_iter().map(Result::unwrap).max(), Some(41));
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_put_does_not_overwrite_the_next_write() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100).with_batching().await.unwrap();
    for patience in [0, 100, 300] {
        (1..=3).for_each(|id| cluster.network.cut(100.into(), id.into()));
        let rewrite = async {
            assert!(timeout(SECOND / 1000 * patience, kv.put("key", "old")).await.is_err());
            cluster.heal();
            kv.put("key", "new").await
        };
        let (first, second, rewritten) = tokio::join!(biased; kv.put("a", ""), kv.put("b", ""), rewrite);
        first.and(second).and(rewritten).unwrap();
        assert_eq!(kv.get("key").await.unwrap().unwrap().value, "new");
    }
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_put_does_not_outlive_a_later_write() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100).with_batching().await.unwrap();
    let old = quorate_kv::encode(&1_u64).unwrap();
    for write in ["put", "delete", "delete_in_parts", "update"] {
        for (patience, is_dropped) in [(100, true), (100, false), (700, true), (700, false)] {
            cluster.freeze(100);
            let rewrite = async {
                // An aborted task is also dropped only after its successor has begun.
                let mut abandoned = Some(Box::pin(kv.put("key", &old)));
                assert!(timeout(SECOND / 1000 * patience, abandoned.as_mut().unwrap()).await.is_err());
                abandoned.take_if(|_| is_dropped);
                cluster.heal();
                match write {
                    "put" => kv.put("key", "new").await.map(drop),
                    "delete" => kv.delete("key").await.map(drop),
                    "delete_in_parts" => kv.delete_in_parts(Keys::prefix("key")).await.map(drop),
                    _ => kv.update("key", Schema::exact(), |value: &mut Option<u64>| *value = None).await,
                }
            };
            let (first, second, rewritten) = tokio::join!(biased; kv.put("a", ""), kv.put("b", ""), rewrite);
            first.and(second).and(rewritten).unwrap();
            let value = kv.get("key").await.unwrap().map(|entry| entry.value);
            assert_eq!(value, (write == "put").then(|| "new".into()), "{write} {patience} {is_dropped}");
            kv.delete("key").await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_put_that_is_cancelled_before_its_batch_is_sent_is_never_sent() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100).with_batching().await.unwrap();
    let mut puts = Vec::from_iter(["a", "b", "cancelled"].map(|key| Box::pin(kv.put(key, ""))));
    puts.iter_mut().for_each(|put| assert!(put.now_or_never().is_none()));
    puts.pop();
    kv.put("other", "").await.unwrap();
    assert!(join_all(puts).await.iter().all(Result::is_ok));
    assert_eq!(kv.get("cancelled").await, Ok(None));
    assert_eq!(kv.count(Keys::all()).await, Ok(3));

    let leader = &cluster.members[&cluster.leader().unwrap()];
    let before = leader.status().commit;
    assert!(join_all((0..64).map(|key| kv.put([key], ""))).await.iter().all(Result::is_ok));
    assert!(leader.status().commit - before <= 8, "later puts still share entries");
}

#[tokio::test(start_paused = true)]
async fn a_put_that_is_not_polled_is_not_sent_after_its_timeout() {
    let mut cluster = KvCluster::formed().await;
    let (kv, other) = (cluster.client(100).with_batching().await.unwrap(), cluster.client(101));
    for next_key in ["unrelated", "key"] {
        let mut puts = Vec::from_iter(["a", "key"].map(|key| Box::pin(kv.put(key, "old"))));
        puts.iter_mut().for_each(|put| assert!(put.now_or_never().is_none()));
        sleep(60 * SECOND).await;
        other.put("key", "new").await.unwrap();
        assert_eq!(kv.compare_and_set(next_key, "absent", "").await, Ok(false));
        assert_eq!(other.get("key").await.unwrap().unwrap().value, "new");
    }
}

#[tokio::test(start_paused = true)]
async fn a_put_that_waits_for_a_batch_survives_a_pause_of_its_caller() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100).with_batching().await.unwrap();
    let mut puts = Vec::from_iter(["a", "key", "key"].map(|key| Box::pin(kv.put(key, ""))));
    puts.iter_mut().for_each(|put| assert!(put.now_or_never().is_none()));
    let waiting = puts.pop().unwrap();
    assert!(join_all(puts).await.iter().all(Result::is_ok));
    sleep(60 * SECOND).await;
    waiting.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_outage_fails_each_call_and_a_cancelled_batch_is_not_retried() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100).with_batching().await.unwrap();
    (1..=3).for_each(|id| cluster.crash(id));
    for result in join_all((0..5).map(|key| kv.put([key], ""))).await {
        assert_eq!(result.unwrap_err().outcome(), Outcome::NotDone);
    }
    assert!(timeout(SECOND, join_all((0..5).map(|key| kv.put([key], "")))).await.is_err());
    cluster.outage(SECOND).await;
    sleep(10 * SECOND).await;
    assert_eq!(kv.usage().await.unwrap().keys, 0);
}

#[tokio::test(start_paused = true)]
async fn puts_and_renewals_share_entries_by_default() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    let mut leases = Vec::new();
    for _ in 0..64 {
        leases.push(kv.grant(60 * SECOND).await.unwrap());
    }
    kv.revoke(leases[7]).await.unwrap();
    let leader = &cluster.members[&cluster.leader().unwrap()];
    // The first round learns that the cluster takes batches.
    for entries_max in [200, 10] {
        sleep(10 * SECOND).await;
        let before = leader.node().status().last.index;
        assert!(join_all((0..64).map(|key| kv.put([key], ""))).await.iter().all(Result::is_ok));
        for (&lease, result) in leases.iter().zip(join_all(leases.iter().map(|it| kv.renew(*it))).await) {
            assert_eq!(result, if lease == leases[7] { Err(Error::LeaseNotFound(lease)) } else { Ok(()) });
        }
        assert!(leader.node().status().last.index - before <= entries_max);
    }
    assert!(kv.time_to_live(leases[63]).await.unwrap() > 59 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn calls_go_alone_in_a_cluster_that_has_committed_no_version() {
    let mut config = config_alone(1);
    config.withholds_version = true;
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let kv = Member::start(config, Memory::new(1), transport).await.unwrap();
    let lease = kv.grant(60 * SECOND).await.unwrap();
    assert_eq!(kv.node().status().application_version, 0);
    for _ in 0..3 {
        assert!(join_all((0..9).map(|key| kv.put([key], ""))).await.iter().all(Result::is_ok));
        assert!(join_all((0..9).map(|_| kv.renew(lease))).await.iter().all(Result::is_ok));
    }
}

#[test]
fn a_batch_does_not_depend_on_the_runtime_that_began_it() {
    let (active, idle) = (runtime(), runtime());
    let cluster = active.block_on(KvCluster::formed());
    let kv = active.block_on(cluster.members[&1].with_batching()).unwrap();
    let mut gets = Box::pin(join_all((0..3).map(|_| kv.get("a"))));
    idle.block_on(async { assert!((&mut gets).now_or_never().is_none()) });
    assert_eq!(active.block_on(async { timeout(SECOND, kv.get("a")).await }), Ok(Ok(None)));
    assert_eq!(active.block_on(async { timeout(SECOND, gets).await }), Ok(vec![Ok(None); 3]));
}

#[tokio::test(start_paused = true)]
async fn batches_that_are_not_polled_block_no_call() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100).with_batching().await.unwrap();
    cluster.delay(100, SECOND / 25);
    for (count, keys, polls) in [(5, 1, 1), (5, 1, 2), (600, 1, 2), (5, 5, 1), (5, 5, 2), (600, 600, 2)] {
        let mut puts = Vec::from_iter((0..count).map(|at| Box::pin(kv.put(format!("b{}", at % keys), ""))));
        for _ in 0..polls {
            puts.iter_mut().for_each(|put| assert!(put.now_or_never().is_none()));
        }
        timeout(3 * SECOND, kv.put("a", "")).await.unwrap().unwrap();
        assert!(join_all(puts).await.iter().all(Result::is_ok));
    }
}

#[test]
fn calls_neither_join_nor_drive_the_batch_of_another_runtime() {
    let (active, idle) = (runtime(), runtime());
    let cluster = active.block_on(KvCluster::formed());
    let kv = active.block_on(cluster.members[&1].with_batching()).unwrap();
    let mut puts = Vec::from_iter((0..3).map(|_| Box::pin(kv.put("key", "old"))));
    idle.block_on(async { puts.iter_mut().for_each(|put| assert!(put.now_or_never().is_none())) });
    assert!(active.block_on(async { timeout(SECOND, kv.put("other", "")).await }).unwrap().is_ok());
    puts.pop();
    assert!(active.block_on(async { timeout(SECOND, kv.put("other", "")).await }).unwrap().is_ok());
    assert!(active.block_on(join_all(puts)).iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn a_batch_goes_on_without_the_caller_that_has_sent_it() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100).with_batching().await.unwrap();
    let mut gets = Vec::from_iter((0..3).map(|_| Box::pin(kv.get("a"))));
    for at in [0, 1, 2, 1] {
        assert!((&mut gets[at]).now_or_never().is_none());
    }
    let last = gets.pop().unwrap();
    drop(gets);
    assert_eq!(timeout(SECOND / 10, last).await, Ok(Ok(None)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_caller_outside_the_workers_goes_on_after_its_budget_is_spent() {
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let member = Member::start(config_alone(1), Memory::new(1), transport).await.unwrap();
    let kv = member.with_batching().await.unwrap();
    let spend = async {
        loop {
            tokio::task::coop::consume_budget().await;
        }
    };
    let mut gets = Box::pin(async { tokio::join!(kv.get("a"), kv.get("b")) });
    // The worker waits, or it could answer the first get before the second has joined a batch.
    let barrier = Arc::new(std::sync::Barrier::new(2));
    let worker = Arc::clone(&barrier);
    tokio::spawn(async move { [worker.wait(), worker.wait()] });
    barrier.wait();
    let first_poll = (&mut gets).now_or_never();
    barrier.wait();
    assert!(first_poll.is_none());
    assert!(async { tokio::join!(biased; spend, &mut gets) }.now_or_never().is_none());
    assert_eq!(gets.await, (Ok(None), Ok(None)));
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}
