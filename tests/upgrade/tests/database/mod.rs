//! A process of a release beside a current one, which migrates an older schema. Both run on the current
//! messaging and cqrs crates.

use std::sync::Arc;

use postgres::cqrs::{Event, EventStore, StreamId};
use postgres::messaging::conformance::Suite;
use postgres::messaging::{Broker, Message, Queue};
use postgres::sqlx::PgPool;
use quorate_test_support::postgres::Server;
use tokio::sync::watch;

#[derive(serde::Serialize, serde::Deserialize)]
struct Counted(u64);

impl Event for Counted {}

/// Sends, acknowledges and records jobs until `rounds` has reached `end`. Returns how many.
async fn work(
    name: &str,
    broker: Arc<dyn Broker>,
    store: EventStore,
    rounds: &watch::Sender<u64>,
    end: &watch::Sender<u64>,
) -> u64 {
    let (queue, stream) =
        (Queue::<u64>::attach(broker, "jobs").await.unwrap(), StreamId::new("counter", name).unwrap());
    let (mut consumer, mut version) = (queue.consumer(), 0);
    while *rounds.borrow() < *end.borrow() {
        queue.publish(Message::new(version).with_id(format!("{name} {version}"))).await.unwrap();
        let mut job = consumer.receive().await.unwrap();
        job.extend().await.unwrap();
        job.ack().await.unwrap();
        version = store.append(&stream, version, &[Counted(version)]).await.unwrap().version();
        rounds.send_modify(|rounds| *rounds += 1);
    }
    version
}

#[tokio::test]
async fn a_released_process_works_through_the_migration_and_after_a_restart() {
    let server = Server::start();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    let old = released::Postgres::open(&pool).await.unwrap();
    let (rounds, end) = (watch::Sender::new(0), watch::Sender::new(u64::MAX));
    let upgrade = async {
        rounds.subscribe().wait_for(|rounds| *rounds >= 50).await.unwrap();
        let new = postgres::Postgres::open(&PgPool::connect(&server.url()).await.unwrap()).await.unwrap();
        end.send_replace(*rounds.borrow() + 200);
        (work("new", new.broker(), new.event_store(), &rounds, &end).await, new)
    };
    let (by_old, (by_new, new)) =
        tokio::join!(work("old", old.broker(), old.event_store(), &rounds, &end), upgrade);
    assert_eq!(new.event_store().read_all(1, usize::MAX).await.unwrap().len() as u64, by_old + by_new);
    assert_eq!(
        Queue::<u64>::attach(new.broker(), "jobs").await.unwrap().group().stats().await.unwrap().lag,
        0
    );

    let restarted = released::Postgres::open(&pool).await.unwrap();
    let failures = Suite::prepare_revision(restarted.broker(), 4).await.unwrap().run().await;
    assert!(failures.is_empty(), "{failures:#?}");
}
