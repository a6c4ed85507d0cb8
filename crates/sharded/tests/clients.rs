//! Clients' credentials, and clients that reach another cluster.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{NodeId, Outcome};
use quorate_sharded::{Client, Handle, Log, PROTOCOL, Server, Shard};
use quorate_test_support::transport::{Forward, Wrapper};
use quorate_transport::codec::{Codec, SelfDescribing};
use quorate_transport::{MemoryNetwork, Rpc};
use quorate_wal::SimulatedDisk;
use tokio::time::Instant;

use crate::store::{Command, Store, config};
use crate::upgrades::{New, Old, SetIf};

/// The server cannot read the requests of node 203, as one before the previous release.
fn is_unknown_request(from: NodeId, _: &[u8]) -> bool {
    from.get() == 203
}

async fn start(network: &MemoryNetwork, disk: SimulatedDisk, seed: u64) -> Server<Store> {
    start_as(network, disk, seed).await
}

async fn start_as<S: Shard>(network: &MemoryNetwork, disk: SimulatedDisk, seed: u64) -> Server<S> {
    let mut config = config(1, 1);
    (config.replicas, config.remote_admin, config.simulation_seed) = (1, true, Some(seed));
    let log = Log::with_disk(disk, quorate_wal::Config::with_segment_bytes(4 << 20)).unwrap();
    let transport = Wrapper::new(network.join(1.into()), Forward::All).with_client_access(is_unknown_request);
    let server = Server::start(config, log, Arc::new(transport)).await.unwrap();
    tokio::time::timeout(crate::store::ms(60_000), server.ready()).await.unwrap().unwrap();
    server
}

fn client(network: &MemoryNetwork, node: u64) -> Client<Store> {
    Client::connect(Arc::new(network.join(node.into())), "memory:1").unwrap()
}

#[tokio::test(start_paused = true)]
async fn each_call_needs_its_access() {
    let network = MemoryNetwork::new(1.into());
    let _server = start(&network, SimulatedDisk::new(1), 1).await;
    let [reader, writer, operator] = [200, 201, 202].map(|node| client(&network, node));
    let began = Instant::now();
    for (error, text) in [
        (reader.propose("k", Command::Append(1)).await.unwrap_err(), "`write`"),
        (writer.drain(77).await.unwrap_err(), "`administer`"),
    ] {
        assert!(error.to_string().contains(text) && error.outcome() == Outcome::NotDone, "{error}");
    }
    assert!(began.elapsed().is_zero());
    assert_eq!(writer.propose("k", Command::Append(2)).await, Ok(1));
    assert_eq!(reader.query("k", ()).await.unwrap().0["k"].history, [2]);
    assert_eq!(reader.status().await.unwrap().ranges.len(), 1);
    assert!(operator.drain(77).await.unwrap_err().to_string().contains("77"));
    operator.recover_range(reader.status().await.unwrap().ranges[0].partition.id()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_of_an_earlier_release_gets_the_map_but_cannot_act_as_a_node() {
    #[derive(serde::Serialize)]
    enum Request {
        Map,
        Act(u64, Action),
        IsReserving,
    }
    #[derive(serde::Serialize)]
    enum Action {
        Reconfigure,
    }

    let network = MemoryNetwork::new(1.into());
    let (_server, transport) = (start(&network, SimulatedDisk::new(1), 1).await, network.join(202.into()));
    let call = async |request: Request| {
        Rpc::<Bytes, Bytes>::frozen(PROTOCOL)
            .call(&transport, 1.into(), &SelfDescribing::new().encode(&request).unwrap())
            .await
    };
    call(Request::Map).await.unwrap();
    for request in [Request::Act(1, Action::Reconfigure), Request::IsReserving] {
        let error = call(request).await.unwrap_err();
        assert!(error.to_string().contains("`member`") && error.outcome() == Outcome::NotDone, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_names_the_upgrade_step_for_a_server_that_cannot_read_it() {
    let network = MemoryNetwork::new(1.into());
    let _server = start(&network, SimulatedDisk::new(1), 1).await;
    let error = client(&network, 203).propose("k", Command::Append(1)).await.unwrap_err();
    assert!(
        error.to_string().contains("upgrade it to 0.1.5") && error.outcome() == Outcome::NotDone,
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_client_refuses_another_cluster_and_returns_to_its_own() {
    let (network, disk) = (MemoryNetwork::new(1.into()), SimulatedDisk::new(1));
    let (own, client) = (start(&network, disk.clone(), 1).await, client(&network, 100));
    assert_eq!(client.propose("k", Command::Append(1)).await, Ok(1));
    own.shutdown().await;

    let other = start(&network, SimulatedDisk::new(2), 2).await;
    let error = client.propose("k", Command::Append(2)).await.unwrap_err();
    assert!(error.to_string().contains("another cluster") && error.outcome() == Outcome::NotDone, "{error}");
    assert!(other.client().query("k", ()).await.unwrap().0.is_empty());
    other.shutdown().await;

    let _own = start(&network, disk, 3).await;
    assert_eq!(client.propose("k", Command::Append(3)).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_server_gets_only_the_commands_that_its_program_knows() {
    async fn send<S: Shard>() -> (bool, Option<u64>) {
        let network = MemoryNetwork::new(1.into());
        let _server = start_as::<S>(&network, SimulatedDisk::new(1), 1).await;
        let client = Client::<New>::connect(Arc::new(network.join(100.into())), "memory:1").unwrap();
        client.propose("k", SetIf { value: 1, only_if: None }).await.unwrap();
        let result = client.propose("k", SetIf { value: 2, only_if: Some(1) }).await;
        assert!(
            result
                .as_ref()
                .err()
                .is_none_or(|error| error.to_string().contains("needs application version 2"))
        );
        (result.is_ok(), client.query("k", ()).await.unwrap())
    }
    assert_eq!([send::<Old>().await, send::<New>().await], [(false, Some(1)), (true, Some(2))]);
}
