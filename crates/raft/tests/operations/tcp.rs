//! Nodes on loopback TCP and the real clock.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_net::{ClusterId, Endpoint};
use quorate_raft::error::{Misconfiguration, Outcome};
use quorate_raft::members::{Change, MemberRole};
use quorate_raft::state_machine::{Bytes, RestoreError};
use quorate_raft::status::Event;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node, StateMachine};
use quorate_transport::{MemoryNetwork, Transport};

use super::fleet::soon;

/// Blocks its thread for as many milliseconds as a command has bytes.
pub(super) struct Slow;

impl StateMachine for Slow {
    type Command = Bytes;
    type Response = ();

    #[expect(clippy::disallowed_methods, reason = "it stands for a long computation")]
    fn apply(&mut self, batch: Vec<Bytes>) -> Vec<()> {
        batch.iter().map(|command| std::thread::sleep(Duration::from_millis(command.len() as u64))).collect()
    }

    fn snapshot(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> {
        Ok(())
    }
}

pub(super) async fn bind(id: u64) -> Arc<Endpoint> {
    Arc::new(Endpoint::builder(ClusterId::new(1), id.into()).bind("127.0.0.1:0").await.expect("a free port"))
}

/// The nodes are numbered from 1.
pub(super) fn config(id: u64, endpoints: &[Arc<Endpoint>]) -> Config {
    Config::new(id).members((1u64..).zip(endpoints.iter().map(|endpoint| endpoint.local_addr())))
}

pub(super) async fn start(config: Config, endpoint: Arc<dyn Transport>) -> Node<Slow> {
    let disk = Memory::new(u128::from(config.node.get()));
    Node::start(config, disk, Slow, endpoint).await.expect("the node starts")
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_slow_apply_does_not_unseat_the_leader() {
    let runtime = || tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build();
    let runtimes = [(); 3].map(|()| runtime().unwrap());
    let endpoints = [1, 2, 3].map(|id| runtimes[id as usize - 1].block_on(bind(id)));
    let nodes = [0, 1, 2]
        .map(|at| runtimes[at].block_on(start(config(at as u64 + 1, &endpoints), endpoints[at].clone())));
    runtimes[0].block_on(async {
        nodes[0].propose("").await.unwrap();
        let before = nodes[0].status();
        let leader = &nodes[before.leader.unwrap().get() as usize - 1];
        // In the second round, the slow command waits in the state machine's queue.
        for millis in [[0, 1_500], [20, 1_500]] {
            let first = async { leader.propose(vec![0; millis[0]]).await.unwrap() };
            let second = async {
                tokio::time::sleep(Duration::from_millis(10)).await;
                leader.propose(vec![0; millis[1]]).await.unwrap();
            };
            tokio::join!(first, second);
            for node in &nodes {
                soon(node.read(|_| ())).await.unwrap();
                assert_eq!((node.status().term, node.status().leader), (before.term, before.leader));
            }
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn more_slow_applies_than_workers_unseat_no_leader() {
    let (endpoints, mut nodes) = ([bind(1).await, bind(2).await, bind(3).await], Vec::new());
    for group in 0..4 {
        for (id, endpoint) in (1u64..).zip(&endpoints) {
            nodes.push(start(config(id, &endpoints).group(group), endpoint.clone()).await);
        }
    }
    for node in &nodes {
        soon(node.propose("")).await.unwrap();
    }
    let terms = || Vec::from_iter(nodes.iter().map(|node| node.status().term));
    let before = terms();
    let slow = nodes.iter().step_by(3).skip(1).map(|node| node.propose(vec![0; 1_500]));
    futures_util::future::try_join_all(slow).await.unwrap();
    for node in &nodes {
        soon(node.read(|_| ())).await.unwrap();
    }
    assert_eq!(terms(), before);
}

/// Short timeouts, for tests on the real clock.
pub(super) fn quick(mut config: Config) -> Config {
    config.heartbeat_interval = Duration::from_millis(10);
    config.election_timeout_min = Duration::from_millis(100);
    config.election_timeout_max = Duration::from_millis(200);
    config.bootstrap_wait = Duration::ZERO;
    config
}

#[tokio::test]
async fn an_address_without_a_port_is_refused_by_name() {
    let endpoint = bind(1).await;
    let own = endpoint.local_addr();
    for (list, named) in [(vec![(1, own), (2, "two")], 2), (vec![(1, "one")], 1)] {
        let started = Node::start(Config::new(1).members(list), Memory::new(1), Slow, endpoint.clone()).await;
        let error = started.unwrap_err().to_string();
        assert!(error.contains(&format!("node {named} ")) && error.contains("port is missing"), "{error}");
    }
    let node = start(quick(Config::new(1).members([(1, own)])), endpoint.clone()).await;
    let before = node.members().await.unwrap();
    for (change, named) in [
        (Change::new().add_voter(2, "two"), r#"node 2 cannot be reached at "two""#),
        (Change::new().set_address(1, "one"), r#"node 1 cannot be reached at "one""#),
    ] {
        let error = node.change_members(change).await.unwrap_err();
        assert!(error.outcome() == Outcome::NotDone && error.to_string().contains(named), "{error}");
    }
    assert_eq!(node.members().await.unwrap(), before);
}

#[tokio::test]
async fn any_text_serves_as_the_address_of_a_peer_that_the_transport_knows() {
    let endpoints = [bind(1).await, bind(2).await, bind(3).await];
    let mut nodes = Vec::new();
    for (id, endpoint) in (1u64..).zip(&endpoints) {
        (1u64..).zip(&endpoints).for_each(|(peer, at)| endpoint.set_peer(peer.into(), at.local_addr()));
        nodes.push(start(quick(Config::new(id).members([(1, "one"), (2, "two")])), endpoint.clone()).await);
    }
    nodes[0].change_members(Change::new().add_learner(3, "three")).await.unwrap();
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_second_process_with_a_live_id_is_reported_and_gets_no_vote() {
    for of_leader in [false, true] {
        let endpoints = [bind(1).await, bind(2).await, bind(3).await];
        let mut nodes = Vec::new();
        for (id, endpoint) in (1..).zip(&endpoints) {
            nodes.push(start(config(id, &endpoints), endpoint.clone()).await);
        }
        for node in &nodes {
            node.propose("").await.unwrap();
        }
        let leader = nodes[0].status().leader.unwrap().get();
        let id = if of_leader { leader } else { leader % 3 + 1 };
        let (version, events) =
            (nodes[0].members().await.unwrap().version, Vec::from_iter(nodes.iter().map(Node::events)));
        let second = start(config(id, &endpoints), bind(id).await).await;
        for mut events in events {
            let clash = |event| matches!(event, Event::Misconfigured(Misconfiguration::DuplicateNode { node, .. }) if node.get() == id);
            soon(async { while !clash(events.recv().await.unwrap()) {} }).await;
        }
        soon(second.wait(|status| status.applied > 0)).await.unwrap();
        let promoted = tokio::time::timeout(Duration::from_secs(3), second.wait(|status| status.voter)).await;
        assert!(promoted.is_err());
        for node in nodes.iter().filter(|node| node.id().get() != id).chain([&second]) {
            let members = node.members().await.unwrap();
            let member = members.get(id).unwrap();
            assert_eq!(
                (member.duplicate, member.role, members.version),
                (true, MemberRole::Learner, version)
            );
        }
        let displaced = quorate_raft::Handle::health(&nodes[id as usize - 1]).unwrap_err().to_string();
        assert!(displaced.contains("a newer process has this node's ID"), "{displaced}");
        drop(second);
        soon(async { while nodes[id as usize - 1].read(|_| ()).await.is_err() {} }).await;
        assert!(nodes[id as usize - 1].status().voter);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_slow_apply_does_not_stall_the_transport_on_a_shared_runtime() {
    for (is_tcp, callers) in [(false, 0), (false, 8), (true, 8)] {
        let (network, mut nodes) = (MemoryNetwork::new(1.into()), Vec::new());
        let endpoints = [bind(1).await, bind(2).await, bind(3).await];
        for (id, endpoint) in (1u64..).zip(&endpoints) {
            let transport: Arc<dyn Transport> =
                if is_tcp { endpoint.clone() } else { Arc::new(network.join(id.into())) };
            nodes.push(start(config(id, &endpoints), transport).await);
        }
        nodes[0].propose("").await.unwrap();
        let before = nodes[0].status();
        let leader = &nodes[before.leader.unwrap().get() as usize - 1];
        let mut load = tokio::task::JoinSet::new();
        for node in vec![leader.clone(); callers] {
            load.spawn(async move { while node.propose("").await.is_ok() {} });
        }
        leader.propose(vec![0; 1_500]).await.unwrap();
        for node in &nodes {
            soon(node.read(|_| ())).await.unwrap();
            assert_eq!(node.status().term, before.term, "TCP: {is_tcp}, {callers} more callers");
        }
    }
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn old_nodes_find_a_restore_under_a_new_id_at_a_voters_address() {
    let (endpoints, disks) = ([bind(1).await, bind(2).await, bind(3).await], [1, 2, 3].map(Memory::new));
    let mut nodes = Vec::new();
    for (id, (endpoint, disk)) in (1..).zip(endpoints.iter().zip(&disks)) {
        let config = quick(config(id, &endpoints));
        nodes.push(Node::start(config, disk.clone(), Slow, endpoint.clone()).await.unwrap());
    }
    let backup = nodes[0].backup().await.unwrap();
    for node in &nodes {
        soon(node.read(|_| ())).await.unwrap();
    }
    for node in nodes {
        node.shutdown().await;
    }

    // Node 1's address in the old nodes' lists now leads to node 4.
    let (endpoints, disk) = ([bind(4).await, bind(2).await, bind(3).await], Memory::new(4));
    backup.restore(disk.clone(), 4).unwrap();
    let alone = quick(Config::new(4).members([(4, endpoints[0].local_addr())]));
    let restored = Node::start(alone, disk, Slow, endpoints[0].clone()).await.unwrap();
    restored.propose("").await.unwrap();
    let mut old = Vec::new();
    for at in [1, 2] {
        let config = config(at as u64 + 1, &endpoints);
        old.push(Node::start(config, disks[at].clone(), Slow, endpoints[at].clone()).await.unwrap());
    }
    for node in old {
        let reason = soon(node.stopped()).await;
        assert!(
            matches!(reason, quorate_raft::status::StopReason::Misconfigured(Misconfiguration::Fenced)),
            "{reason}"
        );
    }
    restored.propose("").await.unwrap();
}

#[tokio::test]
async fn nodes_whose_logs_held_the_only_addresses_find_that_all_are_damaged() {
    let (directory, endpoints) =
        (tempfile::tempdir().unwrap(), [bind(1).await, bind(2).await, bind(3).await]);
    let path = |id: u64| directory.path().join(id.to_string());
    let start = async |id: u64, mut config: Config| {
        config.change_timeout = Duration::from_secs(1);
        let log = quorate_raft::Log::open_healing(path(id)).unwrap();
        Node::start(config, log, Slow, endpoints[id as usize - 1].clone()).await.unwrap()
    };
    let nodes = join_all((1..=3).map(|id| start(id, config(id, &endpoints)))).await;
    for node in &nodes {
        soon(node.wait(|status| status.voter && status.durable >= status.commit)).await.unwrap();
    }
    join_all(nodes.iter().map(Node::shutdown)).await;
    for (id, endpoint) in (1..).zip(&endpoints) {
        std::fs::write(path(id).join("store"), [0; 48]).unwrap();
        for peer in 1..=3u64 {
            endpoint.remove_peer(peer.into());
        }
    }
    let nodes = join_all((1..=3).map(|id| start(id, Config::new(id)))).await;
    for node in &nodes {
        assert!(soon(node.stopped()).await.to_string().contains("too many voters"));
    }
}
