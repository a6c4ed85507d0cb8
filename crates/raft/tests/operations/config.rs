use std::sync::Arc;
use std::time::Duration;

use quorate_raft::members::Change;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node};
use quorate_transport::memory::{MemoryConfig, MemoryTransport};
use quorate_transport::{MemoryNetwork, Transport};

use super::fleet::{Journal, command, soon};

/// Nodes reach only the peers whose current address their transport was given.
fn network() -> MemoryNetwork {
    let mut config = MemoryConfig::default();
    config.require_addresses = true;
    MemoryNetwork::with_config(1.into(), config)
}

async fn start(mut config: Config, disk: &Memory, transport: MemoryTransport) -> Node<Journal> {
    (config.snapshot_after_bytes, config.snapshot_keep_entries) = (1, 0);
    Node::start(config, disk.clone(), Journal::default(), Arc::new(transport)).await.expect("the node starts")
}

#[tokio::test(start_paused = true)]
async fn addresses_reach_the_transport_on_change_by_snapshot_and_at_restart() {
    let (network, disks) = (network(), [0u128, 1, 2, 3].map(Memory::new));
    let config = |id| Config::new(id).members([(1, "memory:1")]);
    let run =
        async |id: u64, name| start(config(id), &disks[id as usize], network.join_at(id.into(), name)).await;
    let (one, two) = (run(1, "1").await, run(2, "b").await);
    one.propose(command("x")).await.unwrap();
    one.change_members(Change::new().add_voter(2, "memory:b")).await.unwrap();

    // Node 3 can learn node 2's address only from a snapshot or a later configuration.
    let added = one.status().commit;
    while one.status().first <= added {
        one.propose(command("x")).await.unwrap();
    }
    let three = run(3, "c").await;
    one.change_members(Change::new().add_voter(3, "memory:c")).await.unwrap();
    soon(three.wait(|status| status.voter)).await.unwrap();
    network.crash(1.into());
    drop(one);
    let proposed = async |node: &Node<Journal>| while node.propose(command("x")).await.is_err() {};
    soon(proposed(&three)).await;

    // After a restart their configs name only the dead node.
    two.shutdown().await;
    three.shutdown().await;
    let (_two, three) = (run(2, "b").await, run(3, "c").await);
    soon(proposed(&three)).await;
}

#[tokio::test(start_paused = true)]
async fn addresses_set_by_the_application_are_kept() {
    // Opaque member values that look like addresses, and addresses that the transport rejects.
    let opaque = |id| {
        let mut config = Config::new(id).members([(1, ""), (2, "")]);
        let values = config.bootstrap.iter_mut().flat_map(|members| members.voters.values_mut());
        values.for_each(|value| *value = "memory:clients".into());
        config
    };
    let rejected = |id| Config::new(id).members([(1, "a:1"), (2, "b:1")]);
    for config in [opaque, rejected] {
        let (network, mut nodes) = (network(), Vec::new());
        for (id, other) in [(1u64, 2u64), (2, 1)] {
            let transport = network.join(id.into());
            transport.set_peer_address(other.into(), &format!("memory:{other}")).unwrap();
            nodes.push(start(config(id), &Memory::new(u128::from(id)), transport).await);
        }
        for node in &nodes {
            node.propose(command("x")).await.unwrap();
        }
    }
}

#[test]
fn an_invalid_setting_is_reported_with_its_value() {
    let mut slow = Config::new(1);
    slow.heartbeat_interval = Duration::from_millis(200);
    let mut unlisted = Config::new(4);
    unlisted.bootstrap = Some([1u64, 2].into_iter().collect());
    for (config, expected) in [
        (
            slow,
            "is 200ms; allowed: at most a third of the shortest election timeout (election_timeout_min is 300ms)",
        ),
        (unlisted, "is [1, 2]; allowed: a list with the node's own ID, 4"),
        (
            Config::new(1).members([(1, "a:1"), (2, "a:1")]),
            r#"is "a:1"; allowed: different addresses for nodes 1 and 2"#,
        ),
        (
            Config::new(1).members([(1, "a\n:1")]),
            r#"is "a\n:1"; allowed: at most 512 bytes and no control characters for node 1"#,
        ),
    ] {
        let error = config.check().unwrap_err();
        assert!(error.to_string().ends_with(expected), "{error}");
    }
}
