//! Member lists that cannot work.

use std::sync::Arc;

use quorate_raft::config::Draws;
use quorate_raft::error::{AdminError, StartError, UnusableAddress};
use quorate_raft::links::TransportGroups;
use quorate_raft::members::Change;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node};
use quorate_transport::{MemoryNetwork, Transport};

use super::tcp::{Slow, bind, quick, start};
use crate::driver::cluster::config_alone;

fn entry(error: &UnusableAddress) -> (u64, &str) {
    (error.node.get(), &error.address)
}

#[tokio::test]
async fn a_new_member_needs_an_address_on_tcp() {
    let endpoints = [bind(1).await, bind(2).await, bind(3).await, bind(4).await];
    let [one, two, three, four] = endpoints.each_ref().map(|endpoint| endpoint.local_addr());
    let mut config = quick(Config::new(1).members([(1, one)]));
    config.addresses.insert(4.into(), four.into());
    let mut nodes = vec![start(config, endpoints[0].clone()).await];
    for (id, endpoint) in (2u64..).zip(&endpoints[1..]) {
        nodes.push(start(quick(Config::new(id)), endpoint.clone()).await);
    }
    let before = nodes[0].members().await.unwrap();
    for change in [Change::new().add_voter(2, ""), Change::new().add_learner(3, three).add_learner(2, " ")] {
        let error = nodes[0].change_members(change).await.unwrap_err();
        assert!(matches!(&error, AdminError::UnusableAddress(it) if entry(it) == (2, "")), "{error}");
    }
    assert_eq!(nodes[0].members().await.unwrap(), before);

    // The address is in the change, in the member list, in the transport, or in the config.
    endpoints[0].set_peer(3.into(), three);
    for change in [
        Change::new().set_address(2, two).add_learner(2, ""),
        Change::new().add_voter(2, ""),
        Change::new().add_learner(3, ""),
        Change::new().add_learner(4, ""),
    ] {
        assert_eq!(nodes[0].change_members(change).await.unwrap().get(2).unwrap().address, two);
    }
}

#[tokio::test]
async fn a_group_may_use_the_addresses_of_another() {
    let (endpoint, peer) = (bind(1).await, bind(2).await);
    let (groups, mut nodes) = (TransportGroups::new(endpoint).unwrap(), Vec::new());
    for (group, address) in [(0, peer.local_addr()), (1, "")] {
        let mut config = quick(config_alone(1));
        config.group = group;
        let (links, draws) = (Arc::new(groups.links(group)), Draws::random().unwrap());
        let node = Node::start_with(config, Memory::new(1), Slow, links, draws).await.unwrap();
        node.change_members(Change::new().add_learner(2, address)).await.unwrap();
        nodes.push(node);
    }
}

#[tokio::test]
async fn a_list_that_lacks_one_peers_address_is_refused_on_tcp() {
    let (endpoint, peer) = (bind(1).await, bind(2).await);
    let list = [(1, endpoint.local_addr()), (2, "")];
    let error = Node::start(Config::new(1).members(list), Memory::new(1), Slow, endpoint.clone()).await;
    assert!(matches!(&error, Err(StartError::UnusableAddress(it)) if entry(it) == (2, "")), "{error:?}");
    for list in [[(1, ""), (2, "")], [(1, ""), (2, peer.local_addr())]] {
        start(Config::new(1).members(list), bind(1).await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_id_with_two_addresses_is_refused() {
    let (network, disk) = (MemoryNetwork::new(1.into()), Memory::new(1));
    let transport: Arc<dyn Transport> = Arc::new(network.join(1.into()));
    let run = async |config| Node::start(config, disk.clone(), Slow, transport.clone()).await;
    let repeats = Config::new(1).members([(1, "a:1"), (2, "b:1"), (2, "c:1")]);
    let message = repeats.check().unwrap_err().to_string();
    assert!(["c:1", "for node 2", "b:1"].iter().all(|part| message.contains(part)), "{message}");
    let error = run(repeats.clone()).await.unwrap_err();
    assert!(matches!(&error, StartError::UnusableAddress(it) if entry(it) == (2, "c:1")), "{error}");

    let node = run(repeats.clone().members([(1, "a:1"), (1, "a:1")])).await.unwrap();
    let before = node.members().await.unwrap();
    for change in [
        Change::new().add_learner(2, "b:1").add_learner(2, "c:1"),
        Change::new().add_voter(2, "b:1").set_address(2, "c:1"),
    ] {
        let error = node.change_members(change).await.unwrap_err();
        assert!(matches!(&error, AdminError::UnusableAddress(it) if entry(it) == (2, "c:1")), "{error}");
    }
    let shared = Change::new().add_learner(2, "b:1").add_learner(3, "b:1");
    assert_eq!(node.change_members(shared).await, Err(AdminError::AddressInUse(3.into())));
    assert_eq!(node.members().await.unwrap(), before);

    node.shutdown().await;
    run(repeats).await.expect("a node with data starts").propose("").await.unwrap();
}
