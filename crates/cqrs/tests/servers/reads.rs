//! The round trips of a load.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_cqrs::store::JetStreamConfig;
use quorate_cqrs::store::nats::async_nats;
use quorate_cqrs::{Commit, Repository};
use quorate_test_support::nats::NatsCluster;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{connect, replicated};
use crate::account::{Account, Changed, PATIENCE, stream};

/// Forwards one connection, and counts the bursts that the client sends.
async fn count_bursts(listener: TcpListener, server: String, bursts: Arc<AtomicUsize>) {
    let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
    let (mut from_server, mut to_server) = TcpStream::connect(server).await.unwrap().into_split();
    let requests = async {
        let mut buffer = vec![0; 1 << 20];
        while from_client.peek(&mut buffer).await.is_ok_and(|length| length > 0) {
            tokio::time::sleep(Duration::from_millis(10)).await;
            let length = from_client.read(&mut buffer).await.unwrap();
            bursts.fetch_add(1, Ordering::Relaxed);
            to_server.write_all(&buffer[..length]).await.unwrap();
        }
    };
    let _ = tokio::join!(requests, tokio::io::copy(&mut from_server, &mut to_client));
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_long_history_loads_in_few_round_trips() {
    let cluster = NatsCluster::start(1).await;
    let store = replicated(&cluster, "shop").await;
    // Alice's commits are dense, then spread out, and the last is far behind. Some have several events.
    let (mut positions, mut versions) = (Vec::new(), [0, 0]);
    for number in 0..200_u64 {
        for _ in 0..if number == 199 { 200 } else { (number / 100) * (number * 7 % 4) } {
            versions[1] = store.append(&stream("bob"), versions[1], &[Changed(1)]).await.unwrap().version();
        }
        let events = vec![Changed(1); if number % 10 == 0 { 5 } else { 1 }];
        let commit = store.append(&stream("alice"), versions[0], &events).await.unwrap();
        versions[0] = commit.version();
        positions.push(commit.position());
    }
    for (from, limit) in [(0, 200), (0, 2), (90, 20), (150, 1), (150, 500), (198, 9), (199, 9)] {
        let commits = store.read_stream(&stream("alice"), positions[from], limit).await.unwrap();
        assert_eq!(
            Vec::from_iter(commits.iter().map(Commit::position)),
            positions[from..(from + limit).min(200)]
        );
    }

    let (listener, bursts) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::default());
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(count_bursts(listener, cluster.address(0), Arc::clone(&bursts)));
    let client = async_nats::connect(address).await.unwrap();
    let store = connect(&client, JetStreamConfig::new("shop").with_timeout(PATIENCE)).await.unwrap();
    let sent = || client.statistics().out_messages.load(Ordering::Relaxed);
    let before = (bursts.load(Ordering::Relaxed), sent());
    assert_eq!(Repository::<Account>::new(&store).load("alice").await.unwrap().version, versions[0]);
    let (round_trips, requests) = (bursts.load(Ordering::Relaxed) - before.0, sent() - before.1);
    println!("{round_trips} round trips, {requests} requests");
    assert!(round_trips <= 25 && requests <= 500);
}
