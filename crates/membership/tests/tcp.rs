//! `Membership` over `quorate-net` on loopback.

#[path = "../examples/ten_processes.rs"]
mod ten_processes;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::StreamExt;
use quorate_membership::{Config, Error, Event, Handle, Membership, NodeId, SeedError};
use quorate_net::connection::{Connector, Stream};
use quorate_net::{ClusterId, Endpoint, Tcp};
use quorate_transport::error::{AddressError, Refusal};
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(30);

async fn endpoint(cluster: u64, id: u64) -> Arc<Endpoint> {
    let builder = Endpoint::builder(ClusterId::new(cluster), id.into());
    Arc::new(builder.bind("127.0.0.1:0").await.expect("loopback has a free port"))
}

fn start(endpoint: &Arc<Endpoint>, seed: &str) -> Membership {
    let config = Config::default().with_seeds([seed]).with_probe_interval(Duration::from_millis(100));
    Membership::start(endpoint.clone(), config).expect("the config is valid")
}

#[tokio::test]
async fn ten_processes_join_and_a_killed_one_returns_at_a_new_address() {
    let name = "tcp::ten_processes_join_and_a_killed_one_returns_at_a_new_address";
    ten_processes::run(&["--exact", name, "--nocapture"]).await.unwrap();
}

#[tokio::test]
async fn seed_of_another_cluster_is_reported_and_not_joined() {
    let (production, staging) = (endpoint(1, 1).await, endpoint(2, 2).await);
    let (seed, node) =
        (start(&production, production.local_addr()), start(&staging, production.local_addr()));
    let dial_error = async {
        loop {
            let Err(Error::NotJoined { seeds, .. }) = node.joined(Duration::from_millis(20)).await else {
                panic!("joined another cluster");
            };
            if let (_, SeedError::Dial(error)) = &seeds[0] {
                return error.clone();
            }
        }
    };
    let error = timeout(PATIENCE, dial_error).await.unwrap();
    assert!(matches!(*error, AddressError::Refused { refusal: Refusal::WrongCluster { .. }, .. }), "{error}");
    assert_eq!((seed.members().len(), node.members().len()), (1, 1));
}

#[tokio::test]
async fn nodes_that_have_left_are_not_dialled() {
    struct Counting(Arc<AtomicUsize>);
    #[async_trait::async_trait]
    impl Connector for Counting {
        async fn connect(&self, node: NodeId, address: &str) -> std::io::Result<Stream> {
            self.0.fetch_add(1, Relaxed);
            Tcp.connect(node, address).await
        }
    }
    let (dials, acceptor) = (Arc::new(AtomicUsize::new(0)), Tcp::bind("127.0.0.1:0").await.unwrap());
    let builder = Endpoint::builder(ClusterId::new(1), 1.into());
    let seed = Arc::new(builder.start(Counting(dials.clone()), acceptor).unwrap());
    let survivor = Membership::start(seed.clone(), Config::default()).unwrap();
    for id in 2..=101 {
        let endpoint = endpoint(1, id).await;
        let node = start(&endpoint, seed.local_addr());
        node.joined(PATIENCE).await.unwrap();
        node.leave().await.unwrap();
        endpoint.shutdown().await;
    }
    assert_eq!(survivor.members().len(), 1);
    tokio::time::pause();
    sleep(Duration::from_secs(60)).await;
    dials.store(0, Relaxed);
    sleep(Duration::from_secs(600)).await;
    assert_eq!(dials.load(Relaxed), 0);
}

#[tokio::test]
async fn node_without_an_address_is_refused() {
    let client = Endpoint::builder(ClusterId::new(1), 1.into()).start_client(quorate_net::Tcp).unwrap();
    let error = Membership::start(Arc::new(client), Config::default()).unwrap_err();
    assert!(
        matches!(error, Error::Config(ref invalid) if invalid.field() == "advertised_address"),
        "{error}"
    );
}

#[tokio::test]
async fn own_address_under_another_name_starts_a_cluster() {
    let endpoint = endpoint(1, 1).await;
    let alias = endpoint.local_addr().replace("127.0.0.1", "localhost");
    start(&endpoint, &alias).joined(PATIENCE).await.unwrap();
}

#[tokio::test]
async fn duplicate_id_is_reported_and_the_survivor_keeps_it() {
    let (one, original, duplicate) = (endpoint(1, 1).await, endpoint(1, 2).await, endpoint(1, 2).await);
    let (seed, first) = (start(&one, one.local_addr()), start(&original, one.local_addr()));
    first.joined(PATIENCE).await.unwrap();

    let second = start(&duplicate, one.local_addr());
    let mut events = futures_util::stream::select(first.events(), second.events());
    let conflict = async { while !matches!(events.next().await, Some(Event::Conflict { .. }) | None) {} };
    timeout(PATIENCE, conflict).await.expect("one of the two reports the conflict");
    assert!([&first, &second].iter().any(|node| node.status().has_conflict() && node.health().is_err()));

    duplicate.shutdown().await;
    first.set_metadata("survivor").unwrap();
    let mut snapshots = seed.watch();
    let survives =
        async { while snapshots.next().await.unwrap().last().unwrap().metadata() != "survivor" {} };
    timeout(PATIENCE, survives).await.expect("the first process is a member again");
}
