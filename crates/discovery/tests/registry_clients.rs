//! Clients' credentials, and clients that reach another cluster.

use std::sync::Arc;

use quorate_core::{ClusterId, NodeId, Outcome};
use quorate_discovery::registry::{Client, Config, Memory, REGISTRY_PROTOCOL, Server};
use quorate_discovery::{Discovery, Handle};
use quorate_test_support::transport::{Forward, Wrapper};
use quorate_transport::{MemoryNetwork, Message, Transport};
use tokio::time::Instant;

use crate::support::{TTL, expect, instance, until};

/// The server cannot read the requests of node 203, as one before the previous release.
fn is_unknown_request(from: NodeId, request: &[u8]) -> bool {
    from.get() == 203 && request[0] != 1
}

async fn start(network: &MemoryNetwork, disk: Memory) -> Server {
    let transport = Wrapper::new(network.join(1.into()), Forward::Required);
    let transport = Arc::new(transport.with_client_access(is_unknown_request));
    let server = Server::start(Config::new(1).members([(1, "memory:1")]), disk, transport).await.unwrap();
    until(|| server.health().is_ok()).await;
    server
}

fn client(network: &MemoryNetwork, node: u64) -> Discovery {
    Discovery::new(Client::from_seeds(Arc::new(network.join(node.into())), ["memory:1"]).unwrap())
}

fn following(network: &MemoryNetwork, node: u64, seeds: &[&str]) -> Discovery {
    let client = Client::from_seeds(Arc::new(network.join(node.into())), seeds).unwrap();
    Discovery::new(client.following_another_cluster())
}

#[tokio::test(start_paused = true)]
async fn a_reader_watches_a_writer_registers_and_only_a_member_forwards() {
    let network = MemoryNetwork::new(1.into());
    let _server = start(&network, Memory::new(1)).await;
    let (reader, began) = (client(&network, 200), Instant::now());
    let denied = reader.register("s", instance("a"), TTL).await.unwrap_err();
    assert!(denied.to_string().contains("needs `write`") && began.elapsed().is_zero(), "{denied}");
    assert_eq!(denied.outcome(), Outcome::NotDone);
    let _registration = client(&network, 201).register("s", instance("b"), TTL).await.unwrap();
    tokio::time::sleep(3 * TTL).await;
    expect(&mut reader.watch("s").unwrap(), &["b"]).await;

    let forwarded =
        b"\x01\x03\x07\0\0\0\0\0\0\0\x01\0\0\0s\x01\0\0\0a\x03\0\0\0h:1\x01\x02\0\0\0\x03\0\x01\0\0\0z\
                      \0\0\0\0\xe8\x03\0\0";
    let answer =
        network.join(202.into()).call(1.into(), Message::new(REGISTRY_PROTOCOL, forwarded.to_vec())).await;
    assert!(String::from_utf8_lossy(&answer.unwrap()).contains("needs `member`"));
}

