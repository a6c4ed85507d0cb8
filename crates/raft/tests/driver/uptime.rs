//! Nodes that have been running for more than a year.

use std::sync::mpsc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{advance, sleep};

use super::cluster::{MemoryGroup, command, soon};

#[tokio::test(start_paused = true)]
async fn a_group_sleeps_serves_and_elects_after_400_days() {
    let mut cluster = MemoryGroup::of(3).await;
    assert_eq!(soon(cluster.node(1).propose(command("young"))).await, Ok(1));
    idle_after_400_days().await;
    assert_eq!(soon(cluster.node(2).propose(command("old"))).await, Ok(2));
    cluster.kill(cluster.leader().await).await;
    let leader = cluster.node(cluster.leader().await);
    assert_eq!(soon(leader.read(|journal| journal.0.len())).await, Ok(2));
}

/// Jumps 400 days ahead, then lets 5 s pass. The paused clock advances only while all tasks sleep, so a task
/// that spins would block it forever. A watchdog thread turns that into a failure.
async fn idle_after_400_days() {
    let ((_finished, watched), (alarm, spins)) = (mpsc::channel::<()>(), oneshot::channel());
    std::thread::spawn(move || alarm.send(watched.recv_timeout(Duration::from_secs(30))));
    advance(Duration::from_secs(400 * 24 * 3600)).await;
    tokio::select! {
        () = sleep(Duration::from_secs(5)) => {}
        _ = spins => panic!("a node spins instead of sleeping"),
    }
}
