//! What `health()` says beside stalled disks, lost votes and new addresses.
#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::Endpoint;
use quorate_raft::config::Draws;
use quorate_raft::handle::Replicated;
use quorate_raft::links::TransportGroups;
use quorate_raft::seed::Autopilot;
use quorate_raft::status::{Availability, Event};
use quorate_raft::storage::{Memory, Storage};
use quorate_raft::{Config, Handle, Node, Seed};
use quorate_transport::MemoryNetwork;
use tokio::time::{Instant, advance, sleep};

use super::fleet::soon;
use super::tcp::{Slow as Machine, bind};
use crate::driver::storages::{Seen, Slow};

const SECOND: Duration = Duration::from_secs(1);

/// Voters 1 to 3 under leader 1, and the spare 4.
struct SeededGroup {
    network: MemoryNetwork,
    nodes: BTreeMap<u64, Node<Machine>>,
    disks: BTreeMap<u64, Memory>,
    boots: u64,
}

impl SeededGroup {
    /// Also returns the gates of the disks that can stall.
    async fn formed(stalling: &[u64]) -> (Self, Vec<Arc<Seen>>) {
        let (network, mut gates) = (MemoryNetwork::new(1.into()), Vec::new());
        let disks = (1..=4).map(|id: u64| (id, Memory::new(u128::from(id)))).collect();
        let mut cluster = Self { network, nodes: BTreeMap::new(), disks, boots: 0 };
        for id in 1..=4 {
            let disk = cluster.disks[&id].clone();
            if stalling.contains(&id) {
                let (disk, gate) = Slow::new(disk);
                gates.push(gate);
                cluster.start(id, id, disk).await;
            } else {
                cluster.start(id, id, disk).await;
            }
            sleep(5 * SECOND).await;
        }
        cluster.nodes[&1].transfer_leadership(1).await.unwrap();
        cluster.all_healthy().await;
        (cluster, gates)
    }

    async fn start(&mut self, id: u64, address: u64, disk: impl Storage) {
        self.boots += 1;
        let autopilot = Autopilot::default().with_remove_after(60 * SECOND);
        let config = Config::new(id).seed(
            Seed::new("memory:1 memory:2 memory:3", 3).with_may_bootstrap(true).with_autopilot(autopilot),
        );
        let transport = Arc::new(self.network.join_at(id.into(), &address.to_string()));
        let links = Arc::new(TransportGroups::new(transport).unwrap().links(0));
        let draws = Draws { boot: self.boots.into(), seed: self.boots };
        self.nodes.insert(id, Node::start_with(config, disk, Machine, links, draws).await.unwrap());
    }

    fn crash(&mut self, id: u64) -> Memory {
        self.network.crash(id.into());
        self.nodes.remove(&id);
        self.disks[&id].crash()
    }

    async fn all_healthy(&self) {
        let end = Instant::now() + 30 * SECOND;
        while let Some(why) = self.nodes.values().find_map(|node| node.health().err()) {
            assert!(Instant::now() < end, "{why}");
            sleep(SECOND / 1000).await;
        }
    }

