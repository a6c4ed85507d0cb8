//! Concurrent calls of one client, which share messages and log entries.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate_kv::error::Outcome;
use quorate_kv::raft::storage::Memory;
use quorate_kv::{Config, Error, Handle, Keys, Member};
use quorate_transport::MemoryNetwork;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, SECOND};

#[tokio::test(start_paused = true)]
async fn concurrent_puts_share_entries_and_each_has_its_own_revision_and_result() {
    let mut cluster = Cluster::formed().await;
    let (kv, leader) = (cluster.client(100), &cluster.members[&cluster.leader().unwrap()]);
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
    let mut cluster = Cluster::formed().await;
    let kv = cluster.client(100);
    kv.put("large", vec![1; 512 << 10]).await.unwrap();
    for entry in join_all((0..20).map(|_| kv.get("large"))).await {
        assert_eq!(entry.unwrap().unwrap().value.len(), 512 << 10);
    }
}

#[tokio::test(start_paused = true)]
async fn puts_go_alone_if_their_batch_exceeds_the_limit_of_a_command() {
    let mut config = Config::new(1).bootstrap([1]);
    config.command_bytes_max = 4096;
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let member = Member::start(config, Memory::new(1), transport).await.unwrap();
    let revisions = join_all((0..40).map(|key| member.put([key], [0; 2000]))).await;
    assert_eq!(revisions.into_iter().map(Result::unwrap).max(), Some(41));
}

#[tokio::test(start_paused = true)]
async fn an_outage_fails_each_call_and_a_cancelled_batch_is_not_retried() {
    let mut cluster = Cluster::formed().await;
    let kv = cluster.client(100);
    (1..=3).for_each(|id| cluster.crash(id));
    for result in join_all((0..5).map(|key| kv.put([key], ""))).await {
        assert_eq!(result.unwrap_err().outcome(), Outcome::NotDone);
    }
    assert!(timeout(SECOND, join_all((0..5).map(|key| kv.put([key], "")))).await.is_err());
    cluster.outage(SECOND).await;
    sleep(10 * SECOND).await;
    assert_eq!(kv.usage().await.unwrap().keys, 0);
}

#[test]
fn a_call_does_not_join_the_batch_of_an_idle_runtime() {
    let runtime =
        || tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let (active, idle) = (runtime(), runtime());
    let cluster = active.block_on(Cluster::formed());
    let mut gets = Box::pin(join_all((0..3).map(|_| cluster.members[&1].get("a"))));
    idle.block_on(async { assert!((&mut gets).now_or_never().is_none()) });
    assert_eq!(active.block_on(async { timeout(SECOND, cluster.members[&1].get("a")).await }), Ok(Ok(None)));
}