#[tokio::test(start_paused = true)]
async fn a_client_names_the_upgrade_step_for_a_server_that_cannot_read_it() {
    let network = MemoryNetwork::new(1.into());
    let (_server, client) = (start(&network, Memory::new(1)).await, client(&network, 203));
    let error = client.register("s", instance("a"), TTL).await.unwrap_err();
    assert!(error.to_string().contains("upgrade it to 0.1.5"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_client_refuses_another_registry_and_follows_a_restored_one() {
    let network = MemoryNetwork::new(1.into());
    network.set_seed("memory:registry", ["memory:1", "memory:2", "memory:3"]);
    let client = following(&network, 100, &["memory:registry"]);
    let first = start(&network, Memory::new(1)).await;
    let _registration = client.register("s", instance("a"), TTL).await.unwrap();
    let restored = Memory::new(3);
    first.raft().backup().await.unwrap().restore(restored.clone(), 1).unwrap();
    first.shutdown().await;

    let other = start(&network, Memory::new(2)).await;
    let error = client.register("s", instance("b"), TTL).await.unwrap_err();
    assert!(error.to_string().contains("another cluster"), "{error}");
    assert_eq!(other.status().instances, 0);
    other.shutdown().await;

    let successor = start(&network, restored).await;
    let _registration = client.register("s", instance("b"), TTL).await.unwrap();
    expect(&mut client.watch("s").unwrap(), &["a", "b"]).await;

    // Its other seeds never answer, so only time shows that this is a wiped registry.
    successor.shutdown().await;
    let wiped = start(&network, Memory::new(4)).await;
    tokio::time::sleep(std::time::Duration::from_secs(90)).await;
    assert_eq!(wiped.status().instances, 2);
}

#[tokio::test(start_paused = true)]
async fn only_a_following_client_moves_to_a_wiped_registry_behind_its_seed() {
    let network = MemoryNetwork::new(1.into());
    let pinned = client(&network, 101);
    let (first, client) = (start(&network, Memory::new(1)).await, following(&network, 100, &["memory:1"]));
    let _registration = client.register("s", instance("a"), TTL).await.unwrap();
    let _other = pinned.register("s", instance("b"), TTL).await.unwrap();
    first.shutdown().await;
    let wiped = start(&network, Memory::new(2)).await;
    tokio::time::sleep(10 * TTL).await;
    assert_eq!(wiped.status().instances, 1);
    expect(&mut client.watch("s").unwrap(), &["a"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_refuses_another_cluster_of_the_same_name_and_returns_to_its_own() {
    let network = MemoryNetwork::new(ClusterId::from_name("registry").unwrap());
    let disk = Memory::new(1);
    let own = start(&network, disk.clone()).await;
    let listed = Client::new(Arc::new(network.join(101.into())), [(1, "memory:1")]).unwrap();
    let clients = [client(&network, 100), Discovery::new(listed)];
    let _a = clients[0].register("s", instance("a"), TTL).await.unwrap();
    let _b = clients[1].register("s", instance("b"), TTL).await.unwrap();
    own.shutdown().await;

    let other = start(&network, Memory::new(2)).await;
    tokio::time::sleep(std::time::Duration::from_secs(300)).await;
    for client in &clients {
        let error = client.register("s", instance("c"), TTL).await.unwrap_err();
        assert!(error.to_string().contains("another cluster"), "{error}");
    }
    assert_eq!(other.status().instances, 0);
    other.shutdown().await;

    let _own = start(&network, disk).await;
    tokio::time::sleep(10 * TTL).await;
    expect(&mut clients[0].watch("s").unwrap(), &["a", "b"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_without_a_name_outlasts_a_stale_answer() {
    let (network, own, other) = (MemoryNetwork::new(1.into()), Memory::new(1), Memory::new(2));
    start(&network, other.clone()).await.shutdown().await;
    let (first, client) = (start(&network, own.clone()).await, following(&network, 100, &["memory:1"]));
    let _registration = client.register("s", instance("a"), TTL).await.unwrap();
    first.shutdown().await;
    let other = start(&network, other).await;
    tokio::time::sleep(20 * TTL).await;
    assert_eq!(other.status().instances, 0);
    other.shutdown().await;
    let _own = start(&network, own).await;
    expect(&mut client.watch("s").unwrap(), &["a"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_stays_while_a_server_of_its_own_answers_without_a_majority() {
    let (network, mut own) = (MemoryNetwork::new(1.into()), Vec::new());
    for id in [2u64, 3] {
        let config = Config::new(id).members([(2, "memory:2"), (3, "memory:3")]);
        own.push(
            Server::start(config, Memory::new(u128::from(id)), Arc::new(network.join(id.into())))
                .await
                .unwrap(),
        );
    }
    until(|| own[0].health().is_ok()).await;
    let client = following(&network, 100, &["memory:1", "memory:2"]);
    let _registration = client.register("s", instance("a"), 10 * TTL).await.unwrap();
    own.remove(1).shutdown().await;
    let other = start(&network, Memory::new(1)).await;
    tokio::time::sleep(100 * TTL).await;
    assert_eq!(other.status().instances, 0);
}
