//! An embedded broker with a topic and a queue. Each variant of each setting is used.

use std::path::Path;
use std::time::Duration;

use quorate_messaging::broker::{Due, Resolution, Settlement};
use quorate_messaging::settings::{GroupConfig, Order, Overflow, Retention, Start, TopicConfig};
use quorate_messaging::{Broker, Embedded, Message};

use crate::Result;

/// The longest period allowed. The broker reads the system clock, so the stored topic expires after it.
const TEN_YEARS: Duration = Duration::from_secs(10 * 365 * 86_400);
const JOBS: u64 = 60;

fn message(n: u64) -> Message {
    Message::new(format!("body-{n}").into())
        .with_subject("orders.placed")
        .with_id(format!("id-{n}"))
        .with_key(format!("key-{n}"))
        .with_header("trace", n.to_string())
}

async fn create_topics(broker: &Embedded) -> Result {
    let mut orders = TopicConfig::default();
    (orders.messages_max, orders.bytes_max, orders.message_bytes_max) = (1000, 2_000_000, 3000);
    (orders.age_max, orders.overflow) = (Some(TEN_YEARS), Overflow::DropOldest);
    (orders.dedup_window, orders.dedup_ids_max) = (TEN_YEARS - Duration::from_millis(1), 4000);
    broker.create_topic("orders", &orders).await?;
    let mut jobs = TopicConfig::default();
    jobs.retention = Retention::UntilAcked;
    Ok(broker.create_topic("jobs", &jobs).await?)
}

async fn create_groups(broker: &Embedded) -> Result {
    let mut billing = GroupConfig::default();
    (billing.filter, billing.start, billing.order) = ("orders.*".into(), Start::Sequence(2), Order::PerKey);
    (billing.deliveries_max, billing.pending_max, billing.dead_letters_max) = (5, 600, 70);
    [billing.visibility_timeout, billing.backoff_min, billing.backoff_max] =
        [800, 9, 100].map(Duration::from_secs);
    broker.create_group("orders", "billing", &billing).await?;
    let mut late = GroupConfig::default();
    late.start = Start::Next;
    broker.create_group("orders", "late", &late).await?;
    Ok(broker.create_group("jobs", "workers", &GroupConfig::default()).await?)
}

pub(crate) async fn write(data: &Path) -> Result {
    let broker = Embedded::open(data.join("broker")).await?;
    create_topics(&broker).await?;
    for n in 1..=6 {
        broker.publish("orders", message(n)).await?;
    }
    create_groups(&broker).await?;

    // Order 2 is acknowledged, 3 is a dead letter, 4 is discarded, 5 is replayed as 7, and 6 stays leased.
    let billing = broker.consume("orders", "billing").await?;
    let leases = billing.fetch(5).await?;
    billing.settle(&leases[0], Settlement::Ack).await?;
    for lease in &leases[1..4] {
        billing.settle(lease, Settlement::DeadLetter("no such customer".into())).await?;
    }
    let letters = broker.dead_letters("orders", "billing", 0, 3).await?;
    broker.resolve("orders", "billing", letters[1].id, Resolution::Discard).await?;
    broker.resolve("orders", "billing", letters[2].id, Resolution::Replay).await?;

    // Enough acknowledgements for a snapshot of the group's progress. The last job stays leased.
    let workers = broker.consume("jobs", "workers").await?;
    for n in 1..=JOBS {
        broker.publish("jobs", Message::new(n.to_string().into())).await?;
        let leases = workers.fetch(1).await?;
        if n < JOBS {
            workers.settle(&leases[0], Settlement::Ack).await?;
        }
    }
    Ok(broker.close().await?)
}

/// Job 1 is a compacted dead letter, and job 2 is delayed and relocated. The queue `idle` has lost its group
/// after the second of its three jobs was acknowledged.
pub(crate) async fn write_format_2(data: &Path) -> Result {
    // Small segments are compacted early.
    let config = quorate_wal::Config::with_segment_bytes(64 << 10);
    let broker = Embedded::with_disk(quorate_wal::Directory::open(data.join("broker-2"))?, config).await?;
    let mut queue = TopicConfig::default();
    (queue.retention, queue.message_bytes_max) = (Retention::UntilAcked, 1000);
    for topic in ["jobs", "idle"] {
        broker.create_topic(topic, &queue).await?;
        broker.create_group(topic, "workers", &GroupConfig::default()).await?;
    }
    let workers = broker.consume("jobs", "workers").await?;
    for n in 1..=JOBS {
        if n == 2 {
            broker.publish_delayed("jobs", Message::new(message(n).body), Due::After(TEN_YEARS)).await?;
            continue;
        }
        broker.publish("jobs", message(n)).await?;
        workers.settle(&workers.fetch(1).await?[0], Settlement::DeadLetter("failed".into())).await?;
        for letter in broker.dead_letters("jobs", "workers", 1, 1).await? {
            broker.resolve("jobs", "workers", letter.id, Resolution::Discard).await?;
        }
    }
    for n in 1..=3 {
        broker.publish("idle", message(n)).await?;
    }
    let workers = broker.consume("idle", "workers").await?;
    workers.settle(&workers.fetch(2).await?[1], Settlement::Ack).await?;
    broker.delete_group("idle", "workers").await?;
    Ok(broker.close().await?)
}
