//! Leases, locks and jobs that a program holds through a member that is behind or out of service.

use std::sync::{Arc, RwLock};

use quorate_kv::error::ClientError;
use quorate_kv::lock::job::Job;
use quorate_kv::raft::client::Consistency;
use quorate_kv::raft::status::Availability;
use quorate_kv::raft::storage::{Entry, Index, Memory, Recovered, Snapshot, Storage, StorageError, Write};
use quorate_kv::{Config, Error, Handle, Keys, Kv, Member, Op, Txn};
use quorate_transport::faulty::{Cut, Faults, LinkQueue};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{advance, sleep, timeout};

use crate::cluster::{KvCluster, SECOND};

/// Returns a cluster and one of its followers.
async fn with_follower() -> (KvCluster, u64) {
    let cluster = KvCluster::formed().await;
    let follower = cluster.leader().unwrap() % 3 + 1;
    (cluster, follower)
}

/// Limits the bytes a second from the leader to `peer`.
fn limit_link(cluster: &KvCluster, peer: u64, bandwidth: u64) {
    let mut faults = Faults::default();
    faults.bandwidth = Some(bandwidth);
    faults.queue = LinkQueue::ByLane;
    cluster.transports[&cluster.leader().unwrap()].set_peer(peer.into(), faults);
}