    /// Makes one proposal, and lets time pass. A stalled disk's thread keeps a paused clock from advancing by
    /// itself.
    async fn write_and_wait(&self, seconds: u32) {
        let node = self.nodes[&1].clone();
        tokio::spawn(async move { node.propose("").await });
        for _ in 0..seconds * 200 {
            advance(SECOND / 200).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_whose_disk_stalls_is_unhealthy_and_loses_its_vote_to_a_spare() {
    for id in [1, 3] {
        let (cluster, gates) = SeededGroup::formed(&[id]).await;
        let (stall, mut events) = (gates[0].shut(), cluster.nodes[&1].events());
        cluster.write_and_wait(4).await;
        assert_eq!(cluster.nodes[&id].status().availability, Availability::DiskStalled);
        assert!(cluster.nodes[&id].health().unwrap_err().to_string().contains("disk"));
        cluster.write_and_wait(16).await;
        assert!(cluster.nodes[&4].status().voter);
        let names_it = |event| matches!(event, Event::FaultToleranceChanged { unavailable, .. } if unavailable == [id.into()]);
        assert!(id == 1 || std::iter::from_fn(|| events.try_recv().ok()).any(names_it));
        drop(stall);
        cluster.all_healthy().await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_node_is_healthy_while_the_disks_of_a_majority_stall() {
    let (cluster, gates) = SeededGroup::formed(&[2, 3]).await;
    let stalls = Vec::from_iter(gates.iter().map(|gate| gate.shut()));
    cluster.write_and_wait(6).await;
    assert_eq!(cluster.nodes[&1].status().availability, Availability::CommitStalled);
    assert!(cluster.nodes.values().all(|node| node.health().is_err()));
    drop(stalls);
    cluster.all_healthy().await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_voter_that_returns_is_healthy_only_once_it_votes() {
    for restarts in [true, false] {
        let (mut cluster, _) = SeededGroup::formed(&[]).await;
        cluster.nodes[&3].snapshot().await.unwrap();
        cluster.network.isolate(3.into());
        sleep(80 * SECOND).await;
        assert!(cluster.nodes[&1].members().await.unwrap().get(3).is_none());
        cluster.crash(4);
        sleep(2 * SECOND).await;
        if restarts {
            let disk = cluster.crash(3);
            cluster.start(3, 3, disk).await;
        }
        cluster.network.heal_all();
        cluster.all_healthy().await;
        cluster.crash(2);
        cluster.nodes[&3].propose("").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_moved_is_healthy_only_once_its_address_is_recorded() {
    let (mut cluster, _) = SeededGroup::formed(&[]).await;
    cluster.nodes[&3].snapshot().await.unwrap();
    let disk = cluster.crash(3);
    cluster.start(3, 33, disk).await;
    cluster.all_healthy().await;
    assert_eq!(cluster.nodes[&2].members().await.unwrap().get(3).unwrap().address, "memory:33");
}

#[tokio::test]
async fn a_member_on_all_interfaces_is_unhealthy_while_the_seed_has_only_its_old_address() {
    let insecure = Endpoint::builder(1.into(), 3.into()).allow_insecure_plaintext();
    let wildcard = async || Arc::new(insecure.clone().bind("0.0.0.0:0").await.unwrap());
    let (endpoints, moved) = ([bind(1).await, bind(2).await, wildcard().await], wildcard().await);
    let addresses = endpoints.each_ref().map(|it| it.local_addr().replace("0.0.0.0", "127.0.0.1"));
    let disks = [1, 2, 3].map(Memory::new);
    let start = async |at: usize, endpoint: &Arc<Endpoint>, listed: usize| {
        let config = Config::new(at as u64 + 1)
            .seed(Seed::new(addresses[..listed].join(" "), 3).with_may_bootstrap(true));
        Node::start(config, disks[at].clone(), Machine, endpoint.clone()).await.unwrap()
    };
    let others = (start(0, &endpoints[0], 3).await, start(1, &endpoints[1], 3).await);
    // The second time, only its recorded address tells it where it is.
    for listed in [3, 2] {
        let node = start(2, &endpoints[2], listed).await;
        soon(async { while node.read(|_| ()).await.is_err() || node.health().is_err() {} }).await;
        node.shutdown().await;
    }
    Handle::shutdown(&*endpoints[2]).await;
    let node = start(2, &moved, 3).await;
    soon(node.wait(|status| status.availability == Availability::Ready)).await.unwrap();
    assert!(node.health().unwrap_err().to_string().contains("its own address"));
    soon(async { while others.0.safe_to_stop().await.is_ok() {} }).await;
    assert!(others.0.safe_to_stop().await.unwrap_err().reason().contains("node 3"));
}

#[tokio::test(start_paused = true)]
async fn a_spare_that_returns_beside_a_dead_voter_is_healthy_only_once_it_votes() {
    let (mut cluster, _) = SeededGroup::formed(&[]).await;
    cluster.network.isolate(4.into());
    cluster.crash(3);
    sleep(20 * SECOND).await;
    cluster.network.heal_all();
    cluster.all_healthy().await;
    assert!(cluster.nodes[&4].status().voter);
}

#[tokio::test(start_paused = true)]
async fn a_new_node_is_added_as_soon_as_it_asks() {
    let (mut cluster, _) = SeededGroup::formed(&[]).await;
    // The nodes start at different points of the leader's interval.
    for id in 5..=7_u64 {
        cluster.start(id, id, Memory::new(u128::from(id))).await;
        sleep(SECOND / 5).await;
        assert!(cluster.nodes[&1].local_members().await.unwrap().get(id).is_some(), "node {id}");
        sleep(SECOND / 3).await;
    }
}
