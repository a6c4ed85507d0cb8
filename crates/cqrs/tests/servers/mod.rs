//! The JetStream store on real servers: `cargo test -p quorate-cqrs --all-features -- --ignored servers::`

use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::internal::with_sources;
use quorate_cqrs::store::nats::async_nats::jetstream::stream::Config;
use quorate_cqrs::store::nats::async_nats::{self, Client, ConnectOptions, jetstream};
use quorate_cqrs::store::{JetStream, JetStreamConfig};
use quorate_cqrs::{Error, EventStore, Outcome, Projector, Repository};
use quorate_test_support::nats::NatsCluster;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use crate::account::{Account, Changed, PATIENCE, balances, deposit, stream};
use crate::suite::CASES;

mod health;
mod limits;
mod reads;

/// A client that knows all servers.
async fn client_of(cluster: &NatsCluster) -> Client {
    let urls = cluster.urls();
    let urls: Vec<&str> = urls.split(',').collect();
    ConnectOptions::new().retry_on_initial_connect().connect(urls).await.unwrap()
}

async fn connect(client: &Client, config: JetStreamConfig) -> Result<EventStore, Error> {
    JetStream::open(client.clone(), config).await.map(EventStore::new)
}

/// It only has to compile.
fn _connecting_can_be_spawned(client: Client) {
    tokio::spawn(JetStream::open(client, JetStreamConfig::new("shop")));
    tokio::spawn(quorate_messaging::JetStream::connect(""));
}

async fn replicated(cluster: &NatsCluster, name: &str) -> EventStore {
    let config = JetStreamConfig::new(name.replace('_', "-")).with_timeout(PATIENCE);
    connect(&client_of(cluster).await, config).await.unwrap()
}

