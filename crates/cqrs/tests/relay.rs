//! The outbox relay.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::internal::with_sources;
use quorate_cqrs::handle::{Handle, ProjectorEvent};
use quorate_cqrs::{Error, EventStore, Projector, Relay};
use quorate_messaging::settings::{GroupConfig, TopicConfig};
use quorate_messaging::{Embedded, Message, Queue};

use crate::account::{Account, Changed, PATIENCE, deposit, stream};

/// A queue that remembers only one ID, so that the relay's repeats reach the consumer.
pub(crate) async fn forgetful_queue(capacity: u64) -> Queue<i64> {
    let mut config = TopicConfig::default();
    (config.dedup_ids_max, config.messages_max) = (1, capacity);
    Queue::open_with(Arc::new(Embedded::memory()), "amounts", config, GroupConfig::default()).await.unwrap()
}

/// Publishes the amount of each deposit.
pub(crate) fn relay(store: &EventStore, queue: &Queue<i64>) -> Relay<i64> {
    let relay = Relay::new(store, "a relay.>", queue.topic()).unwrap();
    relay.on::<Account>(|_, Changed(amount)| (amount > 0).then(|| Message::new(amount)))
}

pub(crate) async fn drain(queue: &Queue<i64>) -> Vec<Message<i64>> {
    let mut messages = Vec::new();
    for _ in 0..queue.group().stats().await.unwrap().lag {
        let delivery = queue.consumer().receive().await.unwrap();
        messages.push(Message::clone(&delivery));
        delivery.ack().await.unwrap();
    }
    messages
}

