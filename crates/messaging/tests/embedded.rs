//! Behaviour of the embedded broker that the conformance suite leaves open.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use quorate_messaging::broker::Settlement;
use quorate_messaging::settings::{GroupConfig, Order, Overflow, TopicConfig};
use quorate_messaging::{Broker, Embedded, Error, Message, Queue};
use tokio::time::{Instant, sleep};

use crate::{SECOND, jobs, ready, with};

async fn limited<T: quorate_messaging::Payload>(storage: TopicConfig, delivery: GroupConfig) -> Queue<T> {
    Queue::open_with(Arc::new(Embedded::memory()), "jobs", storage, delivery).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn consumer_is_a_stream() {
    let queue = jobs(&Embedded::memory(), GroupConfig::default()).await;
    for body in 0..3 {
        queue.send(body).await.unwrap();
    }
    let bodies: Vec<u32> =
        queue.consumer().take(3).map_ok(|delivery| delivery.body).try_collect().await.unwrap();
    assert_eq!(bodies, [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn broker_rejects_a_stale_receipt() {
    let broker = Embedded::memory();
    jobs(&broker, GroupConfig::default()).await.send(1).await.unwrap();
    let session = broker.consume("jobs", "workers").await.unwrap();
    let (stale, current) = (session.fetch(1).await.unwrap(), session.fetch(1).await.unwrap());
    assert!(matches!(
        session.settle(&stale[0], Settlement::Ack).await,
        Err(Error::LeaseLost { sequence: 1 })
    ));
    session.settle(&current[0], Settlement::Ack).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn backoff_doubles_up_to_its_maximum() {
    let queue =
        jobs(&Embedded::memory(), with(|config: &mut GroupConfig| config.backoff_max = 6 * SECOND)).await;
    queue.send(1).await.unwrap();
    let mut consumer = queue.consumer();
    let mut delivery = consumer.receive().await.unwrap();
    for millis in [1000..=1250, 2000..=2500, 4000..=5000, 6000..=6000, 6000..=6000] {
        let started = Instant::now();
        delivery.nack().await.unwrap();
        delivery = consumer.receive().await.unwrap();
        assert!(millis.contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
    }
    delivery.nack_after(Duration::MAX).await.unwrap();
    assert!(ready(&mut consumer).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn pending_limit_pauses_the_group() {
    let queue = jobs(&Embedded::memory(), with(|config: &mut GroupConfig| config.pending_max = 1)).await;
    queue.send(1).await.unwrap();
    queue.send(2).await.unwrap();
    let mut consumer = queue.consumer();
    let first = ready(&mut consumer).await.unwrap();
    assert!(ready(&mut consumer).await.is_none());
    first.ack().await.unwrap();
    assert_eq!(ready(&mut consumer).await.unwrap().body, 2);
}

#[tokio::test(start_paused = true)]
async fn a_due_retry_waits_for_a_place_under_the_pending_limit() {
    let queue = jobs(&Embedded::memory(), with(|config: &mut GroupConfig| config.pending_max = 1)).await;
    queue.send(1).await.unwrap();
    queue.send(2).await.unwrap();
    let mut consumer = queue.consumer();
    ready(&mut consumer).await.unwrap().nack_after(SECOND).await.unwrap();
    let second = ready(&mut consumer).await.unwrap();
    tokio::time::sleep(2 * SECOND).await;
    assert!(ready(&mut consumer).await.is_none());
    second.ack().await.unwrap();
    assert_eq!(ready(&mut consumer).await.unwrap().body, 1);
}

#[tokio::test(start_paused = true)]
async fn a_full_dead_letter_queue_pauses_the_group_at_the_pending_limit() {
    let config = with(|config: &mut GroupConfig| {
        config.pending_max = 1;
        config.deliveries_max = 1;
        config.dead_letters_max = 1;
    });
    let queue = jobs::<u32>(&Embedded::memory(), config).await;
    let mut consumer = queue.consumer();
    for body in 0..2 {
        queue.send(body).await.unwrap();
        ready(&mut consumer).await.unwrap().nack().await.unwrap();
    }
    queue.send(2).await.unwrap();
    assert!(ready(&mut consumer).await.is_none());
    let letters = queue.group().dead_letters(0, 1).await.unwrap();
    queue.group().discard(letters[0].id).await.unwrap();
    assert_eq!(consumer.receive().await.unwrap().body, 2);
}

#[tokio::test(start_paused = true)]
async fn dropping_a_leased_message_is_counted_and_unblocks_its_key() {
    let storage =
        with(|config: &mut TopicConfig| (config.messages_max, config.overflow) = (2, Overflow::DropOldest));
    let queue = limited(storage, with(|config: &mut GroupConfig| config.order = Order::PerKey)).await;
    let publish = async |body: u32| queue.publish(Message::new(body).with_key("k")).await.unwrap();
    let mut consumer = queue.consumer().prefetch(2);
    publish(1).await;
    publish(2).await;
    let first = ready(&mut consumer).await.unwrap();
    publish(3).await;
    assert_eq!(ready(&mut consumer).await.unwrap().body, 2);
    assert!(matches!(first.ack().await, Err(Error::LeaseLost { .. })));
    assert_eq!(queue.group().stats().await.unwrap().dropped, 1);
}

#[tokio::test(start_paused = true)]
async fn lease_keeps_its_timeout_when_the_setting_is_lowered() {
    let broker = Embedded::memory();
    let queue = jobs(&broker, GroupConfig::default()).await;
    queue.send(1).await.unwrap();
    let mut delivery = queue.consumer().receive().await.unwrap();
    jobs::<u32>(&broker, with(|config: &mut GroupConfig| config.visibility_timeout = SECOND)).await;
    delivery.extend().await.unwrap();
    sleep(10 * SECOND).await;
    delivery.ack().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn repeat_of_a_forgotten_id_evicts_no_other() {
    let queue =
        limited(with(|config: &mut TopicConfig| config.dedup_ids_max = 100), GroupConfig::default()).await;
    for expected in [130, 30, 0] {
        let mut stored = 0;
        for id in 0..130 {
            stored +=
                u32::from(!queue.publish(Message::new(0).with_id(id.to_string())).await.unwrap().duplicate);
        }
        assert_eq!(stored, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn ids_are_forgotten_by_count_and_by_age() {
    let queue =
        limited(with(|config: &mut TopicConfig| config.dedup_ids_max = 2), GroupConfig::default()).await;
    let is_duplicate = async |id| queue.publish(Message::new(0).with_id(id)).await.unwrap().duplicate;
    for (id, expected) in [("a", false), ("b", false), ("a", true), ("c", false), ("a", false)] {
        assert_eq!(is_duplicate(id).await, expected, "{id}");
    }
    sleep(119 * SECOND).await;
    assert!(is_duplicate("a").await);
    sleep(SECOND).await;
    assert!(!is_duplicate("a").await);
}

#[tokio::test(start_paused = true)]
async fn queue_refuses_settings_that_would_lose_messages() {
    let broker = Embedded::memory();
    let filtered = with(|config: &mut GroupConfig| config.filter = "a".to_owned());
    let result =
        Queue::<u32>::open_with(Arc::new(broker.clone()), "jobs", TopicConfig::default(), filtered).await;
    assert!(matches!(result, Err(Error::Invalid { field: "filter", .. })));
    let queue = jobs::<u32>(&broker, GroupConfig::default()).await;
    assert!(matches!(queue.topic().attach_group("second").await, Err(Error::Invalid { field: "group", .. })));
}

#[tokio::test(start_paused = true)]
async fn delivery_can_be_settled_outside_the_runtime() {
    let queue = jobs(&Embedded::memory(), GroupConfig::default()).await;
    queue.send(1).await.unwrap();
    let ack = queue.consumer().receive().await.unwrap().ack();
    std::thread::spawn(|| futures_util::FutureExt::now_or_never(ack)).join().unwrap();
    assert_eq!(queue.group().stats().await.unwrap().lag, 0);
}

#[tokio::test(start_paused = true)]
async fn producer_can_start_before_the_workers_and_bulk_replays_can_overlap() {
    let broker = Embedded::memory();
    let producer =
        tokio::spawn(Queue::<u32>::attach(Arc::new(broker.clone()), "jobs")).await.unwrap().unwrap();
    producer.send(1).await.unwrap();
    let queue = jobs::<u32>(&broker, with(|config: &mut GroupConfig| config.order = Order::PerKey)).await;
    queue.consumer().receive().await.unwrap().dead_letter("bad").await.unwrap();
    let (one, other) = tokio::try_join!(queue.group().replay_all(), producer.group().replay_all()).unwrap();
    assert_eq!((one + other, queue.group().stats().await.unwrap().lag), (1, 1));
}
