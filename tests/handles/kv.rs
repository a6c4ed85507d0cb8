//! The key-value store's member and lease.

use std::sync::Arc;
use std::time::Duration;

use quorate_kv::handle::{LeaseEvent, Stop};
use quorate_kv::lock::job::Job;
use quorate_kv::raft::members::Change;
use quorate_kv::raft::storage::Memory;
use quorate_kv::{Error, Handle, Kv, Member};
use quorate_transport::MemoryNetwork;
use tokio::time::sleep;

use super::contract::{check, check_closed_transport, check_stop};
use super::raft::config_alone;
use super::recorder::{check_gauges_cleared, with_metrics};

const TTL: Duration = Duration::from_secs(3);

async fn start(network: &MemoryNetwork) -> Member {
    Member::start(config_alone(1), Memory::new(1), Arc::new(network.join(1.into()))).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn member() {
    let network = MemoryNetwork::new(1.into());
    let member = start(&network).await;
    let change = Change::new().set_address(1, "memory:moved");
    check(&member, async || drop(member.admin().change_members(change).await.unwrap())).await;
    check_closed_transport(&start(&network).await, async || network.crash(1.into())).await;
}

#[tokio::test(start_paused = true)]
async fn metrics() {
    let with_key = async || {
        let member = start(&MemoryNetwork::new(1.into())).await;
        member.put("key", "").await.unwrap();
        member
    };
    with_metrics("kv", async { drop(with_key().await) }).await;
    check_gauges_cleared("quorate_kv_keys", with_key()).await;
}

#[tokio::test(start_paused = true)]
async fn a_lease_expires_after_its_shutdown() {
    let member = start(&MemoryNetwork::new(1.into())).await;
    let lease = member.lease(TTL).await.unwrap();
    check(&lease, async || sleep(TTL * 2).await).await;
    member.put_with_lease("key", "value", lease.id()).await.unwrap();
    sleep(TTL * 2).await;
    assert_eq!(member.get("key").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_lost_lease_stops_with_the_cause() {
    let network = MemoryNetwork::new(1.into());
    let member = start(&network).await;
    let lease = member.lease(TTL).await.unwrap();
    let stop = check_stop(&lease, async || member.revoke(lease.id()).await.unwrap()).await;
    let Stop::Failed(error) = stop else { panic!("{stop:?}") };
    assert_eq!(error.downcast_ref(), Some(&Error::LeaseNotFound(lease.id())));

    let remote = Kv::connect(Arc::new(network.join(9.into())), "memory:1").unwrap();
    let lease = remote.lease(TTL).await.unwrap();
    let mut events = lease.events();
    network.crash(1.into());
    assert!(matches!(events.next().await, Some(Ok(LeaseEvent::RenewalFailed(_)))));
    assert_eq!(lease.health(), Ok(()));
    assert!(matches!(lease.stopped().await, Stop::Failed(_)));
    assert!(lease.status().valid_until.elapsed() < TTL / 10);
}

#[tokio::test(start_paused = true)]
async fn a_stopped_leader_with_a_lease_is_idle() {
    let member = start(&MemoryNetwork::new(1.into())).await;
    member.grant(TTL).await.unwrap();
    sleep(TTL / 10).await;
    member.shutdown().await;
    // The paused clock advances only while no task is ready, so a sleep needs a watchdog.
    let (woken, wake) = std::sync::mpsc::channel::<()>();
    let (late, is_late) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || late.send(wake.recv_timeout(Duration::from_secs(30))));
    tokio::select! {
        () = sleep(TTL * 10) => drop(woken),
        _ = is_late => panic!("a task keeps the runtime busy"),
    }
}

#[tokio::test(start_paused = true)]
async fn job_runner() {
    let member = start(&MemoryNetwork::new(1.into())).await;
    let job = Job::singleton("job", |_| std::future::pending());
    let holder = job.clone().start(&member).unwrap();
    sleep(TTL).await;
    let waiter = job.start(&member).unwrap();
    check(&waiter, async || drop(holder.shutdown().await)).await;
}

#[tokio::test(start_paused = true)]
async fn mirror() {
    let member = start(&MemoryNetwork::new(1.into())).await;
    check(&member.mirror("key"), async || drop(member.put("key", "value").await)).await;
}
