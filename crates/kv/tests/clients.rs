//! Clients that suspend futures, flood the store, hold many watches or reach the wrong process.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt};
use quorate_kv::raft::client::Consistency;
use quorate_kv::raft::storage::Memory;
use quorate_kv::{Config, Handle, Keys, Kv, Member, Op, Txn};
use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::{Cut, Faults, Faulty};
use tokio::time::{sleep, timeout};

use crate::cluster::{KvCluster, SECOND};

#[tokio::test(start_paused = true)]
async fn futures_that_are_not_polled_block_no_call() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    cluster.delay(100, SECOND / 25);
    // The first one is in the middle of dialling, and the others exceed the calls in flight.
    let mut watch = kv.watch_from("a", 1);
    assert!(watch.next().now_or_never().is_none());
    let mut puts = Vec::from_iter((0..600).map(|_| Box::pin(kv.put("b", ""))));
    puts.iter_mut().for_each(|put| assert!(put.now_or_never().is_none()));
    timeout(3 * SECOND, kv.put("a", "")).await.unwrap().unwrap();
    assert_eq!(watch.next().await.unwrap()[0].key, "a");
    assert!(join_all(puts).await.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn renewals_go_before_queued_writes() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    cluster.delay(100, SECOND / 2);
    let lease = kv.lease(5 * SECOND).await.unwrap();
    let puts = pin!(join_all((0..2500).map(|_| kv.put("a", ""))));
    tokio::select! {
        puts = puts => assert!(puts.iter().all(Result::is_ok)),
        () = lease.lost() => panic!("{:?}", lease.health()),
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_without_the_state_refuses_a_sequential_read() {
    let mut cluster = KvCluster::formed().await;
    cluster.members[&1].put("a", "").await.unwrap();
    let outsider = Member::start(Config::new(4), Memory::new(4), Arc::new(cluster.network.join(4.into())))
        .await
        .unwrap();
    for (id, consistency) in (100..).zip([Consistency::Sequential, Consistency::Local].repeat(2)) {
        let kv = Kv::connect(Arc::new(cluster.network.join(id.into())), "memory:1,memory:4").unwrap();
        assert!(kv.with_consistency(consistency).get("a").await.unwrap().is_some());
        assert!(outsider.with_consistency(consistency).get("a").await.unwrap_err().is_transient());
    }
    (1..=3).for_each(|id| cluster.crash(id));
    cluster.start(1).await;
    let read = cluster.client(110).with_consistency(Consistency::Sequential).get("a").await;
    assert!(read.unwrap_err().is_transient());
}

#[tokio::test(start_paused = true)]
async fn a_sequential_reader_leaves_a_member_that_is_cut_off() {
    let mut cluster = KvCluster::formed().await;
    let (kv, leader) =
        (cluster.client(100).with_consistency(Consistency::Sequential), cluster.leader().unwrap());
    for _ in 0..3 {
        kv.get("a").await.unwrap();
        sleep(SECOND).await;
    }
    let mut cut = Faults::default();
    cut.cut = Cut::Both;
    (1..=3u64).for_each(|peer| cluster.transports[&leader].set_peer(peer.into(), cut));
    sleep(3 * SECOND).await;
    cluster.members[&(leader % 3 + 1)].put("a", "").await.unwrap();
    assert_eq!(kv.get("a").await, Ok(None), "it needs no majority");
    sleep(SECOND).await;
    assert!(kv.get("a").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn many_watches_are_served_at_once_by_followers() {
    let mut cluster = KvCluster::formed().await;
    let (mut watches, leader) = (Vec::new(), cluster.leader().unwrap());
    for id in 100..106 {
        let kv = cluster.client(id);
        watches.extend(join_all((0..400u16).map(|key| kv.watch(key.to_be_bytes()))).await);
    }
    sleep(8 * SECOND).await;
    let mut cut = Faults::default();
    cut.cut = Cut::Both;
    (100..106u64).for_each(|client| cluster.transports[&leader].set_peer(client.into(), cut));
    for keys in Vec::from_iter(0..400u16).chunks(100) {
        let txn = keys.iter().fold(Txn::new(), |txn, key| txn.then(Op::put(key.to_be_bytes(), "")));
        cluster.members[&leader].txn(txn).await.unwrap();
    }
    let changes = join_all(watches.into_iter().map(|watch| watch.unwrap().into_future()));
    for ((changes, _), key) in
        timeout(SECOND / 50, changes).await.unwrap().into_iter().zip((0..400u16).cycle())
    {
        assert!(matches!(&changes.unwrap().unwrap()[..], [change] if change.key == key.to_be_bytes()[..]));
    }
}

#[tokio::test(start_paused = true)]
async fn the_replies_to_clients_that_have_exited_are_bounded() {
    let mut cluster = KvCluster::formed().await;
    cluster.members[&1].put("a", vec![0; 500_000]).await.unwrap();
    for id in 100..150 {
        let kv = cluster.client(id);
        kv.txn(Txn::new().then(Op::get(Keys::all())).then(Op::delete("absent"))).await.unwrap();
        cluster.network.crash(id.into());
    }
    let bytes = cluster.members[&1].node().backup().await.unwrap().to_bytes().len();
    assert!((16 << 20..18 << 20).contains(&bytes), "{bytes}");
}

#[tokio::test(start_paused = true)]
async fn a_busy_watch_does_not_delay_a_quiet_one() {
    let mut cluster = KvCluster::with(0, 16 << 20).await;
    let kv = cluster.client(100);
    let (busy, mut quiet) = (kv.watch("busy").await.unwrap(), kv.watch("quiet").await.unwrap());
    let busy = tokio::spawn(busy.take(40).count());
    cluster.delay(100, SECOND / 10);
    for _ in 0..40 {
        cluster.members[&1].put("busy", vec![0; 200_000]).await.unwrap();
    }
    cluster.members[&1].put("quiet", "").await.unwrap();
    timeout(SECOND, quiet.next()).await.unwrap().unwrap();
    assert!(!busy.is_finished());
    assert_eq!(busy.await.unwrap(), 40);
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_of_different_limits_are_both_kept() {
    let mut cluster = KvCluster::formed().await;
    let (first, second) = (cluster.client(100), cluster.client(101));
    let (one, other) = tokio::join!(first.set_bytes_max(7), second.set_history_bytes_max(8));
    assert_eq!((one.unwrap().bytes_max, other.unwrap().history_bytes_max), (7, 8));
    let limits = first.usage().await.unwrap().limits;
    assert_eq!((limits.bytes_max, limits.history_bytes_max), (7, 8));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_only_reads_writes_no_entry() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    kv.put("a", "1").await.unwrap();
    let leader = &cluster.members[&cluster.leader().unwrap()];
    let before = leader.node().status().last.index;
    for kv in [&kv, &**leader] {
        let txn = Txn::new().when(quorate_kv::Condition::absent("a")).otherwise(Op::get("a"));
        let result = kv.txn(txn).await.unwrap();
        assert_eq!((result.succeeded, result.revision, result.results[0].count), (false, 2, 1));
    }
    assert_eq!(leader.node().status().last.index, before);
}

#[tokio::test(start_paused = true)]
async fn updates_through_one_client_write_one_entry_each_and_a_suspended_one_blocks_none() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    let schema = quorate_kv::raft::state_machine::Schema::exact();
    let add = || kv.update("count", schema, |count: &mut Option<u64>| *count.get_or_insert(0) += 1);
    add().await.unwrap();
    let leader = cluster.members[&cluster.leader().unwrap()].node();
    let before = leader.status().last.index;
    assert!(join_all((0..20).map(|_| add())).await.iter().all(Result::is_ok));
    assert_eq!(leader.status().last.index - before, 20);

    let mut suspended = pin!(add());
    assert!((&mut suspended).now_or_never().is_none());
    timeout(SECOND, add()).await.unwrap().unwrap();
    suspended.await.unwrap();
    assert_eq!(kv.get_typed("count").await, Ok(Some(23_u64)));
}

#[tokio::test(start_paused = true)]
async fn a_typed_put_goes_on_if_the_reply_to_its_failed_comparison_is_not_kept() {
    let network = MemoryNetwork::new(1.into());
    let mut config = Config::new(1).members([(1_u64, "memory:1")]);
    config.bootstrap_wait = std::time::Duration::ZERO;
    config.session_bytes_max = 1;
    let _member = Member::start(config, Memory::new(1), Arc::new(network.join(1.into()))).await.unwrap();
    let transport = Arc::new(Faulty::new(Arc::new(network.join(100.into())), 1));
    let kv = Kv::connect(transport.clone(), "memory:1").unwrap();
    kv.put_typed("key", &"old".repeat(1000)).await.unwrap();

    // The first attempt finds the old value, and its reply is lost on the way.
    let mut faults = Faults::default();
    faults.cut = Cut::Inbound;
    transport.set(faults);
    let heal = async {
        sleep(SECOND / 2).await;
        transport.set(Faults::default());
    };
    let new = "new".to_owned();
    let (written, ()) = tokio::join!(kv.put_typed("key", &new), heal);
    written.unwrap();
    assert_eq!(kv.get_typed("key").await, Ok(Some(new)));
}
