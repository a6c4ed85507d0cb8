//! The fan-out of a durable topic to its consumer groups.

use std::sync::Arc;

use futures::future::{join, join_all};
use futures::{StreamExt, TryStreamExt};
use quorate::messaging::{Embedded, Group, Message, Topic};
use tempfile::TempDir;
use tokio::time::Instant;

use super::calls::{Sample, for_each};
use super::table::Table;
use crate::load::CLIENTS;

pub(super) async fn rows() {
    Table::fresh().row("messaging/fan_out", ("groups", 10), fan_out).await;
}

/// The rate is that of the publishers. Each group acknowledges each message.
async fn fan_out((): &mut (), groups: usize) -> Sample {
    let directory = TempDir::new().expect("a temporary directory");
    let broker = Arc::new(Embedded::open_or_create(directory.path().join("broker")).await.expect("it opens"));
    let topic = Topic::<usize>::attach(broker.clone(), "orders").await.expect("a valid name");
    let mut consumers = Vec::new();
    for number in 0..groups {
        consumers.push(consume(topic.attach_group(&format!("group-{number}")).await.expect("a valid name")));
    }
    let start = Instant::now();
    let publishes = for_each(0..MESSAGES, CLIENTS, async |number| {
        topic.publish(Message::new(number)).await.expect("the topic has room");
    });
    let (sample, consumed) = join(publishes, join_all(consumers.into_iter().map(tokio::spawn))).await;
    let sample = sample.with_time("all_delivered", start.elapsed());
    for numbers in consumed {
        let mut numbers = numbers.expect("no panic");
        numbers.sort_unstable();
        assert!(numbers.into_iter().eq(0..MESSAGES), "each group gets each message once");
    }
    broker.close().await.expect("the broker closes");
    sample
}

async fn consume(group: Group<usize>) -> Vec<usize> {
    let deliveries = group.consumer().prefetch(256).take(MESSAGES);
    let acknowledged = deliveries.map_ok(async |delivery| {
        let number = delivery.body;
        delivery.ack().await.map(|()| number)
    });
    acknowledged.try_buffer_unordered(256).try_collect().await.expect("the broker runs")
}

const MESSAGES: usize = 2000;
