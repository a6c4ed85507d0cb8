//! Input that waits for the engine's next turn delays neither the status nor an acknowledgement.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::BootId;
use quorate_raft::config::Draws;
use quorate_raft::links::MemoryHub;
use quorate_raft::status::RoleKind;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node};

use super::cluster::{Journal, MemoryGroup, command, soon};
use super::storages::Slow;

#[tokio::test(start_paused = true)]
async fn the_status_shows_a_write_without_waiting_for_a_heartbeat() {
    let cluster = MemoryGroup::of(3).await;
    let leader = cluster.node(cluster.leader().await);
    for _ in 0..5 {
        soon(leader.propose(command("a"))).await.unwrap();
        let (status, now) = (leader.status(), tokio::time::Instant::now());
        assert_eq!([status.applied, status.commit], [status.last.index; 2]);
        for node in cluster.running() {
            node.wait(|seen| seen.applied == status.applied && seen.durable == status.applied).await.unwrap();
        }
        assert_eq!(now.elapsed(), Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_acknowledges_after_its_sync_and_at_once() {
    let (hub, mut nodes) = (MemoryHub::new(), Vec::new());
    for id in 1..=2u64 {
        let ((disk, seen), links) = (Slow::new(Memory::new(u128::from(id))), Arc::new(hub.links(id)));
        let (config, draws) =
            (Config::new(id).members([(1, ""), (2, "")]), Draws { boot: BootId::new(id), seed: id });
        let node = Node::start_with(config, disk, Journal::default(), links, draws).await.unwrap();
        nodes.push((node, seen));
    }
    soon(nodes[0].0.propose(command("first"))).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    nodes.sort_by_key(|(node, _)| node.status().role == RoleKind::Leader);
    let [(_, follower), (leader, _)] = &nodes[..] else { unreachable!() };
    let (shut, sent, now) = (follower.shut(), hub.sent(), tokio::time::Instant::now());
    let open = async {
        while follower.largest.load(Ordering::Relaxed) < 10_000 {
            tokio::task::yield_now().await;
        }
        assert_eq!(hub.sent(), sent + 1, "only the append");
        drop(shut);
    };
    let (answer, ()) = tokio::join!(leader.propose(vec![0; 10_000]), open);
    assert_eq!((answer, now.elapsed()), (Ok(2), Duration::ZERO));
}
