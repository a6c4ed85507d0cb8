//! Many groups on one transport: coalesced heartbeats, and idle groups that sleep.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use quorate_raft::config::Draws;
use quorate_raft::engine::BootId;
use quorate_raft::links::{MemoryHub, TransportGroups};
use quorate_raft::members::Change;
use quorate_raft::status::RoleKind;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node, NodeId};
use quorate_test_support::transport::{Forward, Wrapper};
use quorate_transport::MemoryNetwork;
use tokio::time::{Instant, sleep};

use crate::driver::cluster::{Journal, command};

const GROUPS: u64 = 20;

fn config(id: u64, group: u64) -> Config {
    let mut config = Config::new(id).members([(1, ""), (2, ""), (3, "")]);
    (config.group, config.sleep_after) = (group, Some(Duration::from_secs(2)));
    config
}

struct Hosts {
    sent: Arc<AtomicUsize>,
    has_duplicate: Arc<AtomicBool>,
    network: MemoryNetwork,
    disks: BTreeMap<(u64, u64), Memory>,
    nodes: BTreeMap<(u64, u64), Node<Journal>>,
    boots: u64,
    sleep_after: Duration,
}

impl Hosts {
    async fn asleep() -> Self {
        Self::asleep_after(Duration::from_secs(2)).await
    }

    async fn asleep_after(sleep_after: Duration) -> Self {
        let (sent, has_duplicate, disks, nodes) = Default::default();
        let network = MemoryNetwork::new(1.into());
        let mut hosts = Self { sent, has_duplicate, network, disks, nodes, boots: 0, sleep_after };
        for id in 1..=3 {
            hosts.start(id).await;
        }
        pass(10).await;
        hosts
    }

    /// The transport counts the messages that it sends, and can report that two processes use ID 3.
    fn join(&self, id: u64) -> Wrapper {
        let sent = Arc::clone(&self.sent);
        let has_duplicate = Arc::clone(&self.has_duplicate);
        Wrapper::new(self.network.join(id.into()), Forward::Required)
            .on_send(move |_| {
                sent.fetch_add(1, Ordering::Relaxed);
            })
            .with_duplicate_nodes(move || {
                Vec::from_iter(has_duplicate.load(Ordering::Relaxed).then_some(NodeId::new(3)))
            })
    }

    async fn start(&mut self, id: u64) {
        let transport = self.join(id);
        let groups = TransportGroups::new(Arc::new(transport)).expect("the node starts");
        for group in 0..GROUPS {
            self.boots += 1;
            let disk = self.disks.entry((id, group)).or_insert(Memory::new(u128::from(self.boots)));
            *disk = disk.crash();
            let (links, draws) =
                (Arc::new(groups.links(group)), Draws { boot: BootId::new(self.boots), seed: self.boots });
            let mut config = config(id, group);
            config.sleep_after = Some(self.sleep_after);
            let node = Node::start_with(config, disk.clone(), Journal::default(), links, draws);
            self.nodes.insert((id, group), node.await.expect("the node starts"));
        }
    }

    fn kill(&mut self, id: u64) {
        self.network.crash(id.into());
        self.nodes.retain(|(node, _), _| *node != id);
    }

    fn terms(&self) -> Vec<u64> {
        self.nodes.values().map(|node| node.status().term).collect()
    }

    fn leaders(&self) -> u64 {
        self.nodes.values().filter(|node| node.status().role == RoleKind::Leader).count() as u64
    }

    /// The messages of all nodes in one second.
    async fn traffic(&self) -> usize {
        self.sent.store(0, Ordering::Relaxed);
        pass(1).await;
        self.sent.load(Ordering::Relaxed)
    }
}

