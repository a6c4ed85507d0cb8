//! Credentials, permissions, account limits and domains.

use std::sync::Arc;

use quorate_core::internal::with_sources;
use quorate_messaging::nats::Connection;
use quorate_messaging::settings::{GroupConfig, TopicConfig};
use quorate_messaging::{Error, JetStream, Message, Queue, Raw};
use quorate_test_support::nats::NatsCluster;
use quorate_test_support::port::Port;

use super::connect::Connect;
use super::{patient, soon};
use crate::{SECOND, with};

async fn round_trip(connection: impl Into<Connection>) {
    let broker = Arc::new(JetStream::with_connection(connection, patient()).unwrap());
    let queue = Queue::attach(broker, "jobs").await.unwrap();
    let mut consumer = queue.consumer();
    queue.publish_after(Message::new(7).with_header("a", "b"), SECOND / 2).await.unwrap();
    let delivery = soon(consumer.receive()).await.unwrap();
    assert_eq!((delivery.body, delivery.attempt, &*delivery.headers["a"]), (7, 1, "b"));
    delivery.ack().await.unwrap();
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn credentials_in_the_url_are_used_and_missing_permissions_are_named() {
    let users = r#"
        no_auth_user: admin
        accounts { shop { jetstream: enabled, users: [
            { user: admin, password: admin }
            { user: shop, password: "p@ss,word" }
            { user: reader, password: x, permissions: { publish: { deny: ["quorate.>", "$JS.API.CONSUMER.MSG.>"] } } }
            { user: deaf, password: x, permissions: { subscribe: { deny: ">" } } }
        ] } }"#;
    let cluster = NatsCluster::start_with(1, "", users).await;
    let connect = |user: &str| {
        let url = cluster.urls().replace("//", &format!("//{user}@"));
        async move { Connection::connect(&url).await }
    };
    round_trip(connect("shop:p%40ss%2Cword").await.unwrap()).await;
    assert!(matches!(connect("shop:wrong").await, Err(Error::Refused(_))));

    let attach = async |user| {
        let broker = JetStream::with_connection(connect(user).await.unwrap(), Default::default()).unwrap();
        Queue::<u32>::attach(Arc::new(broker), "jobs").await
    };
    let reader = attach("reader:x").await.unwrap();
    let mut consumer = reader.consumer();
    let (sent, received, deaf) = tokio::join!(reader.send(1), consumer.receive(), attach("deaf:x"));
    for (error, subject) in
        [(sent.err(), "quorate.jobs.log"), (received.err(), "MSG.NEXT"), (deaf.err(), "_INBOX")]
    {
        let Some(Error::Refused(reason)) = error else { panic!("{subject}: {error:?}") };
        assert!(
            reason.to_string().contains("lacks a permission") && reason.to_string().contains(subject),
            "{reason}"
        );
    }
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_account_that_requires_max_bytes_can_fill_a_queue() {
    let account = "no_auth_user: shop
        accounts { shop { jetstream { max_file: 32MB, max_bytes_required: true }, users: [{ user: shop, password: x }] } }";
    let cluster = NatsCluster::start_with(1, "", account).await;
    let broker = cluster.broker_at(0, patient()).await;
    let error = Queue::<Raw>::attach(broker.clone(), "large").await.unwrap_err();
    assert!(with_sources(&error).contains("lower `bytes_max`"), "{error}");

    let open = |bytes_max| {
        let storage = with(|config: &mut TopicConfig| config.bytes_max = bytes_max);
        Queue::open_with(broker.clone(), "jobs", storage, GroupConfig::default())
    };
    for (bytes_max, count) in [(1 << 20, 10), (4 << 20, 41), (1 << 20, 41)] {
        let queue = open(bytes_max).await.unwrap();
        let full = loop {
            if let Err(error) = queue.send(Raw(vec![7; 100_000].into())).await {
                break error;
            }
        };
        assert!(matches!(full, Error::Full { .. }), "{full}");
        assert_eq!(queue.group().stats().await.unwrap().lag, count);
    }
    let queue = open(1 << 20).await.unwrap();
    soon(queue.consumer().receive()).await.unwrap().dead_letter("test").await.unwrap();
    assert_eq!(queue.group().dead_letters(0, 9).await.unwrap()[0].message.sequence, 1);
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_leaf_node_reaches_the_domain_of_its_hub() {
    let port = Port::reserve();
    let hub =
        NatsCluster::start_with(1, "domain: hub", &format!("leafnodes {{ listen: \"{}\" }}", port.address))
            .await;
    let remotes = format!("leafnodes {{ remotes: [{{ url: \"nats://{}\" }}] }}", port.address);
    let leaf = NatsCluster::start_with(1, "domain: leaf", &remotes).await;
    round_trip(Connection::connect(&leaf.urls()).await.unwrap().with_domain("hub").unwrap()).await;
    for (cluster, has_queue) in [(hub, true), (leaf, false)] {
        assert_eq!(cluster.api("STREAM.INFO.quorate~jobs", "").await["error"].is_null(), has_queue);
    }
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_callers_own_client_works() {
    let cluster = NatsCluster::start(1).await;
    round_trip(quorate_messaging::nats::async_nats::connect(cluster.urls()).await.unwrap()).await;
}
