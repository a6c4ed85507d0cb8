//! One message, key or queue that stays must not cost the others space or time.

use std::sync::Arc;

use futures_util::future::try_join_all;
use quorate_messaging::settings::{GroupConfig, Order, TopicConfig};
use quorate_messaging::{Consumer, Embedded, Error, Group, Message, Queue, Raw, Topic};
use quorate_wal::SimulatedDisk;
use tokio::time::sleep;

use crate::{SECOND, crash, jobs, open, ready, with};

const SMALL_LOG: u64 = 8 * (16 << 10);

fn job() -> Message<Raw> {
    Message::new(Raw(vec![7; 400].into()))
}

async fn pass(topic: &Topic<Raw>, consumer: &mut Consumer<Raw>, count: usize) {
    for _ in 0..count {
        let sequence = topic.publish(job()).await.unwrap().sequence;
        let delivery = ready(consumer).await.unwrap();
        assert_eq!(delivery.sequence, sequence);
        delivery.ack().await.unwrap();
    }
}

async fn backlog(group: &Group<Raw>) -> Vec<(u64, u32)> {
    group.list(0, 99).await.unwrap().iter().map(|message| (message.sequence, message.attempt)).collect()
}

#[tokio::test(start_paused = true)]
async fn retried_job_pins_no_acknowledged_ones() {
    let disk = SimulatedDisk::new(1);
    let broker = open(&disk).await.unwrap();
    let queue = jobs(&broker, GroupConfig::default()).await;
    let mut consumer = queue.consumer();
    queue.publish(job()).await.unwrap();
    ready(&mut consumer).await.unwrap().nack_after(3600 * SECOND).await.unwrap();
    pass(queue.topic(), &mut consumer, 400).await;
    assert!(disk.used() <= SMALL_LOG, "{} bytes", disk.used());

    let broker = crash(&disk, broker).await;
    let queue = jobs::<Raw>(&broker, GroupConfig::default()).await;
    assert_eq!(backlog(queue.group()).await, [(1, 1)]);
    sleep(3600 * SECOND).await;
    ready(&mut queue.consumer()).await.unwrap().ack().await.unwrap();
    assert_eq!(backlog(jobs(&crash(&disk, broker).await, GroupConfig::default()).await.group()).await, []);
}