fn ids(messages: &[Message<i64>]) -> BTreeSet<&str> {
    messages.iter().map(|message| message.id.as_deref().unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn messages_are_in_order_and_have_stable_distinct_ids() {
    let (store, queue) = (EventStore::memory(), forgetful_queue(99).await);
    store.append(&stream("alice"), 0, &[Changed(1), Changed(-1), Changed(2)]).await.unwrap();
    deposit(&store, "alice", 3).await;
    let both = relay(&store, &queue).on::<Account>(|_, Changed(amount)| Some(Message::new(amount * 10)));
    let projector = Projector::start(&store, both);
    projector.catch_up(PATIENCE).await.unwrap();
    let first = drain(&queue).await;
    assert_eq!(Vec::from_iter(first.iter().map(|message| message.body)), [1, 10, -10, 2, 20, 3, 30]);
    assert_eq!((ids(&first).len(), first[0].key.as_deref()), (7, Some("alice")));

    // The broker still knows the last ID until then.
    tokio::time::sleep(TopicConfig::default().dedup_window).await;
    projector.rebuild().await.unwrap();
    projector.catch_up(PATIENCE).await.unwrap();
    assert_eq!(ids(&drain(&queue).await), ids(&first));

    // An inbox must not take a new store's first event for the old one's.
    let wiped = EventStore::memory();
    deposit(&wiped, "alice", 1).await;
    Projector::start(&wiped, relay(&wiped, &queue)).catch_up(PATIENCE).await.unwrap();
    assert_eq!(ids(&drain(&queue).await).difference(&ids(&first)).count(), 1);
}

/// Relays deposits, each with an account and a key, that were all stored before the relay started.
async fn relay_late(deposits: &[(&str, &str)]) -> Vec<i64> {
    let (store, queue) = (EventStore::memory(), forgetful_queue(99).await);
    for ((id, _), amount) in deposits.iter().zip(1..) {
        deposit(&store, id, amount).await;
    }
    let keys = Vec::from_iter(deposits.iter().map(|(_, key)| key.to_string()));
    let relay =
        Relay::new(&store, "late", queue.topic()).unwrap().on::<Account>(move |_, Changed(amount)| {
            Some(Message::new(amount).with_key(&keys[amount as usize - 1]))
        });
    Projector::start(&store, relay).catch_up(PATIENCE).await.unwrap();
    drain(&queue).await.iter().map(|message| message.body).collect()
}

#[tokio::test(start_paused = true)]
async fn a_lagging_relay_keeps_the_order_of_each_key_and_of_each_aggregate() {
    assert_eq!(relay_late(&[("b", "k"), ("b", "k"), ("a", "k"), ("a", "k")]).await, [1, 2, 3, 4]);
    assert_eq!(
        relay_late(&[("c", "x"), ("c", "y"), ("b", "y"), ("b", "z"), ("a", "z")]).await,
        [1, 2, 3, 4, 5]
    );
}

#[tokio::test(start_paused = true)]
async fn a_commit_with_more_messages_than_the_queue_holds_gets_through() {
    let (store, queue) = (EventStore::memory(), forgetful_queue(4).await);
    store.append(&stream("alice"), 0, &Vec::from_iter((1..=10).map(Changed))).await.unwrap();
    let (projector, mut received) = (Projector::start(&store, relay(&store, &queue)), Vec::new());
    for _ in 0..4 {
        let _ = projector.catch_up(PATIENCE).await;
        received.extend(drain(&queue).await.iter().map(|message| message.body));
    }
    assert_eq!((received, projector.position()), (Vec::from_iter(1..=10), 1));
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_holds_the_relay_back_and_loses_nothing() {
    let (store, queue) = (EventStore::memory(), forgetful_queue(4).await);
    for amount in 1..=10 {
        deposit(&store, "alice", amount).await;
    }
    let projector = Projector::start(&store, relay(&store, &queue));
    assert!(with_sources(&projector.catch_up(PATIENCE).await.unwrap_err()).contains("is full"));
    let mut received = BTreeSet::new();
    for _ in 0..10 {
        received.extend(drain(&queue).await.iter().map(|message| message.body));
        let _ = projector.catch_up(PATIENCE).await;
    }
    assert_eq!(received, BTreeSet::from_iter(1..=10));
    assert!(matches!(Relay::new(&store, "", queue.topic()), Err(Error::Invalid { field: "name", .. })));
}

/// The store and the broker lose power together, after each write of either one.
#[cfg(all(feature = "sqlite", feature = "wal"))]
mod crashes {
    use quorate_cqrs::sqlite::{Database, Inbox, rusqlite::Connection};
    use quorate_cqrs::{BoxError, Projection};
    use quorate_wal::simulated::CrashFates;
    use quorate_wal::{Config, SimulatedDisk};

    use super::*;

    /// Deposits 1, 2, 4 and 8, relays each, and adds it up through an inbox. Returns the number of repeats.
    async fn run([events, messages]: &[SimulatedDisk; 2], database: &Database) -> Result<usize, BoxError> {
        let store = crate::wal::open(events)?;
        let broker =
            Embedded::open_or_create_disk(messages.clone(), Config::with_segment_bytes(16 << 10)).await?;
        let queue = Queue::attach(Arc::new(broker), "amounts").await?;
        let (mut relay, inbox, mut repeats) = (relay(&store, &queue), Inbox::new(database, "sum"), 0);
        for version in 0..4 {
            if store.head().await? == version {
                store.append(&stream("alice"), version, &[Changed(1 << version)]).await?;
            }
            let after = relay.checkpoint().await?;
            relay.apply(after, &store.read_all(after.position() + 1, 9).await?).await?;
            while queue.group().stats().await?.lag > 0 {
                let delivery = queue.consumer().receive().await?;
                let (id, amount) = (delivery.id.as_deref().unwrap(), delivery.body);
                let add =
                    inbox.process(id, move |sql| Ok(sql.execute("INSERT INTO seen VALUES (?1)", [amount])?));
                repeats += usize::from(add.await?.is_none());
                delivery.ack().await?;
            }
        }
        Ok(repeats)
    }

    #[tokio::test]
    async fn relay_and_inbox_apply_each_event_once() {
        let mut repeats = 0;
        for failing in 0..2 {
            for boundary in 0.. {
                let connection = Connection::open_in_memory().unwrap();
                connection.execute_batch("CREATE TABLE seen (amount INTEGER)").unwrap();
                let (database, disks) = (Database::new(connection).unwrap(), [1, 2].map(SimulatedDisk::new));
                disks[failing].stop_after(boundary);
                if run(&disks, &database).await.is_ok() {
                    break;
                }
                let disks = disks.map(|disk| disk.fork(boundary));
                disks.iter().for_each(|disk| disk.crash(CrashFates::Random));
                repeats += run(&disks, &database).await.unwrap();
                let query = "SELECT count(*), sum(amount) FROM seen";
                let seen = database
                    .transaction(|sql| Ok(sql.query_row(query, (), |row| <(u8, u8)>::try_from(row))?));
                assert_eq!(seen.await.unwrap(), (4, 15), "disk {failing}, after {boundary} writes");
            }
        }
        assert!(repeats > 0, "no crash made the broker deliver twice");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_relay_is_unready_once_its_broker_is_closed() {
    let (store, broker) = (EventStore::memory(), Embedded::memory());
    let queue = Queue::attach(Arc::new(broker.clone()), "amounts").await.unwrap();
    let projector = Projector::start(&store, relay(&store, &queue));
    tokio::time::sleep(PATIENCE).await;
    assert_eq!(projector.health(), Ok(()));
    let mut events = projector.events();
    broker.close().await.unwrap();
    assert!(matches!(events.next().await, Some(Ok(ProjectorEvent::Unavailable(_)))));
    projector.rebuild().await.unwrap();
    tokio::time::sleep(PATIENCE).await;
    assert!(projector.health().is_err());
}