async fn pass(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn groups_share_their_heartbeats_and_wake_at_once_without_an_election() {
    let hosts = Hosts::asleep().await;
    let terms = hosts.terms();
    assert!(hosts.traffic().await <= 6 * 17, "one message for each pair of nodes and interval");
    let start = Instant::now();
    for group in 0..GROUPS {
        assert_eq!(hosts.nodes[&(group % 3 + 1, group)].propose(command("x")).await, Ok(1));
        assert_eq!(hosts.nodes[&(1, group)].read(|journal| journal.0.len()).await, Ok(1));
    }
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert!(hosts.traffic().await <= 6 * 51, "awake groups would send 1,300 without coalescing");
    pass(60).await;
    assert_eq!(hosts.terms(), terms);
}

#[tokio::test(start_paused = true)]
async fn sleeping_groups_replace_a_failed_leader_and_update_a_returning_node() {
    let mut hosts = Hosts::asleep().await;
    hosts.kill(3);
    assert!(hosts.leaders() < GROUPS);
    pass(3).await;
    assert_eq!(hosts.leaders(), GROUPS, "no call was needed");
    for group in 0..GROUPS {
        hosts.nodes[&(1, group)].propose(command("x")).await.unwrap();
    }
    pass(10).await;
    assert!(hosts.traffic().await <= 2 * 17 + 4, "the groups sleep although a member lags");

    let terms = hosts.terms();
    hosts.start(3).await;
    pass(3).await;
    for node in hosts.nodes.values() {
        assert_eq!(node.local(|journal| journal.0.len()).await, Ok(1));
    }
    assert_eq!(hosts.terms()[..terms.len()], terms, "the returning node causes no election");
}

#[tokio::test(start_paused = true)]
async fn a_sleeping_leader_without_a_quorum_steps_down() {
    for millis in [2_000, 500, 100, 1] {
        for processes_die in [true, false] {
            let mut hosts = Hosts::asleep_after(Duration::from_millis(millis)).await;
            if processes_die {
                hosts.kill(2);
                hosts.kill(3);
            } else {
                // Another group keeps the processes' shared heartbeats going.
                hosts.nodes.retain(|(node, group), _| *node == 1 || *group == 0);
            }
            let leaders = || {
                hosts.nodes.iter().filter(|((_, group), node)| {
                    (processes_die || *group > 0) && node.status().role == RoleKind::Leader
                })
            };
            assert!(leaders().count() > 0);
            pass(3).await;
            assert_eq!(leaders().count(), 0, "sleep_after of {millis} ms; processes die: {processes_die}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_that_stops_in_a_live_process_gets_a_new_leader() {
    let mut hosts = Hosts::asleep().await;
    hosts.nodes.retain(|(_, group), node| *group > 0 || node.status().role != RoleKind::Leader);
    pass(3).await;
    assert_eq!(hosts.leaders(), GROUPS);
}

#[tokio::test(start_paused = true)]
async fn an_operators_call_finds_the_members_of_a_sleeping_group_reachable() {
    let hosts = Hosts::asleep().await;
    for group in 0..GROUPS / 2 {
        hosts.nodes[&(1, group)].transfer_leadership(2).await.unwrap();
        hosts.nodes[&(2, GROUPS / 2 + group)].change_members(Change::new().remove(3)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn on_other_links_a_sleeping_group_is_silent_and_fails_over_at_the_next_call() {
    let (hub, mut nodes) = (MemoryHub::new(), Vec::new());
    for id in 1..=3 {
        let (links, draws) = (Arc::new(hub.links(id)), Draws { boot: BootId::new(id), seed: id });
        let node =
            Node::start_with(config(id, 0), Memory::new(u128::from(id)), Journal::default(), links, draws);
        nodes.push(node.await.unwrap());
    }
    pass(10).await;
    let sent = hub.sent();
    pass(600).await;
    assert_eq!(hub.sent(), sent);
    nodes.retain(|node| node.status().role != RoleKind::Leader);
    assert_eq!(nodes[0].read(|journal| journal.0.len()).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn the_first_member_list_of_a_sleeping_group_marks_a_duplicate() {
    let hosts = Hosts::asleep().await;
    hosts.has_duplicate.store(true, Ordering::Relaxed);
    for group in 0..GROUPS {
        let node = &hosts.nodes[&(group % 3 + 1, group)];
        let members = if group % 2 == 0 { node.members().await } else { node.local_members().await };
        assert!(members.unwrap().get(3).unwrap().duplicate, "group {group}");
    }
}
