//! Protocols on one transport, with member lists in place of a seed.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_discovery::registry::{Client, Server};
use quorate_discovery::{Discovery, Instance};
use quorate_membership::Membership;
use quorate_net::{Endpoint, EndpointConfig, Tcp};
use quorate_quorum::config::Start;
use quorate_quorum::view::Member;
use quorate_quorum::{Keyspace, KeyspaceId, MemoryStorage, Store, View};
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Handle, Node};
use quorate_test_support::port::Port;
use quorate_test_support::transport::{Forward, Wrapper};
use quorate_transport::Transport;
use tokio::time::sleep;

use super::{List, SECOND, network, until};

const MEMBERS: [(u64, &str); 3] = [(1, "memory:1"), (2, "memory:2"), (3, "memory:3")];
const KEYSPACE: KeyspaceId = KeyspaceId::new(1);

#[tokio::test(start_paused = true)]
async fn raft_and_a_store_heal_after_gossip_has_forgotten_their_peers() {
    for is_wrapped in [false, true] {
        let (network, mut nodes) = (network(), Vec::new());
        for id in 1..=3 {
            let joined = network.join(id.into());
            let transport: Arc<dyn Transport> =
                if is_wrapped { Arc::new(Wrapper::new(joined, Forward::All)) } else { Arc::new(joined) };
            let mut gossip = quorate_membership::Config::default().with_seeds(["memory:1"]);
            gossip.tombstone_retention = 30 * SECOND;
            let gossip = Membership::start(transport.clone(), gossip).unwrap();
            let config = Config::new(id).members(MEMBERS);
            let raft = Node::start(config, Memory::new(u128::from(id)), List::default(), transport.clone());
            let mut config = quorate_quorum::Config::new(id.into(), View::new(3, (1..=3).map(Member::from)));
            config.start = Start::Found;
            let config = config.keyspace(KEYSPACE, Keyspace::LAST_WRITER);
            let store = Store::start(transport, MemoryStorage::random().unwrap(), config);
            nodes.push((gossip, raft.await.unwrap(), store.await.unwrap()));
        }
        let (_, raft, store) = nodes[1].clone();
        let work = async || {
            raft.propose(1u64).await.is_ok()
                && store.last_writer(KEYSPACE).unwrap().put("k", "v").await.is_ok()
        };
        until(30, work).await;
        sleep(60 * SECOND).await;
        network.crash(1.into());
        network.cut(2.into(), 3.into());
        sleep(180 * SECOND).await;
        network.heal_all();
        until(10, work).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_registry_and_an_application_share_a_transport() {
    let (network, mut nodes) = (network(), Vec::new());
    for id in 1..=3 {
        let (transport, config) = (Arc::new(network.join(id.into())), Config::new(id).members(MEMBERS));
        let disk = || Memory::new(u128::from(id));
        let raft = Node::start(config.clone(), disk(), List::default(), transport.clone()).await.unwrap();
        let clash = Server::start(config.clone(), disk(), transport.clone()).await.unwrap_err();
        assert!(clash.to_string().contains("Config::group"), "{clash}");
        nodes.push((raft, Server::start(config.group(1), disk(), transport).await.unwrap()));
    }
    let discovery =
        Discovery::new(Client::from_seeds(Arc::new(network.join(9.into())), ["memory:2"]).unwrap());
    let _listed = discovery.register("s", Instance::new("a", "192.0.2.1:80"), 10 * SECOND).await.unwrap();
    until(10, async || nodes[0].0.propose(1u64).await.is_ok()).await;
    // The group that started first can stop first.
    for (raft, _) in &nodes {
        raft.shutdown().await;
    }
    let _second = discovery.register("s", Instance::new("b", "192.0.2.2:80"), 10 * SECOND).await.unwrap();
    assert_eq!(discovery.watch("s").unwrap().next().await.unwrap().instances().len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_clients_than_slots_do_not_keep_restarted_servers_apart() {
    let bind = async |id: u64, address: &str| {
        let mut config = EndpointConfig::default();
        config.connections_max = 8;
        Arc::new(Endpoint::builder(1.into(), id.into()).config(config).bind(address).await.unwrap())
    };
    let ports = [(); 3].map(|()| Port::reserve());
    let members: BTreeMap<u64, String> =
        (1..).zip(ports.iter().map(|port| port.address.to_string())).collect();
    let clients =
        Vec::from_iter((10..30).map(|id| Endpoint::builder(1.into(), id.into()).start_client(Tcp).unwrap()));
    let (mut disks, mut servers) = (BTreeMap::new(), BTreeMap::<u64, (Node<List>, Arc<Endpoint>)>::new());
    for (round, id) in [1, 2, 3, 1, 2, 3].into_iter().enumerate() {
        if let Some((node, endpoint)) = servers.remove(&id) {
            node.shutdown().await;
            endpoint.shutdown().await;
        }
        let endpoint = bind(id, &members[&id]).await;
        clients.iter().for_each(|client| client.set_peer(id.into(), &members[&id]));
        until(60, async || clients.iter().any(|client| client.status().refused.contains_key(&id.into())))
            .await;
        let disk = disks.entry(id).or_insert(Memory::new(u128::from(id))).clone();
        let node =
            Node::start(Config::new(id).members(members.clone()), disk, List::default(), endpoint.clone());
        let node = node.await.unwrap();
        servers.insert(id, (node.clone(), endpoint));
        until(60, async || round < 2 || node.propose(id).await.is_ok()).await;
    }
}