async fn run_suite(stores: Vec<EventStore>) {
    let tasks: Vec<_> =
        CASES.iter().zip(stores).map(|((name, case), store)| (name, tokio::spawn(case(store)))).collect();
    for (name, task) in tasks {
        assert!(task.await.is_ok(), "{name} failed");
    }
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn the_suite_passes_on_three_servers_and_with_one_killed() {
    let mut cluster = NatsCluster::start(3).await;
    let mut stores = Vec::new();
    for round in ["a", "b"] {
        let names: Vec<_> = CASES.iter().map(|(name, _)| format!("{round}-{name}")).collect();
        stores.push(join_all(names.iter().map(|name| replicated(&cluster, name))).await);
    }
    run_suite(stores.remove(0)).await;

    // Three clients create one store, and keep appending to shared streams while its leader is killed.
    let clients = join_all((0..3).map(|_| replicated(&cluster, "load"))).await;
    let view = balances();
    let projector = Projector::start(&clients[0], view.clone());
    let writer = |number: usize| {
        let repository = Repository::<Account>::new(&clients[number % 3]).with_snapshots(5, 1);
        async move {
            for _ in 0..25 {
                repository.execute(&(number % 4).to_string(), vec![1]).await.unwrap();
            }
        }
    };
    let kill = async {
        projector.wait_for(60, PATIENCE).await.unwrap();
        cluster.kill_leader_of("load").await;
        assert!(projector.position() < 300, "the writers finished before the kill");
        run_suite(stores.remove(0)).await;
    };
    tokio::join!(join_all((0..12).map(writer)), kill);
    projector.catch_up(PATIENCE).await.unwrap();
    assert_eq!(view.read(|balances| Vec::from_iter(balances.values().copied())), [75; 4]);
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn unsafe_settings_and_foreign_streams_are_refused() {
    let cluster = NatsCluster::start(1).await;
    let client = client_of(&cluster).await;
    let context = jetstream::new(client.clone());
    let shop = || JetStreamConfig::new("shop");
    assert!(matches!(connect(&client, shop().with_replicas(3)).await, Err(Error::Storage { .. })));
    connect(&client, shop()).await.unwrap();
    let refused = async |config| match connect(&client, config).await {
        Err(Error::Invalid { field, .. }) => field,
        other => panic!("{other:?}"),
    };
    assert_eq!(refused(JetStreamConfig::new("a.>")).await, "name");
    assert_eq!(refused(shop().with_replicas(0)).await, "replicas");
    assert_eq!(refused(shop().with_timeout(Duration::ZERO)).await, "timeout");
    assert_eq!(refused(shop().with_replicas(3)).await, "num_replicas");
    assert_eq!(refused(JetStreamConfig::new("probe")).await, "description");

    let config = context.get_stream("shop").await.unwrap().cached_info().config.clone();
    context.update_stream(Config { max_age: Duration::from_secs(3600), ..config }).await.unwrap();
    assert_eq!(refused(shop()).await, "max_age");
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_full_recreated_or_unreachable_stream_is_an_error() {
    let mut cluster = NatsCluster::start(1).await;
    let client = client_of(&cluster).await;
    let context = jetstream::new(client.clone());
    let shop = || JetStreamConfig::new("shop").with_timeout(Duration::from_secs(2));
    let store = connect(&client, shop()).await.unwrap();
    let repository = Repository::<Account>::new(&store).with_snapshots(1, 1);
    let projector = Projector::start(&store, balances());
    let start = Instant::now();
    for _ in 0..10 {
        let account = repository.execute("alice", vec![1]).await.unwrap();
        projector.wait_for(account.position, PATIENCE).await.unwrap();
    }
    assert!(start.elapsed() < Duration::from_secs(5), "the projector waits for its poll");

    let config = context.get_stream("shop").await.unwrap().cached_info().config.clone();
    context.update_stream(Config { max_messages: 10, ..config.clone() }).await.unwrap();
    let full = store.append(&stream("bob"), 0, &[Changed(1)]).await;
    assert!(matches!(full, Err(Error::Full { outcome: Outcome::NotDone, .. })), "{full:?}");
    context.update_stream(config).await.unwrap();
    projector.wait_for(deposit(&store, "bob", 1).await, PATIENCE).await.unwrap();

    // The snapshot and the view outlive their events.
    context.delete_stream("shop").await.unwrap();
    assert!(with_sources(&store.head().await.unwrap_err()).contains("stream not found"));
    deposit(&connect(&client, shop()).await.unwrap(), "alice", 7).await;
    assert_eq!(repository.load("alice").await.unwrap().state.balance, 7);
    while !matches!(projector.error(), Some(Error::Diverged { .. })) {
        assert!(
            projector.wait_for(12, Duration::from_millis(20)).await.is_err() && start.elapsed() < PATIENCE
        );
    }

    cluster.kill_leader_of("shop").await;
    let error = store.append(&stream("bob"), 0, &[Changed(1)]).await.unwrap_err();
    assert!(matches!(error, Error::Storage { outcome: Outcome::NotDone, .. }), "{error}");
}

/// Forwards connections to a server. It closes the connection instead of acknowledging the first commit.
async fn lose_acknowledgements(listener: TcpListener, server: String) {
    loop {
        let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
        let (mut from_server, mut to_server) = TcpStream::connect(&server).await.unwrap().into_split();
        let replies = async {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length @ 1..) = from_server.read(&mut buffer).await {
                let text = String::from_utf8_lossy(&buffer[..length]);
                if text.contains(r#"{"stream":"shop","#) && text.contains(r#""seq":1}"#) {
                    break;
                }
                to_client.write_all(&buffer[..length]).await.unwrap();
            }
        };
        tokio::select! {
            _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
            () = replies => {}
        }
    }
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_append_whose_reply_is_lost_succeeds_once() {
    let cluster = NatsCluster::start(1).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(lose_acknowledgements(listener, cluster.address(0)));
    let client = async_nats::connect(address).await.unwrap();
    let store = connect(&client, JetStreamConfig::new("shop")).await.unwrap();
    assert_eq!(deposit(&store, "alice", 1).await, 1);
    assert_eq!(store.head().await.unwrap(), 1);
    assert_eq!(client.statistics().connects.load(std::sync::atomic::Ordering::Relaxed), 2);
}
