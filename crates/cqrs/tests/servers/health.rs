//! An idle projector's health during outages.

use std::time::Duration;

use futures_util::StreamExt;
use quorate_cqrs::Projector;
use quorate_cqrs::handle::{Handle, ProjectorEvent};
use quorate_cqrs::store::JetStreamConfig;
use quorate_cqrs::store::nats::async_nats;
use quorate_test_support::nats::NatsCluster;
use tokio::time::timeout;

use super::connect;
use crate::account::balances;

async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(90), future).await.expect("the test does not hang")
}

async fn until_healthy(projector: &Projector, is_healthy: bool) {
    assert!(soon(projector.watch().any(|_| async { projector.health().is_ok() == is_healthy })).await);
}

/// Sends a signal to the `lost` servers, while the projector uses the first. It resumes them after a `STOP`.
async fn check_outage(size: usize, lost: &[usize], signal: &str) {
    let cluster = NatsCluster::start(size).await;
    let send = |signal: &str| {
        for &server in lost {
            cluster.signal(server, signal);
        }
    };
    let client = async_nats::connect(cluster.address(0)).await.unwrap();
    // Reads retry for longer than the test runs, so their failures reveal nothing.
    let config = JetStreamConfig::new("shop").with_timeout(Duration::from_secs(600));
    let projector = Projector::start(&soon(connect(&client, config)).await.unwrap(), balances());
    until_healthy(&projector, true).await;
    let mut events = projector.events();
    send(signal);
    assert!(
        soon((&mut events).any(|it| async move { matches!(it, Ok(ProjectorEvent::Unavailable(_))) })).await
    );
    assert!(projector.health().is_err_and(|why| !why.is_stopped()));
    if signal == "STOP" {
        send("CONT");
        assert!(soon(events.any(|it| async move { matches!(it, Ok(ProjectorEvent::Recovered)) })).await);
        until_healthy(&projector, true).await;
    }
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_idle_projector_is_unready_while_disconnected() {
    check_outage(1, &[0], "KILL").await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_idle_projector_is_unready_while_its_server_is_frozen() {
    check_outage(1, &[0], "STOP").await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_idle_projector_is_unready_without_a_quorum() {
    check_outage(3, &[1, 2], "KILL").await;
}
