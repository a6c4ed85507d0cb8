//! The broker and a worker as a `Handle`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use quorate_messaging::handle::{Handle, JetStreamEvent, RunningWorker, Stop, WorkerEvent};
use quorate_messaging::nats::Connection;
use quorate_messaging::settings::JetStreamConfig;
use quorate_messaging::{Error, JetStream, Queue};
use quorate_test_support::nats::NatsCluster;
use tokio::net::{TcpListener, TcpStream};

use super::connect::Connect;
use super::{patient, soon};

/// Checks that the handle has stopped in each way, and returns the error if it failed.
async fn stop_error(broker: &JetStream) -> Option<Error> {
    let reason = soon(broker.stopped()).await;
    assert!(broker.health().is_err_and(|why| why.is_stopped()) && !broker.status().is_connected);
    assert_eq!((soon(broker.watch().count()).await, soon(broker.events().count()).await), (1, 0));
    assert_eq!(soon(broker.shutdown()).await.to_string(), reason.to_string());
    match reason {
        Stop::Shutdown => None,
        Stop::Failed(error) => Some(error.downcast_ref::<Error>().unwrap().clone()),
        reason => panic!("{reason}"),
    }
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn health_follows_the_connection() {
    let mut cluster = NatsCluster::start(1).await;
    let (listener, server) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), cluster.urls());
    let relay_one_connection = async || {
        let mut client = listener.accept().await.unwrap().0;
        let mut server = TcpStream::connect(server.trim_start_matches("nats://")).await.unwrap();
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await })
            .abort_handle()
    };
    let address = listener.local_addr().unwrap().to_string();
    let (broker, relay) = tokio::join!(JetStream::connect(&address), relay_one_connection());
    let broker = broker.unwrap();
    // A probe need not run on the runtime.
    assert_eq!(std::thread::scope(|scope| scope.spawn(|| broker.health()).join().unwrap()), Ok(()));

    let mut events = broker.events();
    relay.abort();
    assert_eq!(soon(events.next()).await, Some(Ok(JetStreamEvent::Disconnected)));
    assert!(broker.health().is_err_and(|why| !why.is_stopped()));
    soon(relay_one_connection()).await;
    assert_eq!(soon(events.next()).await, Some(Ok(JetStreamEvent::Reconnected)));
    assert_eq!(broker.health(), Ok(()));

    cluster.kill(0);
    assert_eq!(soon(events.next()).await, Some(Ok(JetStreamEvent::Disconnected)));
    soon(broker.shutdown()).await;
    assert!(matches!(stop_error(&broker).await, Some(Error::Unavailable { .. })));
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_shutdown_refuses_new_calls_and_leaves_a_shared_connection_open() {
    let cluster = NatsCluster::start(1).await;
    let connection = Connection::connect(&cluster.urls()).await.unwrap();
    let [broker, other] =
        [(); 2].map(|()| JetStream::with_connection(connection.clone(), patient()).unwrap());
    let queue = Queue::attach(Arc::new(broker.clone()), "jobs").await.unwrap();
    queue.send(1).await.unwrap();
    let mut consumer = queue.consumer();
    let delivery = soon(consumer.receive()).await.unwrap();

    assert!(broker.shutdown().now_or_never().is_none());
    assert!(matches!(queue.send(2).await, Err(Error::Closed)));
    assert!(stop_error(&broker).await.is_none());
    delivery.ack().await.unwrap();
    assert_eq!(other.health(), Ok(()));
    Queue::attach(Arc::new(other), "jobs").await.unwrap().send(3).await.unwrap();
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_drained_client_stops_the_broker() {
    let cluster = NatsCluster::start(1).await;
    let client = cluster.client(0).await;
    let broker = JetStream::with_connection(client.clone(), patient()).unwrap();
    assert_eq!(broker.health(), Ok(()));
    client.drain().await.unwrap();
    assert!(matches!(stop_error(&broker).await, Some(Error::Closed)));
}

/// An idle worker on the first server. Its calls retry for longer than a test runs, so their failures reveal
/// nothing.
async fn idle_worker(cluster: &NatsCluster) -> RunningWorker {
    let mut config = JetStreamConfig::default();
    config.retry_timeout = Duration::from_secs(3600);
    let queue = soon(Queue::<u8>::attach(cluster.broker_at(0, config).await, "jobs")).await.unwrap();
    let worker = queue.worker().start(|_| async { Ok(()) }).unwrap();
    until_healthy(&worker, true).await;
    worker
}

async fn until_healthy(worker: &RunningWorker, is_healthy: bool) {
    assert!(soon(worker.watch().any(|_| async { worker.health().is_ok() == is_healthy })).await);
}

async fn check_outage(size: usize, begin: impl Fn(&mut NatsCluster), end: impl Fn(&mut NatsCluster)) {
    let mut cluster = NatsCluster::start(size).await;
    let worker = idle_worker(&cluster).await;
    let mut events = worker.events();
    begin(&mut cluster);
    until_healthy(&worker, false).await;
    assert!(worker.health().is_err_and(|why| !why.is_stopped()) && worker.status().outage.is_some());
    assert!(matches!(soon(events.next()).await, Some(Ok(WorkerEvent::Unavailable(_)))));
    end(&mut cluster);
    assert!(matches!(soon(events.next()).await, Some(Ok(WorkerEvent::Recovered))));
    until_healthy(&worker, true).await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_idle_worker_is_unready_while_disconnected() {
    check_outage(1, |cluster| cluster.kill(0), |cluster| cluster.restart(0)).await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_idle_worker_is_unready_while_its_server_is_frozen() {
    check_outage(1, |cluster| cluster.freeze(0), |cluster| cluster.thaw(0)).await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_idle_worker_is_unready_without_a_quorum() {
    let kill = |cluster: &mut NatsCluster| (1..3).for_each(|server| cluster.kill(server));
    check_outage(3, kill, |cluster| (1..3).for_each(|server| cluster.restart(server))).await;
}
