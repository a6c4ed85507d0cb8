//! Raft nodes with a seed and otherwise default settings. Node `n` is at `memory:n`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use quorate_core::Rng;
use quorate_raft::config::Draws;
use quorate_raft::links::TransportGroups;
use quorate_raft::members::MemberRole;
use quorate_raft::seed::{Action, Autopilot, Decision, Reason, WaitReason};
use quorate_raft::status::Event;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node, Seed};
use quorate_transport::MemoryNetwork;

use super::{List, SECOND, SEED, network, until};

pub(super) struct SeededGroup {
    pub(super) network: MemoryNetwork,
    pub(super) nodes: BTreeMap<u64, Node<List>>,
    pub(super) seed: Seed,
    pub(super) disks: BTreeMap<u64, Memory>,
    rng: Rng,
    decisions: Arc<Mutex<Vec<Decision>>>,
}

impl SeededGroup {
    /// The seed lists these nodes. None runs yet.
    pub(super) fn listing(nodes: impl IntoIterator<Item = u64>) -> Self {
        let seed = Seed::new(SEED, 3)
            .with_may_bootstrap(true)
            .with_autopilot(Autopilot::default().with_remove_after(60 * SECOND));
        let number = std::env::var("QUORATE_SEED").map_or(0, |seed| seed.parse().unwrap());
        println!("QUORATE_SEED={number}");
        let rng = Rng::from_seed(number);
        let (nodes_running, disks, decisions) = Default::default();
        let cluster = Self { network: network(), nodes: nodes_running, seed, disks, rng, decisions };
        cluster.list(nodes);
        cluster
    }

    /// Nodes 1 to 3, with the value 7 in their list.
    pub(super) async fn formed() -> Self {
        let mut cluster = Self::listing(1..=3);
        cluster.start(1..=3).await;
        cluster.expect(10, &[1, 2, 3], &[]).await;
        cluster.nodes[&1].propose(7u64).await.unwrap();
        cluster
    }

    pub(super) fn list(&self, nodes: impl IntoIterator<Item = u64>) {
        self.network.set_seed(SEED, nodes.into_iter().map(|node| format!("memory:{node}")));
    }

    pub(super) async fn start(&mut self, nodes: impl IntoIterator<Item = u64>) {
        for node in nodes {
            self.start_at(node, &node.to_string(), self.seed.clone()).await;
        }
    }

    pub(super) async fn start_at(&mut self, id: u64, name: &str, seed: Seed) {
        let disk = self.disks.entry(id).or_insert(Memory::new(u128::from(self.rng.next_u64()))).clone();
        let transport = Arc::new(self.network.join_at(id.into(), name));
        let links = Arc::new(TransportGroups::new(transport).unwrap().links(0));
        let draws = Draws { boot: self.rng.next_u64().into(), seed: self.rng.next_u64() };
        let node =
            Node::start_with(Config::new(id).seed(seed), disk, List::default(), links, draws).await.unwrap();
        let (mut events, decisions) = (node.events(), self.decisions.clone());
        tokio::spawn(async move {
            while let Ok(event) = events.recv().await {
                if let Event::Decided(decision) = event {
                    decisions.lock().unwrap().push(*decision);
                }
            }
        });
        self.nodes.insert(id, node);
    }

    pub(super) fn crash(&mut self, node: u64) {
        self.network.crash(node.into());
        self.disks.entry(node).and_modify(|disk| *disk = disk.crash());
        self.nodes.remove(&node);
    }

    pub(super) fn wipe(&mut self, node: u64) {
        self.crash(node);
        self.disks.remove(&node);
    }

    pub(super) fn doubt(&self, node: u64) -> Option<WaitReason> {
        self.nodes[&node].doubt()
    }

    pub(super) fn leader(&self) -> Option<u64> {
        self.nodes.values().find_map(|node| node.status().leader).map(|leader| leader.get())
    }

    /// The voters and the learners, as the first node knows them from a leader.
    pub(super) async fn roles(&self) -> Option<[Vec<u64>; 2]> {
        let members = self.nodes.values().next()?.members().await.ok()?.nodes;
        let with = |role| members.iter().filter(|it| it.role == role).map(|it| it.id.get()).collect();
        members.iter().all(|it| !it.changing).then(|| [MemberRole::Voter, MemberRole::Learner].map(with))
    }

    pub(super) async fn expect(&self, seconds: u32, voters: &[u64], learners: &[u64]) {
        until(seconds, async || self.roles().await.is_some_and(|roles| roles == [voters, learners])).await;
    }

    /// Each running node has the list of [`formed`](Self::formed).
    pub(super) async fn expect_data(&self) {
        for node in self.nodes.values() {
            until(30, async || node.read(|list| list.0 == [7]).await == Ok(true)).await;
        }
    }

    pub(super) fn decisions(&self) -> Vec<(Action, Reason)> {
        let decisions = std::mem::take(&mut *self.decisions.lock().unwrap());
        decisions.into_iter().filter(|it| it.error.is_none()).map(|it| (it.action, it.reason)).collect()
    }
}