/// Starts an import that outruns the link to `slow`, and returns once that member is behind.
async fn leave_behind(cluster: &KvCluster, slow: u64) -> JoinSet<()> {
    let leader = cluster.leader().unwrap();
    for peer in 1..=3_u64 {
        limit_link(cluster, peer, if peer == slow { 1 << 20 } else { 2 << 20 });
    }
    let mut imports = JoinSet::new();
    for _ in 0..30 {
        let writer = Kv::clone(&cluster.members[&leader]);
        imports.spawn(async move {
            loop {
                let _ = writer.put("imported", vec![7; 256 << 10]).await;
            }
        });
    }
    // These entries take the slow link 15 s.
    let applied = |id| cluster.members[&id].status().applied;
    while applied(leader) < applied(slow) + 60 {
        sleep(SECOND).await;
    }
    imports
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_holder_on_a_member_that_falls_behind_keeps_its_lease() {
    let (mut cluster, slow) = with_follower().await;
    let leader = cluster.leader().unwrap();
    let local = cluster.members[&slow].lease(10 * SECOND).await.unwrap();
    let lock = cluster.members[&slow].lock("job", 10 * SECOND).await.unwrap();
    let remote = cluster.client(100).lease(10 * SECOND).await.unwrap();
    let _imports = leave_behind(&cluster, slow).await;

    assert!(timeout(45 * SECOND, local.lost()).await.is_err());
    assert!(timeout(SECOND, lock.lost()).await.is_err());
    assert!(timeout(SECOND, remote.lost()).await.is_err());
    assert!(timeout(5 * SECOND, cluster.members[&slow].get("key")).await.is_err(), "the member is behind");
    assert_eq!(cluster.members[&leader].renew(local.id()).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_renewal_does_not_make_sequential_reads_wait_for_a_majority() {
    let (cluster, follower) = with_follower().await;
    let member = &cluster.members[&follower];
    let lease = member.grant(10 * SECOND).await.unwrap();
    member.put("key", "").await.unwrap();
    member.renew(lease).await.unwrap();
    cluster.freeze(follower);
    let read = member.with_consistency(Consistency::Sequential).get("key").await;
    assert!(matches!(read, Ok(Some(_))), "{read:?}");
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_member_that_is_behind_answers_sequential_reads_while_it_renews_a_lease() {
    let (cluster, slow) = with_follower().await;
    let member = &cluster.members[&slow];
    member.put("key", "").await.unwrap();
    let lease = member.lease(10 * SECOND).await.unwrap();
    let _imports = leave_behind(&cluster, slow).await;
    let sequential = member.with_consistency(Consistency::Sequential);
    let read = timeout(SECOND, sequential.get("key")).await;
    assert!(matches!(read, Ok(Ok(Some(_)))), "{read:?}");
    assert_eq!(lease.health(), Ok(()));
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_waiter_on_a_member_that_is_behind_does_not_block_the_next_waiter() {
    let (mut cluster, slow) = with_follower().await;
    let remote = cluster.client(100);
    let held = remote.lock("lock", 10 * SECOND).await.unwrap();
    let member = Kv::clone(&cluster.members[&slow]);
    let _waiter = tokio::spawn(async move { member.lock("lock", 10 * SECOND).await.map(drop) });
    sleep(SECOND).await;
    let _imports = leave_behind(&cluster, slow).await;
    held.release().await.unwrap();
    assert!(timeout(30 * SECOND, remote.lock("lock", 10 * SECOND)).await.is_ok());
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_job_that_fails_on_a_member_that_is_behind_passes_to_another_process() {
    let (mut cluster, slow) = with_follower().await;
    let member = Kv::clone(&cluster.members[&slow]);
    let failing = Job::singleton("job", move |_| {
        let member = member.clone();
        async move {
            loop {
                sleep(SECOND).await;
                member.get("key").await?;
            }
        }
    });
    let _first = failing.start(&cluster.members[&slow]).unwrap();
    sleep(SECOND).await;
    let started = Arc::new(Notify::new());
    let notify = Arc::clone(&started);
    let next = Job::singleton("job", move |_| {
        notify.notify_one();
        std::future::pending()
    });
    let _second = next.start(&cluster.client(100)).unwrap();
    // The member misses some entries, and then needs a snapshot that takes over a minute.
    let leader = cluster.leader().unwrap();
    cluster.freeze(slow);
    for key in 0..150_u8 {
        cluster.members[&leader].put([key], vec![7; 256 << 10]).await.unwrap();
    }
    sleep(2 * SECOND).await;
    cluster.members[&leader].node().snapshot().await.unwrap();
    cluster.heal();
    limit_link(&cluster, slow, 1 << 20);
    assert!(timeout(45 * SECOND, started.notified()).await.is_ok());
    assert_eq!(cluster.members[&slow].status().availability, Availability::CatchingUp);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn an_interval_job_goes_on_during_an_import_that_leaves_its_holder_behind() {
    let (mut cluster, slow) = with_follower().await;
    let _first = Job::every("job", 2 * SECOND, |_| async { Ok(()) }).start(&cluster.members[&slow]).unwrap();
    sleep(5 * SECOND).await;
    let has_run = Arc::new(Notify::new());
    let notify = Arc::clone(&has_run);
    let next = Job::every("job", 2 * SECOND, move |_| {
        notify.notify_one();
        async { Ok(()) }
    });
    let _second = next.start(&cluster.client(100)).unwrap();
    let _imports = leave_behind(&cluster, slow).await;
    for _ in 0..3 {
        assert!(timeout(30 * SECOND, has_run.notified()).await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopped_member_renews_no_lease() {
    let (cluster, follower) = with_follower().await;
    let member = &cluster.members[&follower];
    let lease = member.grant(10 * SECOND).await.unwrap();
    member.renew(lease).await.unwrap();
    member.shutdown().await;
    sleep(5 * SECOND).await;
    assert_eq!(member.renew(lease).await, Err(Error::Client(ClientError::Closed)));
    let remaining = cluster.members[&cluster.leader().unwrap()].time_to_live(lease).await.unwrap();
    assert!(remaining <= 5 * SECOND, "{remaining:?}");
}

/// A log whose syncs block while the lock is held.
struct Stalling(Memory, Arc<RwLock<()>>);

impl Storage for Stalling {
    fn recover(&mut self) -> Result<Recovered, StorageError> {
        self.0.recover()
    }

    fn write(&mut self, write: &Write) -> Result<(), StorageError> {
        self.0.write(write)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        drop(self.1.read());
        self.0.sync()
    }

    fn entries(&mut self, from: Index, to: Index, max_bytes: usize) -> Result<Vec<Entry>, StorageError> {
        self.0.entries(from, to, max_bytes)
    }

    fn snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        self.0.snapshot()
    }
}

#[tokio::test(start_paused = true)]
#[expect(clippy::await_holding_lock, reason = "the guard stalls the disk")]
async fn a_holder_on_a_member_whose_disk_stalls_loses_its_lease() {
    let (mut cluster, id) = with_follower().await;
    cluster.crash(id);
    let gate = Arc::new(RwLock::new(()));
    let log = Stalling(cluster.disks[&id].clone(), Arc::clone(&gate));
    let config = Config::new(id).members((1..=3u64).map(|id| (id, format!("memory:{id}"))));
    let member = Member::start(config, log, Arc::new(cluster.network.join(id.into()))).await.unwrap();
    let lease = member.lease(5 * SECOND).await.unwrap();
    let _stall = gate.write().unwrap();
    // The blocked thread keeps the paused clock from advancing by itself.
    for _ in 0..20 * 200 {
        advance(SECOND / 200).await;
    }
    assert_eq!(member.status().availability, Availability::DiskStalled);
    assert!(lease.health().is_err());
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn holders_on_members_survive_killed_frozen_and_drained_leaders() {
    for seed in 0..6 {
        for fault in 0..4 {
            let mut cluster = KvCluster::with(seed, 1 << 20).await;
            let leader = cluster.leader().unwrap();
            let mut leases = Vec::new();
            for id in (1..=3).filter(|id| *id != leader) {
                leases.push(cluster.members[&id].lease(3 * SECOND).await.unwrap());
            }
            sleep(SECOND / 2 + SECOND * seed as u32 / 6).await;
            match fault {
                0 => cluster.crash(leader),
                1 => cluster.freeze(leader),
                2 => cluster.members[&leader].drain().await,
                _ => drop(cluster.members[&leader].shutdown().await),
            }
            sleep(10 * SECOND).await;
            assert!(leases.iter().all(|lease| lease.health().is_ok()), "seed {seed}, fault {fault}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_on_a_partitioned_member_learns_before_expiry() {
    for cut in [Cut::Both, Cut::Inbound, Cut::Outbound] {
        let (cluster, id) = with_follower().await;
        let lease = cluster.members[&id].lease(3 * SECOND).await.unwrap();
        let other = &cluster.members[&cluster.leader().unwrap()];
        other.put_with_lease("a", "", lease.id()).await.unwrap();
        let mut faults = Faults::default();
        faults.cut = cut;
        cluster.transports[&id].set(faults);
        timeout(4 * SECOND, lease.lost()).await.unwrap();
        assert!(other.get("a").await.unwrap().is_some());
        sleep(7 * SECOND).await;
        assert_eq!(other.get("a").await, Ok(None), "{cut:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_member_loses_its_lease() {
    let (cluster, id) = with_follower().await;
    let lease = cluster.members[&id].lease(3 * SECOND).await.unwrap();
    let change = quorate_kv::raft::members::Change::new().remove(id);
    cluster.members[&cluster.leader().unwrap()].node().change_members(change).await.unwrap();
    timeout(10 * SECOND, lease.lost()).await.unwrap();
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_holder_that_is_behind_survives_a_transfer_and_learns_of_a_revocation() {
    let (cluster, slow) = with_follower().await;
    let leader = cluster.leader().unwrap();
    let third = 6 - leader - slow;
    let lock = cluster.members[&slow].lock("lock", 10 * SECOND).await.unwrap();
    let _imports = leave_behind(&cluster, slow).await;
    let mut faults = Faults::default();
    faults.bandwidth = Some(1 << 20);
    faults.queue = LinkQueue::ByLane;
    cluster.transports[&third].set_peer(slow.into(), faults);
    cluster.members[&leader].node().transfer_leadership(third).await.unwrap();
    assert!(timeout(12 * SECOND, lock.lost()).await.is_err());
    cluster.members[&third].revoke(lock.lease().id()).await.unwrap();
    assert!(timeout(5 * SECOND, lock.lost()).await.is_ok());
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_holder_that_is_behind_is_fenced_by_a_deleted_key_and_learns_of_it_later() {
    let (cluster, slow) = with_follower().await;
    let lock = cluster.members[&slow].lock("lock", 10 * SECOND).await.unwrap();
    let _ = timeout(SECOND, lock.lost()).await;
    let imports = leave_behind(&cluster, slow).await;
    let leader = &cluster.members[&cluster.leader().unwrap()];
    leader.delete(Keys::prefix("lock")).await.unwrap();
    let guarded = Txn::new().when(lock.is_held()).then(Op::put("report", ""));
    assert!(!leader.txn(guarded).await.unwrap().succeeded);
    drop(imports);
    limit_link(&cluster, slow, 1 << 30);
    assert!(timeout(60 * SECOND, lock.lost()).await.is_ok());
}
