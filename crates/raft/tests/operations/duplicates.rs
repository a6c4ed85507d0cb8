//! A second process on a copy of a running node's directory, on loopback TCP and the real clock.

use std::sync::Arc;

use quorate_net::{ClusterId, Endpoint};
use quorate_raft::error::Misconfiguration;
use quorate_raft::status::Event;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node};
use quorate_transport::Transport;
use tokio::sync::broadcast::Receiver;

use super::fleet::soon;
use super::tcp::{Slow, bind, config, quick};

struct TcpGroup {
    endpoints: Vec<Arc<Endpoint>>,
    configs: Vec<Config>,
    disks: [Memory; 3],
    nodes: Vec<Node<Slow>>,
}

impl TcpGroup {
    async fn new() -> Self {
        let (endpoints, disks) =
            (vec![bind(1).await, bind(2).await, bind(3).await], [1, 2, 3].map(Memory::new));
        let configs = Vec::from_iter((1..=3).map(|id| quick(config(id, &endpoints))));
        let mut nodes = Vec::new();
        for (at, config) in configs.iter().enumerate() {
            nodes.push(
                Node::start(config.clone(), disks[at].clone(), Slow, endpoints[at].clone())
                    .await
                    .expect("it starts"),
            );
        }
        let cluster = Self { endpoints, configs, disks, nodes };
        cluster.nodes[0].propose("").await.expect("the cluster forms");
        cluster.catch_up().await;
        cluster
    }

    async fn catch_up(&self) {
        for node in &self.nodes {
            soon(async { while node.read(|_| ()).await.is_err() {} }).await;
        }
    }

    /// The position of the leader, or of a follower.
    async fn pick(&self, leader: bool) -> usize {
        let status = soon(self.nodes[0].wait(|status| status.leader.is_some())).await.expect("it runs");
        (status.leader.expect("it is known").get() as usize - usize::from(leader)) % 3
    }
}

fn duplicate(event: Event) -> Option<u64> {
    match event {
        Event::Misconfigured(Misconfiguration::DuplicateNode { node, .. }) => Some(node.get()),
        _ => None,
    }
}

async fn next_duplicate(events: &mut Receiver<Event>) -> u64 {
    loop {
        if let Some(node) = duplicate(events.recv().await.expect("the node runs")) {
            return node;
        }
    }
}

/// Returns the ID that was used twice, once all four processes have reported it.
pub(super) async fn start_a_copy(of_leader: bool, is_stale: bool) -> u64 {
    let cluster = TcpGroup::new().await;
    let at = cluster.pick(of_leader).await;
    let (id, copy) = (at as u64 + 1, cluster.disks[at].fork());
    if is_stale {
        cluster.nodes[at].propose("").await.expect("the cluster works");
    }
    let mut events = Vec::from_iter(cluster.nodes.iter().map(Node::events));
    let second =
        Node::start(cluster.configs[at].clone(), copy, Slow, bind(id).await).await.expect("it starts");
    events.push(second.events());
    for events in &mut events {
        assert_eq!(soon(next_duplicate(events)).await, id);
    }
    for node in cluster.nodes.iter().filter(|node| node.id().get() != id).chain([&second]) {
        let members = node.members().await.expect("a majority runs");
        assert!(members.nodes.iter().all(|member| member.duplicate == (member.id.get() == id)), "{members}");
    }
    id
}

#[tokio::test]
async fn a_second_process_on_a_copy_is_reported_by_all() {
    tokio::join!(
        start_a_copy(false, false),
        start_a_copy(true, false),
        start_a_copy(false, true),
        start_a_copy(true, true)
    );
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_restart_is_not_reported() {
    let mut cluster = TcpGroup::new().await;
    for (of_leader, is_clean) in [(true, true), (false, false), (true, false)] {
        let at = cluster.pick(of_leader).await;
        let (node, endpoint) = (cluster.nodes.remove(at), cluster.endpoints.remove(at));
        let mut events = Vec::from_iter(cluster.nodes.iter().map(Node::events));
        if is_clean {
            node.shutdown().await;
        }
        let address = endpoint.local_addr().to_owned();
        endpoint.shutdown().await;
        node.shutdown().await;
        let builder = Endpoint::builder(ClusterId::new(1), node.id());
        let endpoint = Arc::new(builder.bind(&address).await.unwrap());
        let node =
            Node::start(cluster.configs[at].clone(), cluster.disks[at].clone(), Slow, endpoint.clone());
        cluster.nodes.insert(at, node.await.unwrap());
        cluster.endpoints.insert(at, endpoint);
        events.push(cluster.nodes[at].events());
        cluster.catch_up().await;
        for (mut events, endpoint) in events.into_iter().zip(&cluster.endpoints) {
            assert_eq!(std::iter::from_fn(|| events.try_recv().ok()).find_map(duplicate), None);
            assert_eq!(endpoint.duplicate_nodes(), []);
        }
    }
}