#[tokio::test(start_paused = true)]
async fn delayed_message_does_not_fill_a_topic_and_survives_a_crash() {
    let (disk, config) = (SimulatedDisk::new(1), with(|config: &mut TopicConfig| config.messages_max = 5));
    let broker = open(&disk).await.unwrap();
    let topic = Topic::open_with(Arc::new(broker.clone()), "events", config).await.unwrap();
    let mut consumer = topic.attach_group("one").await.unwrap().consumer();
    topic.publish_after(job(), 3600 * SECOND).await.unwrap();
    pass(&topic, &mut consumer, 20).await;

    let topic = Topic::<Raw>::attach(Arc::new(crash(&disk, broker).await), "events").await.unwrap();
    let mut consumer = topic.attach_group("one").await.unwrap().consumer();
    sleep(3500 * SECOND).await;
    assert!(ready(&mut consumer).await.is_none());
    let delivery = consumer.receive().await.unwrap();
    assert_eq!((delivery.sequence, delivery.attempt), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn kept_dead_letter_pins_no_discarded_ones() {
    let disk = SimulatedDisk::new(1);
    let broker = open(&disk).await.unwrap();
    let queue = jobs(&broker, GroupConfig::default()).await;
    let (group, mut consumer) = (queue.group(), queue.consumer());
    for _ in 0..400 {
        queue.publish(job()).await.unwrap();
        ready(&mut consumer).await.unwrap().dead_letter("bad").await.unwrap();
        for letter in group.dead_letters(1, 9).await.unwrap() {
            group.discard(letter.id).await.unwrap();
        }
    }
    assert!(disk.used() <= SMALL_LOG, "{} bytes", disk.used());
    let kept = group.dead_letters(0, 9).await.unwrap();
    let queue = jobs::<Raw>(&crash(&disk, broker).await, GroupConfig::default()).await;
    assert_eq!((kept.len(), kept[0].id, &kept), (1, 1, &queue.group().dead_letters(0, 9).await.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn key_with_ten_thousand_jobs_stalls_no_other() {
    let queue =
        jobs(&Embedded::memory(), with(|config: &mut GroupConfig| config.order = Order::PerKey)).await;
    for _ in 0..101 {
        try_join_all((0..100).map(|_| queue.publish(Message::new(0).with_key("hot")))).await.unwrap();
    }
    queue.publish(Message::new(1).with_key("cold")).await.unwrap();
    let mut consumer = queue.consumer();
    let _held = ready(&mut consumer).await.unwrap();
    assert_eq!(ready(&mut consumer).await.unwrap().body, 1);
}

#[tokio::test(start_paused = true)]
async fn new_group_of_a_queue_gets_only_unfinished_jobs_after_a_crash() {
    let disk = SimulatedDisk::new(1);
    let broker = open(&disk).await.unwrap();
    let queue = jobs(&broker, GroupConfig::default()).await;
    let mut consumer = queue.consumer();
    try_join_all((0..3).map(|_| queue.publish(job()))).await.unwrap();
    ready(&mut consumer).await.unwrap().nack_after(3600 * SECOND).await.unwrap();
    for _ in 0..2 {
        ready(&mut consumer).await.unwrap().dead_letter("bad").await.unwrap();
    }
    pass(queue.topic(), &mut consumer, 2).await;
    queue.group().replay(1).await.unwrap();
    queue.group().clone().delete().await.unwrap();
    assert!(matches!(queue.group().stats().await, Err(Error::NotFound { .. })));

    let ordered = with(|config: &mut GroupConfig| config.order = Order::PerKey);
    let queue = jobs::<Raw>(&crash(&disk, broker).await, ordered).await;
    assert_eq!(queue.group().stats().await.unwrap().lag, 2);
    assert_eq!(backlog(queue.group()).await, [(1, 0), (6, 0)]);
    assert_eq!(queue.group().dead_letters(0, 9).await.unwrap(), []);
}

/// Fills the disk with jobs that all fail.
async fn full_of_failures(disk: &SimulatedDisk, restart: bool) -> (Embedded, Queue<Raw>) {
    let mut broker = open(disk).await.unwrap();
    disk.set_capacity(Some(100 << 10));
    let queue = jobs(&broker, with(|config: &mut GroupConfig| config.deliveries_max = 1)).await;
    while queue.publish(job()).await.is_ok() {}
    if restart {
        broker = crash(disk, broker).await;
    }
    let queue = Queue::attach(Arc::new(broker.clone()), "jobs").await.unwrap();
    let mut consumer = queue.consumer();
    while let Some(delivery) = ready(&mut consumer).await {
        delivery.nack().await.unwrap();
    }
    (broker, queue)
}

#[tokio::test(start_paused = true)]
async fn discarding_failed_jobs_frees_a_full_disk() {
    for (restart, kept) in [(false, 0), (true, 0), (false, 1), (true, 1)] {
        let disk = SimulatedDisk::new(1);
        let (broker, queue) = full_of_failures(&disk, restart).await;
        let stats = queue.group().stats().await.unwrap();
        assert!(stats.lag == 0 && stats.dead_letters > 100, "{stats:?}");
        for letter in queue.group().dead_letters(kept, 999).await.unwrap() {
            queue.group().discard(letter.id).await.unwrap();
        }
        sleep(SECOND).await;
        queue.publish(job()).await.unwrap();
        let queue = jobs::<Raw>(&crash(&disk, broker).await, GroupConfig::default()).await;
        let stats = queue.group().stats().await.unwrap();
        assert_eq!((stats.lag, stats.dead_letters), (1, kept));
    }
}

#[tokio::test(start_paused = true)]
async fn failed_jobs_on_a_full_disk_can_be_replayed_and_survive_a_crash() {
    for replay in [false, true] {
        let disk = SimulatedDisk::new(1);
        let (broker, queue) = full_of_failures(&disk, true).await;
        let failed = queue.group().stats().await.unwrap().dead_letters;
        if replay {
            // The few letters that were copied before the disk filled can be replayed only once there is
            // room.
            assert!(matches!(queue.group().replay_all().await, Err(Error::DiskFull { .. })));
            let mut consumer = queue.consumer();
            while let Some(delivery) = ready(&mut consumer).await {
                delivery.ack().await.unwrap();
            }
            sleep(SECOND).await;
            assert!(queue.group().replay_all().await.unwrap() < 10);
            queue.publish(job()).await.unwrap();
        } else {
            let queue = Queue::<Raw>::attach(Arc::new(crash(&disk, broker).await), "jobs").await.unwrap();
            let stats = queue.group().stats().await.unwrap();
            assert_eq!(stats.lag + stats.dead_letters, failed);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn purge_frees_a_full_disk_for_good() {
    let disk = SimulatedDisk::new(1);
    let broker = open(&disk).await.unwrap();
    disk.set_capacity(Some(100 << 10));
    let queue = jobs(&broker, GroupConfig::default()).await;
    while queue.publish(job()).await.is_ok() {}
    assert!(queue.group().purge().await.unwrap() > 100);
    let sequence = queue.publish(job()).await.unwrap().sequence;
    let queue = jobs(&crash(&disk, broker).await, GroupConfig::default()).await;
    assert_eq!(backlog(queue.group()).await, [(sequence, 0)]);
}

#[tokio::test(start_paused = true)]
#[expect(clippy::disallowed_methods, reason = "it compares the cost of two runs")]
async fn idle_queues_do_not_slow_a_job() {
    let mut fastest = Vec::new();
    for idle in [0, 1000] {
        let (broker, mut waiting) = (Embedded::memory(), tokio::task::JoinSet::new());
        for name in 0..idle {
            let queue = Queue::<Raw>::attach(Arc::new(broker.clone()), &name.to_string()).await.unwrap();
            waiting.spawn(async move { queue.consumer().receive().await });
        }
        let queue = jobs(&broker, GroupConfig::default()).await;
        let (mut consumer, mut times) = (queue.consumer(), Vec::new());
        // The fastest of many short runs does not depend on the machine's load.
        for _ in 0..50 {
            let started = std::time::Instant::now();
            pass(queue.topic(), &mut consumer, 1).await;
            times.push(started.elapsed());
        }
        fastest.extend(times.into_iter().min());
    }
    assert!(fastest[1] < 5 * fastest[0], "{fastest:?}");
}
